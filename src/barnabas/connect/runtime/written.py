"""Detects that the cluster has lost records that a source's stored offsets cover.

A restore from a backup, or a rollback of the brokers' disks, removes the newest records. If the
source offsets are in a topic of the same cluster, they are rolled back together with the records.
But an offsets file is not rolled back, and neither is an offsets topic when only a data topic is
restored. The source would then resume after rows that the topic no longer has.

To detect this, the task also stores an *end* for each partition that it writes: the Kafka offset
after its last record, with the topic id and a timestamp. If the cluster does not have that record
any more, `on.records.lost` applies, and by default the task fails. `wire.lineage` does the
comparison.

All stored ends are checked when the task starts. While it runs, an end becomes *doubted* if a
client reconnects, because a rollback breaks all connections. It also becomes doubted if a new
record is written below it. Doubted ends, and the ends of a topic whose id has changed, are checked
at the next `store`.
"""

import threading
from contextlib import suppress
from functools import partial
from operator import attrgetter
from typing import Final, NamedTuple

from barnabas import AdminError, BlockingDeliveries, BlockingDelivery
from barnabas.admin import OffsetSpec, Operation
from barnabas.client.errors import ClientError
from barnabas.client.lineage import connections_opened, locate_blocking, read_rollbacks_blocking
from barnabas.connect.connector import SourceOffsets
from barnabas.connect.errors import ConnectError, Unavailable
from barnabas.connect.records import Position
from barnabas.connect.runtime.connector_config import ON_LOSS, ConnectorSpec
from barnabas.connect.runtime.task import TaskRunner
from barnabas.host.clock import wall_ms
from barnabas.sync import Admin, Producer
from barnabas.telemetry import get_logger
from barnabas.wire import lineage
from barnabas.wire.errors import KafkaError
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.uuids import to_text

_DESCRIBE_MS: Final = 2000
_CHECKING: Final = threading.Lock()
"""Serialises `Written.check`.

The tasks of a connector start together, and only the first of them may reset the offsets.
"""
_log = get_logger("barnabas.connect")


class _End(NamedTuple):
    """Where the task's writes to one partition end.

    `end` is the offset after the last record, and `timestamp_ms` is that record's timestamp.
    `valid_ms` is the wall time at which the task saw its acknowledgement.
    """

    end: int
    timestamp_ms: int | None
    valid_ms: int | None
    lookup: tuple[int, int] | None = None
    """The offset and timestamp that ListOffsets returned for `timestamp_ms`.

    It is set only if the task is not authorized to read the topic. The check can't fetch the record
    then, so it repeats this lookup and compares the results.
    """
    leader_epoch: int | None = None


