"""The record types of __transaction_state, by number."""

from typing import Final

from barnabas.server.coordinators.core.framing import RecordTypes
from barnabas.server.coordinators.transactions.records.transaction_log_key import TransactionLogKey
from barnabas.server.coordinators.transactions.records.transaction_log_value import (
    TransactionLogValue,
)

TRANSACTION_RECORDS: Final[RecordTypes] = {0: (TransactionLogKey, TransactionLogValue)}
