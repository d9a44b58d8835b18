"""Creates job queues, for `Admin.create_queue`, `barnabas queues create` and `barnabas apply`.

A queue is a topic of jobs, a share group of workers, and a dead letter topic. `plan_queue` finds
what is missing and has the cluster validate it. `run_queue_plan` then makes the changes.

Several processes may do this at once, and configs have no compare-and-set. So a new queue appends
itself to the group's `BY_TOPIC` list, which is atomic, and the list's first entry becomes the
group's `DEAD_LETTERS`. That entry is removed once the group's offsets show whose topic this is.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from barnabas.client.admin.basic import BasicAdmin
from barnabas.client.admin.configs import (
    AlterOp,
    ConfigChange,
    ConfigEntry,
    ConfigResource,
    ConfigSource,
    ResourceType,
)
from barnabas.client.admin.data_loss import partial_results
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.groups import SHARE
from barnabas.client.admin.new_topics import wait_for_leaders
from barnabas.client.admin.offsets import OffsetSpec
from barnabas.client.admin.recent_topics import PROPAGATION_MS, RecentTopic
from barnabas.client.admin.topic_pages import TopicDescription
from barnabas.client.admin.topics import NewTopic
from barnabas.client.cluster import Cluster
from barnabas.client.errors import ClientError
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode
from barnabas.wire.private_tags import encode_tag
from barnabas.wire.share_tags import ONLY_NEW

DEAD_LETTERS: Final = "errors.deadletterqueue.topic.name"
BY_TOPIC: Final = "barnabas.share.dead.letter.topics"
RESET: Final = "share.auto.offset.reset"
ATTEMPTS: Final = "share.delivery.count.limit"
DELAY: Final = "barnabas.share.redelivery.delay.ms"
ACCEPTS_DEAD_LETTERS: Final = {"errors.deadletterqueue.group.enable": "true"}
JOBS_TOPIC: Final = {
    "cleanup.policy": "delete",
    "retention.ms": str(30 * 86_400_000),
    "retention.bytes": "-1",
}
# A dead letter is larger than its job, because it is uncompressed and includes the error.
RETRIES_TOPIC: Final = JOBS_TOPIC | {"max.message.bytes": str(32 << 20)}
LETTERS_TOPIC: Final = RETRIES_TOPIC | {"retention.ms": "-1"} | ACCEPTS_DEAD_LETTERS
_RUNNING: Final = ErrorCode.NON_EMPTY_GROUP
_log = get_logger("barnabas.client")


class NewQueue(NamedTuple):
    """A queue to create. None means the default, or what an existing queue has."""

    topic: str
    group: str
    partitions: int | None = None
    replication_factor: int | None = None
    attempts: int | None = None
    delay_ms: int | None = None
    dead_letters: str | None = None

    @property
    def configs(self) -> dict[str, str]:
        """The group's configs that the user has chosen."""
        chosen = {ATTEMPTS: self.attempts, DELAY: self.delay_ms, DEAD_LETTERS: self.dead_letters}
        return {name: str(value) for name, value in chosen.items() if value is not None}


class QueueDescription(NamedTuple):
    """A queue. A job that is rejected, or has failed `attempts` times, goes to `dead_letters`."""

    topic: str
    group: str
    attempts: int
    dead_letters: str


class QueueRefused(ClientError):
    """A queue cannot be created as it was asked for.

    `problem` is the message without its advice. `argument` names the argument at fault, if there is
    one, and `topic` a topic that is compacted.
    """

    def __init__(self, problem: str, argument: str | None = None, topic: str | None = None) -> None:
        super().__init__(problem, argument, topic)
        self.problem, self.argument, self.topic = problem, argument, topic

    def __str__(self) -> str:
        if self.topic:
            return f"{self.problem} Set its cleanup.policy to delete."
        verb = "Leave out" if self.argument == "delay_ms" else "Give another value for"
        return f"{self.problem} {verb} `{self.argument}`." if self.argument else self.problem


class QueuePlan(NamedTuple):
    """What a queue still lacks."""

    result: QueueDescription
    new_topics: list[NewTopic]
    existing: Mapping[str, TopicDescription]
    """Those of the queue's two topics that exist. They keep their size and retention."""
    configs: Mapping[str, str]
    """All the configs that the group needs."""
    changes: dict[ConfigResource, dict[str, str]]
    """The configs that have to be set."""
    is_new: bool
    """Whether the queue appends itself to `BY_TOPIC`."""
    warnings: list[str]


