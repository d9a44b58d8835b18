"""Describes what a queue lacks in the words of a plan, and keeps `--prune` away from queues."""

from collections.abc import Iterable, Iterator

from barnabas.client.admin.configs import ConfigResource, ResourceType
from barnabas.client.admin.queues import (
    BY_TOPIC,
    JOBS_TOPIC,
    LETTERS_TOPIC,
    RESET,
    NewQueue,
    QueuePlan,
)


def differences(plan: QueuePlan) -> Iterator[str]:
    """Yield a line for a new queue, and one for each setting that changes on what exists."""
    topic, group, attempts, letters = plan.result
    if plan.new_topics:
        yield f"+ queue {topic}: group {group}, attempts {attempts}, dead_letters {letters}"
    for resource, configs in plan.changes.items():
        is_new = plan.new_topics and RESET in configs  # Every queue's group has that config.
        for key, value in () if is_new else configs.items():
            if not (plan.new_topics and key == BY_TOPIC):
                yield f"~ queue {topic}, {resource.kind.name.lower()} {resource.name}: {key} {value}"


def other_size(queue: NewQueue, plan: QueuePlan) -> str | None:
    """The problem, if the queue's topic exists with another size than the file gives."""
    if (has := plan.existing.get(queue.topic)) is None:
        return None
    count, factor = len(has.partitions), min(len(each.replicas) for each in has.partitions)
    if queue.partitions in (None, count) and queue.replication_factor in (None, factor):
        return None
    return (
        f"{queue.topic} exists with `partitions: {count}` and `replication_factor: {factor}`. "
        "To change its size, give that under `topics` instead."
    )


def own_configs(plans: Iterable[QueuePlan]) -> dict[ConfigResource, set[str]]:
    """The topics and groups of these queues, each with the configs that a queue gives it."""
    found: dict[ConfigResource, set[str]] = {}
    for plan in plans:
        topic, group, _, letters = plan.result
        found[ConfigResource(ResourceType.TOPIC, topic)] = set(JOBS_TOPIC)
        found[ConfigResource(ResourceType.GROUP, group)] = {*plan.configs, BY_TOPIC}
        found[ConfigResource(ResourceType.TOPIC, letters)] = set(LETTERS_TOPIC)
    return found
