"""Per-record errors for a batch that a broker refused with INVALID_RECORD.

From Produce version 8 on, the response gives a reason for each invalid record.
"""

from collections.abc import Mapping

from barnabas.wire.errors import ErrorCode, KafkaError


class BatchRefused(KafkaError):
    """A broker refused an entire batch. `reasons` maps each invalid record's index to a message."""

    def __init__(self, place: str, message: str | None, reasons: Mapping[int, str]) -> None:
        super().__init__(ErrorCode.INVALID_RECORD, message)
        self.place, self.reasons = place, reasons


def record_error(error: Exception, index: int) -> Exception:
    """The error of the record at `index` of a batch that failed with `error`."""
    if not isinstance(error, BatchRefused):
        return error
    if index in error.reasons:
        text = f"{error.place} refused this record: {error.reasons[index]}"
    else:
        text = f"this record was not stored, because another in its batch is bad. {error.message}"
    return KafkaError(error.code, text)
