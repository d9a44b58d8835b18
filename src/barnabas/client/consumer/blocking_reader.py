"""Lets the threads of a blocking consumer take turns at its `RecordReader`, and wait for records."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any, Final, TypeVar, final

from barnabas.client.consumer.commit_holds import CommitHolds
from barnabas.client.consumer.decoding import SchemaLookupNeeded
from barnabas.client.consumer.record_reader import RecordReader
from barnabas.client.consumer.running import POLL_MS, ConsumerRuntime
from barnabas.host.background import Latch, Lock, Thread, current_thread
from barnabas.host.fork_marker import fork_marker

T = TypeVar("T")
SLICE_MS: Final = 3_600_000
"""Longer waits with a limit are split into intervals of this length."""


@final
class Sleepers:
    """The threads that wait for the engine. Each waits for a lock of its own, as in `Latch`."""

    def __init__(self) -> None:
        self.locks: list[Any] = []
        self.processor: Callable[[], object] | None = None
        """Wakes `process`, while that runs."""

    def wake(self) -> None:
        """Wake them all. Any thread may call this."""
        while self.locks:
            try:
                self.locks.pop().release()
            except IndexError:  # another thread took the last one
                break
        processor = self.processor  # read once: another thread may set it to None
        if processor is not None:
            processor()


@final
class BlockingReader:
    """The reading side of `barnabas.sync.Consumer`. `first_read` is called once."""

    def __init__(
        self, running: ConsumerRuntime, sleepers: Sleepers, first_read: Callable[[], object]
    ) -> None:
        self._running = running
        self._reader: RecordReader = running.reader
        self._engine = engine = running.engine
        self._sleepers = sleepers
        self._first_read: Callable[[], object] | None = first_read
        self._now_ns: Callable[[], int] = running.ports.clock.monotonic_ns
        self._lock = Lock()
        self._marker = fork_marker()
        self.closing = False
        self.holders = CommitHolds(
            partial(running.soon, engine.moved), commits=engine.config.group_id is not None
        )
        self._reader.before_delivery = self.holders.hold
        self.looping: Thread | None = None
        """The thread that runs `for event in consumer`. None if the last read was another call."""

    def is_alive(self) -> bool:
        """Whether the consumer is open. Raises `ClientError` in a forked process."""
        if not self._marker[0] and not self.closing:
            self._running.ours()
        return not self.closing

    def _may_join(self) -> bool:
        return self.is_alive() and not self._engine.errors

    def _begin(self, loops: bool) -> None:
        if self._sleepers.processor is not None:
            raise RuntimeError("process() takes all records while it runs")
        self._running.monitor.failure = None
        first_read, self._first_read = self._first_read, None
        if first_read is not None:
            first_read()
        thread = current_thread() if loops else None
        with self._lock:
            looping = self.looping
            if looping is not None and looping is not thread and not looping.is_alive():
                # The iterating thread has ended, perhaps halfway through its last event. Deliver
                # that event again.
                kept = self._reader.give_back()
                if kept is not None:
                    self.holders.warn_of_ended_thread(looping, kept)
            self._reader.finish()
            self.holders.release()
            self.looping = thread

    def next(
        self, take: Callable[[], T], timeout_ms: Any, loops: bool = False, min_records: int = 1
    ) -> T | None:
        """Mark this thread's events as processed, and wait until `take` returns a result.

        Returns None on a timeout, or if the consumer is closed. `loops` is true if the caller is
        `for event in consumer`. `timeout_ms` is None, or a number of any type.
        """
        self.is_alive()
        self._begin(loops)
        engine, joining = self._engine, self._running.joining
        if timeout_ms is None or joining.is_on:
            timeout_ms = joining.timeout_blocking(timeout_ms, self._may_join)
        deadline = self._now_ns() // 1_000_000 + float(timeout_ms)
        if min_records > 1:
            self._gather(min_records, deadline)
        while self.is_alive():
            if engine.errors or engine.fatal is not None:
                engine.raise_errors()
            try:
                with self._lock:
                    found = self._take(take)
            except SchemaLookupNeeded as must:
                must.ask()
                continue
            if found:
                return found
            left = deadline - self._now_ns() // 1_000_000
            if left <= 0:
                break
            self._sleep(-1.0 if left == inf else min(left, float(SLICE_MS)) / 1000)
        return None

    def _sleep(self, timeout_s: float) -> None:
        lock, locks = Lock(), self._sleepers.locks
        lock.acquire()
        locks.append(lock)
        # A wake-up from before the lock was in `locks` has missed it, so check again first.
        if self.closing or self._reader.has_news or not lock.acquire(True, timeout_s):
            with suppress(ValueError):
                locks.remove(lock)

    def _gather(self, records: int, deadline_ms: float) -> None:
        """Wait until the given number of records is ready, or until the deadline.

        The records stay in the consumer during the wait, so a rebalance does not have to wait for
        them to be processed.
        """
        while (left := deadline_ms - self._now_ns() // 1_000_000) > 0 and self.is_alive():
            with self._lock:
                if self._reader.has_at_least(records):
                    return
                self.holders.release()  # the reader sets a hold for skipped records too
                self._reader.idle()
            Latch().wait(min(left, float(POLL_MS)) / 1000)

    def _take(self, take: Callable[[], T]) -> T:
        """Call `take`, and release this thread's commit holds if it returns no events.

        The reader also sets a hold for records that it skips or finds revoked. Such a hold must not
        block commits while the thread has nothing to process.
        """
        try:
            found = take()
        except Exception:
            self.holders.release()
            raise
        if not found:
            self.holders.release()
            self._reader.idle()
        return found
