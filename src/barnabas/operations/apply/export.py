"""Describes a cluster as a file. Applying it to that cluster changes nothing, even with pruning."""

import re
from collections.abc import Callable, Collection, Iterable
from dataclasses import replace

import yaml

from barnabas.backup.pauses import current_configs
from barnabas.backup.settings import broker_values
from barnabas.client.admin.acls import AclBinding
from barnabas.client.admin.api import Admin
from barnabas.client.admin.configs import ConfigEntry, ConfigResource, ConfigSource, ResourceType
from barnabas.client.admin.errors import item_text
from barnabas.client.cluster import Cluster
from barnabas.operations.apply.plan import is_unlisted
from barnabas.operations.apply.spec import ACL_RESOURCES, CONFIG_SECTIONS, Entity, store_configs
from barnabas.operations.apply.state import State, read_state
from barnabas.operations.ownership import is_throttle, read_owners
from barnabas.security.acls import PatternType, Permission
from barnabas.security.operations import Operation
from barnabas.security.scram import MIN_ITERATIONS
from barnabas.wire.lineage import LINEAGE_TOPIC


async def export(cluster: Cluster, sections: Collection[str], warn: Callable[[str], None]) -> str:
    """Return the sections as YAML. `warn` gets what is left out. Raises the client's errors."""
    state = await read_state(Admin.over(cluster), sections, (), everything=True)
    await _without_pauses(cluster, state, warn)
    resources = {key: _resources(state, t, warn) for key, t in CONFIG_SECTIONS.items()}
    found: dict[str, object] = {**resources}
    stores = [name for name in resources["topics"] if state.store_partitions(name)]
    found["event_stores"] = {name: resources["topics"].pop(name) for name in stores}
    found["users"] = {name: _user(has) for name, has in sorted(state.users.items())}
    found["acls"] = _acls(state.acls or ())
    found["quotas"] = [_quotas(e, state.quotas[e]) for e in sorted(state.quotas, key=item_text)]
    hint = "# To create a user, add `password: {env: VARIABLE}` or `{file: PATH}` to it.\n"
    shown = {
        key: value for key, value in found.items() if value and key in (*sections, "event_stores")
    }
    text = yaml.safe_dump(shown, sort_keys=False, default_flow_style=None, width=120)
    return hint + text if state.users else text


async def _without_pauses(cluster: Cluster, state: State, warn: Callable[[str], None]) -> None:
    """Give the restored topics in `state` the configs that they get from `backup finish`."""
    pauses = (await read_owners(cluster, state.configs, services=False)).pauses
    broker, source = (
        await broker_values(cluster) if pauses else {},
        ConfigSource.DYNAMIC_TOPIC_CONFIG,
    )
    restored = await current_configs(Admin.over(cluster), sorted(pauses.keys() & state.topics))
    for topic, current in restored.items():
        if (pause := pauses[topic]) is None:
            warn(
                f"a restore may have paused {topic}; to find out, you need Read on {LINEAGE_TOPIC}"
            )
            continue
        has = state.configs[ConfigResource(ResourceType.TOPIC, topic)]
        for each in pause.changes(current, broker):
            has.pop(each.name, None)
            if each.value is not None:
                has[each.name] = ConfigEntry(each.name, each.value, source, False, False, None)


def _resources(state: State, kind: ResourceType, warn: Callable[[str], None]) -> dict[str, object]:
    found: dict[str, object] = {}
    for resource in sorted((each for each in state.configs if each.kind is kind), key=str):
        entry: dict[str, object] = {}
        if kind is ResourceType.TOPIC:
            if is_unlisted(resource.name):
                continue
            topic = state.topics[resource.name]
            entry["partitions"] = topic.partitions
            if len(topic.replication_factors) == 1:
                entry["replication_factor"] = min(topic.replication_factors)
            else:
                warn(f"the replication factor of {resource.name} varies, and is left out")
        configs, implied = {}, {}
        if kind is ResourceType.TOPIC and (used := state.store_partitions(resource.name)):
            entry["partitions"], implied = int(used), store_configs(used)
        for name, config in sorted(state.configs[resource].items()):
            if config.value is None:
                warn(f"{name} of {resource} is secret, and is left out")
            elif not (is_throttle(name) or name in implied):
                is_number = re.fullmatch("0|-?[1-9][0-9]{0,18}", config.value)
                configs[name] = int(config.value) if is_number else config.value
        if configs:
            entry["configs"] = configs
        if entry:
            found[resource.name or "default"] = entry
    return found


def _user(has: dict[str, int]) -> dict[str, object]:
    entry: dict[str, object] = {"mechanisms": sorted(has)}
    if min(has.values()) == max(has.values()) != MIN_ITERATIONS:
        entry["iterations"] = min(has.values())
    return entry


def _acls(acls: Iterable[AclBinding]) -> list[dict[str, object]]:
    operations: dict[AclBinding, list[str]] = {}
    for acl in sorted(acls, key=lambda acl: (acl.principal, acl)):
        name = acl.operation.name.lower().replace("_", "-")
        operations.setdefault(replace(acl, operation=Operation.ANY), []).append(name)
    keys, found = {kind: key for key, kind in ACL_RESOURCES.items()}, []
    for acl, names in operations.items():
        user = acl.principal.removeprefix("User:")
        entry: dict[str, object] = {
            "user": acl.principal if ":" in user else user,
            keys.get(acl.resource_type, "cluster"): acl.resource_type not in keys or acl.name,
            "prefix": acl.pattern_type is PatternType.PREFIXED,
            "operations": names,
            "deny": acl.permission is Permission.DENY,
            "host": acl.host != "*" and acl.host,
        }
        found.append({key: value for key, value in entry.items() if value is not False})
    return found


def _quotas(entity: Entity, values: dict[str, float]) -> dict[str, object]:
    entry: dict[str, object] = {}
    for kind, name in sorted(entity, reverse=True):
        key = kind.replace("-", "_")
        entry |= {f"{key}_default": True} if name is None else {key: name}
    return entry | {k: int(v) if v.is_integer() else v for k, v in sorted(values.items())}
