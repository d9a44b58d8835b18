"""The errors for stored or received records that cannot be decoded."""

from barnabas.wire.errors import ProtocolError


class CorruptRecord(ProtocolError):
    """A batch, its compressed block or one of its records breaks the format."""


class InflateLimit(CorruptRecord):
    """Decompressing a block would produce more bytes than the caller allows."""
