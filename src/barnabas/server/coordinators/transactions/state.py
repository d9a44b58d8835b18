"""`TransactionsState`: the transactional ids and settings of one `TransactionShard`."""

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

from barnabas.server.coordinators.core.allowance import Account
from barnabas.server.coordinators.core.effects import Effects
from barnabas.server.coordinators.transactions.records.transaction_log_key import TransactionLogKey
from barnabas.server.coordinators.transactions.transaction import (
    NO_PRODUCER_ID,
    Transaction,
    UnstoredFields,
)
from barnabas.wire.partitions import TopicPartition

if TYPE_CHECKING:
    from barnabas.server.coordinators.transactions.records.transaction_log_value import (
        TransactionLogValue,
    )
    from barnabas.server.coordinators.transactions.settings import TransactionSettings


class TransactionsState:
    """The transactional ids of one partition of __transaction_state.

    `new_producer_id()` returns an unused id, or raises `KafkaError` COORDINATOR_LOAD_IN_PROGRESS
    while none is available. `version()` is the finalized transaction.version.
    """

    def __init__(
        self,
        settings: TransactionSettings,
        new_producer_id: Callable[[], int],
        version: Callable[[], int],
    ) -> None:
        self.settings = settings
        self.new_producer_id = new_producer_id
        self.version = version
        self.transactions: dict[str, Transaction] = {}
        self.account = Account()
        #: Called with a producer id and partitions. Returns whether those partitions can track that
        #: producer within their memory limit.
        self.can_track_producer: Callable[[int, Iterable[TopicPartition]], bool] = (
            lambda _id, _places: True
        )
        #: Transactional id -> the fields that its version 0 record cannot hold. They are kept here
        #: from the write of the record until its replay.
        self.unstored: dict[str, UnstoredFields] = {}

    def write(self, effects: Effects, transactional_id: str, value: TransactionLogValue) -> None:
        """Append a record in the value version that the cluster supports.

        Fields that version 0 lacks are kept in memory, so that a new producer id that EndTxn has
        returned still takes effect when the transaction completes.
        """
        version = 1 if self.version() >= 1 else 0
        self.unstored.pop(transactional_id, None)
        if version == 0:
            self.unstored[transactional_id] = UnstoredFields(
                value.previous_producer_id, value.next_producer_id, value.client_transaction_version
            )
            value.previous_producer_id = value.next_producer_id = NO_PRODUCER_ID
            value.client_transaction_version = 0
        effects.write(TransactionLogKey(transactional_id), value, version)
