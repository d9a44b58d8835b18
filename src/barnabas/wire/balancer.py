"""What clients and the controller's balancer exchange, in tagged fields that Apache Kafka skips."""

import json
from collections.abc import Sequence
from typing import Any, NamedTuple


class MoveStatus(NamedTuple):
    """A move that the balancer has started. `copied` and `size` are bytes."""

    topic: str
    partition: int
    before: Sequence[int]
    after: Sequence[int]
    reason: str
    copied: int
    size: int


class BalancerStatus(NamedTuple):
    """What the balancer is doing."""

    state: str
    """One of "off", "idle", "waiting" or "moving"."""
    detail: str = ""
    """Why it is in that state."""
    moves: Sequence[MoveStatus] = ()
    partitions_left: int = 0
    """The partitions that its plan has yet to change, including those that are moving."""
    bytes_left: int = 0
    problems: Sequence[str] = ()
    """What it cannot mend, as sentences for the operator."""

    @property
    def summary(self) -> str:
        """The state and its detail, in one line."""
        return f"{self.state}: {self.detail}" if self.detail else self.state

    def plain(self) -> dict[str, Any]:
        """The status as values for JSON."""
        return self._asdict() | {"moves": [each._asdict() for each in self.moves]}

    def encode(self) -> bytes:
        """The payload of the tag `BALANCER_STATUS`."""
        return json.dumps(self.plain()).encode()

    @classmethod
    def decode(cls, payload: bytes) -> BalancerStatus:
        """Undo `encode`. Fields that a later release adds are skipped."""
        found = json.loads(payload)
        found["moves"] = [MoveStatus(*map(each.get, MoveStatus._fields)) for each in found["moves"]]
        return cls(*map(found.get, cls._fields))
