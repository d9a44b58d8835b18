"""Compares a file with a cluster, and lists the changes that make them match. It does no I/O.

Nothing that the file leaves out is changed, unless `prune` is set. Even then only the file's own
sections are pruned, and never what the cluster, its services or the caller depend on. `claims.py`
says what is another application's.
"""

import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from typing import Final, NamedTuple

from barnabas.backup.manifest import NO_RETENTION
from barnabas.backup.pauses import Pause
from barnabas.client.admin.acl_mistakes import likely_mistake, never_matches
from barnabas.client.admin.acls import AclBinding
from barnabas.client.admin.configs import (
    AlterOp,
    ConfigChange,
    ConfigEntry,
    ConfigResource,
    ConfigType,
    ResourceType,
)
from barnabas.client.admin.errors import item_text
from barnabas.client.admin.quotas import QuotaAlteration
from barnabas.client.admin.topics import NewTopic
from barnabas.operations.apply import queues
from barnabas.operations.apply.claims import (
    GROUP,
    TOPIC,
    Ownership,
    Thing,
    acl_text,
    login_thing,
    resource_of,
)
from barnabas.operations.apply.spec import Spec, User
from barnabas.operations.apply.state import State
from barnabas.operations.apply.wishes import config_thing, quota_thing
from barnabas.operations.ownership import INTERNAL_TOPIC, Owners, kept_acl, service_note
from barnabas.security.acls import Permission
from barnabas.security.operations import Operation
from barnabas.security.operations import ResourceType as AclResourceType
from barnabas.security.scram import MECHANISMS, MIN_ITERATIONS
from barnabas.wire.lineage import LINEAGE_TOPIC, OWNERS_TOPIC
from barnabas.wire.share_tags import RETRY_PREFIX

HIDDEN: Final = "(hidden)"
_NODE_USER: Final = re.compile("node|broker|controller|^(kafka|admin)$", re.IGNORECASE)
"""The usual names of nodes' users. They count only where brokers don't report their users."""
_VITAL: Final = (Operation.ALL, Operation.ALTER, Operation.DESCRIBE, Operation.CLUSTER_ACTION)
_LOOKING: Final = (Operation.DESCRIBE, Operation.DESCRIBE_CONFIGS)
_USING: Final = (*_LOOKING, Operation.READ, Operation.WRITE, Operation.CREATE)
"""The rights that an application may give on another's topic."""


class Credential(NamedTuple):
    """One of a user's SCRAM credentials."""

    user: str
    mechanism: str
    iterations: int = MIN_ITERATIONS


@dataclass(repr=False)
class Plan:
    """The changes, as text and as arguments for `Admin`."""

    lines: list[str] = field(default_factory=list)
    """The differences. Each begins with + (add), ~ (change) or - (delete)."""
    notes: list[str] = field(default_factory=list)
    unverified: int = 0
    """The number of secrets that are set although they may be unchanged."""
    risks: list[str] = field(default_factory=list)
    """The reasons why the plan needs a confirmation."""
    problems: list[str] = field(default_factory=list)
    """The reasons why the plan can't be executed."""
    hidden_topics: set[str] = field(default_factory=set)
    """The file's topics that could not be compared."""
    new_topics: list[NewTopic] = field(default_factory=list)
    partitions: dict[str, int] = field(default_factory=dict)
    configs: dict[ConfigResource, list[ConfigChange]] = field(default_factory=dict)
    pauses: dict[str, Pause] = field(default_factory=dict)
    """The restored topics for which `backup finish` is to set another retention."""
    owners: Owners = field(default_factory=Owners)
    ownership: Ownership = field(default_factory=lambda: State().ownership)
    of_queues: dict[ConfigResource, set[str]] = field(default_factory=dict)
    """The topics, groups and configs that belong to the file's queues, and are never pruned."""
    quotas: list[QuotaAlteration] = field(default_factory=list)
    credentials: list[Credential] = field(default_factory=list)
    new_acls: list[AclBinding] = field(default_factory=list)
    deleted_topics: dict[str, bytes] = field(default_factory=dict)
    deleted_credentials: list[Credential] = field(default_factory=list)
    deleted_acls: list[AclBinding] = field(default_factory=list)

    def limit_to(self, later: Plan) -> None:
        """Take the owners of a later plan, and delete nothing that it keeps."""
        self.ownership = later.ownership
        self.configs = {r: has for r, has in self.configs.items() if later.configs.get(r) == has}
        self.quotas = [each for each in self.quotas if each in later.quotas]
        self.deleted_topics = dict(self.deleted_topics.items() & later.deleted_topics.items())
        self.deleted_credentials = sorted(
            {*self.deleted_credentials} & {*later.deleted_credentials}
        )
        self.deleted_acls = sorted({*self.deleted_acls} & {*later.deleted_acls})


