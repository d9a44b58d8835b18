"""MirrorMaker 2's source connector: copies topics, with their partitions, configs and ACLs.

The worker runs on the target cluster. A "copy" is the target's topic for one of the source's
topics, and each record goes to the partition with the same number. A hash divides the partitions
among the tasks. Task 0 also copies configs and ACLs at intervals.

Position. The task uses no consumer group. Each partition's position is a Connect offset with these
fields:

  offset        the source offset of the last copied record, as in Java's MirrorMaker
  cluster_id    the id of the source cluster
  topic_id      the id of the source's topic
  copy_id       the id of the copy
  timestamp_ms  the timestamp of the last copied record
  timestamp_of  the offset of that record; it differs from `offset` after a user's edit

Records are copied at least once, or exactly once if the worker stores offsets in transactions.

An offset means something only for the same pair of topics. Rather than skip records or mix two
topics, the task fails with instructions in these cases:

- The source is another cluster, or its topic was deleted and created again.
- The source has lost records that were already copied, for example by a rollback.
- The copy was deleted, so it lacks the earlier records.

A topic that is restored from a backup also gets a new id. `wire/lineage.py` decides whether the
restored topic still covers the stored position. If it does, copying continues.

Secrets. The webhooks and Connect's configs are copied only if `topics` has their topic's exact name.
The latter topic is known by its records, so its copy is created, and ends before the first secret.

Offset syncs. A record has different offsets in the two clusters, so the task publishes pairs of
matching offsets, called syncs. `mirror_checkpoints.py` uses them to translate the offsets of
consumer groups. A sync is measured between two polls. It pairs the last offset read from the source
with the last offset in the copy. Every record that is read later is written after that point, so a
translated offset never skips a record.

Records that are still in flight also land after that point, and a group would read them twice. The
task therefore keeps measuring a partition until it has been quiet for a few seconds, which makes
the last sync exact.
"""

import time
import zlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import product
from typing import Final

from barnabas import admin
from barnabas.client.lineage import locate_blocking
from barnabas.connect import forms
from barnabas.connect.config import Config, Setting
from barnabas.connect.connector import Context, Polled
from barnabas.connect.connectors.mirror_config import (
    REPLICATING,
    MirrorConnector,
    factor,
    matcher,
    patterns,
    periodic,
    replication_policy,
)
from barnabas.connect.connectors.mirror_formats import COPY_HEADER, HEARTBEATS, encode_sync
from barnabas.connect.errors import ConnectError
from barnabas.connect.records import Batch, Position
from barnabas.connect.runtime.topics import create_topic
from barnabas.connect.schema import Schema
from barnabas.sync import Admin, Consumer, Producer
from barnabas.wire import events, lineage
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.secret_topics import is_connect_secret, is_webhooks
from barnabas.wire.uuids import to_text

SYNC_SECONDS: Final = 1.0
_BYTES: Final = Schema.BYTES.as_optional()
_LOCAL_CONFIGS: Final = (
    r"(follower|leader)\.replication\.throttled\.replicas",
    r"message\.timestamp\.(type|(difference|before|after)\.max\.ms)",
    r"unclean\.leader\.election\.enable",
    r"min\.insync\.replicas",
)
_KEEPING: Final = (
    *("cleanup.policy", "retention.ms", "retention.bytes"),
    *("delete.retention.ms", "min.compaction.lag.ms"),
)
"""The configs that decide how long a topic keeps a record."""


