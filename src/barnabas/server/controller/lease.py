"""The grant of a lease, as a heartbeat's response carries it. `datapath/state/lease.py` holds it."""

from __future__ import annotations

import struct
from typing import Final, NamedTuple

_GRANT: Final = struct.Struct(">iq")


class Grant(NamedTuple):
    """The controller's promise for `term_ms` from a heartbeat on.

    It counts once the broker has applied the metadata up to `offset`, which may have other leaders.
    """

    term_ms: int
    offset: int

    def encode(self) -> bytes:
        """The payload of a heartbeat response's tag."""
        return _GRANT.pack(*self)

    @classmethod
    def decode(cls, payload: bytes | None) -> Grant | None:
        """None from a controller that grants no leases, such as Kafka's."""
        return cls(*_GRANT.unpack(payload)) if payload and len(payload) == _GRANT.size else None
