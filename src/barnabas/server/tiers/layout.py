"""The keys and objects of tiered storage, and the rule for which segments belong to a log.

This module does no I/O. Under the cluster id, the store has these keys:

      topics/<topic id>.json                   a `TopicMarker`
      seen/<broker id>                         a broker's position in the metadata (`marks.py`)
      brokers/<broker id>_<process>            a `Heartbeat` (`presence.py`)
      <topic id>/<partition>/
          <stem>.log, .index, .producers       the data of a remote segment
          <stem>_<max timestamp>.json          its description, which is written last
          <leader epoch>.leader                an empty marker that each new leader writes
          <offset>.start                       an empty marker of the log start, before deletions

A *stem* is the common prefix of a segment's keys. It has the segment's base and end offsets, the
leader epoch of its records, the leader epoch at the time of the upload, and a random part.

A remote segment never crosses leader epochs. An epoch and an offset together identify one record
for ever. So a segment belongs to a replica's log at exactly those offsets for which the replica has
the segment's epoch. This excludes the records that an unclean election has cut off, without any
bookkeeping.
"""

import re
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple
from urllib.parse import quote

import msgspec

from barnabas.ports import ObjectInfo
from barnabas.server.log.txn_index import AbortedTxn
from barnabas.wire import uuids

LOG: Final = ".log"
INDEX: Final = ".index"
PRODUCERS: Final = ".producers"
DATA_SUFFIXES: Final = (LOG, INDEX, PRODUCERS)
LEADER: Final = ".leader"
START: Final = ".start"
NO_END: Final = 2**63

_SEGMENT: Final = re.compile(
    r"((\d{20})_(\d{20})_(-?\d+)_(\d+)_[0-9a-f]{16})(?:(\.log|\.index|\.producers)|_(-?\d+)\.json)"
)
_MARKER: Final = re.compile(r"(\d{20})(\.leader|\.start)")


class ChunkEntry(NamedTuple):
    """The index entry of a *chunk*: consecutive batches of a segment that are downloaded together.

    The chunk covers the offsets from `offset` up to the next chunk's, and begins at byte
    `position`.
    """

    offset: int
    position: int
    max_timestamp: int


class SegmentIndex(msgspec.Struct, frozen=True):
    """The content of a segment's `.index` object.

    `aborted` has all aborted transactions that overlap the segment, including those that end in a
    later one.
    """

    chunks: list[ChunkEntry]
    aborted: list[AbortedTxn]
    epochs: list[tuple[int, int]]
    """The log's epochs and their first offsets, up to this segment."""


class ProducerSnapshots(msgspec.Struct, frozen=True):
    """The `.producers` object: Kafka's `.snapshot` files for both ends of the segment."""

    before: bytes
    after: bytes


class TopicMarker(msgspec.Struct, frozen=True):
    """Records that a topic existed at an offset of the metadata log, and may have objects."""

    version: int
    topic: str
    metadata_generation: int
    metadata_offset: int


class Heartbeat(msgspec.Struct, frozen=True):
    """The object that a broker process keeps rewriting to show that it is running.

    `beat` changes with every write. `seen` names the other processes with the same broker id whose
    heartbeats the writer has seen.
    """

    version: int
    beat: int
    seen: list[str]


class RemoteSegment(NamedTuple):
    """A segment in the store, as its keys describe it. Each upload attempt makes a separate one.

    It has the offsets from `base` up to `end`, all of leader epoch `epoch`. It is `complete` if all
    its objects exist.
    """

    epoch: int
    base: int
    end: int
    stem: str
    writer_epoch: int
    """The partition's leader epoch at the time of the upload."""
    max_timestamp: int | None = None
    """The largest record timestamp, from the description's key. None if there is no description."""
    size: int = 0
    modified_ms: int = 0
    complete: bool = False

    @property
    def description_key(self) -> str:
        """The key of the segment's description, a `StoredSegment`."""
        return f"{self.stem}_{self.max_timestamp}.json"

    @property
    def keys(self) -> list[str]:
        """All keys that the segment may have, in the order in which to delete them."""
        described = [] if self.max_timestamp is None else [self.description_key]
        return described + [self.stem + suffix for suffix in DATA_SUFFIXES]

    @property
    def newest_ms(self) -> int:
        """The timestamp for retention: the largest record timestamp, or else the time of the
        upload.
        """
        stamp = self.max_timestamp
        return self.modified_ms if stamp is None or stamp < 0 else stamp


class Span(NamedTuple):
    """A range of offsets, from `start` up to `end`, and the remote segment to read it from."""

    start: int
    end: int
    segment: RemoteSegment


class Listing(NamedTuple):
    """The parsed content of a partition's folder in the store.

    `segments` is keyed by stem. `leaders` has the epochs of the leader markers, and `starts` has
    the offsets of the start markers.
    """

    segments: dict[str, RemoteSegment]
    leaders: list[int]
    starts: list[int]

    @property
    def leader_epoch(self) -> int:
        """The highest leader epoch that has written a marker or a segment to the folder, or -1."""
        return max([-1, *self.leaders, *(each.writer_epoch for each in self.segments.values())])


