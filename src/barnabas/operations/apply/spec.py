"""Reads what a file asks of the cluster into a `Spec`. docs/command-line.md has the format."""

import math
import os
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from itertools import product
from typing import Final, NamedTuple, Protocol, TypeAlias

from yaml import MappingNode, Node

from barnabas.client.admin.acls import AclBinding
from barnabas.client.admin.configs import ConfigResource, ResourceType
from barnabas.client.admin.queues import NewQueue
from barnabas.operations.acl_names import operation_name, operations_on, principal_of
from barnabas.operations.apply.document import Document, is_null, key_name
from barnabas.operations.exits import Failure
from barnabas.operations.properties_file import read_text
from barnabas.security.acls import CLUSTER_NAME, PatternType, Permission
from barnabas.security.operations import ResourceType as AclResourceType
from barnabas.security.scram import MAX_ITERATIONS, MECHANISMS, MIN_ITERATIONS
from barnabas.wire.events import CONFIG as _STORE_PARTITIONS

Entity: TypeAlias = frozenset[tuple[str, str | None]]
"""Whom a quota applies to, as pairs of a type and a name. The name None is the type's default."""

CONFIG_SECTIONS: Final = {
    "topics": ResourceType.TOPIC,
    "brokers": ResourceType.BROKER,
    "groups": ResourceType.GROUP,
    "client_metrics": ResourceType.CLIENT_METRICS,
}
SECTIONS: Final = (*CONFIG_SECTIONS, "users", "acls", "quotas")
DEV_SECTIONS: Final = ("connectors", "programs", "webhooks")
"""The sections that say what runs. `apply` deploys them only if the file has a `name`."""
CLUSTER_SECTIONS: Final = ("name", *SECTIONS, "queues", "event_stores")
ALL_SECTIONS: Final = (*CLUSTER_SECTIONS, *DEV_SECTIONS)
ACL_RESOURCES: Final = {
    "topic": AclResourceType.TOPIC,
    "group": AclResourceType.GROUP,
    "transactional_id": AclResourceType.TRANSACTIONAL_ID,
    "delegation_token": AclResourceType.DELEGATION_TOKEN,
    "token_owner": AclResourceType.USER,
}
_ACL_KEYS: Final = (
    "user",
    "role",
    "operations",
    *ACL_RESOURCES,
    "cluster",
    "prefix",
    "deny",
    "host",
)
_TIERED: Final = "remote.storage.enable"
_ENTITIES: Final = ("user", "client_id", "ip")
_QUOTAS: Final = (
    "producer_byte_rate",
    "consumer_byte_rate",
    "request_percentage",
    "controller_mutation_rate",
    "connection_creation_rate",
)


class ConfigKey(Protocol):
    """The definition of a broker's config."""

    @property
    def sensitive(self) -> bool:
        """Whether its value is a secret."""


KeyOf: TypeAlias = Callable[[str], ConfigKey | None]


class Topic(NamedTuple):
    """A topic's size. None means the cluster's default for a new topic, and any size otherwise."""

    partitions: int | None
    replication_factor: int | None


@dataclass(frozen=True)
class User:
    """A SCRAM user. A field that is None or empty is left as it is."""

    password: str | None = field(repr=False)
    mechanisms: tuple[str, ...]
    iterations: int | None
    is_from_dotenv: bool = False
    """Whether the password is one in `.env`, which may be meant for a laptop."""