class MirrorSource(MirrorConnector):
    """Copies topics from another cluster. A hash divides the partitions among the tasks."""

    settings = (
        *REPLICATING,
        factor("replication.factor"),
        factor("offset-syncs.topic.replication.factor"),
        *periodic("refresh.topics", 30, "Whether to look for new topics and partitions."),
        *periodic("sync.topic.configs", 600, "Whether to copy the topics' configs."),
        *periodic(
            "sync.topic.acls",
            600,
            "Whether to copy the topics' ACLs. Permission to write is not copied.",
        ),
        patterns(
            "config.properties.exclude",
            _LOCAL_CONFIGS,
            "Regular expressions of the topic configs that are not copied.",
        ),
        Setting(
            "use.defaults.from",
            default=None,
            doc="Which cluster's defaults the copies get. With source, the configs that a topic "
            "inherits are copied too. If unset, they are copied only where the target's default "
            "would delete records that the source keeps.",
            choices=("target", "source"),
            lossy_default="target",
        ),
        Setting(
            "emit.offset-syncs.enabled",
            "boolean",
            True,
            "Whether to write offset syncs, which the checkpoint connector needs to translate "
            "offsets.",
        ),
        Setting(
            "offset.lag.max",
            "long",
            100,
            "Write a partition's offset sync after this many records, even if the last one is "
            "less than a second old.",
            minimum=0,
        ),
        Setting(
            "heartbeats.replication.enabled",
            "boolean",
            True,
            "Whether to copy heartbeat topics even if the setting topics does not select them.",
        ),
    )
    exactly_once = True

    @classmethod
    def task_configs(cls, config: Config, context: Context) -> Sequence[Mapping[str, str]]:
        """Run `tasks.max` tasks with the same config. Each picks its partitions by its task id."""
        return list(super().task_configs(config, context)) * int(config["tasks.max"])

    @classmethod
    def topics_written(cls, config: Config) -> Sequence[str]:
        """See `Source`. Under the policy `Identity`, only the copies of heartbeats are known."""
        policy, side = replication_policy(config), config["offset-syncs.topic.location"]
        has_syncs = config["emit.offset-syncs.enabled"] and side == "target"
        beats = [policy.remote(HEARTBEATS)] * config["heartbeats.replication.enabled"]
        return [policy.remote("*"), *beats, *[policy.offset_syncs(side)] * has_syncs]

    def start(self) -> None:
        """Connect to both clusters, create the copies, and assign this task's partitions."""
        self._source, self._target = self.connect()
        self._wanted = matcher(self.config["topics"], self.config["topics.exclude"])
        self._copied_config = matcher([".*"], self.config["config.properties.exclude"])
        settings = {"auto.offset.reset": "earliest"}
        settings |= self.settings_of("source", "consumer") | {"enable.auto.commit": "false"}
        aborted = forms.Mirror(self.config).copies_aborted_records
        settings.setdefault("isolation.level", "read_uncommitted" if aborted else "read_committed")
        self._from_latest = settings["auto.offset.reset"] == "latest"
        # If retention has deleted the next record, continue at the oldest one that is left.
        if settings["auto.offset.reset"] != "none":
            settings["auto.offset.reset"] = "earliest"
        self._consumer: Consumer[bytes, bytes] = self.clients.enter_context(Consumer(settings))
        self._ids: dict[str, str] = {}
        """The ids of the source's topics, by name. Empty if its brokers have no topic ids."""
        self._copy_ids: dict[str, str] = {}
        """The ids of the copies, by the name of the source's topic."""
        self._leftovers: set[tuple[str, str]] = set()
        self._kept: dict[tuple[str, str], str | None] = {}
        """The values of `_KEEPING` that the source's topics had at the last check."""
        self._withheld: set[str] = set()
        """The topics that are left out because they have secrets."""
        self._last_read: dict[TopicPartition, int] = {}
        self._unfetched: set[TopicPartition] = set()
        """The partitions that have not been fetched since they were assigned.

        Until its first fetch, the consumer has no leader epoch by which to notice a rollback.
        `poll` therefore checks for one when the first batch arrives.
        """
        self._synced: dict[TopicPartition, tuple[int, int]] = {}
        self._unsettled: dict[TopicPartition, float] = {}
        """The partitions whose offset sync may still change, with their last activity's time.

        The copies of these partitions may still be growing, because of records in flight.
        """
        self._measured_at = 0.0
        self._topics: dict[str, int] = {}
        self._producer: Producer[bytes, bytes] | None = None
        if self.config["emit.offset-syncs.enabled"]:
            side = self.config["offset-syncs.topic.location"]
            self._sync_topic = self.policy.offset_syncs(side)
            self.create_internal_topic(
                side, self._sync_topic, "offset-syncs.topic.replication.factor"
            )
            self._producer = Producer(self.settings_of(side, "producer"))
            self.clients.callback(self._producer.close, flush=False)
        kinds = (self.config.raw.get(f"transforms.{n}.type", "") for n in self.config["transforms"])
        if any(kind.endswith("Router") for kind in kinds):
            self.context.log.warning(
                "a transform renames the copies, but partitions, configs, ACLs and group offsets "
                "go to %s; to keep the source's names, use replication.policy.class=Identity",
                self.policy.remote("TOPIC"),
            )
        self.is_due("refresh.topics")
        self._refresh()
        if not self._topics:
            self.context.log.warning("no topic of the source matches yet; waiting for one")

    def poll(self) -> Polled:
        """Do the periodic work that is due, then return the next batch from the source."""
        if self.is_due("refresh.topics"):
            self._refresh()
        if self.context.task_id == 0 and self._topics:
            if self.is_due("sync.topic.configs"):
                self._sync_configs()
            if self.is_due("sync.topic.acls"):
                self._sync_acls()
        self._emit_syncs()
        # Merged batches would put the offset syncs further apart than `offset.lag.max`.
        fetched = self._consumer.get_batch(timeout_ms=200) if self._last_read else None
        if fetched is None:
            self.context.unfinished = any(self._consumer.lag(n) != 0 for n in self._last_read)
            return None
        if self._has_secrets(fetched.topic, fetched.keys, fetched.values):
            self._withhold(fetched.topic)
            self._refresh()
            return None
        name = fetched.topic, fetched.partition
        # The consumer has moved backwards, so the topic may have been created again.
        if fetched.offsets[0] <= self._last_read[name]:
            self._check_ids(self._source.describe_topics([fetched.topic]).values())
        if name in self._unfetched:
            self._check_rollback(name, self.context.offset(self._partition(name)) or {})
            self._unfetched.remove(name)
        self._last_read[name], self._unsettled[name] = fetched.offsets[-1], time.monotonic()
        return Batch(
            self.policy.remote(fetched.topic),
            fetched.values,
            keys=fetched.keys,
            value_schema=_BYTES,
            key_schema=_BYTES,
            headers=fetched.headers if any(fetched.headers) else None,
            timestamps=[at if at >= 0 else None for at in fetched.timestamps],
            partition=fetched.partition,
            source_partition=self._partition(name),
            source_offset=self._offset(name, fetched.offsets[-1], fetched.timestamps[-1]),
        )

    def commit(self, offsets: Sequence[tuple[Position, Position | None]]) -> None:
        """Measure the offset syncs of these partitions again. Their records are now in the copy."""
        for partition, _ in offsets:
            self._unsettled[partition["topic"], partition["partition"]] = time.monotonic()

    def _partition(self, name: TopicPartition) -> Position:
        """Return the Connect source partition for a topic partition.

        The keys are in the order of Java's map, because a stored offset is looked up by the bytes
        of its key.
        """
        return {"cluster": self.policy.source, "partition": name[1], "topic": name[0]}

    def _offset(self, name: TopicPartition, last: int, timestamp: int = -1) -> Position:
        """Build a Connect offset. `last` is the source offset of the last record that was copied."""
        ids = {"topic_id": self._ids.get(name[0]), "copy_id": self._copy_ids.get(name[0])}
        record = {"timestamp_ms": timestamp, "timestamp_of": last} if timestamp >= 0 else {}
        return {"offset": last, **ids, "cluster_id": self.source_id, **record}

    def _check_rollback(self, name: TopicPartition, offset: Position) -> None:
        """Raise `ConnectError` if the source was rolled back to before the last copied record.

        The check is skipped for an offset that a user has changed.
        """
        (topic, partition), last = name, offset.get("timestamp_of")
        if last is None or last != offset["offset"] or topic not in self._ids:
            return
        read = lineage.Position(self._ids[topic], partition, last + 1, offset.get("timestamp_ms"))
        verdict = locate_blocking(self._source, topic, read)
        if verdict.kinship is not lineage.Kinship.OURS:
            raise ConnectError(
                f"{topic}-{partition} was copied up to offset {last}, but {verdict.reason}. Going on "
                "would skip records. Stop the connector and set that partition's offset to the last "
                'one that both topics share, or to {"offset": -1} to copy it all again '
                f"(barnabas connect offsets {self.context.name} --alter FILE)"
            )

    def _mismatch(self, topic: str, cause: str) -> ConnectError:
        return ConnectError(
            f"{topic} is not the topic that was being copied: {cause}. Going on would skip records "
            f"or mix two topics in {self.policy.remote(topic)}. To copy it from its start, stop the "
            f"connector and set that topic's offsets to null (barnabas connect offsets "
            f"{self.context.name} --alter FILE, or --reset for all topics)"
        )

    def _check_ids(self, topics: Iterable[admin.TopicDescription]) -> None:
        for topic in (each for each in topics if any(each.id)):
            today = to_text(topic.id)
            if self._ids.setdefault(topic.name, today) != today:
                raise self._mismatch(topic.name, "it was deleted and created again")

    def _check_copy(self, topic: str, known: str | None) -> None:
        if known and self._copy_ids.get(topic, known) != known:
            raise ConnectError(
                f"{self.policy.remote(topic)} was deleted, so it lacks the records that were copied "
                f"before. To copy them again, stop the connector and set the offsets of {topic} to "
                f"null (barnabas connect offsets {self.context.name} --alter FILE). To go on "
                "without them, remove copy_id from those offsets"
            )

    def _check_copies(self, topics: Iterable[str]) -> None:
        existing = set(self._target.list_topics())
        copies = {
            name: topic for topic in topics if (name := self.policy.remote(topic)) in existing
        }
        for copy in self._target.describe_topics(list(copies)).values() if copies else ():
            if any(copy.id):
                topic = copies[copy.name]
                known, self._copy_ids[topic] = self._copy_ids.get(topic), to_text(copy.id)
                self._check_copy(topic, known)

    def _stored_positions(self, names: list[TopicPartition]) -> dict[TopicPartition, int]:
        """Return the last copied offset of each partition, or -1 to copy it from the start.

        Raises `ConnectError` if a stored offset does not belong to the current topic and its copy.
        """
        stored = {name: self.context.offset(self._partition(name)) for name in names}
        asked = [name for name in names if stored[name] or self._from_latest]
        ends = (
            self._source.list_offsets(dict.fromkeys(asked, admin.OffsetSpec.LATEST))
            if asked
            else {}
        )
        positions = dict.fromkeys(names, -1)
        for name in asked:
            offset, end = stored[name], ends[name].offset
            if offset is None:
                offset = self._offset(name, end - 1)
                # Store the starting offset now. Otherwise a restart would look up the partition's
                # end again, and skip the records written in between.
                self.context.store(self._partition(name), offset)
            today = self._offset(name, end)
            offset = self._after_restores(name, offset, today)
            if offset.get("cluster_id") not in (None, today["cluster_id"]):
                raise self._mismatch(name[0], f"that was in the cluster {offset['cluster_id']}")
            if today["topic_id"] and offset.get("topic_id") not in (None, today["topic_id"]):
                raise self._mismatch(name[0], "it was deleted and created again")
            self._check_copy(name[0], offset.get("copy_id"))
            # An offset beyond the end suggests a different topic. If the topic ids match, though,
            # the end may only be lagging after a leader election, which the consumer handles.
            if offset["offset"] >= end and not (today["topic_id"] and offset.get("topic_id")):
                cause = (
                    f"offset {offset['offset']} was copied, but partition {name[1]} ends at {end}"
                )
                raise self._mismatch(name[0], cause)
            if offset["offset"] < end:
                self._check_rollback(name, offset)
            positions[name] = int(offset["offset"])
        return positions

    def _after_restores(self, name: TopicPartition, offset: Position, today: Position) -> Position:
        """Update the ids in a stored offset if the source's topic or the copy was restored.

        `today` is an offset with the current ids. The source's ids are adopted only if the restored
        topic has all the records that were copied. Raises `ConnectError` if it has lost some of
        them.
        """
        topic, partition = name
        if offset.get("topic_id") not in (None, today["topic_id"]):
            read = lineage.Position(offset["topic_id"], partition, offset["offset"] + 1)
            verdict = locate_blocking(self._source, topic, read)
            if verdict.kinship is lineage.Kinship.AHEAD:
                raise ConnectError(
                    f"the copy of {topic}-{partition} has records that the source has lost: "
                    f"{verdict.reason}. To keep them and copy what is new, stop the connector and "
                    f'set that partition\'s offset to {{"offset": {(verdict.resume_at or 0) - 1}}} '
                    f"(barnabas connect offsets {self.context.name} --alter FILE)"
                )
            if verdict.kinship is lineage.Kinship.OURS:
                offset = {
                    **offset,
                    "topic_id": today["topic_id"],
                    "cluster_id": today["cluster_id"],
                }
        if today["copy_id"] and offset.get("copy_id") not in (None, today["copy_id"]):
            written = lineage.Position(offset["copy_id"], partition, 0)
            # The position has offset 0 because this only checks that the current copy was restored
            # from a backup of the old one. The worker checks separately that the restore has lost
            # no record that the task wrote.
            if (
                locate_blocking(self._target, self.policy.remote(topic), written).kinship
                is lineage.Kinship.OURS
            ):
                offset = {**offset, "copy_id": today["copy_id"]}
        return offset

    def _is_copied(self, topic: str) -> bool:
        policy = self.policy
        heartbeats = self.config["heartbeats.replication.enabled"] and policy.is_heartbeats(topic)
        wanted = heartbeats or self._wanted(topic)
        wanted = wanted and not policy.is_internal(topic) and not policy.is_cycle(topic)
        if wanted and is_webhooks(topic) and not self._is_named(topic):
            self._withhold(topic)
        return wanted and topic not in self._withheld

    def _is_named(self, topic: str) -> bool:
        return topic in (each.replace("\\", "") for each in self.config["topics"])

    def _has_secrets(
        self, topic: str, keys: Iterable[bytes | None], values: Iterable[bytes | None]
    ) -> bool:
        if self._topics.get(topic) != 1 or not any(map(is_connect_secret, keys, values)):
            return False
        policy = self._source.describe_configs([_resource(topic)])[_resource(topic)]
        return "compact" in str(policy["cleanup.policy"].value) and not self._is_named(topic)

    def _withhold(self, topic: str) -> None:
        if topic not in self._withheld:
            self._withheld.add(topic)
            text = "%s has passwords, and is not copied; to copy it, add its exact name to topics"
            self.context.log.warning(text, topic)

    def _refresh(self) -> None:
        """Find the topics to copy, create or extend their copies, and update the assignment."""
        names = [name for name in self._source.list_topics() if self._is_copied(name)]
        described = self._source.describe_topics(names).values() if names else ()
        self._check_ids(described)
        counts = {topic.name: len(topic.partitions) for topic in described}
        self._create_copies(
            {n: count for n, count in counts.items() if self._topics.get(n) != count}
        )
        self._check_copies(counts)
        if counts == self._topics:
            return
        self._topics, tasks = counts, self.config["tasks.max"]
        mine = [
            (topic, partition)
            for topic, count in counts.items()
            for partition in range(count)
            if (zlib.crc32(topic.encode()) + partition) % tasks == self.context.task_id
        ]
        positions = {name: self._last_read[name] for name in mine if name in self._last_read}
        positions |= self._stored_positions([name for name in mine if name not in positions])
        self._unsettled |= dict.fromkeys(
            positions.keys() - self._last_read.keys(), time.monotonic()
        )
        self._last_read, self._measured_at = positions, 0.0
        self._unfetched = set(positions)
        self._consumer.assign({name: last + 1 for name, last in positions.items()})

    def _create_copies(self, counts: dict[str, int]) -> None:
        if not counts:
            return
        existing, configs = self._target.list_topics(), self._configs(self._source, counts)
        for topic, count in counts.items():
            name = self.policy.remote(topic)
            if name not in existing:
                settings = self.settings_of("target", "admin")
                create_topic(
                    settings, name, count, self.config["replication.factor"], configs[topic]
                )
            elif len(self._target.describe_topics([name])[name].partitions) < count:
                try:
                    self._target.create_partitions({name: count})
                except admin.AdminError as error:  # another task may have added them first
                    if len(self._target.describe_topics([name])[name].partitions) < count:
                        raise ConnectError(f"{name} can't get more partitions: {error}") from None
        syncs = self.config["sync.topic.configs.enabled"]
        self._keep_records([t for t in counts if syncs or self.policy.remote(t) not in existing])

    def _configs(self, cluster: Admin, topics: Iterable[str]) -> dict[str, dict[str, str]]:
        """Return each topic's configs, without those that `config.properties.exclude` names.

        These are the configs set on the topic itself. With `use.defaults.from=source`, the source's
        topics also include the values that they inherit.
        """
        inherited = cluster is self._source and self.config["use.defaults.from"] == "source"
        found = cluster.describe_configs(map(_resource, topics))
        return {
            resource.name: {
                name: entry.value
                for name, entry in entries.items()
                if (inherited or entry.source == admin.ConfigSource.DYNAMIC_TOPIC_CONFIG)
                and entry.value is not None
                and self._copied_config(name)
                # As an event store, the copy would refuse the mirror's records. Kafka and earlier
                # releases would refuse the second config, which only says what they do anyway.
                and name not in (events.CONFIG, "barnabas.strict.retention")
            }
            for resource, entries in found.items()
        }

    def _sync_configs(self) -> None:
        self._keep_records(list(self._topics))
        try:
            configs = self._configs(self._source, self._topics)
            changes = {
                _resource(self.policy.remote(topic)): [
                    admin.ConfigChange(name, admin.AlterOp.SET, value)
                    for name, value in own.items()
                ]
                for topic, own in configs.items()
                if own
            }
            if changes:
                self._target.incremental_alter_configs(changes)
            self._report_leftovers(configs)
        except admin.AdminError as error:
            self.context.log.warning("the topics' configs were not copied: %s", error)

    def _report_leftovers(self, configs: dict[str, dict[str, str]]) -> None:
        """Warn once about each config that is set on a copy but not on the source's topic.

        The config is not removed, because a user may have set it on purpose, for example for a
        longer retention.
        """
        copies = self._configs(self._target, map(self.policy.remote, configs))
        originals = self._source.describe_configs(map(_resource, configs))
        for topic, own in configs.items():
            copy = self.policy.remote(topic)
            for name, value in copies[copy].items():
                theirs = originals[_resource(topic)].get(name)
                differs = name not in own and not (theirs and theirs.value == value)
                if differs and (copy, name) not in self._leftovers:
                    self._leftovers.add((copy, name))
                    self.context.log.warning(
                        "%s has %s=%s, which is not set on the source's %s; delete it from the "
                        "copy, or add it to config.properties.exclude",
                        *(copy, name, value, topic),
                    )

    def _keep_records(self, topics: Sequence[str]) -> None:
        """Set the source's value where a copy's default would delete records that the source keeps.

        A value that is set on the copy stays, since a user may have chosen it. But one that equals
        the source's at the last check was in step with the source, and is kept in step.
        Raises `ConnectError` if the target refuses.
        """
        if self.config["use.defaults.from"] or not topics:
            return
        names = [_resource(self.policy.remote(topic)) for topic in topics]
        try:
            originals = self._source.describe_configs(map(_resource, topics))
            copies = self._target.describe_configs(names)
        except admin.AdminError as error:
            self.context.log.warning("the copies' retention was not checked: %s", error)
            return
        changes: dict[admin.ConfigResource, list[admin.ConfigChange]] = {}
        kept: dict[tuple[str, str], str | None] = {}
        for (topic, copy), name in product(zip(topics, names, strict=True), _KEEPING):
            ours, theirs = copies[copy].get(name), originals[_resource(topic)].get(name)
            if not (self._copied_config(name) and ours and theirs):
                continue
            kept[topic, name] = theirs.value
            inherits = ours.source != admin.ConfigSource.DYNAMIC_TOPIC_CONFIG
            follows = inherits or ours.value == self._kept.get((topic, name))
            if follows and _deletes_more(name, ours.value, theirs.value):
                change = admin.ConfigChange(name, admin.AlterOp.SET, theirs.value)
                changes.setdefault(copy, []).append(change)
        try:
            if changes:
                self._target.incremental_alter_configs(changes)
        except admin.AdminError as error:
            if self.is_transient(error):
                raise
            raise ConnectError(
                f"the target's defaults would delete records that the source keeps: {error}. Allow "
                "AlterConfigs on the copies, or accept that with use.defaults.from=target"
            ) from None
        self._kept |= kept

    def _sync_acls(self) -> None:
        """Copy the topics' ACLs without write permission, because only the mirror may write a copy.

        An ACL that allows WRITE is left out, and one that allows ALL is reduced to READ. A denial
        by prefix or wildcard is copied only where it limits a copied ACL. Any other, such as one
        that makes the source read-only, could lock the mirror and all clients out of the copies.
        """
        literal = admin.PatternType.LITERAL
        try:
            acls = self._source.describe_acls(admin.AclBindingFilter(admin.AclResourceType.TOPIC))
            copies, wide_denials = [], []
            for acl in acls:
                allows = acl.permission == admin.Permission.ALLOW
                if acl.pattern_type != literal or acl.name == "*":
                    wide_denials += [] if allows else [acl]
                elif acl.name in self._topics and not (
                    allows and acl.operation == admin.Operation.WRITE
                ):
                    reduced = allows and acl.operation == admin.Operation.ALL
                    copies.append(replace(acl, operation=admin.Operation.READ) if reduced else acl)
            copies += [
                replace(denial, name=topic, pattern_type=literal)
                for denial in wide_denials
                for topic in sorted({acl.name for acl in copies if _limits(denial, acl)})
            ]
            copies = [replace(acl, name=self.policy.remote(acl.name)) for acl in copies]
            if copies:
                self._target.create_acls(copies)
        except (admin.AdminError, admin.KafkaError) as error:
            if getattr(error, "code", None) != admin.ErrorCode.SECURITY_DISABLED:
                self.context.log.warning("the topics' ACLs were not copied: %s", error)

    def _emit_syncs(self) -> None:
        """Measure the offset syncs that are due, and publish those that have changed.

        Active partitions are measured every `SYNC_SECONDS`, and sooner after `offset.lag.max`
        records.
        """
        now, lag = time.monotonic(), max(self.config["offset.lag.max"], 1)
        self._unsettled = {n: at for n, at in self._unsettled.items() if n in self._last_read}
        names = list(self._unsettled)
        if now - self._measured_at < SYNC_SECONDS:
            names = [n for n in names if self._last_read[n] - self._synced.get(n, (0, 0))[0] >= lag]
        else:
            self._measured_at = now
        if self._producer is None or not names:
            return
        copies = {(self.policy.remote(name[0]), name[1]): name for name in names}
        ends = self._target.list_offsets(dict.fromkeys(copies, admin.OffsetSpec.LATEST))
        for copy, name in copies.items():
            sync = self._last_read[name], ends[copy].offset - 1
            if sync != self._synced.get(name):
                self._synced[name] = sync
                key, value = encode_sync(name, *sync)
                copy_id = self._copy_ids.get(name[0])
                headers = [(COPY_HEADER, copy_id.encode())] if copy_id else []
                self._producer.send(self._sync_topic, value, key=key, partition=0, headers=headers)
            elif now - self._unsettled[name] > 5 * SYNC_SECONDS:
                del self._unsettled[name]


def _limits(denial: admin.AclBinding, acl: admin.AclBinding) -> bool:
    """Whether a denial by prefix or wildcard may take away something that a topic's ACL allows."""
    users = denial.principal, acl.principal
    # Allowing another operation also allows DESCRIBE or DESCRIBE_CONFIGS.
    implied = admin.Operation.DESCRIBE, admin.Operation.DESCRIBE_CONFIGS
    return (
        acl.permission == admin.Permission.ALLOW
        and (denial.pattern_type == admin.PatternType.LITERAL or acl.name.startswith(denial.name))
        and (users[0] == users[1] or "User:*" in users)
        and denial.operation in (admin.Operation.ALL, acl.operation, *implied)
    )


def _deletes_more(name: str, copy: str | None, source: str | None) -> bool:
    """Whether a copy's value of one of `_KEEPING` keeps less than the source's."""
    if not (copy and source):
        return False
    if name == "cleanup.policy":
        return any(each.strip() not in source for each in copy.split(","))
    ours, theirs = int(copy), int(source)
    return ours >= 0 and not 0 <= theirs <= ours


def _resource(topic: str) -> admin.ConfigResource:
    return admin.ConfigResource(admin.ResourceType.TOPIC, topic)
