"""Works out the least rights with which an application's parts run. It does no I/O.

Each program, connector and webhook has a login of its own, with ACLs only on what the file names for
it. Names are patterns here: one that ends in `*` is a prefix.

Streams names its own topics and transactional ids, so it needs the prefix `APP-`. That prefix may
also cover the file's other topics, ids and applications, such as `APP-2`. The login is denied those.

No wildcard or prefix reaches an internal topic, since some hold passwords and others a service's state.
The login is denied all of such a topic, which also hides it from a subscription by pattern. A login
that needs one names it exactly.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import Final, Literal, TypeAlias

from barnabas.backup.manifest import SCHEMAS
from barnabas.client.admin.acls import AclBinding
from barnabas.client.admin.queues import NewQueue
from barnabas.operations.apply.application import Application, Connector, Needs
from barnabas.operations.apply.claims import TOPIC, covers, resource_of
from barnabas.operations.apply.connector_needs import connector_needs, has_own_login
from barnabas.operations.apply.spec import Spec
from barnabas.operations.apply.webhooks import Webhook
from barnabas.operations.exits import Exit, Failure
from barnabas.operations.ownership import INTERNAL_NAMES, MANIFEST, is_of_streams
from barnabas.security.acls import PatternType, Permission
from barnabas.security.operations import Operation, ResourceType
from barnabas.wire.lineage import LINEAGE_TOPIC
from barnabas.wire.share_tags import RETRY_PREFIX, retry_topic

_TOPIC, _GROUP, _ID = ResourceType.TOPIC, ResourceType.GROUP, ResourceType.TRANSACTIONAL_ID
_ON_RECORDS: Final = (Operation.READ, Operation.WRITE, Operation.DELETE, Operation.ALTER_CONFIGS)
"""The operations of Streams with which a login can read, change or lose a topic's records."""
_OF_STREAMS: Final = (*_ON_RECORDS, Operation.CREATE)
"""AlterConfigs implies DescribeConfigs, which Streams needs too."""
_Right: TypeAlias = tuple[ResourceType, str, Operation]


def login_of(
    application: Application, name: str, kind: Literal["", "connector", "webhook"] = ""
) -> str:
    """The login of a program, or of a connector or webhook. It begins with the file's name."""
    return ".".join(filter(None, (application.name, kind, name)))


def logins_of(application: Application) -> dict[str, Needs | Connector | Webhook]:
    """Return whose each login is. A connector or webhook that names a login itself gets none."""
    login = partial(login_of, application)
    connectors = [each for each in application.connectors if not has_own_login(each.config)]
    return {
        **{login(name): needs for name, needs in application.needs.items()},
        **{login(each.config["name"], "connector"): each for each in connectors},
        **{login(each.name, "webhook"): each for each in application.webhooks if not each.user},
    }


def least_rights(
    spec: Spec, application: Application, existing: Mapping[str, bool] | None = None
) -> dict[str, set[AclBinding]]:
    """Return each login's ACLs. Raises `Failure` where the file says too little, or conflicts.

    `existing` is the result of `internal_topics`. It matters only to rights with a wildcard.
    """
    parts = {}
    for login, owner in logins_of(application).items():
        if isinstance(owner, Needs):
            parts[login] = _with_queues(owner, spec)
        elif isinstance(owner, Connector):
            given = application.of_connectors[owner.config["name"]]
            parts[login] = connector_needs(owner.config, given)
        else:
            parts[login] = Needs(f"the webhook {owner.name}", writes=(owner.topic,))
    listed = {*spec.topics}
    listed.update(t for q in spec.queues for t in (q.topic, q.dead_letters or f"dlq.{q.topic}"))
    named = listed.union(*((*each.reads, *each.writes) for each in parts.values()))
    streams = {name for each in parts.values() for name in each.streams}
    ids = {name for each in parts.values() for name in _ids(each)}
    is_internal = dict.fromkeys(named, False) | dict(existing or {})
    is_internal |= dict.fromkeys(filter(is_of_streams, spec.topics), False)
    is_internal |= dict.fromkeys(_foreseen(spec, application, streams), True)
    rights = {}
    for login, needs in parts.items():
        allowed = list(_allowed(needs, spec, listed))
        denied = [*_denied(needs, allowed, named, streams), *_denied_ids(needs, ids, streams)]
        allowed += [(_TOPIC, f"{name}-*", each) for name in needs.streams for each in _OF_STREAMS]
        listed_acls = [each for each in spec.acls if each.principal == f"User:{login}"]
        denied += _denied_internal(needs, allowed, listed_acls, is_internal)
        rights[login] = {_acl(login, *each, Permission.ALLOW) for each in _widest(allowed)}
        rights[login] |= {_acl(login, *each, Permission.DENY) for each in denied}
    return rights


