"""Ties a source's offsets to the records that they stand for.

A restore or rollback of the cluster takes an offsets topic back with the records. It leaves an
offsets file as it is, and the restore of one topic leaves both. The source would go on after rows
that the topic has lost. So the store also says where the last record of each partition was written,
and the task stops if the cluster does not have that record any more.
"""

from __future__ import annotations

import logging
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
from barnabas.wire import lineage
from barnabas.wire.errors import KafkaError
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.uuids import to_text

_DESCRIBE_MS: Final = 2000
_CHECKING: Final = threading.Lock()
"""The tasks of a connector start together, and only the first may reset the offsets."""
_log = logging.getLogger("barnabas.connect")


class _End(NamedTuple):
    """The offset after a partition's last written record, its timestamp, and when it was written."""

    end: int
    timestamp_ms: int | None
    valid_ms: int | None
    lookup: tuple[int, int] | None = None
    """Only for a topic that the task may not read; see `lineage.Position`."""
    leader_epoch: int | None = None


class Written:
    """Tracks the last offset that a source task wrote to each partition.

    These ends are stored before the source's offsets; with transactions, soon after them.
    Invariant: an end from before a reconnection is checked before a later one replaces it in the store.
    """

    def __init__(
        self,
        runner: TaskRunner,
        spec: ConnectorSpec,
        admin: Admin,
        producer: Producer[bytes, bytes],
    ) -> None:
        """`admin` is connected as the task's `producer` is."""
        self._runner, self._spec, self._admin = runner, spec, admin
        self._cluster = admin.describe_cluster().cluster_id
        self._ends: dict[TopicPartition, _End] = {}
        self._unstored: set[TopicPartition] = set()
        self._connections = partial(connections_opened, admin, producer)
        self._opened = self._connections()
        self._doubted: dict[TopicPartition, set[_End]] = {}
        """The ends that a rollback may have taken."""
        self._ids: dict[str, str] = {}
        self.expects_empty_topics = False
        """Set for a connector whose form of output was chosen because it seems to be new."""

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
        """Store the ends so far. Raises `ConnectError` after a restore or rollback under the task."""
        if not self._unstored:
            return
        ids: dict[str, str] = {}
        lost: dict[TopicPartition, _End] = {}
        with suppress(AdminError, ClientError, KafkaError):  # in an outage, use the last known ids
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
            self._write(lost)  # an offsets topic may have gone back too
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
        """Settle the doubts: for each partition, the latest end that its log does not have."""
        kept = [name for name in self._doubted if ids.get(name[0], "") == self._ids.get(name[0])]
        # Without a leader this fails at once, and `locate` only after a minute.
        self._admin.list_offsets(dict.fromkeys(kept, OffsetSpec.LATEST), timeout_ms=_DESCRIBE_MS)
        lost: dict[TopicPartition, _End] = {}
        for name, last in self._ends.items():
            topic, partition = name
            doubted = self._doubted.get(name, set())
            if topic not in ids:
                lost |= {name: last} if doubted and last.end else {}
                continue
            if self._ids.get(topic, ids[topic]) != ids[topic]:
                doubted = {last._replace(leader_epoch=None, lookup=None)}  # of either topic
            for end in sorted(doubted, key=lambda each: each.valid_ms or 0):
                position = lineage.Position(ids[topic], partition, *end)
                verdict = locate_blocking(self._admin, topic, position)
                if verdict.kinship is not lineage.Kinship.OURS:
                    lost[name] = end
        self._doubted = {name: {end} for name, end in lost.items()}
        return lost

    def _committed(self, unreadable: set[str]) -> dict[TopicPartition, _End]:
        """The unstored ends that the logs have reached, with what the logs say of them."""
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
            ends = [each for each in services.read_ends() if "task" in each[0]]  # not a sink's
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
        """A topic that was deleted from the same cluster is no loss, unless a rollback took it."""
        spec, topic = self._spec, key["topic"]
        in_cluster = spec.worker["offset.storage.topic"] or spec.config["offsets.storage.topic"]
        same_cluster = (
            in_cluster or at["cluster_id"] == self._cluster
        )  # a topic moves with its data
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
    lookup = (stored["found_offset"], stored["found_ms"]) if "found_ms" in stored else None
    return _End(
        stored["end"],
        stored.get("timestamp_ms"),
        stored.get("valid_ms"),
        lookup,
        stored.get("leader_epoch"),
    )


def _flat(end: _End) -> Position:
    """Java's workers accept only plain values in an offset."""
    fields = end._asdict()
    if lookup := fields.pop("lookup"):
        fields["found_offset"], fields["found_ms"] = lookup
    return fields