def make_plan(spec: Spec, state: State, *, prune: bool) -> Plan:
    """Return the plan that takes a cluster from `state` to `spec`."""
    plan = Plan(hidden_topics=state.hidden_topics, owners=state.owners, ownership=state.ownership)
    plan.of_queues = queues.own_configs(state.queues.values())
    _topics(plan, spec, state, prune)
    _webhook_topics(plan, spec, state)
    for resource in sorted(state.configs, key=str):
        if resource in spec.configs or resource.kind is not ResourceType.TOPIC:
            _configs(plan, spec, resource, state, prune)
    for queue, lacks in state.queues.items():
        plan.lines += queues.differences(lacks)
        plan.notes += lacks.warnings
        if queue.topic not in spec.topics and (problem := queues.other_size(queue, lacks)):
            plan.problems.append(spec.located(queue.topic, problem))
    _users(plan, spec, state, prune and "users" in spec.sections)
    if "acls" in spec.compared:
        _acls(plan, spec, state, prune and "acls" in spec.sections)
    _quotas(plan, spec, state, prune and "quotas" in spec.sections)
    _owners(plan, spec, state)
    for name in sorted(state.hidden_topics):
        # A change of the ACLs may be the one that grants the right.
        (plan.notes if plan.new_acls or plan.deleted_acls else plan.problems).append(
            f"The topic {name} can't be compared. Give User:{state.access.caller or 'YOUR_PRINCIPAL'} "
            "Describe and DescribeConfigs on it."
        )
    if prune and any(line.startswith("-") for line in plan.lines):
        plan.risks.append("The entries marked with - will be deleted.")
    return plan


def _owners(plan: Plan, spec: Spec, state: State) -> None:
    """Refuse each change to what another application owns."""
    ownership = plan.ownership
    for thing in sorted(set(_changed(plan, spec, state))):
        ownership.check_change(thing)
    plan.lines[:0] = ownership.lines
    plan.notes += ownership.notes
    plan.risks += ownership.risks
    plan.problems[:0] = ownership.problems
    if ownership.record.revision is None and (plan.lines or spec.name):
        more = f" To record what {spec.name} owns, you need Create and Write too." * bool(spec.name)
        plan.problems.append(
            f"To see what applications own, you need Read on {OWNERS_TOPIC}.{more}"
        )


def _changed(plan: Plan, spec: Spec, state: State) -> Iterator[Thing]:
    """Yield what the plan adds or changes. Whatever it prunes has been checked already."""
    yield from (Thing(TOPIC, each.name) for each in plan.new_topics)
    yield from (Thing(TOPIC, name) for name in (*plan.partitions, *plan.pauses))
    yield from (config_thing(r, each.name) for r, has in plan.configs.items() for each in has)
    for queue, lacks in state.queues.items():
        yield from (Thing(TOPIC, each.name) for each in lacks.new_topics)
        yield from (config_thing(each, "") for each in lacks.changes)
        yield from [Thing(GROUP, queue.group)] * bool(lacks.new_topics)
    yield from (login_thing(each.user) for each in plan.credentials)
    yield from (quota_thing(frozenset(each.entity.items())) for each in plan.quotas)
    for acl in plan.new_acls:
        yield plan.ownership.acl_thing(acl)
        resource = resource_of(acl)
        if acl.permission is Permission.DENY:
            is_harmless = acl.principal.removeprefix("User:") in (*spec.logins, *spec.users)
        else:
            is_harmless = acl.operation in (_USING if resource.kind == TOPIC else _LOOKING)
        # A file without a name is the operator's, who may let anyone do anything.
        if spec.name and not (is_harmless or acl.name == "*"):
            yield resource