def prefixes_in(rights: Mapping[str, set[AclBinding]]) -> tuple[str, ...]:
    """The prefixes of topics on which these ACLs are, without their `*`."""
    things = {resource_of(acl) for each in rights.values() for acl in each}
    return tuple(each.name[:-1] for each in things if each.kind == TOPIC and each.is_prefix)


def used_topics(application: Application) -> set[str]:
    """The topics and prefixes that the programs, connectors and webhooks are known to use."""
    parts = [*application.needs.values(), *application.of_connectors.values()]
    for _, config in application.connectors:
        with suppress(Failure):
            parts.append(connector_needs(config, application.of_connectors[config["name"]]))
    hooks = {each.topic for each in application.webhooks}
    return hooks.union(*((*each.reads, *each.writes) for each in parts))


def _with_queues(needs: Needs, spec: Spec) -> Needs:
    """A queue's worker reads its topic, in its group. The node writes the dead letters.

    Those that are retried come back through another topic.
    """
    groups = list(needs.groups)
    for topic in needs.queues:
        known = [each.group for each in spec.queues if each.topic == topic]
        if not known:
            hint = "List it under `queues`, or name its topic and group with `reads` and `group`."
            raise Failure(f"{needs.place} names the unknown queue {topic}.", Exit.USAGE, hint)
        if len(known) == 1:
            groups += known
        elif set(known).isdisjoint(needs.groups):
            hint = f"Add one, as in `group: {known[0]}`."
            raise Failure(f"{needs.place} names none of the groups of {topic}.", Exit.USAGE, hint)
    needs = needs._replace(reads=(*needs.reads, *needs.queues), groups=tuple(groups))
    retries = (retry_topic(each.group, each.topic) for each in _worked(needs, spec))
    return needs._replace(reads=(*needs.reads, *retries))


def _worked(needs: Needs, spec: Spec) -> Iterator[NewQueue]:
    """Yield the queues whose topic and group a program may read."""
    for queue in spec.queues:
        reads = any(covers(each, queue.topic) for each in needs.reads)
        if reads and any(covers(each, queue.group) for each in needs.groups):
            yield queue


def _allowed(needs: Needs, spec: Spec, listed: set[str]) -> Iterator[_Right]:
    """Yield what `needs` asks for, except for the topics of Streams. These all imply Describe."""
    for name in needs.reads:
        yield _TOPIC, name, Operation.READ
    for name in needs.writes:
        yield _TOPIC, name, Operation.WRITE
        if name not in listed:  # Then the first write creates it, as it does under `dev`.
            yield _TOPIC, name, Operation.CREATE
        if needs.connector == "mirror":  # A copy follows its topic's partitions and configs.
            yield from ((_TOPIC, name, each) for each in (Operation.ALTER, Operation.ALTER_CONFIGS))
    if needs.streams or needs.connector == "source":
        # They look up a topic's limits, to treat a record beyond them as a bad one and go on.
        for name in (*needs.reads, *needs.writes):
            yield _TOPIC, name, Operation.DESCRIBE_CONFIGS
    for name in (*needs.groups, *needs.streams):
        yield _GROUP, name, Operation.READ
        if needs.connector == "sink":  # A reset of its offsets deletes the group.
            yield _GROUP, name, Operation.DELETE
    for queue in _worked(needs, spec):
        # Apache Kafka doesn't tell a worker which attempt is the last, so it looks up the limit.
        yield _GROUP, queue.group, Operation.DESCRIBE_CONFIGS
    for name in _ids(needs):
        yield _ID, name, Operation.WRITE
    if needs.registers_schemas:
        yield _TOPIC, SCHEMAS, Operation.WRITE


def _ids(needs: Needs) -> list[str]:
    return [*needs.transactional_ids, *(f"{name}-*" for name in needs.streams)]


