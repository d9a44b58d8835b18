"""Decides which topics a backup takes, and in which order it reads their end offsets."""

import re
from collections.abc import Iterable, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Final, NamedTuple

from barnabas.backup.offsets_log import CONSUMER_OFFSETS
from barnabas.backup.source import INFLATE_LIMIT, PartitionReader, checked_batches
from barnabas.records.errors import CorruptRecord
from barnabas.records.record import read_records
from barnabas.wire.lineage import LINEAGE_TOPIC
from barnabas.wire.partitions import TopicPartition

SHARE_STATE: Final = "__share_group_state"
NEVER_COPIED: Final = frozenset(
    {CONSUMER_OFFSETS, SHARE_STATE, LINEAGE_TOPIC, "__transaction_state", "__remote_log_metadata"}
)
_SOURCE_OFFSET_KEY: Final = re.compile(rb'\s*\[\s*"(?:[^"\\]|\\.)*"\s*,\s*(?:\{|null)')


class Selection(NamedTuple):
    """The topics to back up, as shell patterns to include and to exclude.

    Empty `topics` means all topics. The schema registry's topic is always taken, unless `exclude`
    has its exact name.
    """

    topics: Sequence[str]
    exclude: Sequence[str]
    schemas_topic: str

    def has(self, name: str) -> bool:
        """Whether a topic is selected."""
        if name == self.schemas_topic:
            return name not in self.exclude
        wanted = any(fnmatchcase(name, each) for each in self.topics or ["*"])
        unwanted = name in NEVER_COPIED or any(fnmatchcase(name, each) for each in self.exclude)
        return wanted and not unwanted


async def offset_topics(
    source: PartitionReader, compacted: Mapping[TopicPartition, range]
) -> set[str]:
    """Return the `compacted` topics that may hold the offsets of Connect's source connectors.

    Such a topic has "offset" in its name, or its first key looks like that of a source offset.
    """
    verdicts = {topic: True for topic, _ in compacted if "offset" in topic.lower()}
    for name, offsets in compacted.items():
        if name[0] in verdicts or not offsets:
            continue
        if fetched := await source.fetch(name, offsets.start, 1 << 16):
            keys = (
                record.key or b""
                for at, header in checked_batches(name, fetched.data, offsets.start)
                if not header.is_control
                for record in read_records(fetched.data, at, limit=INFLATE_LIMIT)
            )
            try:
                verdicts[name[0]] = bool(_SOURCE_OFFSET_KEY.match(next(keys)))
            except StopIteration, CorruptRecord:
                continue
    return {topic for topic, verdict in verdicts.items() if verdict}


async def ends_in_order(
    source: PartitionReader, partitions: Iterable[TopicPartition], ranks: Mapping[str, int]
) -> dict[TopicPartition, int]:
    """Read the end offsets of `partitions`, in ascending order of their topics' `ranks`.

    The default rank is 0. Some records refer to others that were written earlier: a source
    connector's offset refers to records, and a record refers to its schema. Reading the end of the
    referring topic first ensures that the backup never has a reference without its target.
    """
    groups: dict[int, list[TopicPartition]] = {}
    for name in partitions:
        groups.setdefault(ranks.get(name[0], 0), []).append(name)
    ends: dict[TopicPartition, int] = {}
    for rank in sorted(groups):
        ends |= await source.offsets(groups[rank])
    return ends