def markers_folder(cluster_id: str) -> str:
    """The folder of a cluster's `TopicMarker`s."""
    return f"{quote(cluster_id, safe='')}/topics"


def marks_folder(cluster_id: str) -> str:
    """The folder in which each broker of a cluster records its position in the metadata log."""
    return f"{quote(cluster_id, safe='')}/seen"


def heartbeats_folder(cluster_id: str) -> str:
    """The folder of a cluster's `Heartbeat`s."""
    return f"{quote(cluster_id, safe='')}/brokers"


def shared_key(cluster_id: str) -> str:
    """The key of the empty object which records that two running clusters have this id."""
    return f"{heartbeats_folder(cluster_id)}/shared"


def topic_marker_key(cluster_id: str, topic_id: bytes) -> str:
    """The key of a `TopicMarker`."""
    return f"{markers_folder(cluster_id)}/{uuids.to_text(topic_id)}.json"


def topic_folder(cluster_id: str, topic_id: bytes) -> str:
    """A topic's folder, which has one subfolder for each partition."""
    return f"{quote(cluster_id, safe='')}/{uuids.to_text(topic_id)}"


def marker_key(folder: str, number: int, kind: str) -> str:
    """The key of an empty marker object for a `LEADER` epoch or a log `START`."""
    return f"{folder}/{number:020d}{kind}"


def new_segment(
    folder: str, epoch: int, offsets: range, writer_epoch: int, unique: bytes
) -> RemoteSegment:
    """Name a new upload attempt. `unique` is 8 random bytes, so that no other attempt has its keys."""
    base, end = offsets.start, offsets.stop
    stem = f"{folder}/{base:020d}_{end:020d}_{epoch}_{writer_epoch}_{unique.hex()}"
    return RemoteSegment(epoch, base, end, stem, writer_epoch)


def parse_listing(folder: str, objects: Iterable[ObjectInfo]) -> Listing:
    """Parse the keys in a partition's folder. Unrecognised keys are ignored, and so never deleted."""
    listing = Listing({}, [], [])
    parts: dict[str, set[str | None]] = {}
    for each in objects:
        name = each.key.removeprefix(f"{folder}/")
        if marker := _MARKER.fullmatch(name):
            (listing.leaders if marker[2] == LEADER else listing.starts).append(int(marker[1]))
        elif match := _SEGMENT.fullmatch(name):
            stem = f"{folder}/{match[1]}"
            base, end, epoch, writer_epoch = map(int, match.group(2, 3, 4, 5))
            found = listing.segments.get(stem, RemoteSegment(epoch, base, end, stem, writer_epoch))
            if match[6] == LOG:
                found = found._replace(size=each.size, modified_ms=each.modified_ms)
            elif match[6] is None:
                found = found._replace(max_timestamp=int(match[7]))
            parts.setdefault(stem, set()).add(match[6])
            listing.segments[stem] = found._replace(complete=len(parts[stem]) > len(DATA_SUFFIXES))
    return listing


def epoch_ranges(epochs: Sequence[tuple[int, int]], start: int) -> dict[int, range]:
    """Map each leader epoch to its range of offsets, leaving out offsets below `start`.

    Records before the first epoch count as epoch -1.
    """
    entries = [(-1, start), *epochs]
    ends = [*(offset for _, offset in epochs), NO_END]
    return {e: range(max(at, start), end) for (e, at), end in zip(entries, ends, strict=True)}


def valid_offsets(segment: RemoteSegment, ranges: dict[int, range]) -> range:
    """The offsets of `segment` that belong to a replica's log. `ranges` is its `epoch_ranges`."""
    own = ranges.get(segment.epoch, range(0))
    return range(max(segment.base, own.start), min(segment.end, own.stop))


def spans_of(segments: Iterable[RemoteSegment], ranges: dict[int, range]) -> list[Span]:
    """The valid parts of `segments`, ascending and without overlaps."""
    spans: list[Span] = []
    reached = 0
    for segment in sorted(segments, key=lambda each: (each.epoch, each.base, -each.end, each.stem)):
        valid = valid_offsets(segment, ranges)
        if valid and valid.stop > reached:
            spans.append(Span(max(valid.start, reached), valid.stop, segment))
            reached = valid.stop
    return spans


def contiguous(spans: Sequence[Span], start: int, end: int = NO_END) -> Iterator[Span]:
    """Yield consecutive spans, from the one that contains `start` up to `end` or the first hole."""
    for at in range(bisect_right(spans, start, key=lambda span: span.end), len(spans)):
        if spans[at].start > start or start >= end:
            return
        yield spans[at]
        start = spans[at].end


def covered_until(spans: Sequence[Span], start: int) -> int:
    """The first offset from `start` on that no span holds."""
    return max((span.end for span in contiguous(spans, start)), default=start)
