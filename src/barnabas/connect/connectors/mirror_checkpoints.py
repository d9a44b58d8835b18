"""MirrorMaker 2's checkpoint and heartbeat connectors.

A checkpoint says where a consumer group of the source cluster should resume on the target. The
checkpoint connector reads the offset syncs that `mirror.py` publishes, which pair a source offset
with an offset in the topic's copy. It translates each group's committed offsets through them (see
`OffsetSyncs`). After a failover a group may read some records twice, but it never skips one.

Neither connector stores a position. The checkpoint connector reads all the syncs again when it
starts.
"""

import struct
import time
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from barnabas import admin
from barnabas.connect.config import Config
from barnabas.connect.connector import Polled
from barnabas.connect.connectors.mirror_config import (
    COMMON,
    REPLICATING,
    MirrorConnector,
    factor,
    matcher,
    patterns,
    periodic,
    replication_policy,
)
from barnabas.connect.connectors.mirror_formats import (
    COPY_HEADER,
    HEARTBEATS,
    Copy,
    OffsetSyncs,
    decode_sync,
    encode_checkpoint,
    encode_heartbeat,
)
from barnabas.connect.records import Record
from barnabas.connect.schema import Schema
from barnabas.sync import Consumer
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.uuids import to_text

_CATCH_UP_FETCHES: Final = 50


def _record(topic: str, pair: tuple[bytes, bytes]) -> Record:
    return Record(topic, pair[1], pair[0], Schema.BYTES, Schema.BYTES, partition=0)


