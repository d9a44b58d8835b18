"""Reads a dead letter topic, and tracks which of its records were sent back (redriven).

Progress is stored as the committed offsets of a group that is named after the topic. Each commit's
metadata lists the later offsets that were sent back too, encoded by `completed_ranges`.
"""

import re
from collections.abc import AsyncIterator, Callable, Container, Iterable, Mapping, Sequence
from typing import NamedTuple

from barnabas.client.cluster import Cluster
from barnabas.client.config import FetchConfig
from barnabas.client.consumer.coordinator import Coordinator
from barnabas.client.consumer.subscription_state import OffsetAndMetadata
from barnabas.client.errors import broker_error
from barnabas.client.fetching.fetcher import Fetcher
from barnabas.client.fetching.offsets import EARLIEST, LATEST, list_offsets
from barnabas.client.processing.completed_ranges import NOTHING, CompletedRanges, decode, encode
from barnabas.client.processing.dead_letters import Reason, read_reason
from barnabas.records.record import Record
from barnabas.wire.errors import ErrorCode
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.share_tags import REDRIVE_GROUP_PREFIX

NAMES = re.compile(r"(?i).*[._-](dlq|dlt|dead[._-]?letters?)|(dlq|dead[._-]?letters?)([._-].*)?")
"""Matches the usual names of dead letter topics."""
_NO_MEMBER = ("", -1)
FIELDS = (
    "topic", "partition", "offset", "group", "attempts", "exception", "message", "redrives",
)  # fmt: skip


class DeadLetter(NamedTuple):
    """One record of a dead letter topic, with the failure reason from its headers."""

    partition: int
    record: Record
    reason: Reason

    def field(self, name: str) -> str | None:
        """Return the value of a field that filters can test, or None if it is absent.

        Raises `KeyError` if `name` is not such a field.
        """
        if name.startswith("header."):
            found = dict(self.record.headers).get(name.removeprefix("header."))
            return None if found is None else found.decode("utf-8", "replace")
        if name in ("key", "value"):
            data: bytes | None = getattr(self.record, name)
            return None if data is None else data.decode("utf-8", "replace")
        if name not in FIELDS:
            raise KeyError(name)
        value = getattr(self.reason, name)
        return None if value is None else str(value)


Filter = Callable[[DeadLetter], bool]


class RedrivenOffsets:
    """The records of a dead letter topic that were sent back.

    `known` has each partition's committed offset, with the later offsets that were sent back.
    `firsts` has each partition's first offset.
    """

    def __init__(
        self, known: Mapping[int, tuple[int, CompletedRanges]], firsts: Mapping[int, int]
    ) -> None:
        self._firsts = dict(firsts)
        self._known = dict(known)
        self._now: dict[int, set[int]] = {}

    def has(self, partition: int, offset: int) -> bool:
        """Whether this dead letter was sent back."""
        position, gaps = self._known.get(partition, (0, NOTHING))
        before = offset < position or (offset < gaps.frontier and offset not in gaps.missing)
        return before or offset in self._now.get(partition, ())

    def unsent(self, partition: int, first: int, end: int) -> int:
        """Count the offsets from `first` to before `end` that were not committed as sent back."""
        position, gaps = self._known.get(partition, (0, NOTHING))
        first = max(first, position)
        skipped = sum(first <= each < end for each in gaps.missing)
        return skipped + max(0, end - max(first, gaps.frontier))

    def add(self, partition: int, offset: int) -> None:
        """Mark this dead letter as sent back."""
        self._now.setdefault(partition, set()).add(offset)

    def to_commit(self, topic: str) -> dict[TopicPartition, OffsetAndMetadata]:
        """Return the offsets and metadata to commit, for the partitions passed to `add`."""
        found = {}
        for partition, now in self._now.items():
            position, gaps = self._known.get(partition, (0, NOTHING))
            start = max(position, self._firsts.get(partition, 0))
            frontier = max(gaps.frontier, max(now) + 1)
            missing = [each for each in range(start, frontier) if not self.has(partition, each)]
            at = missing[0] if missing else frontier
            found[topic, partition] = OffsetAndMetadata(at, encode(at, missing, frontier))
        return found


class DeadLetterTopic:
    """The records of a dead letter topic, up to its end at the time of `open`."""

    def __init__(self, cluster: Cluster, topic: str) -> None:
        self._cluster = cluster
        self.topic = topic
        self._coordinator = Coordinator(cluster, REDRIVE_GROUP_PREFIX + topic)
        self._starts: dict[TopicPartition, int] = {}
        self._ends: dict[TopicPartition, int] = {}
        self.sent = RedrivenOffsets({}, {})

    async def open(self, without: Container[int] = ()) -> DeadLetterTopic:
        """Look up the topic's start and end offsets, and which records were sent back.

        The partitions in `without` are left out. Raises `KafkaError`.
        """
        state = await self._cluster.topic(self.topic)
        names = [
            (self.topic, number) for number in sorted(state.partitions) if number not in without
        ]
        for at, into in ((EARLIEST, self._starts), (LATEST, self._ends)):
            found = await list_offsets(self._cluster, dict.fromkeys(names, at), read_committed=True)
            into.update({name: each.offset for name, each in found.items()})
        committed = await self._coordinator.fetch(names, _NO_MEMBER)
        known = {
            name[1]: (at.offset, decode(at.offset, at.metadata)) for name, at in committed.items()
        }
        self.sent = RedrivenOffsets(known, {name[1]: start for name, start in self._starts.items()})
        return self

    @property
    def count(self) -> int:
        """An upper bound on the number of dead letters. Compaction and transactions leave gaps."""
        return sum(self._ends.values()) - sum(self._starts.values())

    @property
    def waiting(self) -> int:
        """Like `count`, without the dead letters that were sent back."""
        return sum(self.sent.unsent(n[1], self._starts[n], end) for n, end in self._ends.items())

    async def letters(
        self, filters: Sequence[Filter], *, with_sent: bool
    ) -> AsyncIterator[DeadLetter]:
        """Yield the dead letters that pass all filters.

        Those that were already sent back are included only if `with_sent` is true.
        """
        wanted = {name: at for name, at in self._starts.items() if at < self._ends[name]}
        async with Fetcher(self._cluster, FetchConfig(read_committed=True)) as fetcher:
            await fetcher.assign(wanted)
            while fetcher.positions():
                batch = await fetcher.poll(500)
                if batch is not None:
                    end = self._ends[batch.topic, batch.partition]
                    for record in batch.records:
                        if record.offset >= end:
                            break
                        letter = DeadLetter(batch.partition, record, read_reason(record.headers))
                        old = not with_sent and self.sent.has(batch.partition, record.offset)
                        if not old and all(each(letter) for each in filters):
                            yield letter
                for name, position in fetcher.positions().items():
                    if position >= self._ends[name]:
                        fetcher.drop(*name)

    async def remember(self, letters: Iterable[DeadLetter]) -> None:
        """Commit these dead letters as sent back. Raises `KafkaError`."""
        for letter in letters:
            self.sent.add(letter.partition, letter.record.offset)
        offsets = self.sent.to_commit(self.topic)

        async def attempt() -> None:
            codes = await self._coordinator.commit(offsets, _NO_MEMBER, None)
            for name, code in codes.items():
                if code != ErrorCode.NONE:
                    raise broker_error(code, f"{name[0]}-{name[1]}", "Read")

        if offsets:
            await self._cluster.retrying(attempt)

    def close(self) -> None:
        """Disconnect from the group's coordinator."""
        self._coordinator.forget()
