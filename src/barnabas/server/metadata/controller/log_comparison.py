"""Elects a partition's leader by comparing its replicas' logs: the longest log leads.

A restarted broker may be running on an old copy of its disk, and no file on that disk can show
this. So it leaves the ISR and the eligible leader replicas (ELR), and is kept only in the last
known ELR (see `partition_change`). When a partition has no other possible leader, its replicas
report in their heartbeats where their logs end, and the controller compares the reports. This needs
all replicas to be on brokers that send reports. Other partitions follow Kafka's rules.

`Comparison` sorts the replicas into these groups:

- *eligible*: in the ISR, the ELR or the last known ELR.
- *in sync*: eligible, or a *witness*. A witness is no longer listed as eligible, but nothing can
  have been committed since it was last in the ISR.
- *usable*: it has reported, knows of no lost records, and its directory is online.
- *whole*: usable, reaches the highest high watermark that was reported, and has not diverged.
- *trusted*: both whole and in sync. Two on one node count as one.
- *absent*: it has not reported.

A clean election picks the longest whole log. The risk is that an absent replica has committed
records which the others have lost. The first matching row says how long the election waits:

| situation                                                   | wait                     |
|-------------------------------------------------------------|--------------------------|
| no log is whole, or no in-sync replica is usable            | no clean election        |
| all replicas have reported                                  | none                     |
| an eligible replica is absent, and two replicas are trusted | `CANDIDATE_WAIT_MS`      |
| an eligible replica is absent, or no replica is trusted     | no clean election        |
| an absent replica's broker is running                       | `CANDIDATE_WAIT_MS`      |
| only one replica is trusted, and a witness is absent        | `CANDIDATE_WAIT_MS`      |
| only one replica is trusted                                 | `SECOND_OPINION_WAIT_MS` |
| otherwise                                                   | none                     |

In the third row, an eligible replica that stopped cleanly counts as two. An unclean election waits
only for the running brokers, and picks the longest usable log if none is whole.
"""

import struct
from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

from barnabas.server.metadata.features import CLEAN_RESTART, REPORTS_LOG_ENDS
from barnabas.server.metadata.image import MetadataImage, Partition
from barnabas.server.metadata.image.partition import NO_LEADER

#: How long an election waits for a replica that may hold more than those that have reported.
CANDIDATE_WAIT_MS: Final = 30_000
#: How long a single in-sync replica waits for the others, whose logs could show that its disk is an
#: old copy.
SECOND_OPINION_WAIT_MS: Final = 5_000

_REPORT: Final = struct.Struct(">16siiiqqq?")


class LogEnd(NamedTuple):
    """One replica's report of where its log ends.

    The report is valid while the partition has no leader and is in `leader_epoch`. `epoch` is the
    leader epoch of the last record (-1 if there is none), and that epoch began at offset
    `epoch_start`. `complete` is false if the replica knows that it has lost records.
    """

    topic_id: bytes
    partition: int
    leader_epoch: int
    epoch: int
    epoch_start: int
    end_offset: int
    high_watermark: int
    complete: bool


class Choice(NamedTuple):
    """The outcome of comparing a partition's logs.

    Either `leader` is set, and `unclean` says whether electing it may lose data. Or there is no
    leader yet, `awaited` lists the replicas that have not reported, and `wait_ms` is how much
    longer to wait for them (None: without limit).
    """

    leader: int = NO_LEADER
    unclean: bool = False
    awaited: tuple[int, ...] = ()
    wait_ms: int | None = None


def encode_log_ends(ends: Iterable[LogEnd]) -> bytes:
    """Encode reports as the payload of a heartbeat's LOG_ENDS tag."""
    return b"".join(_REPORT.pack(*each) for each in ends)


def decode_log_ends(payload: bytes) -> list[LogEnd]:
    """Decode a heartbeat's tag; empty if the payload is not a whole number of reports."""
    if len(payload) % _REPORT.size:
        return []
    return [LogEnd(*fields) for fields in _REPORT.iter_unpack(payload)]


def reports_log_ends(image: MetadataImage, partition: Partition) -> bool:
    """Whether all registered brokers with a replica of `partition` send reports of their log ends."""
    found = [each for r in partition.replicas if (each := image.cluster.brokers.get(r))]
    return bool(found) and all(REPORTS_LOG_ENDS in each.features for each in found)


