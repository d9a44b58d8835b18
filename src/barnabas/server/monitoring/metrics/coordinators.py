"""Metrics of the coordinators: groups by protocol and state, offsets, and partition load times."""

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any, Final

from barnabas.metrics.prometheus import counter, gauge, head, text
from barnabas.server.config.own import is_queue
from barnabas.server.metadata.image.configs import GROUP

if TYPE_CHECKING:
    from barnabas.server.coordinators.group_coordinator import GroupCoordinator
    from barnabas.server.coordinators.groups.counters import GroupCounters
    from barnabas.server.coordinators.registry import Coordinators
    from barnabas.server.coordinators.runtime import CoordinatorRuntime
    from barnabas.server.metadata.image import MetadataImage

CLASSIC, CONSUMER, SHARE, STREAMS = "classic", "consumer", "share", "streams"
CLASSIC_STATES: Final = ("PreparingRebalance", "CompletingRebalance", "Stable", "Dead", "Empty")
CONSUMER_STATES: Final = ("Empty", "Assigning", "Reconciling", "Stable", "Dead")
STREAMS_STATES: Final = ("Empty", "NotReady", "Assigning", "Reconciling", "Stable", "Dead")
#: The average and the maximum load time cover the partitions loaded within this window, as in
#: Kafka.
LOADS_MS: Final = 30_000
#: How many groups a scrape counts before it gives the event loop a chance to run.
GROUPS_PER_STEP: Final = 100
#: These limit the size of a scrape. Clients control how many committed offsets there are, and how
#: long group ids are.
MAX_LISTED_OFFSETS: Final = 20_000
MAX_LISTED_GROUP_ID: Final = 255

_COUNTERS: Final = (
    ("offset_commit_count", "offset_commits", "Offsets committed."),
    ("offset_expiration_count", "offset_expirations", "Offsets that expired."),
    ("offset_deletion_count", "offset_deletions", "Offsets deleted by administrators."),
    (
        "group_completed_rebalance_count",
        "completed_rebalances",
        "Rebalances of classic groups that ended with an assignment.",
    ),
    ("consumer_group_rebalance_count", "consumer_rebalances", "New epochs of consumer groups."),
    ("streams_group_rebalance_count", "streams_rebalances", "New epochs of streams groups."),
)


def coordinators(found: Coordinators, now_ms: int) -> Iterator[str]:
    """Yield the metrics of every coordinator that has been used. `now_ms` is monotonic time."""
    for name, runtime in found.runtimes():
        yield from _runtime(f"kafka_server_{name}_coordinator_metrics", runtime, now_ms)
    if found.used_groups is not None:
        yield from _groups(found.used_groups)
        yield from _offsets(found.used_groups)


def _runtime(name: str, runtime: CoordinatorRuntime[Any], now_ms: int) -> Iterator[str]:
    yield head(f"{name}_num_partitions", "gauge", "Partitions of the internal topic, by state.")
    loading = runtime.partitions_loading()
    yield f'{name}_num_partitions{{state="loading"}} {loading}\n'
    yield f'{name}_num_partitions{{state="active"}} {len(runtime.shards)}\n'
    recent = [took for at, took in runtime.loads if now_ms - at <= LOADS_MS]
    about = "The time in ms to load a partition, over the last 30 s"
    average = sum(recent) / len(recent) if recent else float("nan")
    most = max(recent, default=float("nan"))
    yield gauge(f"{name}_partition_load_time_avg", f"{about}: average.", average)
    yield gauge(f"{name}_partition_load_time_max", f"{about}: maximum.", most)
    yield gauge(
        f"{name}_event_queue_size",
        "Requests that wait for their partition to be loaded.",
        runtime.waiting(),
    )


