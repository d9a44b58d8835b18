"""`TransactionShard`: the transactional ids of one partition of __transaction_state."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas.server.coordinators.core.effects import Effects, Now, Origin, Ticket, TimerKey
from barnabas.server.coordinators.core.framing import AnyRecord, DamagedRecord
from barnabas.server.coordinators.transactions import administration, end, partitions, producers
from barnabas.server.coordinators.transactions.records.transaction_log_key import TransactionLogKey
from barnabas.server.coordinators.transactions.records.transaction_log_value import (
    TransactionLogValue,
)
from barnabas.server.coordinators.transactions.settings import TransactionSettings
from barnabas.server.coordinators.transactions.state import TransactionsState
from barnabas.server.coordinators.transactions.transaction import (
    IDLE_STATES,
    PARTITION_BYTES,
    PREPARED,
    STATE_NAMES,
    UNLIMITED_MS,
    SendMarkers,
    Transaction,
    TxnState,
    id_weight,
)
from barnabas.wire.errors import KafkaError

if TYPE_CHECKING:
    from barnabas.wire.messages.add_partitions_to_txn_request import AddPartitionsToTxnTransaction
    from barnabas.wire.messages.describe_transactions_response import (
        TransactionState as Described,
    )
    from barnabas.wire.messages.end_txn_request import EndTxnRequest
    from barnabas.wire.messages.init_producer_id_request import InitProducerIdRequest
    from barnabas.wire.messages.list_transactions_response import TransactionState as Listed

ABORT: Final = "abort"
"""The key of the timer that scans for transactions that have timed out."""
EXPIRE: Final = "expire"
"""The key of the timer that scans for unused transactional ids."""

ABORTED_AT_ONCE: Final = 100
"""How many timed-out transactions are aborted per millisecond."""
TOMBSTONES_AT_ONCE: Final = 1_000
"""The most transactional ids that one step of the expiry scan deletes."""


class AbortTimer(NamedTuple):
    """The key of a timer that aborts one transaction, which the scan found to have timed out."""

    transactional_id: str


class TransactionShard:
    """The transactional ids of one partition. Implements `core.effects.Shard`.

    The shard requests transaction markers by adding `SendMarkers` orders to its effects. The caller
    must call `markers_written` when it has carried out such an order.
    """

    def __init__(
        self,
        settings: TransactionSettings,
        new_producer_id: Callable[[], int],
        version: Callable[[], int],
    ) -> None:
        self.state = TransactionsState(settings, new_producer_id, version)

    def init_producer_id(self, request: InitProducerIdRequest, ticket: Ticket, now: Now) -> Effects:
        """Handle an InitProducerId with a transactional id."""
        return producers.init_producer_id(self.state, request, ticket, now)

    def add_partitions(
        self, request: AddPartitionsToTxnTransaction, client_version: int, ticket: Ticket, now: Now
    ) -> Effects:
        """Handle an AddPartitionsToTxn for one transaction (see `partitions.add_partitions`)."""
        return partitions.add_partitions(self.state, request, client_version, ticket, now)

    def end_transaction(
        self, request: EndTxnRequest, client_version: int, ticket: Ticket, now: Now
    ) -> Effects:
        """Handle an EndTxn."""
        return end.end_transaction(self.state, request, client_version, ticket, now)

    def markers_written(self, done: SendMarkers, now: Now) -> Effects:
        """Complete a transaction whose markers have all been written."""
        return end.complete(self.state, done, now)

    def describe(self, transactional_id: str) -> Described:
        """Describe one transactional id for DescribeTransactions."""
        return administration.describe(self.state, transactional_id)

    def list_transactions(self, filters: administration.Filters, now: Now) -> list[Listed]:
        """List this shard's transactional ids that match the filters of a ListTransactions."""
        return administration.list_transactions(self.state, filters, now)

    # -- the log ---------------------------------------------------------------------------------

    def replay(self, record: AnyRecord, origin: Origin) -> None:
        """Apply a record. Raises `DamagedRecord` for an unknown transaction state."""
        del origin
        key, value = record.key, record.value
        assert isinstance(key, TransactionLogKey)
        transactions = self.state.transactions
        if value is None:
            gone = transactions.pop(key.transactional_id, None)
            if gone is not None:
                total, excess = id_weight(key.transactional_id)
                self.state.account.add(-total - len(gone.partitions) * PARTITION_BYTES, -excess)
            return
        assert isinstance(value, TransactionLogValue)
        if value.transaction_status not in STATE_NAMES:
            raise DamagedRecord(f"a transaction in state {value.transaction_status}")
        transaction = transactions.get(key.transactional_id)
        if transaction is None:
            transaction = transactions[key.transactional_id] = Transaction(key.transactional_id)
            self.state.account.add(*id_weight(key.transactional_id))
        before = len(transaction.partitions)
        transaction.adopt(value, self.state.unstored.pop(key.transactional_id, None))
        self.state.account.add((len(transaction.partitions) - before) * PARTITION_BYTES)

    def replay_marker(self, producer_id: int, producer_epoch: int, *, commit: bool) -> None:
        """Do nothing, because __transaction_state is never part of a transaction."""
        del producer_id, producer_epoch, commit

    def activate(self, now: Now) -> Effects:
        """Start the periodic scans, and send the markers of prepared transactions again.

        Duplicate markers are harmless.
        """
        self.state.account.open()
        effects = Effects()
        effects.set_timer(ABORT, now.monotonic + self.state.settings.abort_interval_ms)
        effects.set_timer(EXPIRE, now.monotonic + self.state.settings.expire_interval_ms)
        effects.orders += [
            each.markers for each in self.state.transactions.values() if each.state in PREPARED
        ]
        return effects

    def timer(self, key: TimerKey, now: Now) -> Effects:
        """Run a scan, abort a timed-out transaction, or retry a Complete record."""
        if isinstance(key, end.CompleteTimer):
            return end.complete(self.state, key.done, now)
        if isinstance(key, AbortTimer):
            return self._abort_one(key.transactional_id, now)
        return self._abort(now) if key == ABORT else self._expire(now)

    def _abort(self, now: Now) -> Effects:
        """Find the transactions that have exceeded their timeout, and schedule their aborts.

        Each abort has a separate timer and write, so that one failed write does not delay the
        others.
        """
        effects = Effects()
        state, transactions = TxnState.ONGOING, self.state.transactions
        ongoing = {name: each for name, each in transactions.items() if each.state is state}
        for each in ongoing.values():
            # The former coordinator's clock may have been ahead, which must not extend the timeout.
            each.start_ms = min(each.start_ms, now.wall)
        late = [name for name, each in ongoing.items() if _timed_out(each, now)]
        for number, name in enumerate(late):
            effects.set_timer(AbortTimer(name), now.monotonic + number // ABORTED_AT_ONCE)
        effects.set_timer(ABORT, now.monotonic + self.state.settings.abort_interval_ms)
        return effects

    def _abort_one(self, transactional_id: str, now: Now) -> Effects:
        """Abort a transaction if it is still timed out. On failure the next scan retries."""
        transaction = self.state.transactions.get(transactional_id)
        if transaction is None or not _timed_out(transaction, now):
            return Effects()
        try:
            return end.abort(self.state, transaction, now)
        except KafkaError:
            return Effects()  # the abort needs a new producer id, and none is available yet

    def _expire(self, now: Now) -> Effects:
        """Delete transactional ids that have been idle for too long."""
        effects = Effects()
        effects.divisible = True
        settings = self.state.settings
        wait = settings.expire_interval_ms
        oldest = now.wall - now.held_back - settings.id_expiration_ms
        for name, each in self.state.transactions.items():
            if each.state not in IDLE_STATES or each.updated_ms > oldest:
                continue
            if len(effects.records) == TOMBSTONES_AT_ONCE:
                wait = 1
                break
            effects.write(TransactionLogKey(name), None)
        effects.set_timer(EXPIRE, now.monotonic + wait)
        effects.refused = lambda _: self._expire_later(now)
        return effects

    def _expire_later(self, now: Now) -> Effects:
        return Effects().set_timer(EXPIRE, now.monotonic + self.state.settings.expire_interval_ms)

    def unload(self) -> list[Ticket]:
        """Release the shard's memory. No requests wait in a transaction shard."""
        self.state.account.close()
        return []


def _timed_out(transaction: Transaction, now: Now) -> bool:
    return (
        transaction.state is TxnState.ONGOING
        and transaction.timeout_ms != UNLIMITED_MS
        and transaction.start_ms + transaction.timeout_ms < now.wall
    )