def is_compared(image: MetadataImage, partition: Partition) -> bool:
    """Whether a partition's logs are compared: it has several replicas, and all can report."""
    return len(partition.replicas) > 1 and reports_log_ends(image, partition)


class Comparison:
    """Compares the reports (`ends`, by broker id) for one leaderless partition.

    `witnesses` are replicas that the metadata no longer lists as eligible, although nothing can
    have been committed since they were in sync. The module's docstring defines the other groups.
    """

    def __init__(
        self,
        image: MetadataImage,
        partition: Partition,
        ends: Mapping[int, LogEnd],
        witnesses: Collection[int] = (),
    ) -> None:
        brokers, self._nodes = image.cluster.brokers, image.cluster.nodes
        replicas = [r for r in partition.replicas if r in brokers]
        self._ends = ends = {r: ends[r] for r in replicas if r in ends and brokers[r].active}
        self._eligible = {*partition.isr, *partition.elr, *partition.last_known_elr}
        self._in_sync = self._eligible.union(witnesses)
        self._clean = {r for r in ends if CLEAN_RESTART in brokers[r].features} & self._eligible
        self._absent = tuple(r for r in replicas if r not in ends)
        #: The replicas that have not reported yet, although their brokers are running.
        self.expected = tuple(r for r in self._absent if brokers[r].active)
        self._usable = [
            r
            for r, end in ends.items()
            if end.complete and brokers[r].has_online_directory(partition.directory(r) or b"")
        ]
        # The new leader must reach every reported high watermark. Those from before the last
        # unclean election do not count, because that election may have dropped their records.
        committed = max(
            (e.high_watermark for e in ends.values() if e.epoch >= partition.unclean_epoch),
            default=0,
        )
        self._whole = [
            r for r in self._usable if ends[r].end_offset >= committed and not self._diverged(r)
        ]

    def choose(self, waited_ms: int, *, allow_unclean: bool) -> Choice:
        """Choose a leader, or say what to wait for. The last report arrived `waited_ms` ago."""
        need_ms = self._wait_ms()
        if need_ms is not None and waited_ms >= need_ms:
            return Choice(self._longest(self._whole))
        if allow_unclean and need_ms != SECOND_OPINION_WAIT_MS:
            forced = self.force()
            if forced.leader != NO_LEADER:
                return forced
        return Choice(awaited=self._absent, wait_ms=need_ms and need_ms - waited_ms)

    def force(self) -> Choice:
        """Hold an unclean election: pick the longest log, once all running brokers have reported."""
        if self.expected or not self._usable:
            return Choice(awaited=self.expected)
        return Choice(self._longest(self._whole or self._usable), unclean=True)

    def _wait_ms(self) -> int | None:
        """How long a clean election waits for absent replicas; None if there can be no clean one.

        The module's docstring has the rules as a table.
        """
        if not self._whole or self._in_sync.isdisjoint(self._usable):
            return None
        if not self._absent:
            return 0
        trusted = self._nodes.count(self._in_sync.intersection(self._whole))
        if not self._eligible.isdisjoint(self._absent):
            # A replica that stopped cleanly counts as two trusted replicas (the table's third row).
            trusted += not self._clean.isdisjoint(self._whole)
            return CANDIDATE_WAIT_MS if trusted > 1 else None
        if not trusted:
            return None
        if self.expected or (trusted == 1 and not self._in_sync.isdisjoint(self._absent)):
            return CANDIDATE_WAIT_MS
        return SECOND_OPINION_WAIT_MS if trusted == 1 else 0

    def _diverged(self, replica: int) -> bool:
        """Whether a replica that is not in sync has a log that conflicts with committed records.

        That is so if its last epoch starts at an offset where an in-sync replica has committed
        records of an earlier epoch. Such a replica is a former leader whose records were never
        replicated.
        """
        own = self._ends[replica]
        return replica not in self._in_sync and any(
            r in self._in_sync and 0 <= e.epoch < own.epoch and e.high_watermark > own.epoch_start
            for r, e in self._ends.items()
        )

    def _longest(self, replicas: Iterable[int]) -> int:
        """The replica with the longest log, comparing the last epoch first and then the end offset.

        A tie goes to an in-sync replica, and then to the one that is first in the assignment.
        """
        ends = self._ends
        return max(replicas, key=lambda r: (ends[r].epoch, ends[r].end_offset, r in self._in_sync))
