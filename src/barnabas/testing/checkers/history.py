"""The history of a produce/fetch workload, as its clients saw it.

Power cuts divide a run into *eras*, which are numbered from 0. A power cut may lose unsynced
records. So reads in different eras need to agree only in a *synced* topic, whose consumers see
records only after they have been synced to disk.
"""

from dataclasses import dataclass, field
from enum import Enum, IntEnum
from typing import NamedTuple


class Partition(NamedTuple):
    """One partition of one incarnation of a topic: a recreated topic has another id."""

    topic_id: bytes
    number: int


class Violation(NamedTuple):
    """An invariant that does not hold, and the evidence."""

    rule: str
    text: str


class Outcome(Enum):
    """How a send ended."""

    UNKNOWN = 0
    """No response, or an inconclusive one: the records may be in the log, now or later."""
    ACKED = 1
    REFUSED = 2
    """The response had an error which guarantees that nothing was appended."""


class Guarantee(IntEnum):
    """The failure that an acknowledged record must survive."""

    NOTHING = 0
    PROCESS = 1
    """The record must survive the death of the process (`kill -9`)."""
    POWER = 2
    """The record must also survive a power cut."""


@dataclass(slots=True)
class Send:
    """One batch, or one record, that a producer sent. Its values are unique in the history."""

    client: str
    partition: Partition
    values: tuple[bytes, ...]
    guarantee: Guarantee
    once: bool
    """Whether the send is idempotent or never retried, so that a duplicate is a violation."""
    begun: int
    """The logical time at which the send began. See `History.tick`."""
    era: int
    outcome: Outcome = Outcome.UNKNOWN
    base_offset: int = -1
    """The offset of the first value, once acknowledged; -1 with acks=0."""
    ended: int | None = None
    same_era: bool = True
    """Whether the send was acknowledged with no power cut since it began."""


class BatchSpan(NamedTuple):
    """The producer, first sequence, first offset and record count of one batch in the log."""

    producer_id: int
    producer_epoch: int
    base_sequence: int
    base_offset: int
    records: int


@dataclass(slots=True)
class Read:
    """The fetch response for one partition."""

    reader: str
    partition: Partition
    begun: int
    ended: int
    era: int
    offset: int
    """The requested offset."""
    high_watermark: int
    last_stable_offset: int
    log_start_offset: int
    records: list[tuple[int, bytes]]
    """The records from `offset` on, as (offset, value) pairs."""
    out_of_range: bool = False


@dataclass(slots=True)
class Contents:
    """A partition's log at the end of the run."""

    start: int
    end: int
    records: list[tuple[int, bytes]]
    batches: list[BatchSpan]


@dataclass(slots=True)
class History:
    """All sends and reads of a run, ordered by a logical clock.

    Example:
        history, partition = History(), Partition(b"topic-id", 0)
        sent = history.send("producer-1", partition, (b"a",), Guarantee.POWER, once=True)
        history.ack(sent, base_offset=0)
    """

    sends: list[Send] = field(default_factory=list)
    reads: list[Read] = field(default_factory=list)
    contents: dict[Partition, Contents] = field(default_factory=dict)
    era: int = 0
    """The current era, which is the number of power cuts so far. Each may lose unsynced records."""
    kills: list[int] = field(default_factory=list)
    """The logical times at which the node's process was killed."""
    synced: set[bytes] = field(default_factory=set)
    """The ids of the topics whose consumers see only synced records, which survive a power cut."""
    expiring: set[bytes] = field(default_factory=set)
    """The ids of the topics with retention, whose log start may rise."""
    now: int = 0

    def tick(self) -> int:
        """Advance the logical clock and return its value."""
        self.now += 1
        return self.now

    def send(
        self,
        client: str,
        partition: Partition,
        values: tuple[bytes, ...],
        guarantee: Guarantee,
        *,
        once: bool,
    ) -> Send:
        """Record the start of a send. Follow with `ack` or `refuse`, unless the outcome is unknown.

        Args:
            client: The producer's name.
            partition: The destination.
            values: The record values, unique in the history.
            guarantee: What an acknowledged send must survive.
            once: Whether a duplicate in the log is a violation.
        """
        sent = Send(client, partition, values, guarantee, once, self.tick(), self.era)
        self.sends.append(sent)
        return sent

    def ack(self, sent: Send, base_offset: int) -> None:
        """Record that `sent` was acknowledged at `base_offset`."""
        sent.outcome, sent.base_offset, sent.ended = Outcome.ACKED, base_offset, self.tick()
        sent.same_era = sent.era == self.era

    def refuse(self, sent: Send) -> None:
        """Record that `sent` was definitively refused."""
        sent.outcome, sent.ended = Outcome.REFUSED, self.tick()

    def comparable(self, topic_id: bytes, era: int, other: int) -> bool:
        """Whether reads of `topic_id` in the eras `era` and `other` must agree.

        An era is the time between two power cuts. Across eras, only reads of a synced topic must
        agree.
        """
        return era == other or topic_id in self.synced

    def is_whole(self, topic_id: bytes) -> bool:
        """Whether no power cut can have removed records of `topic_id`."""
        return self.era == 0 or topic_id in self.synced
