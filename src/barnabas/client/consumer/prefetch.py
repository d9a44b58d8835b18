"""The queue of fetched runs, from the engine's thread to the application's.

Each run carries its partition's current `token`, a marker object that is compared by identity. A seek
or a revocation changes the token, so the application's thread discards the stale runs, and the engine
never has to remove any from the queue.
"""

from collections import deque
from collections.abc import Callable
from typing import Protocol, final

from barnabas.client.consumer.subscription_state import AssignedPartition, SubscriptionState
from barnabas.client.errors import ClientError
from barnabas.client.fetching.rounds import Rounds
from barnabas.client.fetching.runs import Run
from barnabas.wire.errors import KafkaError
from barnabas.wire.partitions import TopicPartition


@final
class Delivery:
    """A run in the `ready` queue, with its partition's token from when it was queued."""

    def __init__(self, assigned: AssignedPartition, token: object, run: Run) -> None:
        self.assigned = assigned
        self.token = token
        self.run = run


class Owner(Protocol):
    """What the `Engine` does for the queue."""

    def failed(self, error: Exception) -> None:
        """Report an error to the application."""

    def reset_soon(self) -> None:
        """Reset the invalid positions that the application has reached."""

    def fill_later(self) -> None:
        """Call `fill` after a pause."""


@final
class Prefetch:
    """Keeps `ready` filled with up to `limit` bytes, and calls `on_change` when it has added some."""

    def __init__(
        self,
        rounds: Rounds,
        subscriptions: SubscriptionState,
        limit: int,
        on_change: Callable[[], object],
        owner: Owner,
    ) -> None:
        self._rounds = rounds
        self._subscriptions = subscriptions
        self._limit = limit
        self._on_change = on_change
        self._owner = owner
        self.ready: deque[Delivery] = deque()
        self._given_bytes = 0
        self.taken_bytes = 0
        """The total bytes taken from `ready`. Only the application's thread writes this."""
        self.ends: dict[TopicPartition, int] | None = None
        """The offsets at which reading stops, during `Engine.stop_at_end`."""
        rounds.notify, rounds.core.has_reached = self.fill, self._has_reached

    @property
    def is_full(self) -> bool:
        """Whether `ready` holds at least `prefetch.bytes`. Any thread may read this."""
        return self._given_bytes - self.taken_bytes >= self._limit

    @property
    def awaits_application(self) -> bool:
        """Whether the application's progress may give `fill` something to do. For any thread.

        Otherwise the next response calls `fill`, and the application need not wake the engine.
        """
        core = self._rounds.core
        return (core.has_data and not self.is_full) or bool(core.out_of_range)

    def has_fetched_all(self, assigned: AssignedPartition) -> bool:
        """Whether the partition's records up to `ends` are queued."""
        return self.ends is not None and assigned.fetched >= self.ends.get(assigned.name, 0)

    def _has_reached(self, name: TopicPartition, offset: int) -> bool:
        assigned = self._subscriptions.held.get(name)
        return assigned is not None and assigned.position >= offset

    def fill(self) -> None:
        """Move fetched runs to `ready`, and send the next fetches."""
        core, before = self._rounds.core, self._given_bytes
        try:
            while not self.is_full and (run := core.take_run()) is not None:
                assigned = self._subscriptions.held.get(run.name)
                if assigned is None or assigned.token is None:
                    continue
                if self.has_fetched_all(assigned):
                    core.pause(run.name, True)
                    continue
                if self.ends is not None and run.next_offset > self.ends[run.name]:
                    core.put_back(run.cut(self.ends[run.name]))
                assigned.fetched = run.next_offset
                self._given_bytes += run.size
                self.ready.append(Delivery(assigned, assigned.token, run))
        except (ClientError, KafkaError) as error:
            self._owner.failed(error)
        if self._rounds.pump():
            self._owner.fill_later()
        if core.out_of_range:
            self._owner.reset_soon()
        # Wake the application last. If woken earlier, it would only wait for the GIL.
        if self._given_bytes > before:
            self._on_change()
