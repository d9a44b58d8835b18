"""Estimates the data that a change would delete, so that the command line and console can warn.

A count is an upper bound. It is computed from offsets, which include transaction markers and
compacted records, and brokers delete only entire segments. Anything that cannot be counted is
reported as unknown.
"""

from collections.abc import Awaitable, Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple, TypeVar

from barnabas.client.admin.basic import BasicAdmin
from barnabas.client.admin.configs import (
    AlterOp,
    ConfigChange,
    ConfigEntry,
    ConfigResource,
    ConfigSource,
    ResourceType,
)
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.offsets import OffsetSpec
from barnabas.wire.events import CONFIG as STORE
from barnabas.wording import duration

K = TypeVar("K")
V = TypeVar("V")
_Entries = Mapping[str, ConfigEntry]
_Step = Mapping[ConfigResource, Sequence[ConfigChange]]
_TIMEOUT_MS: Final = 5_000
_BROKER_NAMES: Final = {
    "retention.ms": "log.retention.ms",
    "retention.bytes": "log.retention.bytes",
    "cleanup.policy": "log.cleanup.policy",
    "delete.retention.ms": "log.cleaner.delete.retention.ms",
    "min.compaction.lag.ms": "log.cleaner.min.compaction.lag.ms",
    "unclean.leader.election.enable": "unclean.leader.election.enable",
}
_TIERED: Final = "remote.storage.enable"
_TOPIC_NAMES: Final = (*_BROKER_NAMES, _TIERED)
_KAFKAS_DEFAULTS: Final = dict(
    zip(_TOPIC_NAMES, ("604800000", "-1", "delete", "86400000", "0", "false", "false"), strict=True)
)
_OTHER_UNITS: Final = {"log.retention.minutes": 60_000, "log.retention.hours": 3_600_000}
_RELEVANT: Final = {
    ResourceType.TOPIC: _TOPIC_NAMES,
    ResourceType.BROKER: (*_BROKER_NAMES.values(), *_OTHER_UNITS),
}
_CLUSTER_STATE: Final = {
    "__consumer_offsets": "the committed offsets of every group",
    "__transaction_state": "the state of every transaction",
    "__share_group_state": "the progress of every share group",
    "_schemas": "every schema of the registry, without which their records cannot be read",
}


class Count(NamedTuple):
    """A number of records in a topic, and the number of partitions that could not be counted."""

    records: int
    unknown_partitions: int

    def __str__(self) -> str:
        known = _counted(self.records, "record")
        if not self.unknown_partitions:
            return known
        unknown = _counted(self.unknown_partitions, "partition")
        return f"{known} plus an unknown number in {unknown} that did not answer"


class _Policy(NamedTuple):
    """The configs that determine which records a topic keeps. A limit of -1 means unlimited."""

    retention_ms: int
    retention_bytes: int
    compacts: bool
    tombstone_ms: int
    uncompacted_ms: int
    unclean: bool
    tiered: bool

    @classmethod
    def of(cls, values: Mapping[str, str]) -> _Policy:
        kinds = _items(values["cleanup.policy"])
        return cls(
            int(values["retention.ms"]) if "delete" in kinds else -1,
            int(values["retention.bytes"]) if "delete" in kinds else -1,
            "compact" in kinds,
            int(values["delete.retention.ms"]),
            int(values["min.compaction.lag.ms"]),
            values["unclean.leader.election.enable"].strip().lower() == "true",
            values[_TIERED].strip().lower() == "true",
        )


async def partial_results(call: Awaitable[Mapping[K, V]]) -> dict[K, V]:
    """The results of an admin call, without the items that failed."""
    try:
        return dict(await call)
    except AdminError as error:
        return error.results


async def count_records(admin: BasicAdmin, topic: str, before_ms: int | None = None) -> Count:
    """Count a topic's records. Raises `AdminError`.

    With `before_ms`, each partition is counted only up to its first record at or after that time.
    """
    return await _count(admin, topic, None if before_ms is None else max(0, before_ms))


