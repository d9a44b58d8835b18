"""Runs a consumer's engine in its own thread, for both the asyncio and the blocking API."""

import asyncio
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from typing import NamedTuple, Protocol, cast, runtime_checkable

from barnabas.client.config import ClientConfig
from barnabas.client.consumer.config import ConsumerConfig
from barnabas.client.consumer.decoding import Decoder
from barnabas.client.consumer.engine import Engine, Listener
from barnabas.client.consumer.record_reader import RecordReader
from barnabas.client.consumer.subscription_state import OffsetAndMetadata, SubscriptionState
from barnabas.client.counters import ConsumerCounters
from barnabas.client.errors import ClientError
from barnabas.client.fetching.offsets import EARLIEST, LATEST, OffsetAt, list_offsets
from barnabas.client.health import Monitor
from barnabas.client.joining import Joining
from barnabas.client.loop_turns import LoopTurns
from barnabas.client.offsets import (
    GroupMetadata,
    Offsets,
    checked_offsets,
    checked_partition,
    checked_partitions,
)
from barnabas.host import HostPorts, open_ports
from barnabas.host.background import LoopThread, RLock, held_by_caller, process_id
from barnabas.host.credentials.properties_file import warn_once
from barnabas.wire.addresses import Address
from barnabas.wire.partitions import TopicPartition

Position = int | OffsetAt | datetime
"""An offset, a result of `offsets_for_times`, or the first record at or after a time."""
StartOffsets = Mapping[TopicPartition, Position | None]
POLL_MS = 10
"""The polling interval of calls that wait for more than the next record, as with `min_records`."""


@runtime_checkable
class TopicPattern(Protocol):
    """A compiled regular expression, of `re` or of a library like it."""

    def fullmatch(self, name: str, /) -> object:
        """Return None unless the whole name matches."""


class RebalanceListener:
    """Callbacks for changes of a consumer's assignment. Override those that you need.

    With `barnabas.Consumer` they run on its event loop and may be coroutines. With `barnabas.sync`
    they run in one of the consumer's threads. Each gets a sorted list of (topic, partition).

    Example:
        class Announce(RebalanceListener):
            def on_assigned(self, partitions):
                print("reading", partitions)
        consumer = Consumer("orders", group_id="billing", listener=Announce())
    """

    def on_assigned(self, partitions: list[TopicPartition]) -> object:
        """Called for new `partitions`, before any of their events is returned. Seek here."""

    def on_revoked(self, partitions: list[TopicPartition]) -> object:
        """Called before `partitions` are given up. Commit here, within `revoke.timeout.ms`."""

    def on_lost(self, partitions: list[TopicPartition]) -> object:
        """Called when `partitions` were already taken away. Commits for them are refused."""


class ConsumerSettings(NamedTuple):
    """The parsed settings of a consumer."""

    addresses: Sequence[Address]
    client: ClientConfig
    config: ConsumerConfig
    decoder: Decoder | None = None
    tails: bool = False
    """Whether `group.id` and `auto.offset.reset` were both left out (`offset_reset.Tail`)."""