def _webhook_topics(plan: Plan, spec: Spec, state: State) -> None:
    """Create the topics that webhooks write, and give them the configs that nobody else does."""
    of_queues = {t.name: t for each in state.queues.values() for t in each.new_topics}
    for name in spec.webhook_topics:
        needed = state.webhook_configs.get(name, {})
        resource, is_missing = ConfigResource(ResourceType.TOPIC, name), name not in state.topics
        if is_missing and name not in spec.topics:
            new = of_queues.get(name) or NewTopic(name, -1, -1, {})
            plan.new_topics.append(replace(new, configs={**needed, **new.configs}))
            plan.lines += [f"+ topic {name}: for its webhook"] * (name not in of_queues)
        elif not (is_missing or plan.ownership.holder(Thing(TOPIC, name))):
            for key in needed.keys() - spec.configs.get(resource, {}).keys():
                plan.lines.append(_difference(f"topic {name}", key, None, needed[key]))
                change = ConfigChange(key, AlterOp.SET, needed[key])
                plan.configs.setdefault(resource, []).append(change)


def is_unlisted(topic: str) -> bool:
    """Whether brokers or tools make this topic, so that no file needs to list it."""
    return bool(INTERNAL_TOPIC.fullmatch(topic)) or topic.startswith(RETRY_PREFIX)


def _topics(plan: Plan, spec: Spec, state: State, prune: bool) -> None:
    made_by_queues = {t.name: t for each in state.queues.values() for t in each.new_topics}
    for name, wanted in spec.topics.items():
        has, (count, factor), before = state.topics.get(name), wanted, len(plan.problems)
        if INTERNAL_TOPIC.fullmatch(name) and (not has or count not in (None, has.partitions)):
            plan.problems.append(f"{name} is internal: only brokers create it and set its size.")
        elif has is None:
            given = spec.configs[ConfigResource(ResourceType.TOPIC, name)]
            given = {**state.webhook_configs.get(name, {}), **given}
            if name in made_by_queues:
                given = {**made_by_queues[name].configs, **given}
            configs = {key: value for key, value in given.items() if value is not None}
            plan.new_topics.append(NewTopic(name, count or -1, factor or -1, configs))
            parts = [f"{key} {value}" for key, value in wanted._asdict().items() if value]
            parts += [f"{k} {HIDDEN if v in spec.secrets else v}" for k, v in configs.items()]
            doubt = ", unless it exists" * (name in state.hidden_topics)
            plan.lines.append(f"+ topic {name}: {', '.join(parts) or 'defaults'}{doubt}")
        elif count and count > has.partitions:
            plan.partitions[name] = count
            plan.lines.append(f"~ topic {name}: partitions {has.partitions} -> {count}")
            plan.notes.append(f"With more partitions, the keys of {name} go to other partitions.")
        elif count and count < has.partitions and str(count) != state.store_partitions(name):
            plan.problems.append(
                f"{name} has {has.partitions} partitions, and can't shrink to {count}. "
                f"Write `partitions: {has.partitions}`."
            )
        if has and factor and has.replication_factors != {factor}:
            plan.problems.append(
                f"{name} has a replication factor of {max(has.replication_factors - {factor})}, not "
                f"{factor}. Changing it moves replicas: run `barnabas cluster rebalance --topic "
                f"{name} --replication-factor {factor} --execute`."
            )
        plan.problems[before:] = [spec.located(name, text) for text in plan.problems[before:]]
    listed = {each.name for each in plan.of_queues if each.kind is ResourceType.TOPIC}
    for name in sorted(state.topics.keys() - spec.topics.keys() - listed) if prune else ():
        is_store = state.store_partitions(name) is not None
        section = "event_stores" if is_store else "topics"
        if section not in spec.sections or is_unlisted(name):
            continue
        is_used = any(fnmatchcase(name, each) for each in spec.used_topics)
        if reason := "the application uses it" if is_used else state.owners.of_topic(name):
            if plan.ownership.may_change(Thing(TOPIC, name)):
                plan.notes.append(f"The topic {name} is kept, because {reason}.")
        elif plan.ownership.may_prune(Thing(TOPIC, name)):
            plan.deleted_topics[name] = state.topics[name].id
            plan.lines.append(f"- {'event store' if is_store else 'topic'} {name}")