async def _count(admin: BasicAdmin, topic: str, until: int | None) -> Count:
    """Count the records before `until`, which is a time or an `OffsetSpec`."""
    partitions = (await admin.describe_topics([topic]))[topic].partitions
    names = [(topic, each.partition) for each in partitions if each.leader >= 0]

    async def offsets(spec: int) -> dict[tuple[str, int], int]:
        call = admin.list_offsets(dict.fromkeys(names, spec), timeout_ms=_TIMEOUT_MS)
        return {name: at.offset for name, at in (await partial_results(call)).items()}

    firsts, stops = await offsets(OffsetSpec.EARLIEST), await offsets(OffsetSpec.LATEST)
    if until is not None:
        found = await offsets(until)
        stops = {n: stops[n] if at < 0 else at for n, at in found.items() if n in stops}
    counts = [max(0, stop - firsts[name]) for name, stop in stops.items() if name in firsts]
    return Count(sum(counts), len(partitions) - len(counts))


def deletion_loss(topic: str, count: Count) -> str:
    """Describe the records lost by deleting a topic, and any cluster state that they hold."""
    state = _CLUSTER_STATE.get(topic)
    return f"{count}, with {state}" if state else str(count)


async def config_losses(
    admin: BasicAdmin, resource: ConfigResource, changes: Sequence[ConfigChange], now_ms: int
) -> list[str]:
    """Return `losses_of` the changes to one resource. Raises `AdminError` if they are invalid."""
    if _relevant({resource: changes}) or _sets_store(changes):
        await admin.incremental_alter_configs({resource: changes}, validate_only=True)
    return await losses_of(admin, [{resource: changes}], now_ms)


async def losses_of(
    admin: BasicAdmin, steps: Sequence[_Step], now_ms: int, *, only_now: bool = False
) -> list[str]:
    """Return a warning for each way in which valid changes let the cluster delete more data.

    The `steps` are made in order. Retention may run between two of them, so the state after each
    one is judged, with the defaults of each broker. With `only_now`, a topic is left out if none of
    its present records is at risk. Making a store of a topic is listed too, since it is final.
    """
    asked = [r for step in steps for r, changes in step.items() if _sets_store(changes)]
    found = await partial_results(admin.describe_configs(asked, [STORE])) if asked else {}
    stores = [
        await _becomes_store(admin, topic.name)
        for topic, entries in found.items()
        if STORE not in entries or entries[STORE].value in (None, "0")
    ]
    return stores + await _deletions(admin, steps, now_ms, only_now)


async def _becomes_store(admin: BasicAdmin, topic: str) -> str:
    text = (
        f"{topic} will become an event store, which refuses every producer and deletes no record."
    )
    if any(count := await count_records(admin, topic)):
        text += (
            f" It has {count}. Unless they were copied from a store, they are no events: their keys "
            "will have no history, and start again at version 0."
        )
    return f"{text} That cannot be undone."


def _sets_store(changes: Sequence[ConfigChange]) -> bool:
    return any(c.name == STORE and c.op is AlterOp.SET and c.value != "0" for c in changes)


async def _deletions(
    admin: BasicAdmin, steps: Sequence[_Step], now_ms: int, only_now: bool
) -> list[str]:
    if not (steps := [each for each in map(_relevant, steps) if each]):
        return []
    changed = {resource for step in steps for resource in step}
    of_brokers = any(resource.kind is ResourceType.BROKER for resource in changed)
    resets = any(c.op is AlterOp.DELETE for step in steps for some in step.values() for c in some)
    unknown = "The configs in force cannot be read, so this change may delete any record."
    brokers = await _broker_configs(admin, changed)
    absent = any(r.kind is ResourceType.BROKER and r.name and r not in brokers for r in changed)
    if absent or (not brokers and (of_brokers or resets)):
        return [unknown]
    defaults = [
        [_defaults(broker, has, steps[:done]) for done in range(len(steps) + 1)]
        for broker, has in brokers.items()
    ]
    topics = (
        await admin.list_topics(list_internal=True) if of_brokers else [r.name for r in changed]
    )
    resources = [ConfigResource(ResourceType.TOPIC, name) for name in sorted(topics)]
    described = await partial_results(admin.describe_configs(resources, _TOPIC_NAMES))
    losses = [unknown] if len(described) < len(resources) else []
    for topic, entries in described.items():
        now = _KAFKAS_DEFAULTS | {n: e.value for n, e in entries.items() if e.value is not None}
        changes = [(), *(step.get(topic, ()) for step in steps)]
        runs = (_policies(entries, changes, each) for each in defaults or [[now] * len(changes)])
        for before, after in sorted({(first, each) for first, *later in runs for each in later}):
            if not only_now or await _loses_now(admin, topic.name, before, after, now_ms):
                losses += await _losses(admin, topic.name, before, after, now_ms)
    return list(dict.fromkeys(losses))