class Queues(BasicAdmin):
    """The call that creates a queue."""

    async def create_queue(
        self,
        topic: str,
        *,
        group: str | None = None,
        partitions: int | None = None,
        replication_factor: int | None = None,
        attempts: int | None = None,
        delay_ms: int | None = None,
        dead_letters: str | None = None,
        timeout_ms: int | None = None,
    ) -> QueueDescription:
        """Create a queue that loses no job, or add what an existing queue lacks.

        It does what `barnabas queues create` does. An existing topic keeps its size and retention.
        An existing group keeps its progress, and also its settings unless you give others.

        Args:
            topic: The topic of jobs. A new one keeps finished jobs for 30 days.
            group: The workers' share group. By default it has the topic's name.
            partitions: The partitions of a new topic. By default the node decides.
            replication_factor: The replicas of new topics. By default the node decides.
            attempts: The failures after which a job is given up. The default is 10.
            delay_ms: The wait before the first retry, which then doubles. The default is 1000.
            dead_letters: The topic for jobs that are given up. The default is `dlq.TOPIC`.
            timeout_ms: The time limit of the whole call. After a failure, repeat the call.

        Raises:
            QueueRefused: The group is of another kind, a topic is compacted, or the cluster lacks a
                feature.
            AdminError: The cluster refused a name or a value.

        Example:
            await admin.create_queue("emails", group="senders", attempts=5)
        """
        wanted = NewQueue(
            topic, group or topic, partitions, replication_factor, attempts, delay_ms, dead_letters
        )
        async with self._calls().limited(topic, timeout_ms):
            plan = await plan_queue(self, wanted)
            await run_queue_plan(self, self._calls().cluster, plan)
        for text in plan.warnings:
            _log.warning("%s", text)
        return plan.result


async def plan_queue(admin: BasicAdmin, queue: NewQueue) -> QueuePlan:
    """Find what a queue lacks, and change nothing. Raises `QueueRefused` or `AdminError`."""
    group = (await partial_results(admin.describe_groups([queue.group]))).get(queue.group)
    if group is not None and group.kind != SHARE and group.state != "Dead":
        raise QueueRefused(f"{queue.group} is a {group.kind} group.", "group")
    resource = ConfigResource(ResourceType.GROUP, queue.group)
    entries = await _configs(admin, resource)
    if DEAD_LETTERS not in entries:
        raise QueueRefused("Dead letters need Barnabas, or Apache Kafka 4.4 or newer.")
    own = {
        name: entry.value
        for name, entry in entries.items()
        if entry.value and entry.source is ConfigSource.DYNAMIC_GROUP_CONFIG
    }
    configs = await _group_configs(admin, queue, own)
    changes = {resource: {name: v for name, v in configs.items() if own.get(name) != v}}
    letters = _letters_of(queue.topic, configs)
    if letters == queue.topic:
        raise QueueRefused("Dead letters need a topic of their own.", "dead_letters")
    existing = await partial_results(admin.describe_topics([queue.topic, letters]))
    # Another process may just have created them, and some brokers may not know them yet.
    admin._calls().recent.add(RecentTopic(name, -1) for name in existing)
    for name in existing:
        has = await _configs(admin, topic := ConfigResource(ResourceType.TOPIC, name))
        if "compact" in (has["cleanup.policy"].value or ""):
            raise QueueRefused(f"{name} is compacted, which deletes jobs.", topic=name)
        if name == letters and any(has[k].value != v for k, v in ACCEPTS_DEAD_LETTERS.items()):
            changes = {topic: dict(ACCEPTS_DEAD_LETTERS)} | changes
    replicas = queue.replication_factor or -1
    wanted = [
        NewTopic(queue.topic, queue.partitions or -1, replicas, JOBS_TOPIC),
        NewTopic(letters, 1, replicas, LETTERS_TOPIC),
    ]
    new = [each for each in wanted if each.name not in existing]
    await admin.create_topics(new, if_not_exists=True, validate_only=True)
    warnings = []
    if DELAY not in configs:
        warnings.append(
            "Apache Kafka has no delays, and its dead letters lack a job's headers and error."
        )
    is_further = BY_TOPIC in configs and queue.topic not in _by_topic(own)
    return QueuePlan(
        QueueDescription(queue.topic, queue.group, int(configs[ATTEMPTS]), letters),
        new,
        existing,
        configs,
        {each: values for each, values in changes.items() if values},
        is_further or (DELAY in configs and DEAD_LETTERS not in own),
        warnings,
    )


