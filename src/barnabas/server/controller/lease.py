"""The wire format of a lease, which the controller grants in each heartbeat response.

A lease is the controller's promise not to fence a broker for silence during a given time.
`datapath/state/lease.py` keeps the lease on the broker, and explains what depends on it.
"""

import struct
from typing import Final, NamedTuple

_GRANT: Final = struct.Struct(">iq")


class Grant(NamedTuple):
    """A lease that lasts `term_ms` from the time its heartbeat was sent.

    It is valid only once the broker has applied the metadata up to `offset`, because those records
    may have moved its leaderships.
    """

    term_ms: int
    offset: int

    def encode(self) -> bytes:
        """Encode the grant as the payload of a heartbeat response's tag."""
        return _GRANT.pack(*self)

    @classmethod
    def decode(cls, payload: bytes | None) -> Grant | None:
        """Decode a grant. Returns None if there is none, as from Kafka's controller."""
        return cls(*_GRANT.unpack(payload)) if payload and len(payload) == _GRANT.size else None