def _relevant(step: _Step) -> _Step:
    found = {r: [c for c in step[r] if c.name in _RELEVANT.get(r.kind, ())] for r in step}
    return {resource: changes for resource, changes in found.items() if changes}


async def _broker_configs(
    admin: BasicAdmin, changed: set[ConfigResource]
) -> Mapping[ConfigResource, _Entries]:
    """Describe the brokers. A node stands for its extra brokers that have no configs of their own."""
    cluster = await admin.describe_cluster()
    brokers = [
        ConfigResource(ResourceType.BROKER, str(n.id)) for n in cluster.brokers if not n.fenced
    ]
    names = _RELEVANT[ResourceType.BROKER]
    call = admin.describe_configs(brokers, names, include_synonyms=True, timeout_ms=_TIMEOUT_MS)
    return {
        broker: has
        for broker, has in (await partial_results(call)).items()
        if broker in changed
        or int(broker.name) not in cluster.extra_brokers
        or any(each.source is ConfigSource.DYNAMIC_BROKER_CONFIG for each in has.values())
    }


def _policies(
    topic: _Entries, changes: Iterable[Sequence[ConfigChange]], defaults: Iterable[dict[str, str]]
) -> Iterator[_Policy]:
    """Yield a topic's policy after each step, given its changes and a broker's defaults by step."""
    own = {
        n: e.value or "" for n, e in topic.items() if e.source is ConfigSource.DYNAMIC_TOPIC_CONFIG
    }
    for step, inherited in zip(changes, defaults, strict=True):
        after = own | {each.name: _applied(each, (inherited | own)[each.name]) for each in step}
        own = {name: value for name, value in after.items() if value is not None}
        yield _Policy.of(inherited | own)


def _defaults(resource: ConfigResource, broker: _Entries, steps: Sequence[_Step]) -> dict[str, str]:
    """Return the topic defaults that follow from a broker's configs, after the `steps`."""
    levels = {
        resource: ConfigSource.DYNAMIC_BROKER_CONFIG,
        ConfigResource(ResourceType.BROKER, ""): ConfigSource.DYNAMIC_DEFAULT_BROKER_CONFIG,
    }
    # An extra broker lists its node's value before the cluster's, under the same source.
    layers: dict[str, dict[ConfigSource, str | None]] = {
        name: {each.source: each.value for each in reversed(entry.synonyms) if each.name == name}
        for name, entry in broker.items()
    }

    def value(name: str) -> str | None:
        # A source with a lower number takes precedence.
        return next((v for _, v in sorted(layers.get(name, {}).items()) if v is not None), None)

    for level, change in (
        (levels[r], c) for step in steps for r in levels for c in step.get(r, ())
    ):
        layers.setdefault(change.name, {})[level] = _applied(change, value(change.name) or "")
    found = {name: value(broker_name) for name, broker_name in _BROKER_NAMES.items()}
    for name, unit_ms in _OTHER_UNITS.items():
        if found["retention.ms"] is None and (given := value(name)) is not None:
            found["retention.ms"] = str(max(-1, int(given) * unit_ms))
    return _KAFKAS_DEFAULTS | {name: each for name, each in found.items() if each is not None}


def _items(text: str) -> list[str]:
    return [each.strip().lower() for each in text.split(",") if each.strip()]


def _applied(change: ConfigChange, current: str) -> str | None:
    given = _items(change.value or "")
    if change.op is AlterOp.APPEND:
        return ",".join(_items(current) + given)
    if change.op is AlterOp.SUBTRACT:
        return ",".join(each for each in _items(current) if each not in given)
    return change.value if change.op is AlterOp.SET else None


def _is_tighter(before: int, after: int) -> bool:
    return after >= 0 and (before < 0 or after < before)


