"""`HostedPartition`: one replica on this node, with its log, its readers and its waiting writers.

It connects the `Log` with the pure `Replica` (`datapath/state/replica.py`), which decides the high
watermark. The partition is a leader or a follower, as the metadata says (`lead`). After `stop` it
is neither, and `gone` has the error for anyone who still uses it.

`progress` is called whenever the log is written or synced, a follower's fetch offset rises, or the
leader reports its high watermark. It releases whatever was waiting:

| waiting                          | field                    | released by        |
|----------------------------------|--------------------------|--------------------|
| followers' fetches               | `_followers`             | the written offset |
| acks=1, and a follower's appends | `_local_acks`            | `local_offset`     |
| acks=all                         | `_acks`                  | the high watermark |
| consumers, readers in the node   | `_readers`, `_watchers`  | the high watermark |

The high watermark never rises beyond this replica's `safe_offset`. In synced mode (the default of
`barnabas.ack.mode`) that is what the replica has synced, so acks=all survives a power cut of all
nodes. In page-cache mode it is what the replica has written, as in Kafka. Followers get records as
soon as they are written, so their syncs overlap the leader's. A change to synced mode starts a sync
of the records that were committed without one.

A leader that may have been replaced (`datapath/state/lease.py`) acknowledges even acks=1 only up to
the high watermark. A cleanly elected successor has the records below the high watermark, but may
lack the later ones.

The log owns the high watermark (`LogOffsets`). `Replica.high_watermark` is the copy that the pure
rules work on, and only this class keeps the two equal. `Replica.advance` proposes a higher value,
which stands only if the log accepts it. Otherwise the copy follows the log (`adopt_high_watermark`).

Invariant: every waiter is called exactly once. It gets no error when its offset and those of the
earlier waiters are reached. It gets an error when its deadline passes (`expire`), when this node
stops leading, or on `stop`.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Final, Protocol, final

from barnabas.records.compression import Codec
from barnabas.records.kernels.checking import KEEP_CODEC, ProduceRules
from barnabas.server.datapath.replicas.waiting import Waiter, WaiterQueue
from barnabas.server.log.scan import MAX_BATCH
from barnabas.server.quotas.replication import is_listed
from barnabas.wire.errors import ErrorCode

if TYPE_CHECKING:
    from barnabas.server.config.log_config import LogConfig
    from barnabas.server.datapath.log.log import Log
    from barnabas.server.datapath.replicas.fetch_sessions import FetchPartition, PartitionKey
    from barnabas.server.datapath.replicas.topic_counters import TopicCounters
    from barnabas.server.datapath.state.replica import Replica

#: compression.type -> (codec, the LogConfig field with its level).
_CODECS: Final[dict[str, tuple[int, str | None]]] = {
    "producer": (KEEP_CODEC, None),
    "uncompressed": (Codec.NONE, None),
    "gzip": (Codec.GZIP, "compression_gzip_level"),
    "snappy": (Codec.SNAPPY, None),
    "lz4": (Codec.LZ4, "compression_lz4_level"),
    "zstd": (Codec.ZSTD, "compression_zstd_level"),
}
#: With up to this many readers, they are woken before the producer is answered. With more, the
#: producer goes first, because it would be delayed too long.
FEW_READERS: Final = 2
_NONE: Final = ErrorCode.NONE  # looking up an enum member costs as much as three calls


class Watcher(Protocol):
    """A reader that is notified of a partition's changes."""

    def notify(self, key: PartitionKey) -> None:
        """Called when the readable end, the log start or the leader changes, or the partition
        stops.
        """