@dataclass(repr=False)
class Spec:
    """What a file asks for. A config or a quota with the value None is to be removed."""

    path: str
    sections: frozenset[str]
    name: str | None = None
    """The application's name, if the file has one."""
    left_out: list[str] = field(default_factory=list)
    """The file's other sections."""
    topics: dict[str, Topic] = field(default_factory=dict)
    configs: dict[ConfigResource, dict[str, str | None]] = field(default_factory=dict)
    users: dict[str, User] = field(default_factory=dict)
    acls: set[AclBinding] = field(default_factory=set)
    quotas: dict[Entity, dict[str, float | None]] = field(default_factory=dict)
    queues: list[NewQueue] = field(default_factory=list)
    lines: dict[str, dict[str, int]] = field(default_factory=dict)
    """By the name of a topic, group or queue: the line of each setting, and under "" its own."""
    secrets: set[str] = field(default_factory=set)
    """The values of configs that must not be shown."""
    warnings: list[str] = field(default_factory=list)
    fallbacks: dict[str, str] = field(default_factory=dict)
    """As in `Document`."""
    doubts_dotenv: bool = False
    """Whether the cluster may be another than the laptop's, for which `.env` is meant."""
    used_topics: set[str] = field(default_factory=set)
    """The topics, or prefixes with `*`, that the file's application uses. They are never pruned."""
    webhook_topics: dict[str, dict[str, str]] = field(default_factory=dict)
    """The topics that webhooks write, each with the configs that it needs unless it has its own."""
    logins: set[str] = field(default_factory=set)
    """The users that belong to the file's application, and may have only the ACLs in `acls`."""

    @property
    def compared(self) -> frozenset[str]:
        """The sections to read from the cluster. Only those that the file has are pruned."""
        implied = ["topics"] * ("event_stores" in self.sections) + ["users", "acls"] * bool(
            self.logins
        )
        return self.sections.union(implied)

    def fit_one_node(self) -> None:
        """Leave out what only a production cluster can give, and note it in `warnings`."""
        sizes = [each.replication_factor for each in self.topics.values()]
        sizes += [each.replication_factor for each in self.queues]
        if any((factor or 1) > 1 for factor in sizes):
            self.warnings.append("Each topic has one replica here, because there is one node.")
        self.topics = {n: t._replace(replication_factor=None) for n, t in self.topics.items()}
        self.queues = [each._replace(replication_factor=None) for each in self.queues]
        for each in [r for r in self.configs if r.kind is ResourceType.BROKER and r.name]:
            text = f"The configs of broker {each.name} are left out. `default` applies."
            self.warnings.append(text)
            del self.configs[each]
        for resource, configs in self.configs.items():
            if str(configs.get(_TIERED)).lower() == "true":
                text = f"{resource.name} is not tiered here, as there is no object store."
                self.warnings.append(text)
                del configs[_TIERED]

    def located(self, name: str, text: str) -> str:
        """Begin a message about `name` with the line of the setting that it names, or its own."""
        if (lines := self.lines.get(name)) is None:
            return text
        key = max((key for key in lines if key in text), key=len)
        return f"{self.path}, line {lines[key]}: {text}"


def spec_in(file: Document, given: Mapping[str, Node], key_of: KeyOf) -> Spec:
    """Read these sections of a parsed file, and the secrets that they refer to."""
    spec = Spec(file.path, frozenset(given), fallbacks=file.fallbacks)
    for section, kind in CONFIG_SECTIONS.items():
        for name, node in file.mapping(given.get(section)).items():
            _add_resource(spec, file, ConfigResource(kind, name), node, key_of)
    for name, node in file.mapping(given.get("event_stores")).items():
        _add_event_store(spec, file, name, node, key_of)
    for name, node in file.mapping(given.get("queues")).items():
        _add_queues(spec, file, name, node)
    for name, node in file.mapping(given.get("users")).items():
        spec.users[name] = _user(file, name, node)
        _warn_of_name(spec, name)
    for node in file.items(given.get("acls")):
        spec.acls.update(_acls(file, node))
    for node in file.items(given.get("quotas")):
        _add_quotas(spec, file, node)
    return spec


def _add_resource(
    spec: Spec, file: Document, resource: ConfigResource, node: Node, key_of: KeyOf
) -> None:
    is_topic, is_broker = resource.kind is ResourceType.TOPIC, resource.kind is ResourceType.BROKER
    given = file.fields(node, (*Topic._fields, "configs") if is_topic else ("configs",))
    if is_topic:
        spec.topics[resource.name] = _topic(file, resource.name, node, given)
    elif is_broker:
        if not re.fullmatch("default|0|[1-9][0-9]{0,9}", resource.name):
            raise file.error(node, "name a broker by its id, or all brokers by `default`.")
        resource = ConfigResource(resource.kind, resource.name.removeprefix("default"))
    configs = spec.configs[resource] = {}
    values = file.mapping(given.get("configs"))
    _note_lines(spec, resource.name, {"": node, **values})
    for name, value in values.items():
        if is_null(value, [""]):
            hint = "Write null to reset a config, and [a, b] for a list."
            raise file.error(value, f"{key_name(name)} has no value. {hint}")
        if is_null(value):
            configs[name] = None
            continue
        is_read, key = isinstance(value, MappingNode), key_of(name)
        text = configs[name] = read_value(file, value) if is_read else ",".join(file.texts(value))
        if is_read or (key.sensitive if key else is_broker):
            spec.secrets.add(text)
        if is_broker and key is None:
            # Brokers store any name without an error.
            spec.warnings.append(f"{name} is not a config of Barnabas or Apache Kafka")


def _note_lines(spec: Spec, name: str, nodes: dict[str, Node]) -> None:
    lines = {key: node.start_mark.line + 1 for key, node in nodes.items()}
    spec.lines[name] = lines | spec.lines.get(name, {})