async def _loses_now(
    admin: BasicAdmin, topic: str, before: _Policy, after: _Policy, now_ms: int
) -> bool:
    if _is_tighter(before.retention_ms, after.retention_ms) and any(
        await count_records(admin, topic, now_ms - after.retention_ms)
    ):
        return True
    if _is_tighter(before.retention_bytes, after.retention_bytes):
        sizes = await _sizes(admin, topic, before.tiered)
        if sizes is None or max(sizes) > after.retention_bytes:
            return any(await count_records(admin, topic))
    if before.tiered and not after.tiered and any(await _only_remote(admin, topic)):
        return True
    return _compacts_more(before, after) and any(await count_records(admin, topic))


def _compacts_more(before: _Policy, after: _Policy) -> bool:
    return after.compacts and (not before.compacts or after.uncompacted_ms < before.uncompacted_ms)


async def _losses(
    admin: BasicAdmin, topic: str, before: _Policy, after: _Policy, now_ms: int
) -> list[str]:
    found = []
    if _is_tighter(before.retention_ms, after.retention_ms):
        old = await count_records(admin, topic, now_ms - after.retention_ms)
        found.append(
            f"{topic} will keep records for {duration(after.retention_ms, exact=True)}. That deletes up to {old} "
            f"now, of {await count_records(admin, topic)}."
        )
    if _is_tighter(before.retention_bytes, after.retention_bytes):
        found.append(
            f"{topic} will keep {after.retention_bytes:,} bytes of each partition. That deletes "
            f"{await _excess(admin, topic, after.retention_bytes, before.tiered)}."
        )
    if before.tiered and not after.tiered:
        found.append(
            f"{topic} will lose its part in tiered storage. That deletes "
            f"{await _only_remote(admin, topic)} now, of {await count_records(admin, topic)}."
        )
    if _compacts_more(before, after):
        found.append(
            f"{topic} will keep only the last record of each key, and no record without a key. "
            f"That can delete any of its {await count_records(admin, topic)}."
        )
    elif after.compacts and after.tombstone_ms < before.tombstone_ms:
        found.append(
            f"{topic} will keep tombstones for {duration(after.tombstone_ms, exact=True)}, so a slower consumer "
            f"misses deletions. It has {await count_records(admin, topic)}."
        )
    if after.unclean and not before.unclean:
        found.append(
            f"{topic} may elect a replica that is out of sync, which deletes the records that it "
            f"lacks. It has {await count_records(admin, topic)}."
        )
    return found


async def _only_remote(admin: BasicAdmin, topic: str) -> Count:
    return await _count(admin, topic, OffsetSpec.EARLIEST_LOCAL)


async def _sizes(admin: BasicAdmin, topic: str, tiered: bool) -> list[int] | None:
    """The bytes of each of a topic's partitions in both tiers, or None if one is unknown."""
    names = [(topic, p.partition) for p in (await admin.describe_topics([topic]))[topic].partitions]
    firsts, local_firsts = [
        await partial_results(admin.list_offsets(dict.fromkeys(names, at), timeout_ms=_TIMEOUT_MS))
        if tiered
        else {}
        for at in (OffsetSpec.EARLIEST, OffsetSpec.EARLIEST_LOCAL)
    ]
    on_disk = {
        n for n in firsts.keys() & local_firsts if firsts[n].offset >= local_firsts[n].offset
    }
    sizes: dict[int, int] = {}
    found = await partial_results(admin.describe_log_dirs(timeout_ms=_TIMEOUT_MS))
    for replica in (r for dirs in found.values() for each in dirs for r in each.replicas):
        is_whole = not tiered or (topic, replica.partition) in on_disk
        # Only a leader reports the remote part, and Kafka never does. It may overlap the local one.
        if replica.topic == topic and (is_whole or replica.remote_size):
            size = replica.size + (0 if is_whole else replica.remote_size)
            sizes[replica.partition] = max(size, sizes.get(replica.partition, 0))
    return list(sizes.values()) if len(sizes) >= len(names) else None


async def _excess(admin: BasicAdmin, topic: str, limit: int, tiered: bool) -> str:
    if (sizes := await _sizes(admin, topic, tiered)) is None:
        return f"an unknown part of its {await count_records(admin, topic)}"
    excess = sum(max(0, size - limit) for size in sizes)
    return f"up to {excess:,} bytes now, of {sum(sizes):,}"


def _counted(number: int, noun: str) -> str:
    return f"{number:,} {noun}{'' if number == 1 else 's'}"
