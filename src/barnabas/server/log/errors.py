"""Errors of the log layer."""

import errno
from typing import Final

from barnabas.wire.errors import ErrorCode, KafkaError

DESCRIPTORS: Final = frozenset({errno.EMFILE, errno.ENFILE})
"""The errno values that mean a lack of file descriptors. Only opening a file raises them."""


class StorageError(KafkaError):
    """A log or its directory is offline. Every later use gets KAFKA_STORAGE_ERROR (56)."""

    def __init__(self, message: str | None = None) -> None:
        super().__init__(ErrorCode.KAFKA_STORAGE_ERROR, message)


class OffsetOutOfRange(KafkaError):
    """A read below the log start or above the log end: OFFSET_OUT_OF_RANGE (1)."""

    def __init__(self, message: str | None = None) -> None:
        super().__init__(ErrorCode.OFFSET_OUT_OF_RANGE, message)


class LogDamaged(KafkaError):
    """A file's contents differ from what was written, because of bit rot or outside changes.

    A fetch that reaches such bytes gets CORRUPT_MESSAGE (2), as in Kafka.
    """

    def __init__(self, message: str) -> None:
        super().__init__(ErrorCode.CORRUPT_MESSAGE, message)


class WouldBlock(Exception):
    """A read on the event loop needs a page that is not cached; retry on the executor."""


class Exhausted(OSError):
    """A call has failed for lack of a resource, and could not wait for it (`shortage.py`).

    Nothing is broken, and the same call may be made again.
    """


class ReadFailed(OSError):
    """The device failed a read-only call. Data that was written is as safe as before."""


class BrokenInvariant(OSError):
    """A log has refused to move one of its offsets (`datapath/log/offsets.py`). This is a bug.

    It is an `OSError` because it is a reason for a log to be offline (`Log.offline`).
    """


class NotCreated(StorageError):
    """A new partition could not be created, for lack of a resource such as disk space."""