@final
class HostedPartition:
    """One partition's replica on this node."""

    __slots__ = (
        "_acks",
        "_followers",
        "_local_acks",
        "_offered",
        "_readers",
        "_validate_all",
        "_watchers",
        "awaited",
        "counters",
        "expiry_ms",
        "follower_throttled",
        "followers_serve",
        "gated",
        "gone",
        "has_lease",
        "index",
        "keeps_lead",
        "leader_throttled",
        "log",
        "min_insync_replicas",
        "replica",
        "rules",
        "stamps",
        "synced",
        "syncs_each",
        "topic",
        "topic_id",
        "unclean_elections",
    )

    def __init__(
        self,
        replica: Replica,
        log: Log,
        counters: TopicCounters,
        *,
        validate_all: bool,
        has_lease: Callable[[], bool] = lambda: True,
        keeps_lead: Callable[[], bool] = lambda: True,
    ) -> None:
        #: Returns whether the broker is sure that it has not been fenced for missed heartbeats
        #: (`Lease.held`).
        self.has_lease = has_lease
        #: Returns whether the broker is also sure that it has not been replaced as a leader.
        self.keeps_lead = keeps_lead
        self.replica = replica
        self.counters = counters
        self.topic = replica.topic
        self.topic_id = replica.topic_id
        self.index = replica.partition
        self.log = log
        #: NONE while the partition is served. After a deletion or a directory failure, it is the
        #: error for requests that still refer to this object.
        self.gone = ErrorCode.NONE
        self._acks = WaiterQueue()
        self._local_acks = WaiterQueue()
        #: The node's partitions that have waiting acknowledgements. All partitions share this dict.
        self.awaited: dict[HostedPartition, None] = {}
        #: Readers within the node, such as coordinators.
        self._watchers: dict[tuple[Watcher, PartitionKey], None] = {}
        #: This partition's entries in consumers' fetch sessions. `_followers` has those in
        #: followers' sessions, which also read uncommitted records.
        self._readers: dict[FetchPartition, None] = {}
        self._followers: dict[FetchPartition, None] = {}
        #: The written offset at which followers were last woken.
        self._offered = log.written_offset
        #: Whether consumers may read from followers. Followers then need each new high watermark
        #: immediately.
        self.followers_serve = False
        self._validate_all = validate_all
        self.rules = produce_rules(log.config, validate_all=validate_all)
        #: Copies of the configs that each batch needs, since `LogConfig` is uncompiled and slower
        #: to read.
        self.min_insync_replicas = 1
        self.synced = self.stamps = self.unclean_elections = False
        self.expiry_ms = -1
        #: Whether a Produce needs more than the usual checks: the topic has schema rules, or is an
        #: event store, which refuses it.
        self.gated = False
        #: Set by flush.messages=1. As in Kafka, even acks=1 then waits for a sync.
        self.syncs_each = False
        self.leader_throttled = False
        self.follower_throttled = False
        self._adopt(log.config)
        self.adopt_high_watermark()
        log.listen(self.progress, self.changed)

    @property
    def config(self) -> LogConfig:
        """The effective topic configuration."""
        return self.log.config

    @property
    def safe_offset(self) -> int:
        """The end of what this replica holds safely: synced, or in page-cache mode written."""
        return self.log.durable_offset if self.synced else self.log.written_offset

    @property
    def local_offset(self) -> int:
        """The offset up to which `wait_local` is satisfied.

        This is the written offset, or the durable offset with flush.messages=1 and on a follower in
        synced mode. On a leader that may have been replaced, it is capped at the high watermark.
        """
        log = self.log
        durable = self.syncs_each or (self.synced and log.follower)
        held = log.durable_offset if durable else log.written_offset
        if self.replica.followers and not self.keeps_lead():
            return min(held, self.replica.high_watermark)
        return held

    @property
    def may_lose_commits(self) -> bool:
        """Whether an unclean election may have replaced this leader with a replica outside the ISR.

        This matters only for topics that allow unclean elections.
        """
        return len(self.replica.isr) < len(self.replica.replicas) and not self.has_lease()

    @property
    def last_stable_offset(self) -> int:
        """The end of what read_committed consumers may see.

        It is kept at or above the log start, because the first records of an open transaction may
        have been deleted.
        """
        high_watermark = self.replica.high_watermark
        unstable = self.log.producers.first_unstable_offset(high_watermark)
        if unstable is None:
            return high_watermark
        stable = self.replica.last_stable_offset(unstable)
        return max(stable, min(self.log.log_start_offset, high_watermark))

    def error(self, *, leader: bool = True) -> ErrorCode:
        """The error for a request to this partition, or NONE. With `leader`, a follower is an
        error.
        """
        if self.gone is not _NONE:
            return self.gone
        if leader and self.replica.leader_id != self.replica.node_id:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        return _NONE

    def update_config(self, config: LogConfig) -> None:
        """Adopt changed topic configs, from the next batch on."""
        self.log.update_config(config)
        self.rules = produce_rules(config, validate_all=self._validate_all)
        self._adopt(config)

    def _adopt(self, config: LogConfig) -> None:
        node_id = self.replica.node_id
        self.min_insync_replicas = config.min_insync_replicas
        self.synced = self.log.syncs
        self.stamps, self.expiry_ms = self.rules.append_time, config.expiry_ms
        self.unclean_elections = config.unclean_leader_election
        self.gated = bool(config.schema_rules or config.events_partitions)
        self.syncs_each = config.syncs_each
        self.leader_throttled = is_listed(config.leader_throttled_replicas, self.index, node_id)
        self.follower_throttled = is_listed(config.follower_throttled_replicas, self.index, node_id)

    def lead(
        self,
        leader: int,
        leader_epoch: int,
        partition_epoch: int,
        replicas: tuple[int, ...],
        isr: tuple[int, ...],
        now_ms: int = 0,
    ) -> None:
        """Adopt the partition's leader, epochs, replicas and ISR from the metadata log.

        If this node stops leading, its waiting acknowledgements fail.
        """
        log, replica = self.log, self.replica
        was_leader = replica.is_leader
        end = log.end_offset
        if replica.apply(leader, leader_epoch, partition_epoch, replicas, isr, end, now_ms):
            log.begin_epoch(leader_epoch, end)
            if replica.followers and not was_leader:
                log.producers.inherit(end)
        log.set_follower(not replica.is_leader)
        if log.follower and leader >= 0:
            log.drop_empty_epoch()
        if was_leader and not replica.is_leader:
            self.fail_waiting(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        self.progress()
        self.changed()

    # -- waiting ---------------------------------------------------------------------------------

    def wait_committed(self, offset: int, waiter: Waiter) -> None:
        """Call `waiter` when the high watermark has reached `offset` (acks=all)."""
        self._acks.add(offset, waiter)
        self.awaited[self] = None

    def wait_local(self, offset: int, waiter: Waiter) -> None:
        """Call `waiter` when `local_offset` has reached `offset`.

        A leader uses this for acks=1, and a follower uses it before it sends its next Fetch.
        """
        self._local_acks.add(offset, waiter)
        self.awaited[self] = None

    def watch(self, watcher: Watcher, key: PartitionKey) -> None:
        """Notify `watcher` of every change until `unwatch`."""
        self._watchers[watcher, key] = None

    def unwatch(self, watcher: Watcher, key: PartitionKey) -> None:
        """Stop notifying `watcher`."""
        self._watchers.pop((watcher, key), None)

    def add_reader(self, reader: FetchPartition, follower: bool) -> None:
        """Notify a fetch session of every change. For a follower that includes uncommitted records."""
        (self._followers if follower else self._readers)[reader] = None

    def remove_reader(self, reader: FetchPartition) -> None:
        """Undo `add_reader`."""
        self._readers.pop(reader, None)
        self._followers.pop(reader, None)

    def progress(self) -> None:
        """Move the high watermark, complete acknowledgements and wake readers, as far as possible.

        Call it when this log or a follower has advanced.
        """
        log = self.log
        if self._followers and log.written_offset != self._offered:
            self._offered = log.written_offset
            self.wake_followers()
        waiting = self._local_acks
        if not waiting.empty:
            waiting.release(self, self.local_offset)
        safe = log.durable_offset if self.synced else log.written_offset
        if log.access.serves and self.replica.advance(safe, self.min_insync_replicas):
            if not log.raise_high_watermark(self.replica.high_watermark, safe):
                self.adopt_high_watermark()
                return
            self._committed()
            if self.replica.followers and not waiting.empty:
                self.progress()

    def adopt_high_watermark(self) -> None:
        """Copy the log's high watermark to the replica. Call it after the log was truncated."""
        self.replica.high_watermark = self.log.high_watermark

    def _committed(self) -> None:
        readers = len(self._readers) + len(self._watchers)
        if 0 < readers <= FEW_READERS:
            self._wake_readers()
        self._acks.release(self, self.replica.high_watermark)
        if readers > FEW_READERS:
            self._wake_readers()
        if self.followers_serve:
            self.wake_followers()
        elif self._followers:
            for follower in self._followers:
                follower.session.dirty[follower] = None  # the next response carries the watermark

    def changed(self) -> None:
        """Wake all followers and readers."""
        self.wake_followers()
        self._wake_readers()

    def wake_followers(self) -> None:
        """Make the followers' fetches read this partition again."""
        for follower in self._followers:
            follower.session.notify(follower)

    def _wake_readers(self) -> None:
        for reader in self._readers:
            reader.session.notify(reader)
        if self._watchers:
            for watcher, key in tuple(self._watchers):
                watcher.notify(key)

    def expire(self, now_ms: int) -> None:
        """Fail the acknowledgements whose deadline has passed. Their records stay in the log."""
        for waiting in (self._acks, self._local_acks):
            for waiter in waiting.take_due(now_ms):
                waiter.reached(self, ErrorCode.REQUEST_TIMED_OUT)

    def stop(self, error: ErrorCode) -> None:
        """Stop serving: fail waiting acknowledgements with `error`, and wake all readers.

        This also ends every reference cycle through the partition, so that it is freed as soon as
        its last user drops it.
        """
        self.gone = error
        self.log.stop_listening()
        self.fail_waiting(error)
        self.changed()
        self._watchers.clear()
        for reader in [*self._readers, *self._followers]:
            reader.bind(None)  # an abandoned fetch session may be cached for a long time
        self.awaited.pop(self, None)

    def fail_waiting(self, error: ErrorCode) -> None:
        """Answer every waiting acknowledgement with `error`."""
        for waiting in (self._acks, self._local_acks):
            for waiter in waiting.take_due(None):
                waiter.reached(self, error)

    @property
    def waiting(self) -> bool:
        """Whether any acknowledgement is waiting at this partition."""
        return not (self._acks.empty and self._local_acks.empty)


def produce_rules(config: LogConfig, *, validate_all: bool) -> ProduceRules:
    """Derive the rules for checking produced batches from a topic's configs."""
    codec, level = _CODECS[config.compression_type]
    return ProduceRules(
        max_bytes=min(config.max_message_bytes, MAX_BATCH),
        segment_bytes=config.segment_bytes,
        append_time=config.timestamp_type == "LogAppendTime",
        before_ms=config.timestamp_before_max_ms,
        after_ms=config.timestamp_after_max_ms,
        codec=codec,
        level=None if level is None else getattr(config, level),
        compacted="compact" in config.cleanup_policy,
        full=validate_all,
        max_record_bytes=config.max_decompressed_message_bytes,
    )