async def run_queue_plan(admin: BasicAdmin, cluster: Cluster, plan: QueuePlan) -> None:
    """Create the topics and configure the group. Raises `QueueRefused` or `AdminError`.

    The topic of jobs comes after the group's configs. A running worker gives the group offsets in it,
    and another call takes a topic that has offsets but no entry for the group's first queue.
    """
    queue = plan.result
    group = ConfigResource(ResourceType.GROUP, queue.group)
    entry = f"{queue.topic}:{queue.dead_letters}"
    jobs = [each for each in plan.new_topics if each.name == queue.topic]
    await admin.create_topics([t for t in plan.new_topics if t not in jobs], if_not_exists=True)
    for resource, configs in plan.changes.items():
        changes = {key: ConfigChange(key, AlterOp.SET, value) for key, value in configs.items()}
        if resource == group and plan.is_new:
            changes.pop(DEAD_LETTERS, None)
            changes[BY_TOPIC] = ConfigChange(BY_TOPIC, AlterOp.APPEND, entry)
        await admin.incremental_alter_configs({resource: list(changes.values())})
    values = await _wait_for_dead_letters(admin, cluster, queue)
    await admin.create_topics(jobs, if_not_exists=True)
    await wait_for_leaders(cluster, [queue.topic])
    if plan.configs[RESET] == "earliest":
        await set_start(admin, cluster, queue.group, queue.topic)
    if plan.is_new:
        general = values[DEAD_LETTERS] or next(iter(_by_topic(values).values()))
        last = [] if values[DEAD_LETTERS] else [ConfigChange(DEAD_LETTERS, AlterOp.SET, general)]
        if (
            general == queue.dead_letters
            and BY_TOPIC not in plan.configs
            and (
                plan.configs[RESET] != "earliest"
                or queue.topic in await _topics_of(admin, queue.group)
            )
        ):
            last.append(ConfigChange(BY_TOPIC, AlterOp.SUBTRACT, entry))
        if last:
            await admin.incremental_alter_configs({group: last})
            await _wait_for_dead_letters(admin, cluster, queue, DEAD_LETTERS)


async def set_start(admin: BasicAdmin, cluster: Cluster, group: str, topic: str) -> None:
    """Give the group start offsets, so that it shows a lag even before a worker reads the topic."""
    known = (await admin.list_share_group_offsets([group]))[group]
    names = [(topic, n) for n in cluster.metadata.topics[topic].partitions]
    if names := [name for name in names if name not in known or known[name].start_offset is None]:
        firsts = await admin.list_offsets(dict.fromkeys(names, OffsetSpec.EARLIEST))
        starts = {name: firsts[name].offset for name in names}
        try:
            await admin._set_share_offsets(group, starts, None, encode_tag(ONLY_NEW))
        except AdminError as error:
            # Apache Kafka refuses if the group has members. They start at the beginning anyway.
            if any(getattr(e, "code", None) is not _RUNNING for e in error.failures.values()):
                raise


async def _topics_of(admin: BasicAdmin, group: str) -> set[str]:
    offsets = await partial_results(admin.list_share_group_offsets([group]))
    return {topic for topic, _ in offsets.get(group, ())}


async def _wait_for_dead_letters(
    admin: BasicAdmin, cluster: Cluster, queue: QueueDescription, *needed: str
) -> dict[str, str]:
    """Return the group's configs once they have the queue's dead letter topic, and all `needed`.

    A broker that has not yet received this setting would drop a rejected job.
    """
    clock = cluster.ports.clock
    deadline = clock.monotonic_ms() + PROPAGATION_MS
    while True:
        entries = await _configs(admin, ConfigResource(ResourceType.GROUP, queue.group))
        values = {name: entry.value or "" for name, entry in entries.items()}
        if _letters_of(queue.topic, values) == queue.dead_letters and all(map(values.get, needed)):
            return values
        if clock.monotonic_ms() >= deadline:
            raise QueueRefused(
                f"The broker does not show the settings of {queue.group} yet. "
                "Create the queue again before you start a worker."
            )
        await clock.sleep(100)


