"""A store with one timer for each key. `ProcessorContext.on_timer` makes the timers fire."""

from collections.abc import Callable
from datetime import datetime
from typing import Any, TypeVar

from sortedcontainers import SortedList

from barnabas.streams.topology.errors import ProgramError
from barnabas.streams.topology.rows import value_of
from barnabas.streams.topology.serdes import Codec
from barnabas.streams.topology.state.cache import Cache, CurrentRecord
from barnabas.streams.topology.state.stores import KeyValueStore
from barnabas.streams.topology.windows import FOREVER, epoch_ms

K = TypeVar("K")


class TimerStore(KeyValueStore[K, int]):
    """Holds, for each key, the time in milliseconds at which its timer is due.

    `put` sets or moves a key's timer, and `delete` cancels it. The keys are also kept in memory.

    Example:
        deadlines = Stores.timers("deadlines", key=String())

        class Silence(Processor):
            def init(self, context):
                context.on_timer(deadlines, PunctuationType.STREAM_TIME, self.alert)

            def process(self, record):
                self.context.store(deadlines).put(record.key, record.timestamp + 60_000)

            def alert(self, key, due_ms):
                self.context.forward(Record(key, "silent", due_ms))

        lines.process_values(Silence, stores=[deadlines]).to("alerts")
    """

    def __init__(self, cache: Cache, keys: Codec, current: CurrentRecord) -> None:
        super().__init__(cache, keys, current)
        self._queue: SortedList[tuple[int, bytes]] = SortedList()
        """The time and key of exactly the entries in the store, once `_connect` has been called."""
        self._changed: Callable[[], None] | None = None
        self._firing = -1, b""
        self._first_due = FOREVER

    def put(self, key: K, value: int | datetime | None, timestamp: int | None = None) -> None:
        """Make the timer of `key` due at `value`; None cancels it. `timestamp` is as in any store.

        Raises:
            ValueError: `value` is no time, or a timer's callback sets it again for no later time.
            TopologyError: No processor has called `on_timer` for this store.
        """
        due, stored = epoch_ms(value) if isinstance(value, datetime) else value, self._key(key)
        if self._changed is None:
            raise ProgramError(f"The timers of {self.name!r} need context.on_timer(...) in init.")
        if due is not None and not (type(due) is int and 0 <= due < FOREVER):
            raise ValueError(f"A timer takes a datetime, or milliseconds from 0 on, not {due!r}.")
        if due is not None and stored == self._firing[1] and due <= self._firing[0]:
            raise ValueError("A timer that sets itself again must choose a later time.")
        before = self.cache.get(stored)
        super().put(key, due, timestamp)
        if before is not None:
            self._queue.remove((value_of(before), stored))
        if due is not None:
            self._queue.add((due, stored))
        if before is not None or (due is not None and due < self._first_due):
            self._note_first()

    def _connect(self, changed: Callable[[], None]) -> None:
        if self._changed is not None:
            raise ProgramError(f"The timers of {self.name!r} already have a callback.")
        self._queue.update((due, key) for key, (due, _) in self.cache.scan(b"", None))
        self._changed = changed
        self._note_first()

    def _note_first(self) -> None:
        assert self._changed is not None
        self._first_due, _ = next(iter(self._queue), (FOREVER, b""))
        self._changed()

    def _nth_due(self, index: int) -> int:
        return self._queue[index][0] if index < len(self._queue) else FOREVER

    def _fire_first(self, callback: Callable[[Any, int], None]) -> None:
        due, stored = self._firing = self._queue.pop(0)
        self.cache.put(stored, None, due)
        self._note_first()
        callback(self.keys.decode(stored), due)
        self._firing = -1, b""
