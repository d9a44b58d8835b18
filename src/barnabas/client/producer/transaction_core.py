"""The state machine of a transactional producer (KIP-98, KIP-360, KIP-890).

It decides which calls are allowed and which batches may be sent. It does no I/O: `transactions.py`
sends the requests. `TransactionCore.state` moves as follows:

  from           event                                              to
  NEW            `ready`: the producer has its id                   READY
  READY          `begin`                                            OPEN
  OPEN           `commit` or `abort`                                ENDING
  OPEN           `failed`: a record or a request failed             FAILED
  ENDING         `ready`: the commit or abort is complete           READY
  ENDING         `failed` during a commit, or `interrupted`         FAILED
  FAILED         `abort`, or `commit` again if `commit_timed_out`   ENDING
  any            `failed` with a fatal error, such as fencing       DEAD

Invariants:

* Batches are sent only in OPEN, and in ENDING during a commit, so every record belongs to a
  transaction. New records are accepted only in OPEN.
* The coordinator must know a partition before the first batch is sent to it, because it writes the
  commit or abort marker only to partitions that it knows. With transaction.version 2 (`implicit`),
  the broker adds the partition instead of the client.
* After a record has failed, the transaction can only be aborted, because a commit would publish the
  other records without it.
* After a fatal error the producer can't be used again.

A commit's outcome is unknown if EndTxn gets no response, or if the caller is cancelled. The state
is then FAILED, with `undecided` set. If a later abort finds that the commit had succeeded, it sets
`committed`, and the caller gets `AlreadyCommitted`.
"""

from collections.abc import Iterable
from enum import Enum
from typing import Final

from barnabas.client.errors import ClientError
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.partitions import TopicPartition

FATAL: Final = frozenset(
    {
        ErrorCode.PRODUCER_FENCED,
        ErrorCode.INVALID_TXN_STATE,
        ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
    }
)
"""Errors in a Produce response that are fatal for the producer. An abort does not clear them."""

FATAL_OF_COORDINATOR: Final = FATAL | {
    ErrorCode.INVALID_PRODUCER_EPOCH,
    ErrorCode.INVALID_PRODUCER_ID_MAPPING,
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
}
"""The fatal errors in a coordinator's response, such as when another producer took over the id."""


class TransactionPhase(Enum):
    """The states of a transactional producer.

    Each value is the rest of an error message that begins with "the producer".
    """

    NEW = "is not initialised: call init_transactions()"
    READY = "is in no transaction: call begin_transaction()"
    OPEN = "is in a transaction"
    ENDING = "is ending a transaction"
    FAILED = "has a transaction that can only be aborted"
    DEAD = "can't go on"


class TransactionCore:
    """The state of one transactional producer. The module's docstring has the transitions."""

    def __init__(self) -> None:
        self.state = TransactionPhase.NEW
        self.error: Exception | None = None
        self.implicit = False
        """Whether transaction.version 2 is in use.

        The brokers then add partitions to the transaction, and each transaction gets a new epoch.
        """
        self.started = False
        """Whether the coordinator may know of this transaction, so that EndTxn is needed."""
        self.aborting = False
        self.undecided = False
        """Whether a commit has reached its EndTxn step, so it may have succeeded despite an error.
        """
        self.commit_timed_out = False
        """Whether EndTxn got no final response in time, in which case `commit` may be repeated."""
        self.committed = False
        """Whether the coordinator has confirmed a commit. An abort must then report it."""
        self._known: set[TopicPartition] = set()
        self._asked: set[TopicPartition] = set()

    # -- the application's calls --

    def require(self, *states: TransactionPhase) -> None:
        """Raise unless the producer is in one of `states`.

        The error is the one that failed the transaction if there is one, and otherwise
        `RuntimeError`.
        """
        if self.state in states:
            return
        if self.error is not None:
            raise self.error
        raise RuntimeError(f"the producer {self.state.value}")

    def ready(self) -> None:
        """Enter READY, after the producer has obtained its id or a transaction has ended."""
        self.state = TransactionPhase.READY
        self.error = None
        self.started = self.aborting = self.undecided = False
        self.commit_timed_out = self.committed = False
        self._known.clear()
        self._asked.clear()

    def begin(self, *, implicit: bool) -> None:
        """Open a transaction. `implicit` means transaction.version 2. Raises as `require` does."""
        self.require(TransactionPhase.READY)
        self.state = TransactionPhase.OPEN
        self.implicit = implicit

    def commit(self) -> None:
        """Start a commit, or repeat one that timed out. Raises as `require` does."""
        if self.state is TransactionPhase.FAILED and self.commit_timed_out:
            self.error = None
        else:
            self.require(TransactionPhase.OPEN)
        self.state = TransactionPhase.ENDING
        self.commit_timed_out = False

    def abort(self) -> None:
        """Start an abort. Raises as `require` does."""
        self.require(TransactionPhase.OPEN, TransactionPhase.FAILED)
        self.state = TransactionPhase.ENDING
        self.aborting = True
        self.commit_timed_out = False
        self.error = None

    def interrupted(self, error: Exception) -> None:
        """Enter FAILED, because a commit or abort was cancelled or failed with an unknown outcome."""
        if self.state is TransactionPhase.ENDING:
            self.state = TransactionPhase.FAILED
            self.error = error
            self.aborting = False
            self._asked.clear()

    @property
    def lost(self) -> Exception | None:
        """The error for queued records once the transaction has failed; otherwise None."""
        if self.state not in (TransactionPhase.FAILED, TransactionPhase.DEAD):
            return None
        error = ClientError(f"this was not sent, its transaction had failed: {self.error}")
        error.__cause__ = self.error
        return error

    # -- partitions --

    def may_send(self, name: TopicPartition) -> bool:
        """Whether a batch for this partition may be sent.

        A partition that must first be added to the transaction is put in `asked`.
        """
        if self.aborting or self.state not in (TransactionPhase.OPEN, TransactionPhase.ENDING):
            return False
        if self.implicit:
            self.started = True
            return True
        if name in self._known:
            return True
        self._asked.add(name)
        return False

    @property
    def asked(self) -> frozenset[TopicPartition]:
        """The partitions that must still be added to the transaction."""
        return frozenset(self._asked)

    def knows(self, names: Iterable[TopicPartition]) -> None:
        """Record that the coordinator has added these partitions to the transaction."""
        self._known.update(names)
        self._asked.difference_update(names)

    # -- errors --

    def failed(self, error: Exception, fatal: frozenset[ErrorCode] = FATAL) -> None:
        """Record that a batch or a request has failed permanently.

        An error in `fatal` leads to DEAD. Any other error fails a transaction that is open or
        committing.
        """
        if isinstance(error, KafkaError) and error.code in fatal:
            self.state, self.error = TransactionPhase.DEAD, error
        elif self.state is TransactionPhase.OPEN or (
            self.state is TransactionPhase.ENDING and not self.aborting
        ):
            self.state, self.error = TransactionPhase.FAILED, error
            self._asked.clear()