def _parsed(text: str, kind: ConfigType) -> object:
    """A value as a broker understands it. Brokers return `0.50` as `0.5`, and `a, b` as `a,b`."""
    with suppress(ValueError):
        if kind in (ConfigType.INT, ConfigType.SHORT, ConfigType.LONG):
            return int(text)
        if kind is ConfigType.DOUBLE:
            return repr(float(text.strip().rstrip("dDfF")))
    if kind is ConfigType.LIST:
        return list(dict.fromkeys(each.strip() for each in text.split(",")))
    return text.strip().lower() if kind is ConfigType.BOOLEAN else text.strip()


def _difference(subject: str, key: str, old: object, new: object) -> str:
    if old is None:
        return f"+ {subject}: {key} {new}"
    return f"- {subject}: {key} {old}" if new is None else f"~ {subject}: {key} {old} -> {new}"


def _configs(plan: Plan, spec: Spec, resource: ConfigResource, state: State, prune: bool) -> None:
    subject = f"{resource.kind.name.lower()} {resource.name or 'default'}"
    has, wanted = state.configs[resource], dict(spec.configs.get(resource, {}))
    for name, each in has.items() if prune else ():
        is_of_webhook = resource.kind is ResourceType.TOPIC and resource.name in spec.webhook_topics
        if name in plan.of_queues.get(resource, ()) or (
            is_of_webhook and name == "max.message.bytes"
        ):
            continue
        # An export lacks secrets, so their absence from a file means nothing.
        if not (each.value is None or name in wanted or state.owners.has_config(resource, name)):
            owners, thing = plan.ownership, config_thing(resource, name)
            if owners.may_change(thing) if thing.kind == TOPIC else owners.may_prune(thing):
                wanted[name] = None
    for name, new in wanted.items():
        entry = has.get(name)
        if state.owners.is_paused(resource, name, state.configs):
            _paused_config(plan, spec, resource.name, name, new)
            continue
        if entry is None and new is None:
            continue
        if entry and new is not None and entry.value is None:
            plan.unverified += 1
            plan.notes.append(f"{subject}: {name} can't be read back, so each run sets it.")
        elif entry and new is not None and _same(entry, new):
            continue
        else:
            secret = new in spec.secrets
            old = entry and (HIDDEN if secret or entry.value is None else entry.value)
            plan.lines.append(_difference(subject, name, old, HIDDEN if secret else new))
        change = ConfigChange(name, AlterOp.DELETE if new is None else AlterOp.SET, new)
        plan.configs.setdefault(resource, []).append(change)


