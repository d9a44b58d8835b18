"""Applies `auto.offset.reset`, when a partition has no committed offset or is out of range."""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final

from barnabas.client.cluster import Cluster
from barnabas.client.consumer.config import ConsumerConfig
from barnabas.client.errors import ClientError
from barnabas.client.fetching.core import Lost
from barnabas.client.fetching.offsets import EARLIEST, LATEST, list_offsets
from barnabas.client.timeout import within
from barnabas.properties import reset_duration_ms
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.partitions import TopicPartition

_log = get_logger(__name__)
_LOOKUP_MS: Final = 2_000
_VALID_MS: Final = 60_000
_NOT_YET: Final = (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.LEADER_NOT_AVAILABLE)


class NoOffset(ClientError):
    """A partition has no committed offset, and `auto.offset.reset` is `none`."""


class EndsAtSubscription:
    """Remembers the end offsets at the time of subscribing, for `auto.offset.reset=latest`.

    Joining a group takes seconds on a real cluster, and no time on the test broker. A program
    should read the same records on both. So the ends are looked up before `subscribe` returns, and
    the first assignment starts at them.
    """

    def __init__(self, cluster: Cluster, config: ConsumerConfig) -> None:
        self._cluster, self._config = cluster, config
        self._ends: dict[TopicPartition, int] = {}
        self._new_topics: set[str] = set()
        self._until_ms = 0

    async def look_up(self, topics: Iterable[str]) -> None:
        """Look up the end offsets of `topics`, whose metadata must be fresh.

        If that fails, or takes longer than `_LOOKUP_MS`, no ends are remembered.
        """
        if self._config.auto_offset_reset != "latest":
            return
        clock, known = self._cluster.ports.clock, self._cluster.metadata.topics
        states = [known[name] for name in sorted(topics) if name in known]
        self._new_topics = {s.name for s in states if s.error in _NOT_YET and not s.partitions}
        self._ends, self._until_ms = {}, clock.monotonic_ms() + _VALID_MS
        names = [(state.name, index) for state in states for index in state.partitions]
        with suppress(ClientError, KafkaError, TimeoutError):
            async with within(clock, _LOOKUP_MS):
                self._ends = await _offsets(self._cluster, self._config, names, LATEST)

    def take(self, names: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
        """Return the remembered end offsets of the partitions in `names`, as their start offsets.

        Partitions without a known end are left out. Only the first call returns any offsets, and
        only within `_VALID_MS` of the lookup. A topic that did not exist at the lookup starts at 0.
        """
        is_valid, self._until_ms = self._cluster.ports.clock.monotonic_ms() < self._until_ms, 0
        found = {n: 0 if n[0] in self._new_topics else self._ends.get(n, -1) for n in names}
        return {name: offset for name, offset in found.items() if is_valid and offset >= 0}


class Tail:
    """Where a consumer starts that has neither a group nor an `auto.offset.reset`.

    It starts at the end, and skips nothing that is written afterwards. So it reads a partition from
    the beginning if that was added after it first read the topic, and goes on with the oldest
    record if retention has overtaken it.
    """

    def __init__(self, cluster: Cluster, config: ConsumerConfig) -> None:
        self._cluster, self._config = cluster, config
        self._partitions: dict[str, int] = {}

    async def ends(self, names: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
        """Return the end offsets of those partitions that their topics had at the first read."""
        old = [name for name in names if name[1] < self._partitions[name[0]]]
        return await _offsets(self._cluster, self._config, old, LATEST) if old else {}

    def reads(self, topic: str, partitions: int) -> None:
        """Note a topic's number of partitions when some of them are assigned."""
        self._partitions.setdefault(topic, partitions)


async def starts(
    cluster: Cluster,
    config: ConsumerConfig,
    names: Sequence[TopicPartition],
) -> dict[TopicPartition, int]:
    """Return each partition's start offset according to `auto.offset.reset`.

    Raises `NoOffset`, `KafkaError` or `ClientError`.
    """
    if config.auto_offset_reset == "none":
        listed = ", ".join(f"{topic}-{number}" for topic, number in sorted(names))
        raise NoOffset(f"no valid offset for {listed}, and auto.offset.reset is none")
    at = EARLIEST if config.auto_offset_reset == "earliest" else LATEST
    back_ms = reset_duration_ms(config.auto_offset_reset)
    if back_ms is not None:
        at = max(cluster.ports.clock.wall_ms() - back_ms, 0)
    found = await _offsets(cluster, config, names, at)
    # With `by_duration`, a partition that has only older records starts at its end.
    older = [name for name in names if found[name] < 0]
    return {**found, **(await _offsets(cluster, config, older, LATEST) if older else {})}


async def next_starts(
    cluster: Cluster, config: ConsumerConfig, lost: Mapping[TopicPartition, Lost], tails: bool
) -> dict[TopicPartition, int]:
    """Return the offsets at which partitions with an invalid position continue.

    If a leader election truncated records that were already read, reading continues at the
    truncation point, as in Java's consumer (KIP-320). A recreated topic is read from its start. In
    other cases, and with `auto.offset.reset=none`, `starts` decides. But a consumer that
    `tails` (see `Tail`) goes to the end if its position is beyond it.
    """
    cut = {name: each.cut_to for name, each in lost.items() if each.cut_to >= 0}
    if config.auto_offset_reset == "none":
        cut = {}
    for (topic, partition), offset in cut.items():
        read = lost[topic, partition].position
        if lost[topic, partition].recreated:
            _log.warning(
                "%s-%d was deleted and created again: reading from its start", topic, partition
            )
            continue
        _log.warning(
            "%s-%d was read up to offset %d, but its log was truncated to %d: continuing there",
            topic,
            partition,
            read,
            offset,
        )
    rest = [name for name in lost if name not in cut]
    found = await starts(cluster, config, rest) if rest else {}
    if beyond := [name for name in rest if tails and lost[name].position > found[name]]:
        found |= await _offsets(cluster, config, beyond, LATEST)
    for name, offset in found.items():
        _log.warning(
            "%s-%d has no offset %d: going on at %d, as auto.offset.reset says",
            *name,
            lost[name].position,
            offset,
        )
    return cut | found


async def _offsets(
    cluster: Cluster, config: ConsumerConfig, names: Sequence[TopicPartition], at: int
) -> dict[TopicPartition, int]:
    wanted = dict.fromkeys(names, at)
    found = await list_offsets(cluster, wanted, read_committed=config.read_committed)
    return {name: each.offset for name, each in found.items()}