def _topic(file: Document, name: str, node: Node, given: dict[str, Node]) -> Topic:
    if not re.fullmatch(r"[A-Za-z0-9._-]{1,249}", name):
        raise file.error(node, "a topic's name has 1 to 249 of a-z, A-Z, 0-9, '.', '_' and '-'.")
    return Topic(
        file.number(given.get("partitions"), 1, 2**31 - 1),
        file.number(given.get("replication_factor"), 1, 2**15 - 1),
    )


def store_configs(partitions: str) -> dict[str, str]:
    """The configs that an entry of `event_stores` stands for."""
    kept = {"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}
    return {_STORE_PARTITIONS: partitions, **kept}


def _add_event_store(spec: Spec, file: Document, name: str, node: Node, key_of: KeyOf) -> None:
    """Add a topic with the configs that make it an event store."""
    if name in spec.topics:
        raise file.error(node, f"{name} is also listed under `topics`. List it only here.")
    _add_resource(spec, file, resource := ConfigResource(ResourceType.TOPIC, name), node, key_of)
    size = spec.topics[name] = spec.topics[name]._replace(
        partitions=spec.topics[name].partitions or 1
    )
    for key, value in store_configs(str(size.partitions)).items():
        if spec.configs[resource].setdefault(key, value) != value:
            raise file.error(node, f"an event store has {key} {value}. Leave that config out.")


def _add_queues(spec: Spec, file: Document, topic: str, node: Node) -> None:
    """Add a queue for each group that the entry names."""
    given = file.fields(node, NewQueue._fields[1:])
    size = _topic(file, topic, node, given)
    if topic in spec.topics and any(size):
        raise file.error(node, f"{topic} is also listed under `topics`. Give its size only there.")
    if "attempts" in given and file.text(given["attempts"]) in ("0", "1"):
        hint = "To give up a job at its first failure, raise `Reject`."
        raise file.error(given["attempts"], f"a queue makes at least 2 attempts. {hint}")
    _note_lines(spec, topic, {"": node})
    for group in file.texts(given.get("group")) or [topic]:
        queue = NewQueue(
            topic,
            group,
            *spec.topics.get(topic, size),
            file.number(given.get("attempts"), 2, 2**15 - 1),
            file.number(given.get("delay_ms"), 0, 2**31 - 1),
            file.text(given["dead_letters"]) if "dead_letters" in given else None,
        )
        # Attempts and delays belong to the group, so its other entries must not give other values.
        others = [
            each._replace(dead_letters=None).configs for each in spec.queues if each.group == group
        ]
        listed: Mapping[str, str | None] = spec.configs.get(
            ConfigResource(ResourceType.GROUP, group), {}
        )
        for key, value in queue.configs.items():
            if any(each.get(key, value) != value for each in (listed, *others)):
                raise file.error(
                    node, f"the group {group} has another value for {key} in this file."
                )
        _note_lines(spec, group, {"": node})
        spec.queues.append(queue)


def is_reference(file: Document, node: Node) -> bool:
    """Whether `node` has the form that `read_value` takes."""
    keys = sorted(file.mapping(node)) if isinstance(node, MappingNode) else []
    return keys in (["env"], ["file"], ["default", "env"])


def read_secret(file: Document, node: Node) -> str:
    """Like `read_value`, but without a default, which could become a secret of production."""
    if is_reference(file, node) and "default" in file.mapping(node):
        raise file.error(node, "a secret can't have a default. Put the laptop's value into .env.")
    return read_value(file, node)


def read_value(file: Document, node: Node) -> str:
    """Read what `{env: NAME}`, `{env: NAME, default: VALUE}` or `{file: PATH}` refers to."""
    given = file.mapping(node) if is_reference(file, node) else {}
    if "env" in given:
        name = file.text(given["env"])
        # A template may have put the password itself in place of the variable's name.
        source = f"the variable {name}" if re.fullmatch("[A-Z0-9_]+", name) else "the variable"
        if not (text := os.environ.get(name, "")):
            text, file.fallbacks[source] = file.dotenv.get(name, ""), "its value in .env"
            file.local_values |= {text: source} if text else {}
        if not text and "default" in given:
            file.fallbacks[source] = "its default"
            file.local_values[text := file.text(given["default"])] = source
            return text
    elif list(given) == ["file"] and "\0" not in (name := file.text(given["file"])):
        source = os.path.join(os.path.dirname(file.path), os.path.expanduser(name))
        try:
            text = read_text(source).rstrip("\r\n")
        except Failure as error:
            raise file.error(node, error.message) from None
    else:
        raise file.error(node, "expected {env: VARIABLE} or {file: PATH}, which holds the secret.")
    file.spend(len(text) // 100)
    if not text or re.search("[\ud800-\udfff]", text):
        raise file.error(node, f"{source} is {'not UTF-8' if text else 'empty or missing'}.")
    file.secrets.add(text)
    return text


def _user(file: Document, name: str, node: Node) -> User:
    given = file.fields(node, ("password", "mechanisms", "iterations"))
    if not name:
        raise file.error(node, "a user's name is empty.")
    password = read_secret(file, given["password"]) if "password" in given else None
    if password and re.search("[\r\n]", password):
        raise file.error(given["password"], "the password has more than one line.")
    mechanisms = {each.upper() for each in file.texts(given.get("mechanisms"))}
    if "mechanisms" in given and not (mechanisms and mechanisms <= MECHANISMS.keys()):
        raise file.error(given["mechanisms"], f"expected {' or '.join(MECHANISMS)}.")
    iterations = file.number(given.get("iterations"), MIN_ITERATIONS, MAX_ITERATIONS)
    is_from_dotenv = password in file.local_values
    return User(password, tuple(sorted(mechanisms)), iterations, is_from_dotenv)


def _warn_of_name(spec: Spec, name: str) -> None:
    if name.startswith("User:") or name in ("*", "default", "<default>", "null", "~"):
        spec.warnings.append(f"the name {name} is taken literally, so it may match nobody")


def _acls(file: Document, node: Node) -> list[AclBinding]:
    given = file.fields(node, _ACL_KEYS)
    users, roles = file.texts(given.get("user")), file.texts(given.get("role"))
    hosts = file.texts(given["host"]) if "host" in given else ["*"]
    permission = Permission.DENY if file.flag(given.get("deny")) else Permission.ALLOW
    pattern = PatternType.PREFIXED if file.flag(given.get("prefix")) else PatternType.LITERAL
    resources = [(t, name) for k, t in ACL_RESOURCES.items() for name in file.texts(given.get(k))]
    only_cluster = not resources
    if file.flag(given.get("cluster")):
        resources.append((AclResourceType.CLUSTER, CLUSTER_NAME))
    if not (users and hosts and resources and all(name for _, name in resources)):
        raise file.error(node, "an ACL needs a user, and a resource such as a topic.")
    if not {"producer", "consumer"}.issuperset(roles):
        raise file.error(given["role"], "a role is producer or consumer.")
    try:
        names = list({operation_name(each) for each in file.texts(given.get("operations"))})
    except ValueError as error:
        raise file.error(given["operations"], f"unknown operation; {error}") from None
    acls = []
    for kind, name in resources:
        operations = operations_on(kind, names, roles)
        if not operations:
            raise file.error(node, f"give the operations on {kind.name.lower()} {name}.")
        file.spend(len(users) * len(operations) * len(hosts))
        literal = kind is AclResourceType.CLUSTER and not only_cluster
        own = PatternType.LITERAL if literal else pattern
        acls += [
            AclBinding(kind, name, principal_of(user), operation, permission, own, host)
            for user, operation, host in product(users, operations, hosts)
        ]
    return acls


def _add_quotas(spec: Spec, file: Document, node: Node) -> None:
    given = file.fields(node, (*_ENTITIES, *(f"{kind}_default" for kind in _ENTITIES), *_QUOTAS))
    entity: dict[str, str | None] = {}
    for kind in _ENTITIES:
        is_default = file.flag(given.get(f"{kind}_default"))
        if is_default and kind in given:
            raise file.error(node, f"give {kind} or {kind}_default, not both.")
        if is_default or kind in given:
            name = entity[kind.replace("_", "-")] = None if is_default else file.text(given[kind])
            _warn_of_name(spec, name or "")
    if not entity or not given.keys() & _QUOTAS:
        raise file.error(node, "a quota needs a user, client_id or ip, and a limit.")
    values = spec.quotas.setdefault(frozenset(entity.items()), {})
    for key in filter(given.__contains__, _QUOTAS):
        if key in values:
            raise file.error(given[key], f"{key} is given twice for the same clients.")
        text = file.text(given[key])
        if is_null(given[key]):
            values[key] = None
        elif re.fullmatch(r"\d+(\.\d+)?([eE][-+]?\d+)?", text) and 0 < float(text) < math.inf:
            values[key] = float(text)
        else:
            raise file.error(given[key], "expected a number above 0, or null to remove the quota.")