class ConsumerRuntime:
    """An engine and its thread. The coroutines of this class run on that thread's event loop."""

    def __init__(
        self,
        setup: ConsumerSettings,
        on_change: Callable[[], None],
        listener: Listener,
        counters: ConsumerCounters,
    ) -> None:
        """Start the thread and connect. Raises `CannotConnect`."""
        self.thread = LoopThread("barnabas-consumer", lambda: ClientError("the consumer is closed"))
        self._lock = RLock()
        self._counters = counters
        self._ports: HostPorts | None = None
        self.inherited = False
        """Whether this is a copy in a forked process. The parent owns the thread and sockets."""
        try:
            self.engine = self.thread.call(self._open(setup, on_change, listener))
        except BaseException:
            self.thread.stop()
            raise
        decode = None if setup.decoder is None else setup.decoder.decode
        self.reader = RecordReader(self.engine, self.soon, decode)
        self.turns = LoopTurns(self.ports.clock)
        engine = self.engine
        is_classic = setup.config.group_protocol == "classic"
        self.joining = Joining(
            self.ports.clock,
            setup.config.group_id,
            lambda: engine.has_joined,
            engine.has_coordinator if is_classic else None,
        )

    @property
    def subscription(self) -> tuple[str | None, frozenset[str]]:
        """The consumer's group id and its subscribed topics."""
        return self.engine.config.group_id, self.engine.topics

    @property
    def has_read(self) -> bool:
        """Whether any record has been returned to the application."""
        return self.engine.subscriptions.consumed > 0

    @property
    def forked(self) -> bool:
        """Whether this is a forked process.

        Unlike `inherited`, this also detects a fork by C code, which runs none of Python's hooks.
        """
        return self.inherited or self.thread.pid != process_id()

    @property
    def interrupted(self) -> bool:
        """Whether the caller is a signal handler that interrupted code holding the consumer's lock.

        Such a caller must not wait for the engine's thread, which needs the lock too.
        """
        return held_by_caller(self._lock)

    def check_started(self) -> None:
        """Raise `RuntimeError` if nothing was ever subscribed or assigned.

        A loop over the records would otherwise wait forever. Every such loop begins here.
        """
        if not self.engine.started:
            raise RuntimeError(
                "this consumer reads nothing: give it topics, or call subscribe() or assign()"
            )

    def ours(self) -> ConsumerRuntime:
        """Return self. Raises `ClientError` in a forked process, which must not use it."""
        if self.forked:
            raise ClientError(
                "this consumer belongs to the process that was forked: make a new one"
            )
        return self

    def soon(self, callback: Callable[[], object]) -> None:
        """Schedule `callback` on the engine's event loop. Any thread may call this."""
        with suppress(RuntimeError):  # another thread has closed the consumer
            self.thread.soon(callback)

    async def _open(
        self, setup: ConsumerSettings, on_change: Callable[[], None], listener: Listener
    ) -> Engine:
        ports = self._ports = open_ports(asyncio.get_running_loop())
        engine = Engine(
            ports,
            setup.addresses,
            setup.client,
            setup.config,
            on_change=on_change,
            listener=listener,
            subscriptions=SubscriptionState(self._lock, self._counters, setup.config.group_id),
            tails=setup.tails,
        )
        try:
            await engine.open()
        except BaseException:
            ports.close()
            raise
        limit_ms = setup.config.max_poll_interval_ms
        self.monitor = Monitor(ports.clock, engine.cluster.outages, limit_ms, engine.progress)
        return engine

    async def close(self, *, finished: bool) -> None:
        """Auto-commit, leave the group and disconnect. The caller must then stop the thread."""
        self.monitor.close()
        if not self.has_read:
            self.joining.closes()
        try:
            await self.engine.close(finished=finished)
        finally:
            if self._ports is not None:
                self._ports.close()

    def dismiss(self) -> None:
        """Close in the background, without waiting. Unfinished events do not count as processed."""
        self.engine.is_unattended = True
        self.thread.end_after(self.close(finished=False))

    def group_member(self) -> tuple[str, int]:
        """Implement `Consumer.group_member`."""
        member = self.engine.group_member()
        # Check for lost partitions only after reading the generation. If the member has rejoined by
        # then, the partitions that it lost earlier are already marked as lost, and the check finds
        # them.
        self.reader.check_owned()
        return member

    def group_metadata(self) -> GroupMetadata:
        """Implement `Consumer.group_metadata`."""
        metadata = self.engine.group_metadata()
        self.reader.check_owned()
        return metadata

    @property
    def ports(self) -> HostPorts:
        """The clock, network and other host interfaces of the engine's event loop."""
        assert self._ports is not None
        return self._ports

    async def subscribe(self, what: Iterable[str] | TopicPattern) -> None:
        """Implement `Consumer.subscribe`. A single name is accepted too."""
        if self.engine.config.group_id is None:
            raise ValueError("a subscription needs a group.id; use assign without one")
        if isinstance(what, TopicPattern):
            pattern = what
            await self.engine.subscribe((), lambda name: pattern.fullmatch(name) is not None)
        else:
            names = [what] if isinstance(what, str | bytes) else list(what)
            if not names:
                await self.engine.unsubscribe()
                return
            for name in names:
                _check_name(name)
            await self.engine.subscribe(names, None)
        self.joining.begin()

    async def assign(self, partitions: list[TopicPartition] | StartOffsets) -> None:
        """Implement `Consumer.assign`."""
        offsets = {}
        if isinstance(partitions, Mapping):
            given = {name: at for name, at in partitions.items() if at is not None}
            offsets = await self._offsets(given)
        await self.engine.use(checked_partitions(partitions), offsets)

    async def seek(self, name: TopicPartition, offset: Position) -> None:
        """Implement `Consumer.seek`."""
        await self.engine.seek(await self._offsets({checked_partition(name): offset}))

    async def _offsets(self, given: Mapping[TopicPartition, Position]) -> dict[TopicPartition, int]:
        """Resolve positions to offsets. A time after a partition's last record means its end.

        The ends are looked up before the times, so that a record that arrives between the two
        requests is not skipped.
        """
        times = {name: at for name, at in given.items() if isinstance(at, datetime)}
        found: dict[TopicPartition, Position] = dict(given)
        if times:
            found |= await self.ends(times, END)
            found |= await self.offsets_for_times(times)
        plain = {name: at.offset if isinstance(at, OffsetAt) else at for name, at in found.items()}
        return {name: at.offset for name, at in checked_offsets(cast(Offsets, plain)).items()}

    async def pause(self, names: Iterable[TopicPartition], paused: bool) -> None:
        """Implement `Consumer.pause` and `Consumer.resume`."""
        await self.engine.pause(checked_partitions(names), paused)

    async def commit(self, offsets: Offsets | None) -> None:
        """Implement `Consumer.commit`."""
        await self.engine.commits.commit(None if offsets is None else checked_offsets(offsets))

    async def committed(
        self, names: Iterable[TopicPartition]
    ) -> dict[TopicPartition, OffsetAndMetadata]:
        """Implement `Consumer.committed`."""
        return await self.engine.commits.committed(checked_partitions(names))

    async def seek_to(self, names: Sequence[TopicPartition], at: int) -> None:
        """Seek these partitions to `at`, which is `BEGINNING` or `END`."""
        if not names:
            warn_once(
                "the seek has no effect, because nothing is assigned yet: seek in on_assigned"
            )
        await self.engine.seek(await self.ends(names, at))

    async def ends(self, names: Iterable[TopicPartition], at: int) -> dict[TopicPartition, int]:
        """Look up the partitions' first offsets (`at` is `BEGINNING`) or end offsets (`END`)."""
        wanted = dict.fromkeys(checked_partitions(names), at)
        committed = self.engine.config.read_committed
        found = await list_offsets(self.engine.cluster, wanted, read_committed=committed)
        return {name: each.offset for name, each in found.items()}

    async def offsets_for_times(
        self, times: Mapping[TopicPartition, int | datetime]
    ) -> dict[TopicPartition, OffsetAt]:
        """Implement `Consumer.offsets_for_times`."""
        found = await list_offsets(
            self.engine.cluster,
            {checked_partition(name): _checked_time(at) for name, at in times.items()},
        )
        return {name: each for name, each in found.items() if each.offset >= 0}

    async def partitions_for(self, topic: str) -> list[int]:
        """Implement `Consumer.partitions_for`."""
        return sorted((await self.engine.cluster.topic(topic)).partitions)


def _checked_time(at: object) -> int:
    """Convert a time to milliseconds since the epoch. A `datetime` without a zone is local time.

    Raises `TypeError` or `ValueError` for an invalid time.
    """
    if isinstance(at, datetime):
        # Not `at.timestamp()`: a pandas Timestamp without a zone would assume UTC.
        return max(0, round(datetime.timestamp(at) * 1000))
    if not hasattr(at, "__index__"):
        raise TypeError(
            f"a time is a datetime, or a whole number of ms since the epoch, not {at!r}"
        )
    if not -(1 << 63) <= (milliseconds := int(at.__index__())) < 1 << 63:
        raise ValueError(f"{at} ms is not a valid time")
    return milliseconds


def _check_name(name: str) -> None:
    """Raises `ValueError` for an invalid topic name, which would never be found."""
    if not isinstance(name, str):
        raise TypeError(f"a topic is a str, not {name!r}; a pattern must be given alone")
    if not re.fullmatch(r"[a-zA-Z0-9._-]{1,249}", name):
        raise ValueError(
            f"{name!r} is not a valid topic name; for all topics that match it, give re.compile(...)"
        )


BEGINNING = EARLIEST
END = LATEST
