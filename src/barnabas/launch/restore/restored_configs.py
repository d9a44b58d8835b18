"""Decides which of a backup's configs a restore sets, and warns of each that it drops or changes.

Retention and tiering are not set at first. They are kept in a `Pause` until
`barnabas backup finish` applies them.
"""

import re
from collections.abc import Collection, Iterator
from typing import Final

from barnabas.backup.manifest import NO_RETENTION, Manifest, TopicBackup
from barnabas.backup.pauses import TIERED, TIERING, Pause
from barnabas.client.admin.configs import ConfigResource, ResourceType
from barnabas.operations.progress import Progress
from barnabas.server.config import definitions, dynamic, own, support
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.topics import key_of
from barnabas.server.metadata.record_types import ConfigRecord

MIN_ISR: Final = "min.insync.replicas"
_THROTTLES: Final = ("leader.replication.", "follower.replication.")
_OF_A_MACHINE: Final = re.compile(r"listener|ssl\.|sasl\.|log\.dirs|throttled\.rate")


def topic_configs(topic: TopicBackup, factor: int, progress: Progress) -> dict[str, str]:
    """The configs with which a restored topic is created: its own, without retention and tiering."""
    configs, held = {}, pause_of(topic, topic.id).configs
    for name, value in topic.configs.items():
        if name in held:
            continue
        if key_of(name) is None or name.startswith(_THROTTLES + TIERING):
            progress.note(f"warning: {topic.name}: {name}={value} is left out")
        elif name == MIN_ISR and int(value) > factor:
            progress.note(f"warning: {topic.name}: {name} is lowered from {value} to {factor}")
            configs[name] = str(factor)
        else:
            configs[name] = value
    # Set the cleanup policy and unlimited retention explicitly. Otherwise the topic would inherit
    # the new brokers' defaults, which could delete or compact the restored records.
    return {"cleanup.policy": "delete"} | NO_RETENTION | configs


def pause_of(topic: TopicBackup, new_id: str) -> Pause:
    """The topic's retention and tiering configs, which a restore leaves off until `backup finish`."""
    held = dict(topic.retention)
    if topic.configs.get(TIERED, "").strip().lower() == "true":
        held |= {n: v for n, v in topic.configs.items() if n.startswith(TIERING) and key_of(n)}
    return Pause(new_id, held, topic.inherited)


def config_records(
    manifest: Manifest, config: BrokerConfig, brokers: Collection[int], progress: Progress
) -> Iterator[ConfigRecord]:
    """Yield the records that restore the configs of groups, brokers and metrics subscriptions."""
    for kind, owner, values in manifest.configs:
        resource = ConfigResource(ResourceType(kind), owner)
        for name, value in values.items():
            if resource == ConfigResource(ResourceType.BROKER, "") and name == MIN_ISR:
                # Every cluster stores a cluster-wide min.insync.replicas, even if nobody has set
                # it. So the backup's value must not lower the value in the new configuration.
                fitting = min(max(int(value), config.get_int(name)), len(brokers))
                if fitting != int(value):
                    progress.note(f"warning: {resource}: {name} changes from {value} to {fitting}")
                if fitting != config.get_int(name):
                    yield ConfigRecord(kind, owner, name, str(fitting))
            elif _fits(resource, name, value, config, brokers):
                yield ConfigRecord(kind, owner, name, value)
            else:
                progress.note(f"warning: {resource}: {name}={value} is left out")


def _fits(
    resource: ConfigResource, name: str, value: str, config: BrokerConfig, brokers: Collection[int]
) -> bool:
    """Whether a config from the backup is valid in the new cluster, and not tied to an old machine."""
    if resource.kind != ResourceType.BROKER:
        return resource.kind != ResourceType.GROUP or name in definitions.GROUP or name in own.GROUP
    return (
        resource.name in ("", *map(str, brokers))
        and dynamic.key_of(name) is not None
        and not _OF_A_MACHINE.search(name)
        and dynamic.problem(name, value, per_broker=bool(resource.name)) is None
        and not support.check({**config.static, name: value}).errors
    )
