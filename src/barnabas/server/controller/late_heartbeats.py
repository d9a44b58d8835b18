"""`LateHeartbeats`: lengthens the session timeout when several brokers are slow together.

On a busy machine an idle controller may run on time while the brokers, which have work to do, run
late. The controller then adds extra time, the *grace*, to every session. A single late node says
nothing about the machine, so it causes no grace.
"""

from typing import NamedTuple

from barnabas.ports import Clock
from barnabas.server.metadata_store.slowness import Slowness


class _Answered(NamedTuple):
    broker_epoch: int
    at_ms: int


class LateHeartbeats:
    """Tracks how late each broker's heartbeats are, for one term of the active controller."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._answered: dict[int, _Answered] = {}
        self._slowness: dict[int, Slowness] = {}

    def arrived(self, node: int, broker_id: int, broker_epoch: int, usual_ms: int) -> None:
        """Note that a heartbeat has arrived from a broker of `node`.

        It is late if the response to the previous one was sent more than `usual_ms` ago.
        """
        last = self._answered.get(broker_id)
        if last is not None and last.broker_epoch == broker_epoch:
            slowness = self._slowness.get(node) or Slowness(self._clock)
            slowness.note(self._clock.monotonic_ms() - last.at_ms - usual_ms)
            self._slowness[node] = slowness

    def answered(self, broker_id: int, broker_epoch: int) -> None:
        """Note that the response to a registered broker's heartbeat is being sent."""
        self._answered[broker_id] = _Answered(broker_epoch, self._clock.monotonic_ms())

    @property
    def grace_ms(self) -> int:
        """The extra session time, which is what the second slowest node needs."""
        return sorted([0, 0, *(each.grace_ms for each in self._slowness.values())])[-2]