def _widest(rights: list[_Right]) -> Iterator[_Right]:
    """Leave out each right that a prefix gives already."""
    prefixes = [each for each in rights if each[1].endswith("*")]
    for kind, name, operation in rights:
        wider = (n for k, n, op in prefixes if (k, op) == (kind, operation) and n != name)
        if not any(covers(each, name) for each in wider):
            yield kind, name, operation


def _denied(
    needs: Needs, allowed: list[_Right], topics: Iterable[str], streams: Iterable[str]
) -> Iterator[_Right]:
    """Yield what a Streams application's prefix would give it of the file's other parts."""
    others = [f"{name}-*" for name in streams if name not in needs.streams]
    foreign = [*others, *(name for name in topics if not is_of_streams(name))]
    own = [(_TOPIC, name + MANIFEST, each) for name in needs.streams for each in _ON_RECORDS]
    for prefix in (f"{name}-*" for name in needs.streams):
        for name in (each for each in foreign if each != prefix and covers(prefix, each)):
            held = {op for kind, each, op in allowed if kind is _TOPIC and covers(each, name)}
            lacking = [each for each in _ON_RECORDS if each not in held]
            # A denial wins over every ACL that allows, also over a more exact one.
            for kind, each, operation in (*allowed, *own):
                if kind is _TOPIC and operation in lacking and covers(name, each):
                    raise Failure(
                        f"{needs.place} needs {each}, but must be kept out of the rest of {name}.",
                        Exit.USAGE,
                        f"ACLs can't express that. Rename one, so that {prefix} doesn't cover it.",
                    )
            yield from ((_TOPIC, name, each) for each in (lacking if held else [Operation.ALL]))


def _foreseen(spec: Spec, application: Application, streams: Iterable[str]) -> Iterator[str]:
    """Yield the internal topics, and prefixes of such, that are known before they exist."""
    yield from (*INTERNAL_NAMES, f"{RETRY_PREFIX}*")
    yield from (retry_topic(each.group, each.topic) for each in spec.queues)
    yield from (name + end for name in streams for end in (MANIFEST, "-*"))
    for _, config in application.connectors:
        yield from re.findall(r"^[\w.-]+$", config.get("offsets.storage.topic", ""))


def _denied_internal(
    needs: Needs, allowed: list[_Right], acls: list[AclBinding], is_internal: Mapping[str, bool]
) -> Iterator[_Right]:
    """Yield what a login's wildcards would give it of internal topics. `acls` are the file's own."""
    granted = [(name, operation) for kind, name, operation in allowed if kind is _TOPIC]
    asked = [(LINEAGE_TOPIC, Operation.READ)]  # After a restore, every reader needs that.
    asked += [(name, operation) for name, operation in granted if not name.endswith("*")]
    asked += [
        (resource_of(acl).name, acl.operation)
        for acl in acls
        if (acl.resource_type, acl.permission) == (_TOPIC, Permission.ALLOW)
    ]
    # A denial wins over every other ACL, so a prefix is denied only if nothing under it is wanted.
    wanted = [
        *(n for n, _ in (*granted, *asked)),
        *(n for n, is_ in is_internal.items() if not is_),
    ]
    hidden = [name for name, is_ in is_internal.items() if is_]
    prefixes = [n for n in hidden if n.endswith("*") and not any(covers(n, w) for w in wanted)]
    for name in (*prefixes, *(each for each in hidden if not each.endswith("*"))):
        is_own = is_of_streams(name) and any(name.startswith(f"{id}-") for id in needs.streams)
        is_copy = needs.connector == "mirror" and name not in INTERNAL_NAMES
        is_copy &= any(each != "*" and covers(each, name) for each in needs.writes)
        if is_own or is_copy or any(each != name and covers(each, name) for each in prefixes):
            continue
        held = {operation for each, operation in asked if covers(each, name)}
        excess = {operation for each, operation in granted if covers(each, name)} - held
        if excess and Operation.ALL not in held:
            yield from ((_TOPIC, name, each) for each in (excess if held else [Operation.ALL]))