def _paused_config(plan: Plan, spec: Spec, topic: str, name: str, new: str | None) -> None:
    """Leave a config to `backup finish`, which must not set a shorter retention than the file's."""
    pause = plan.pauses.get(topic) or plan.owners.pauses[topic]
    if pause is None:
        if new != "-1":
            plan.notes.append(
                f"topic {topic}: {name} is left alone, because a restore may have turned it off. "
                f"To find out, you need Read on {LINEAGE_TOPIC}."
            )
        return
    old, value = pause.configs.get(name), _parsed(new or "", ConfigType.LONG)
    text = f"topic {topic}: {name} stays off until `barnabas backup finish`"
    if new is None or name not in NO_RETENTION:
        text += f", which sets {old or 'no value'}. Then apply the file again" * (new != old)
    elif not isinstance(value, int) or not -1 <= value < 2**63:
        plan.problems.append(f"{name} of {topic} must be a whole number, at least -1.")
    elif str(value) != old:
        inherited = tuple(each for each in pause.inherited if each != name)
        plan.pauses[topic] = Pause(pause.topic_id, pause.configs | {name: str(value)}, inherited)
        shown = HIDDEN if new in spec.secrets else value
        plan.lines.append(_difference(f"topic {topic}, after its restore", name, old, shown))
    plan.notes.append(f"{text}.")


def _same(entry: ConfigEntry, value: str) -> bool:
    return _parsed(entry.value or "", entry.type) == _parsed(value, entry.type)


def _possible_nodes(state: State) -> set[str]:
    """The principals that are known to have the rights that a node needs."""
    return {
        acl.principal
        for acl in state.acls or ()
        if (acl.resource_type, acl.permission) == (AclResourceType.CLUSTER, Permission.ALLOW)
        and acl.operation in (Operation.ALL, Operation.CLUSTER_ACTION)
    }


def _kept_services(spec: Spec, state: State) -> frozenset[str]:
    """The services' users that belong to another file, because this one does not list them."""
    needed = state.access.needed
    return needed.services.difference(spec.users) if needed else frozenset()


def _users(plan: Plan, spec: Spec, state: State, prune: bool) -> None:
    access, nodes = state.access, _possible_nodes(state)
    with_acls = {acl.principal for acl in state.acls or ()}

    def is_likely_node(name: str) -> bool:
        if access.needed:
            return name in access.needed.nodes
        return access.nodes_use_scram and bool(f"User:{name}" in nodes or _NODE_USER.search(name))

    def may_be_node(name: str) -> bool:
        # A stopped node may log in as any super user. On Kafka, any user without ACLs may be one.
        needed = access.needed
        is_super = name in needed.super_users if needed else f"User:{name}" not in with_acls
        return is_likely_node(name) or (access.nodes_use_scram and is_super)

    for name, user in spec.users.items():
        _user(plan, name, user, state)
        is_replaced = any(state.passwords.get((name, m)) is False for m in MECHANISMS)
        if is_replaced and user.is_from_dotenv and spec.doubts_dotenv:
            plan.risks.append(f"The password of {name} is replaced by the one in .env.")
        if is_replaced and may_be_node(name):
            texts = plan.risks if is_likely_node(name) else plan.notes
            texts.append(f"If the nodes log in as {name}, a new password locks them out.")
    for name, has in sorted(state.users.items()):
        if not (prune or (name in spec.logins and name not in spec.users)):
            continue
        kept = (spec.users[name].mechanisms or has) if name in spec.users else ()
        doomed = sorted(has.keys() - kept)
        if name in _kept_services(spec, state):
            plan.notes.append(service_note(name))
        elif doomed and (name == access.caller or f"User:{name}" in nodes or may_be_node(name)):
            plan.notes.append(
                f"The user {name} is kept, because you or the nodes may need it. "
                "`barnabas users delete` deletes it."
            )
        elif doomed and (name in spec.logins or plan.ownership.may_prune(login_thing(name))):
            plan.ownership.ended.add(login_thing(name))
            plan.deleted_credentials += [Credential(name, each) for each in doomed]
            plan.lines.append(f"- user {name}: {', '.join(doomed)}")


