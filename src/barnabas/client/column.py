"""A column of keys or values in flat buffers, for `send_columns` and from `Batch.buffers`."""

from dataclasses import dataclass
from typing import Any

Buffer = bytes | bytearray | memoryview


@dataclass(frozen=True, slots=True)
class Column:
    """Byte strings stored back to back in one buffer.

    Args:
        data: The buffer.
        offsets: The start of each string and the end of the last one, as a buffer of 32- or 64-bit
            integers.
        nulls: One byte per string, 1 for null. None if there are no nulls.

    Example:
        column = Column(b"onetwo", array("q", [0, 3, 6]))
    """

    data: Any
    """Any buffer of bytes."""
    offsets: Any
    nulls: Any = None

    def __len__(self) -> int:
        return len(memoryview(self.offsets)) - 1
