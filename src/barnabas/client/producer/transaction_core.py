"""A producer's transaction without sockets: what may be done when, and what an error leaves possible.

Rules (KIP-98, KIP-360, KIP-890): records go out inside a transaction only; the coordinator must know
a partition before its first batch leaves, unless the cluster adds it by itself (transaction.version
2); after an error the transaction can only be aborted; after a fatal one the producer is done.
"""

from __future__ import annotations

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
"""Answers to batches after which not even an abort helps."""

FATAL_OF_COORDINATOR: Final = FATAL | {
    ErrorCode.INVALID_PRODUCER_EPOCH,
    ErrorCode.INVALID_PRODUCER_ID_MAPPING,
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
}
"""The same for what the transaction coordinator answers: another producer took over the id."""


class TransactionPhase(Enum):
    """Where the producer stands."""

    NEW = "is not initialised: call init_transactions()"
    READY = "is in no transaction: call begin_transaction()"
    OPEN = "is in a transaction"
    ENDING = "is ending a transaction"
    FAILED = "has a transaction that can only be aborted"
    DEAD = "can't go on"


class TransactionCore:
    """One transactional producer's state."""

    def __init__(self) -> None:
        self.state = TransactionPhase.NEW
        self.error: Exception | None = None
        self.implicit = False
        """The cluster adds partitions by itself and gives each transaction an epoch of its own."""
        self.started = False
        """The coordinator may know of this transaction."""
        self.aborting = False
        self.undecided = False
        """The caller stopped waiting for a commit, which may have succeeded."""
        self.commit_timed_out = False
        """EndTxn got no final answer in time: the commit may be repeated."""
        self.committed = False
        """An abort found the transaction committed, and has not reported that yet."""
        self._known: set[TopicPartition] = set()
        self._asked: set[TopicPartition] = set()

    # -- the caller --

    def require(self, *states: TransactionPhase) -> None:
        """Raises `RuntimeError` in another state, and what made the transaction fail."""
        if self.state in states:
            return
        if self.error is not None:
            raise self.error
        raise RuntimeError(f"the producer {self.state.value}")

    def ready(self) -> None:
        """The producer has its id, or a transaction is over."""
        self.state = TransactionPhase.READY
        self.error = None
        self.started = self.aborting = self.undecided = False
        self.commit_timed_out = self.committed = False
        self._known.clear()
        self._asked.clear()

    def begin(self, *, implicit: bool) -> None:
        """A transaction begins; `implicit` is transaction.version 2. Raises as `require`."""
        self.require(TransactionPhase.READY)
        self.state = TransactionPhase.OPEN
        self.implicit = implicit

    def commit(self) -> None:
        """It shall be committed. Raises as `require`."""
        if self.state is TransactionPhase.FAILED and self.commit_timed_out:
            self.error = None
        else:
            self.require(TransactionPhase.OPEN)
        self.state = TransactionPhase.ENDING
        self.commit_timed_out = False

    def abort(self) -> None:
        """It shall be aborted. Raises as `require`."""
        self.require(TransactionPhase.OPEN, TransactionPhase.FAILED)
        self.state = TransactionPhase.ENDING
        self.aborting = True
        self.commit_timed_out = False
        self.error = None

    def interrupted(self, error: Exception) -> None:
        """The caller stopped waiting for the commit or abort, so the outcome is unknown."""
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
        """Whether a batch for this partition may leave; if not, `asked` has the partition."""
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
        """The coordinator has added these partitions."""
        self._known.update(names)
        self._asked.difference_update(names)

    # -- errors --

    def failed(self, error: Exception, fatal: frozenset[ErrorCode] = FATAL) -> None:
        """A batch or a request of this transaction failed for good."""
        if isinstance(error, KafkaError) and error.code in fatal:
            self.state, self.error = TransactionPhase.DEAD, error
        elif self.state is TransactionPhase.OPEN or (
            self.state is TransactionPhase.ENDING and not self.aborting
        ):
            self.state, self.error = TransactionPhase.FAILED, error
            self._asked.clear()
