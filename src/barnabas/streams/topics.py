"""Looks up the application's topics in the cluster: partitions, ids, end offsets and configs."""

import hashlib
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from barnabas import Admin, AdminError
from barnabas.admin import ConfigResource, ConfigSource, ResourceType
from barnabas.client.cluster import Cluster
from barnabas.client.fetching.offsets import LATEST, list_offsets
from barnabas.client.metadata import TopicState
from barnabas.streams.assignor import TaskId
from barnabas.streams.config import Settings
from barnabas.streams.protocol import Topics
from barnabas.streams.topology.errors import TopologyError
from barnabas.streams.topology.plan import Layout, TopologyPlan
from barnabas.wire import uuids
from barnabas.wire.errors import ErrorCode, KafkaError

_TIME_LIMIT: Final = "message.timestamp.after.max.ms"
PROPAGATION_MS: Final = 2_000
"""How long to wait for a new topic to reach a broker's metadata before it counts as missing."""


class MetadataAccess(NamedTuple):
    """The cluster connection and admin client that an application shares, with its settings."""

    cluster: Cluster
    admin: Admin
    settings: Settings


def topology_hash(plan: TopologyPlan) -> str:
    """Return a hash that is equal for topologies whose instances can share tasks."""
    shape = [
        (
            sub.id,
            sorted(str(source.topic) for source in sub.sources),
            sorted((plan.stored_name(name), spec.fingerprint) for name, spec in sub.stores.items()),
        )
        for sub in plan.subtopologies.values()
    ]
    return hashlib.sha256(repr(shape).encode()).hexdigest()[:16]


def topic_id(topic: TopicState) -> str:
    """Return a topic's id as text, in the form that `deployment/manifest.py` stores.

    `wire/lineage.py` uses the same form.
    """
    return uuids.to_text(topic.id)


async def describe(
    cluster: Cluster, plan: TopologyPlan, others: Iterable[str] | None = ()
) -> dict[str, TopicState]:
    """Return the metadata of those of the plan's topics, and of `others`, that exist.

    If `others` is None, or a source is a pattern, all topics are returned. Raises `TopologyError`
    if the client may not describe a topic that the plan needs.
    """
    subs = (*plan.subtopologies.values(), *plan.global_subtopologies.values())
    sources = [source.topic for sub in subs for source in sub.sources]
    needed = {*plan.internal_topics, *(topic for topic in sources if isinstance(topic, str))}
    everything = others is None or not needed.issuperset(sources)
    names = sorted({*needed, *(others or ()), plan.manifest_topic})
    found = {}
    for topic in (await cluster.refresh(None if everything else names)).topics:
        if topic.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED and topic.name in needed:
            raise TopologyError(f"This client is not allowed to describe topic {topic.name!r}.")
        if topic.name and topic.partitions:
            found[topic.name] = cluster.metadata.topics[topic.name]
    return found


def layout_of(plan: TopologyPlan, found: Mapping[str, TopicState]) -> Layout:
    """Return the plan's tasks and partition counts, given the topics that exist.

    Raises `TopologyError` if an input is missing, or its partitions do not fit the plan.
    """
    return plan.layout({name: len(each.partitions) for name, each in found.items()})


async def current_topics(cluster: Cluster, plan: TopologyPlan) -> Topics:
    """Return the current layout and ids of the application's topics.

    If the topics do not fit the plan, it retries for `PROPAGATION_MS` in case an input was just
    created. Then it raises `TopologyError`.
    """
    clock = cluster.ports.clock
    deadline = clock.monotonic_ms() + PROPAGATION_MS
    while True:
        found = await describe(cluster, plan)
        try:
            layout = layout_of(plan, found)
            break
        except TopologyError:
            if clock.monotonic_ms() >= deadline:
                raise
        await clock.sleep(200)
    global_topics = (str(sub.sources[0].topic) for sub in plan.global_subtopologies.values())
    tracked = sorted({*plan.internal_topics, *global_topics})
    return Topics(layout, {name: found[name].id.hex() for name in tracked if name in found})


async def changelog_ends(
    cluster: Cluster, plan: TopologyPlan, topics: Topics
) -> dict[TaskId, int | None]:
    """Return the sum of each task's changelog end offsets, or None for a task without any."""
    logs = {
        task: [
            (log.name, task.partition)
            for log in plan.subtopologies[task.subtopology].changelogs.values()
        ]
        for task in topics.tasks()
    }
    ends = await list_offsets(cluster, {name: LATEST for names in logs.values() for name in names})
    return {
        task: sum(ends[name].offset for name in names) if names else None
        for task, names in logs.items()
    }


def output_topics(plan: TopologyPlan, settings: Settings) -> list[str]:
    """The topics that the application writes, apart from internal ones."""
    sinks = {topic for sub in plan.subtopologies.values() for topic in sub.sink_topics}
    task = settings.task
    sinks.update(
        filter(None, [task.errors_dead_letter_queue_topic_name, task.late_records_topic_name])
    )
    return sorted(sinks - plan.internal_topics.keys())


async def check_sinks(access: MetadataAccess, plan: TopologyPlan) -> None:
    """Check that the output topics exist, letting the cluster auto-create them.

    Raises `TopologyError` if one is still missing or cannot be used.
    """
    for topic in output_topics(plan, access.settings):
        try:
            await access.cluster.topic(topic, create=True, timeout_ms=2 * PROPAGATION_MS)
        except KafkaError as error:
            if error.code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                raise TopologyError(
                    f"Output topic {topic!r} does not exist, and the cluster does not create it. "
                    f"Create it first, with `admin.create_topics([NewTopic({topic!r})])` or "
                    f"`barnabas topics create {topic}`."
                ) from None
            if not error.code.retriable:
                raise TopologyError(f"Cannot use output topic {topic!r}: {error}") from error


async def topics_overriding_time_limit(admin: Admin, topics: Iterable[str]) -> set[str]:
    """The topics that override the brokers' limit on timestamps in the future.

    A topic whose configs can't be read is left out, so that no record is skipped on a guess.
    """
    resources = [ConfigResource(ResourceType.TOPIC, name) for name in sorted(topics)]
    try:
        found = await admin.describe_configs(resources, [_TIME_LIMIT]) if resources else {}
    except AdminError as error:
        found = error.results
    return {
        resource.name
        for resource, entries in found.items()
        if _TIME_LIMIT in entries
        and entries[_TIME_LIMIT].source is ConfigSource.DYNAMIC_TOPIC_CONFIG
    }