def _by_topic(configs: Mapping[str, str]) -> dict[str, str]:
    """Parse the `BY_TOPIC` config, which maps topics of jobs to their dead letter topics."""
    pairs = (each.strip().partition(":") for each in configs.get(BY_TOPIC, "").split(","))
    return {topic: letters for topic, _, letters in pairs if letters}


def _letters_of(topic: str, configs: Mapping[str, str]) -> str:
    return _by_topic(configs).get(topic) or configs[DEAD_LETTERS]


async def _additional_queue_configs(
    admin: BasicAdmin, queue: NewQueue, own: Mapping[str, str]
) -> dict[str, str]:
    """Return the configs that give an additional queue of a group a separate dead letter topic.

    `own` has the configs that are already set on the group. The group's earlier queues keep their
    dead letter topic.
    """
    by_topic, general = _by_topic(own), own.get(DEAD_LETTERS)
    if general is None:
        letters = queue.dead_letters or by_topic.get(queue.topic)
        return {DEAD_LETTERS: letters} if letters else {}
    if queue.topic not in by_topic:
        topics = await _topics_of(admin, queue.group)
        topics |= {topic for topic, letters in by_topic.items() if letters == general}
        # Another call may have added this queue, with its offsets, since `own` was read.
        now = await _configs(admin, ConfigResource(ResourceType.GROUP, queue.group))
        added = _by_topic({k: e.value or "" for k, e in now.items()}).get(queue.topic, general)
        is_further = added != general or (bool(topics) and queue.topic not in topics)
        if not is_further and general.removeprefix("dlq.") not in topics - {queue.topic}:
            return {}
        by_topic[queue.topic] = f"dlq.{queue.topic}" if added == general else added
    by_topic[queue.topic] = queue.dead_letters or by_topic[queue.topic]
    return {DEAD_LETTERS: general, BY_TOPIC: ",".join(map(":".join, by_topic.items()))}


async def _group_configs(
    admin: BasicAdmin, queue: NewQueue, own: Mapping[str, str]
) -> dict[str, str]:
    """Return the configs that the group needs, after the cluster has validated them."""
    group = ConfigResource(ResourceType.GROUP, queue.group)
    defaults = {
        RESET: "earliest",
        "share.isolation.level": "read_committed",
        ATTEMPTS: "10",
        DELAY: "1000",
        DEAD_LETTERS: f"dlq.{queue.topic}",
    }
    configs = {name: own.get(name, value) for name, value in defaults.items()} | queue.configs
    configs["errors.deadletterqueue.copy.record.enable"] = "true"
    whole = {"barnabas.share.dead.letter.whole.record": "true"}
    try:
        await _validate(admin, group, whole)
        configs |= whole | await _additional_queue_configs(admin, queue, own)
    except AdminError as error:
        if getattr(error.failures.get(group), "code", None) is not ErrorCode.INVALID_CONFIG:
            raise
        if queue.delay_ms is not None:
            raise QueueRefused("Apache Kafka has no delays.", "delay_ms") from None
        del configs[DELAY]
    await _validate(admin, group, configs)
    await _check_prefix(admin, _letters_of(queue.topic, configs))
    return configs


async def _check_prefix(admin: BasicAdmin, letters: str) -> None:
    """Raise `QueueRefused` if the cluster requires a prefix that the dead letter topic lacks."""
    node = next(each for each in (await admin.describe_cluster()).brokers if not each.fenced)
    broker, name = ConfigResource(ResourceType.BROKER, str(node.id)), f"{DEAD_LETTERS}.prefix"
    entry = (
        (await partial_results(admin.describe_configs([broker], [name]))).get(broker, {}).get(name)
    )
    if entry is not None and not letters.startswith(entry.value or ""):
        text = f"The name of a dead letter topic must start with {entry.value!r} in this cluster."
        raise QueueRefused(text, "dead_letters")


async def _configs(admin: BasicAdmin, resource: ConfigResource) -> Mapping[str, ConfigEntry]:
    return (await admin.describe_configs([resource]))[resource]


async def _validate(
    admin: BasicAdmin, resource: ConfigResource, configs: Mapping[str, str]
) -> None:
    changes = [ConfigChange(key, AlterOp.SET, value) for key, value in configs.items()]
    await admin.incremental_alter_configs({resource: changes}, validate_only=True)