class MirrorCheckpoint(MirrorConnector):
    """Translates the offsets of the source's consumer groups into offsets in the copied topics."""

    settings = (
        *REPLICATING,
        patterns("groups", (".*",), "Regular expressions of the groups to translate."),
        patterns(
            "groups.exclude",
            ("console-consumer-.*", "connect-.*", "__.*"),
            "Regular expressions of the groups to leave out.",
        ),
        factor("checkpoints.topic.replication.factor"),
        *periodic("emit.checkpoints", 60, "Whether to write checkpoints."),
        *periodic(
            "sync.group.offsets",
            60,
            "Whether to commit the translated offsets on the target, for groups that have no "
            "members there.",
            enabled=False,
        ),
    )

    @classmethod
    def topics_written(cls, config: Config) -> Sequence[str]:
        """See `Source`."""
        return [replication_policy(config).checkpoints]

    def start(self) -> None:
        """Connect to both clusters, and create the checkpoints topic."""
        self._source, self._target = self.connect()
        self._is_topic = matcher(self.config["topics"], self.config["topics.exclude"])
        self._is_group = matcher(self.config["groups"], self.config["groups.exclude"])
        self._syncs = OffsetSyncs()
        self._consumer: Consumer[bytes, bytes] | None = None
        self._emitted: dict[tuple[str, TopicPartition], tuple[int, int]] = {}
        name = self.policy.checkpoints
        self.create_internal_topic("target", name, "checkpoints.topic.replication.factor")

    def _read_syncs(self, *, to_present: bool = False) -> bool:
        """Read one batch of offset syncs, and return whether the task has caught up.

        To catch up means to reach the end offset that the first call saw. With `to_present`, the
        current end offset becomes the goal instead.
        """
        side = self.config["offset-syncs.topic.location"]
        name = self.policy.offset_syncs(side), 0
        if self._consumer is None:
            if name[0] not in (self._source if side == "source" else self._target).list_topics():
                self.context.wait(1)
                return False
            settings = self.settings_of(side, "consumer") | {"auto.offset.reset": "earliest"}
            settings = {key: value for key, value in settings.items() if key != "group.id"}
            self._consumer = self.clients.enter_context(Consumer(settings))
            self._consumer.assign({name: 0})
            to_present = True
        if to_present:
            self._end = self._consumer.end_offsets(name)[name]
        fetched = self._consumer.get_batch(timeout_ms=200)
        for at, key in enumerate(fetched.keys) if fetched else ():
            assert fetched is not None
            copy_id = dict(fetched.headers[at]).get(COPY_HEADER)
            try:
                sync = decode_sync(key or b"", fetched.values[at] or b"")
                self._syncs.add(*sync, copy_id.decode() if copy_id else None)
            except struct.error, ValueError:
                self.context.log.warning("%s has a record that is no offset sync", name[0])
        return bool(self._consumer.position(name) >= max(self._end, 1))

    def poll(self) -> Polled:
        """Translate the groups' offsets when that is due, and return the changed checkpoints."""
        if not self._read_syncs():
            return None
        emit, sync = self.is_due("emit.checkpoints"), self.is_due("sync.group.offsets")
        if not (emit or sync):
            return None
        groups = self._group_offsets()
        copies = self._copies({name for offsets in groups.values() for name in offsets})
        # Read the latest syncs only after the copies' end offsets. If a copy was rewound, the
        # mirror writes a sync that invalidates the older syncs, and it does so before it adds
        # records to the copy. That sync is therefore known by the time those end offsets are used.
        if not any(self._read_syncs(to_present=not n) for n in range(_CATCH_UP_FETCHES)):
            return None
        records = []
        for group, offsets in groups.items():
            translated = {}
            for name, at in offsets.items():
                copy = self._copy_of(name)
                if copy not in copies:
                    continue
                if (offset := self._syncs.translate(name, at.offset, copies[copy])) is None:
                    continue
                translated[copy] = admin.OffsetAndMetadata(offset, at.metadata or "")
                if emit and self._emitted.get((group, copy)) != (at.offset, offset):
                    self._emitted[group, copy] = at.offset, offset
                    pair = encode_checkpoint(group, copy, at.offset, offset, at.metadata or "")
                    records.append(_record(self.policy.checkpoints, pair))
            if sync and translated:
                self._commit(group, translated, copies)
        return records

    def _copy_of(self, name: TopicPartition) -> TopicPartition:
        return self.policy.remote(name[0]), name[1]

    def _group_offsets(self) -> dict[str, dict[TopicPartition, admin.OffsetAndMetadata]]:
        """Return the committed offsets on the source cluster, for the selected groups and topics."""
        listed = self._source.list_groups().values()
        groups = [g.group_id for g in listed if g.protocol_type in ("", "consumer")]
        groups = list(filter(self._is_group, groups))
        found = self._source.list_consumer_group_offsets(groups) if groups else {}
        return {
            group: {name: at for name, at in offsets.items() if at and self._is_topic(name[0])}
            for group, offsets in found.items()
        }

    def _copies(self, names: Iterable[TopicPartition]) -> dict[TopicPartition, Copy]:
        """Look up the copies of these source partitions, keyed by their names on the target.

        Copies that don't exist are left out.
        """
        wanted = set(map(self._copy_of, names))
        topics = {topic for topic, _ in wanted}.intersection(self._target.list_topics())
        found = self._target.describe_topics(topics) if topics else {}
        wanted &= {(t.name, each.partition) for t in found.values() for each in t.partitions}
        if not wanted:
            return {}
        ends = self._target.list_offsets(dict.fromkeys(wanted, admin.OffsetSpec.LATEST))
        return {name: Copy(to_text(found[name[0]].id), ends[name].offset) for name in wanted}

    def _commit(
        self,
        group: str,
        offsets: Mapping[TopicPartition, admin.OffsetAndMetadata],
        copies: Mapping[TopicPartition, Copy],
    ) -> None:
        """Commit translated offsets for a group on the target.

        An offset only moves forwards. The exception is an offset beyond the end of the copy, which
        is moved back because the group would skip records. The target refuses the commit while the
        group has members there.
        """
        try:
            known = self._target.list_consumer_group_offsets([group])[group]
            ahead = {
                name: at
                for name, at in offsets.items()
                if (own := known.get(name)) is None
                or not at.offset <= own.offset <= copies[name].end
            }
            if ahead:
                self._target.alter_consumer_group_offsets(group, ahead)
        except (admin.AdminError, admin.KafkaError) as error:
            self.context.log.info("the offsets of %s were not committed: %s", group, error)


class MirrorHeartbeat(MirrorConnector):
    """Writes heartbeat records. Their copies show which clusters are connected, and with what lag."""

    settings = (
        *COMMON,
        factor("heartbeats.topic.replication.factor"),
        *periodic("emit.heartbeats", 1, "Whether to write heartbeats."),
    )

    @classmethod
    def topics_written(cls, config: Config) -> Sequence[str]:
        """See `Source`."""
        del config
        return [HEARTBEATS]

    def start(self) -> None:
        """Create the heartbeats topic."""
        self.create_internal_topic("target", HEARTBEATS, "heartbeats.topic.replication.factor")

    def poll(self) -> Polled:
        """Return a heartbeat if one is due."""
        if not self.is_due("emit.heartbeats"):
            return None
        now = int(time.time() * 1000)
        return _record(HEARTBEATS, encode_heartbeat(self.policy.source, self.policy.target, now))