def _user(plan: Plan, name: str, user: User, state: State) -> None:
    has = state.users.get(name, {})
    # A new password also replaces those of unlisted mechanisms. Otherwise the old one would work.
    wanted = [
        Credential(name, each, user.iterations or has.get(each, MIN_ITERATIONS))
        for each in sorted({*user.mechanisms, *has} or MECHANISMS)
    ]
    missing = [each.mechanism for each in wanted if has.get(each.mechanism) != each.iterations]
    matches = {state.passwords.get((name, each)) for each in has}
    if user.password is None:
        if missing:
            plan.problems.append(f"The user {name} needs `password: {{env: VARIABLE}}` or a file.")
        return
    if False in matches:
        plan.lines.append(f"~ user {name}: new password")
    elif missing:
        plan.lines.append(f"{'~' if has else '+'} user {name}: {', '.join(missing)}")
    elif True in matches:
        return
    else:
        plan.unverified += 1
        plan.notes.append(
            f"user {name}: the password can't be compared on a listener without SCRAM, so each run "
            "sets it."
        )
    plan.credentials += wanted


def _acls(plan: Plan, spec: Spec, state: State, prune: bool) -> None:
    if state.acls is None:
        if spec.acls:
            plan.problems.append(
                "The cluster has no authorizer, so it can't have ACLs. Start it with --secure, or "
                "set authorizer.class.name."
            )
        return
    needed = _possible_nodes(state) | {f"User:{state.access.caller or 'ANONYMOUS'}", "User:*"}

    def is_vital(acl: AclBinding) -> bool:
        on_cluster = acl.resource_type is AclResourceType.CLUSTER
        return on_cluster and acl.principal in needed and acl.operation in _VITAL

    plan.new_acls = sorted(spec.acls - state.acls)
    plan.problems += filter(None, map(never_matches, plan.new_acls))
    plan.notes += filter(None, map(likely_mistake, plan.new_acls))
    for acl in plan.new_acls:
        plan.lines.append(f"+ acl {acl_text(acl)}")
        if acl.permission is Permission.DENY and is_vital(acl):
            plan.risks.append(f"This can lock out you or the nodes, unless super users: {acl}.")
    before, after = ({acl.resource_type for acl in each} for each in (state.acls, spec.acls))
    if AclResourceType.CLUSTER in after - before and state.access.open_by_default:
        (plan.notes if state.access.has_super_users else plan.risks).append(
            "The first ACL on the cluster ends allow.everyone.if.no.acl.found for it. You and the "
            "nodes then need ACLs on it, or must be super users."
        )
    services, own = _kept_services(spec, state), {f"User:{name}" for name in spec.logins}
    for acl in sorted(each for each in state.acls - spec.acls if prune or each.principal in own):
        if note := kept_acl(acl, services):
            plan.notes.append(note)
        elif acl.permission is Permission.ALLOW and is_vital(acl):
            plan.notes.append(f"This ACL is kept, because you or the nodes may need it: {acl}.")
        elif acl.principal in own or plan.ownership.may_prune(plan.ownership.acl_thing(acl)):
            plan.deleted_acls.append(acl)
            plan.lines.append(f"- acl {acl_text(acl)}")
            stays = acl.principal.removeprefix("User:") in spec.users
            if acl.permission is Permission.DENY and stays and not prune:
                plan.risks.append(f"Without this ACL, the login may get more rights: {acl}.")
    if state.access.open_by_default and (plan.new_acls or plan.deleted_acls):
        plan.notes.append(
            "With allow.everyone.if.no.acl.found, a resource's first ACL closes it to all others, "
            "even if it only denies. Deleting its last ACL opens it to everyone."
        )


def _quotas(plan: Plan, spec: Spec, state: State, prune: bool) -> None:
    for entity in sorted({*spec.quotas, *state.quotas}, key=item_text):
        has = state.quotas.get(entity, {})
        wanted = spec.quotas.get(entity, {})
        if prune and has.keys() - wanted.keys() and plan.ownership.may_prune(quota_thing(entity)):
            wanted = dict.fromkeys(has) | wanted
        changes = {key: value for key, value in wanted.items() if has.get(key) != value}
        if changes:
            plan.quotas.append(QuotaAlteration(dict(entity), changes))
        for key, value in changes.items():
            old, new = (None if each is None else f"{each:.16g}" for each in (has.get(key), value))
            plan.lines.append(_difference(f"quota of {item_text(entity)}", key, old, new))