class Written:
    """Tracks the end of a source task's writes to each partition.

    The ends are stored before the source's offsets. A task that uses transactions stores the ends
    soon after the offsets instead.

    Invariant: an end from before a reconnection is checked against the cluster before a later end
    replaces it in the store. Otherwise new writes could hide a rollback.
    """

    def __init__(
        self,
        runner: TaskRunner,
        spec: ConnectorSpec,
        admin: Admin,
        producer: Producer[bytes, bytes],
    ) -> None:
        """Start tracking.

        `admin` must have the same connection settings as the task's `producer`.
        """
        self._runner, self._spec, self._admin = runner, spec, admin
        self._cluster = admin.describe_cluster().cluster_id
        self._ends: dict[TopicPartition, _End] = {}
        self._unstored: set[TopicPartition] = set()
        self._connections = partial(connections_opened, admin, producer)
        self._opened = self._connections()
        self._doubted: dict[TopicPartition, set[_End]] = {}
        """The ends that a rollback may have removed, until they are found in the cluster."""
        self._ids: dict[str, str] = {}
        self.expects_empty_topics = False
        """True if the source got `output.form=java` only because it seems to be new.

        A warning is then logged if one of its topics already has records.
        """

    def note(self, delivery: BlockingDelivery | BlockingDeliveries) -> None:
        """Remember where acknowledged records were written."""
        self._doubt_if_reconnected()
        if isinstance(delivery, BlockingDeliveries):
            for each, last in zip(delivery.result(), delivery.last_timestamps(), strict=True):
                self._advance((each.topic, each.partition), each.offset, each.records, last)
        else:
            topic, partition, offset, timestamp = delivery.result()
            self._advance((topic, partition), offset, 1, timestamp)

    def _doubt_if_reconnected(self) -> None:
        if (opened := self._connections()) != self._opened:
            self._opened = opened
            for name, end in self._ends.items():
                self._doubted.setdefault(name, set()).add(end)

    def _advance(self, name: TopicPartition, offset: int, count: int, timestamp: int) -> None:
        if offset < 0:
            return
        before = self._ends.get(name)
        if before is None and offset > 0 and self.expects_empty_topics:
            self.expects_empty_topics = False
            _log.warning(
                "%s has no stored history, so it runs with output.form=java, but %s has earlier "
                "records. If those are in Barnabas's form, set output.form=barnabas to keep it.",
                *(self._spec.name, name[0]),
            )
        if before is not None and offset < before.end:
            self._doubted.setdefault(name, set()).add(before)
        self._ends[name] = _End(offset + count, timestamp, wall_ms())
        self._unstored.add(name)

    def store(self) -> None:
        """Store the ends that have changed, after checking the doubted ones.

        Raises `ConnectError` if a restore or rollback has removed records while the task was
        running.
        """
        if not self._unstored:
            return
        ids: dict[str, str] = {}
        lost: dict[TopicPartition, _End] = {}
        # During an outage, continue with the last known topic ids.
        with suppress(AdminError, ClientError, KafkaError):
            found = self._admin.describe_topics(
                {topic for topic, _ in self._unstored},
                include_authorized_operations=True,
                timeout_ms=_DESCRIBE_MS,
            )
            ids = {name: to_text(topic.id) for name, topic in found.items()}
            self._ids = ids | self._ids
            rights = {name: topic.operations for name, topic in found.items()}
            committed = self._committed(
                {name for name, each in rights.items() if each and Operation.READ not in each}
            )
            self._doubt_if_reconnected()
            self._ends |= committed
            if self._doubted or ids.items() - self._ids.items():
                own = {topic for topic, _ in self._ends}
                ids = {name: each for name, each in self._topic_ids().items() if name in own}
                lost = self._find_lost(ids)
        if lost:
            # Store the lost ends again, because an offsets topic may have been rolled back too.
            self._write(lost)
        if lost or any(self._ids.get(name, today) != today for name, today in ids.items()):
            self._cluster = self._admin.describe_cluster().cluster_id
            self.check(running=True)
            self._doubted = {}
            for name, end in lost.items():
                if self._ends[name].valid_ms == end.valid_ms:
                    self._ends[name] = _End(0, None, None)
        self._ids |= ids
        ends = {name: self._doubted.get(name, {self._ends[name]}) for name in self._unstored}
        self._write({name: max(each, key=attrgetter("end")) for name, each in ends.items()})
        self._unstored = set()

    def _topic_ids(self) -> dict[str, str]:
        existing = self._admin.list_topics(list_internal=True)
        return {name: to_text(each.id) for name, each in existing.items()}

    def _find_lost(self, ids: dict[str, str]) -> dict[TopicPartition, _End]:
        """Check the doubted ends against the cluster. Return the latest lost end of each partition.

        `ids` has the current id of each topic.
        """
        kept = [name for name in self._doubted if ids.get(name[0], "") == self._ids.get(name[0])]
        # This request only checks that the partitions have leaders. Without a leader it fails
        # quickly, whereas `locate_blocking` below would take a minute.
        self._admin.list_offsets(dict.fromkeys(kept, OffsetSpec.LATEST), timeout_ms=_DESCRIBE_MS)
        lost: dict[TopicPartition, _End] = {}
        for name, last in self._ends.items():
            topic, partition = name
            doubted = self._doubted.get(name, set())
            if topic not in ids:
                lost |= {name: last} if doubted and last.end else {}
                continue
            if self._ids.get(topic, ids[topic]) != ids[topic]:
                # The topic's id has changed. Don't compare `leader_epoch` and `lookup`, because
                # they could have been read from either the old or the new topic.
                doubted = {last._replace(leader_epoch=None, lookup=None)}
            for end in sorted(doubted, key=lambda each: each.valid_ms or 0):
                position = lineage.Position(ids[topic], partition, *end)
                verdict = locate_blocking(self._admin, topic, position)
                if verdict.kinship is not lineage.Kinship.OURS:
                    lost[name] = end
        self._doubted = {name: {end} for name, end in lost.items()}
        return lost

    def _committed(self, unreadable: set[str]) -> dict[TopicPartition, _End]:
        """Return the unstored ends that the high watermark has reached, with their leader epochs.

        The ends of the `unreadable` topics also get their `lookup`.
        """
        look_up = partial(self._admin.list_offsets, timeout_ms=_DESCRIBE_MS)
        ends, times = {}, {}
        for name, latest in look_up(dict.fromkeys(self._unstored, OffsetSpec.LATEST)).items():
            if (end := self._ends[name]).end <= latest.offset:
                epoch = latest.leader_epoch
                ends[name] = end._replace(leader_epoch=epoch if epoch >= 0 else None)
                if name[0] in unreadable and end.timestamp_ms is not None and end.timestamp_ms >= 0:
                    times[name] = end.timestamp_ms
        for name, found in look_up(times).items() if times else ():
            if 0 <= found.offset < ends[name].end:
                ends[name] = ends[name]._replace(lookup=(found.offset, found.timestamp))
        return ends

    def _write(self, ends: dict[TopicPartition, _End]) -> None:
        entries: SourceOffsets = [
            (
                {"task": self._runner.task_id, "topic": topic, "partition": partition},
                {**_flat(end), "topic_id": self._ids.get(topic), "cluster_id": self._cluster},
            )
            for (topic, partition), end in ends.items()
        ]
        self._runner.services.write_ends(entries)

    def check(self, *, running: bool = False) -> None:
        """Apply `on.records.lost` if the cluster lacks a record that the stored offsets cover."""
        services, spec = self._runner.services, self._spec
        with _CHECKING:
            # Only a source's ends have a "task" key. A sink stores its ends under the same name.
            ends = [each for each in services.read_ends() if "task" in each[0]]
            ids = self._topic_ids() if ends else {}
            if not running:
                self._ids = ids
            reason = next(filter(None, (at and self._loss(key, at, ids) for key, at in ends)), None)
            if reason is None:
                for key, at in ends:
                    is_own = key["task"] == self._runner.task_id
                    if at and is_own and at["topic_id"] == ids.get(key["topic"]):
                        self._ends.setdefault((key["topic"], key["partition"]), _end(at))
                return
            offsets, policy = services.read_offsets(spec), spec.config[ON_LOSS]
            if (offsets or running) and policy == "fail":
                raise ConnectError(
                    "the stored offsets cover records that "
                    f"the cluster lacks: {reason}. Set {ON_LOSS}=resend to read the source from its "
                    f"start, or {ON_LOSS}=ignore to go on without those records"
                )
            if policy == "resend":
                if running:
                    raise Unavailable(reason)
                services.write_offsets(spec, [(partition, None) for partition, _ in offsets])
            _log.warning("%s: %s. It goes on with %s=%s.", spec.name, reason, ON_LOSS, policy)
            services.write_ends([(key, None) for key, _ in ends])

    def _loss(self, key: Position, at: Position, ids: dict[str, str]) -> str | None:
        """Return a description of the loss if the cluster lacks the stored end `at`, or else None.

        A topic that was deleted from the same cluster does not count as a loss, unless a rollback
        removed it.
        """
        spec, topic = self._spec, key["topic"]
        in_cluster = spec.worker["offset.storage.topic"] or spec.config["offsets.storage.topic"]
        same_cluster = (
            in_cluster or at["cluster_id"] == self._cluster
        )  # offsets in a topic move to a new cluster together with the data
        if at["topic_id"] not in (None, ids.get(topic)):
            rollbacks = read_rollbacks_blocking(self._admin)
            if any(each.may_have_lost(at.get("valid_ms")) for each in rollbacks):
                return f"the brokers were rolled back to before the last write to {topic}"
        if topic not in ids:
            return None if same_cluster else f"this is another cluster, and it has no topic {topic}"
        position = lineage.Position(at["topic_id"], key["partition"], *_end(at))
        verdict = locate_blocking(self._admin, topic, position)
        made_anew = same_cluster and at["topic_id"] != ids[topic] and verdict.resume_at is None
        if verdict.kinship is lineage.Kinship.OURS or made_anew:
            return None
        return (
            f"{topic}-{key['partition']} was written up to offset {at['end']}, but {verdict.reason}"
        )


def _end(stored: Position) -> _End:
    """The reverse of `_flat`."""
    lookup = (stored["found_offset"], stored["found_ms"]) if "found_ms" in stored else None
    return _End(
        stored["end"],
        stored.get("timestamp_ms"),
        stored.get("valid_ms"),
        lookup,
        stored.get("leader_epoch"),
    )


def _flat(end: _End) -> Position:
    """Convert an end to a flat dict, because Java's workers accept only primitives in an offset."""
    fields = end._asdict()
    if lookup := fields.pop("lookup"):
        fields["found_offset"], fields["found_ms"] = lookup
    return fields
