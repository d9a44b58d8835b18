"""Reads the offsets file of Java's standalone worker: a serialized HashMap<byte[], byte[]>.

Only that exact layout is parsed. Nothing in the file is executed, and no class is looked up.
"""

import io
from typing import Final

MAGIC: Final = b"\xac\xed\x00\x05"
_MAP: Final = MAGIC + b"sr\x00\x11java.util.HashMap"
_ARRAY_CLASS: Final = b"\x00\x02[B\xac\xf3\x17\xf8\x06\x08\x54\xe0\x02\x00\x00xp"


def read(data: bytes) -> dict[bytes, bytes]:
    """Return the map's entries, without those that are null. Raises `ValueError`."""
    if not data.startswith(_MAP):
        raise ValueError("not a HashMap")
    stream = io.BytesIO(data)
    stream.seek(data.index(b"thresholdxp") + len(b"thresholdxp") + 8)
    if _take(stream, 2) != b"w\x08":
        raise ValueError("no table size")
    count = int.from_bytes(_take(stream, 8)[4:])
    pairs = [(_array(stream), _array(stream)) for _ in range(count)]
    return {key: value for key, value in pairs if key is not None and value is not None}


def _take(stream: io.BytesIO, size: int) -> bytes:
    data = stream.read(size)
    if len(data) < size:
        raise ValueError("cut off")
    return data


def _array(stream: io.BytesIO) -> bytes | None:
    tag = _take(stream, 1)
    if tag == b"p":
        return None
    form = _take(stream, 1)
    if tag == b"u" and form == b"q":
        _take(stream, 4)
    elif tag != b"u" or form != b"r" or _take(stream, len(_ARRAY_CLASS)) != _ARRAY_CLASS:
        raise ValueError("not a byte array")
    return _take(stream, int.from_bytes(_take(stream, 4)))