def _groups(found: GroupCoordinator) -> Iterator[str]:
    states: Counter[tuple[str, str]] = Counter()
    offsets = 0
    for shard in found.runtime.shards:
        offsets += len(shard.state.offsets)
        for at, group in enumerate(list(shard.state.groups.values())):
            states[group.kind, group.state.value] += 1
            if at % GROUPS_PER_STEP == 0:
                yield ""
    name = "kafka_coordinator_group_groupmetadatamanager"
    yield gauge(f"{name}_numoffsets", "Committed offsets.", offsets)
    yield gauge(f"{name}_numgroups", "Classic groups.", _of(states, CLASSIC))
    for state in CLASSIC_STATES:
        about = f"Classic groups in state {state}."
        yield gauge(f"{name}_numgroups{state.lower()}", about, states[CLASSIC, state])
    name = "kafka_server_group_coordinator_metrics"
    yield head(f"{name}_group_count", "gauge", "Groups, by protocol.")
    for kind in (CLASSIC, CONSUMER, SHARE, STREAMS):
        yield f'{name}_group_count{{protocol="{kind}"}} {_of(states, kind)}\n'
    yield head(f"{name}_consumer_group_count", "gauge", "Consumer groups, by state.")
    for state in CONSUMER_STATES:
        count = states[CONSUMER, state]
        yield f'{name}_consumer_group_count{{state="{state.lower()}"}} {count}\n'
    yield head(f"{name}_share_group_count", "gauge", "Share groups, by state.")
    for state in ("Empty", "Stable", "Dead"):
        yield f'{name}_share_group_count{{state="{state.lower()}"}} {states[SHARE, state]}\n'
    yield head(f"{name}_streams_group_count", "gauge", "Streams groups, by state.")
    for state in STREAMS_STATES:
        yield f'{name}_streams_group_count{{state="{state.lower()}"}} {states[STREAMS, state]}\n'
    yield from _counters(name, found.counters, _COUNTERS)


def _offsets(found: GroupCoordinator) -> Iterator[str]:
    """Yield the committed offsets, under the metric name that kafka_exporter uses.

    The lag is left for Prometheus to compute, because the log end offset may be on another node.
    """
    name = "kafka_consumergroup_current_offset"
    yield head(name, "gauge", "The offset that a group has committed.")
    listed = unlisted = 0
    for shard in found.runtime.shards:
        table = shard.state.offsets
        for group_id in table.group_ids():
            yield ""
            count = table.count_of(group_id)
            if listed + count > MAX_LISTED_OFFSETS or len(group_id) > MAX_LISTED_GROUP_ID:
                unlisted += count
                continue
            listed += count
            group = text(group_id)
            for topic, partitions in list(table.of_group(group_id).items()):
                labels = f"consumergroup={group},topic={text(topic)}"
                for index, committed in list(partitions.items()):
                    if committed.offset >= 0:
                        yield f'{name}{{{labels},partition="{index}"}} {committed.offset}\n'
    about = "Committed offsets omitted because there are too many, or the group id is too long."
    yield gauge("barnabas_unlisted_group_offsets", about, unlisted)


def queues(found: Coordinators, image: MetadataImage) -> Iterator[str]:
    """Yield the progress of queues, which Prometheus subtracts from the log end offset."""
    name, listed = "barnabas_queue_finished_offsets", 0
    yield head(name, "gauge", "A queue's start offset, plus its finished jobs after that.")
    runtime = dict(found.runtimes()).get(SHARE)
    for shard in () if runtime is None else runtime.shards:
        for (group_id, topic_id, index), stored in list(shard.stored.items()):
            topic = image.topics.by_id.get(topic_id)
            fits = listed < MAX_LISTED_OFFSETS and len(group_id) <= MAX_LISTED_GROUP_ID
            if topic and fits and is_queue(image.configs.of(GROUP, group_id)):
                listed += 1
                labels = f'group={text(group_id)},topic="{topic.name}",partition="{index}"'
                yield f"{name}{{{labels}}} {max(0, stored.start) + max(0, stored.complete)}\n"


def _of(states: Counter[tuple[str, str]], wanted: str) -> int:
    return sum(count for (kind, _), count in states.items() if kind == wanted)


def _counters(
    name: str, counters: GroupCounters, families: Iterable[tuple[str, str, str]]
) -> Iterator[str]:
    for suffix, field, about in families:
        yield counter(f"{name}_{suffix}", about, getattr(counters, field))