def _denied_ids(needs: Needs, ids: Iterable[str], streams: Iterable[str]) -> Iterator[_Right]:
    """Yield the other parts' transactional ids that a Streams application's prefix would cover."""
    of_streams = {f"{name}-*" for name in streams}
    for prefix in (f"{name}-*" for name in needs.streams):
        for name in (each for each in ids if covers(prefix, each)):
            # A denial wins, so it must cover no id that the login needs. Those of Streams end in hex.
            is_needed = re.fullmatch(r"[0-9a-f]*\*", name.removeprefix(prefix[:-1])) or any(
                covers(name, each) for each in _ids(needs)
            )
            is_given = any(covers(each, name) for each in needs.transactional_ids)
            if not is_needed and (name in of_streams or not is_given):
                yield _ID, name, Operation.ALL


def overlaps(
    rights: Mapping[str, set[AclBinding]], existing: set[AclBinding], topics: Iterable[str]
) -> Iterator[str]:
    """Say where a prefix of Streams covers a topic of another file, in either direction."""
    logins, ours = {f"User:{login}" for login in rights}, set[AclBinding]().union(*rights.values())
    acls = ours | {
        a for a in existing if a.principal not in logins or a.permission is Permission.DENY
    }
    names = {acl: resource_of(acl).name for acl in acls if acl.resource_type is _TOPIC}
    for acl, prefix in sorted(names.items()):
        deletes = (acl.operation, acl.permission) == (Operation.DELETE, Permission.ALLOW)
        if deletes and prefix.endswith("-*"):
            meant = {n for each, n in names.items() if each.principal == acl.principal} - {prefix}
            exposed = [*topics, *names.values()] if acl in ours else map(names.get, ours)
            for name in sorted({each for each in exposed if each and covers(prefix, each)}):
                if not (
                    name == prefix or is_of_streams(name) or any(covers(m, name) for m in meant)
                ):
                    yield (
                        f"{acl.principal} may read and delete {name}, which is under its prefix "
                        f"{prefix}. Rename one of the two, or deny that in `acls`."
                    )


def _acl(
    login: str, kind: ResourceType, name: str, operation: Operation, permission: Permission
) -> AclBinding:
    is_prefix = name.endswith("*") and name != "*"
    pattern = PatternType.PREFIXED if is_prefix else PatternType.LITERAL
    name = name[:-1] if is_prefix else name
    return AclBinding(kind, name, f"User:{login}", operation, permission, pattern)


def line_to_add(
    application: Application, login: str, kind: ResourceType, name: str, operation: Operation
) -> str | None:
    """Say what the file lacks if `login` was denied this.

    The result is None for another file's login, and for a look at configs, without which clients go on.
    """
    if operation is Operation.DESCRIBE_CONFIGS:
        return None
    if not isinstance(part := logins_of(application).get(login), Needs | Connector):
        return None
    owner, needs = part.place.rpartition(": ")[2], part if isinstance(part, Needs) else None
    streams = [each for each in (needs.streams if needs else ()) if name.startswith(f"{each}-")]
    if kind is _TOPIC and streams and is_of_streams(name):
        return f"{name} has the prefix of another Streams application. Rename one of the two."
    if kind is _TOPIC and name.endswith(MANIFEST):
        line = f"`streams: {name.removesuffix(MANIFEST)}`"
    elif (kind, name) == (_TOPIC, SCHEMAS) and needs:
        line = "`registers_schemas: true`"
    elif kind is _TOPIC and operation is Operation.READ:
        line = f"`reads: {name}`"
    elif kind is _TOPIC and operation is Operation.WRITE:
        line = f"`writes: {name}`"
    elif kind is _TOPIC and operation is Operation.DESCRIBE:
        line = f"`reads: {name}` or `writes: {name}`"
    elif (kind, operation) == (_TOPIC, Operation.CREATE):
        return f"Add `{name}: {{}}` to `topics`, and don't let {owner} create it."
    elif operation is Operation.IDEMPOTENT_WRITE:
        line = "`writes: TOPIC`"
    elif kind is _GROUP and needs and operation in (Operation.READ, Operation.DESCRIBE):
        line = f"`group: {name}`"
    elif kind is _ID and needs:
        own = re.fullmatch("(.+)-[0-9a-f]{16}", name)  # Streams adds the id of its process.
        line = f"`streams: {own[1]}`" if own else f"`transactional_id: {name}`"
    else:
        resource = f"{kind.name.lower()}: {'true' if kind is ResourceType.CLUSTER else name}"
        entry = f"{{user: {login}, operations: {operation.name.lower()}, {resource}}}"
        return f"Add `- {entry}` to `acls`."
    return f"Add {line} to {owner}."
