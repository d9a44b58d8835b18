"""What happened to one side during a long run. Times are seconds since its start."""

from typing import Literal

import msgspec


class Outage(msgspec.Struct):
    """A node that was stopped or killed, and started again."""

    node: int
    killed: bool
    began: float
    returned: float
    """Its first response after the start."""
    in_sync: float
    """The first time after that at which every ISR was full."""
    load_paused: float | None = None
    """Set if it took so long to catch up that the load was paused for it."""


class IsrChange(msgspec.Struct):
    """One replica that left or joined the ISR of one partition."""

    at: float
    partition: str
    node: int
    joined: bool


class Timeline(msgspec.Struct):
    """The lists of numbers have one value for each second."""

    name: str
    flat_out: float
    """When the last phase began."""
    acked: list[int]
    p99_ms: list[float | None]
    """None if nothing was acknowledged."""
    memory_mb: list[list[int]]
    """For each node. It is 0 while the node is down."""
    outages: list[Outage]
    isr_changes: list[IsrChange]
    evidence: str = ""
    """A paragraph which shows that the side did all the work."""

    def departures(self, state: Literal["down", "catching up", "healthy"]) -> list[IsrChange]:
        """The replicas that left an ISR while their own node was in this state."""
        left = (each for each in self.isr_changes if not each.joined)
        return [each for each in left if self._state(each.node, each.at) == state]

    def _state(self, node: int, at: float) -> str:
        for outage in self.outages:
            if outage.node == node and outage.began <= at < outage.in_sync:
                return "down" if at < outage.returned else "catching up"
        return "healthy"
