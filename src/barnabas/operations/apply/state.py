"""Reads what a cluster has. Only the sections asked for are read, so the rest needs no rights."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

import msgspec

from barnabas.backup.topic_service import may_be_open
from barnabas.client.admin.acls import AclBinding
from barnabas.client.admin.api import Admin
from barnabas.client.admin.assignments import read_assignments
from barnabas.client.admin.calls import AdminConfig, Attempt, Calls
from barnabas.client.admin.configs import ConfigEntry, ConfigResource, ConfigSource, ResourceType
from barnabas.client.admin.data_loss import partial_results
from barnabas.client.admin.hidden import denied_topics
from barnabas.client.admin.queues import NewQueue, QueuePlan
from barnabas.client.cluster import Cluster
from barnabas.client.connection import Connection
from barnabas.client.errors import AuthenticationFailed
from barnabas.operations.apply.claims import Ownership, Record, Wishes
from barnabas.operations.apply.spec import CONFIG_SECTIONS, Entity
from barnabas.operations.ownership import ALL_BROKERS, Owners
from barnabas.security.logins import NEEDED_USERS, NeededUsers
from barnabas.security.settings import SaslSettings
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.events import CONFIG as STORE_CONFIG
from barnabas.wire.messages.describe_user_scram_credentials_request import (
    DescribeUserScramCredentialsRequest,
)
from barnabas.wire.messages.describe_user_scram_credentials_response import (
    DescribeUserScramCredentialsResponse,
)
from barnabas.wire.private_tags import encode_tag, find_tag

_SOURCES: Final = {
    ResourceType.TOPIC: ConfigSource.DYNAMIC_TOPIC_CONFIG,
    ResourceType.BROKER: ConfigSource.DYNAMIC_BROKER_CONFIG,
    ResourceType.GROUP: ConfigSource.DYNAMIC_GROUP_CONFIG,
    ResourceType.CLIENT_METRICS: ConfigSource.DYNAMIC_CLIENT_METRICS_CONFIG,
}


class ExistingTopic(NamedTuple):
    """A topic. Its partitions may differ in their replication factors."""

    id: bytes
    partitions: int
    replication_factors: frozenset[int]


class Access(NamedTuple):
    """What is known about who must keep access to the cluster."""

    caller: str | None = None
    """The user that this command has logged in as, if it used a password."""
    has_super_users: bool = True
    """Brokers reveal whether `super.users` is set, but not its value."""
    nodes_use_scram: bool = False
    open_by_default: bool = False
    """Whether allow.everyone.if.no.acl.found may be true."""
    needed: NeededUsers | None = None
    """None if no broker reports it, as on Apache Kafka."""


@dataclass
class State:
    """A part of a cluster's metadata."""

    topics: dict[str, ExistingTopic] = field(default_factory=dict)
    hidden_topics: set[str] = field(default_factory=set)
    """The named topics that the caller may not describe. They may exist or not."""
    configs: dict[ConfigResource, dict[str, ConfigEntry]] = field(default_factory=dict)
    """Only the configs that are set on the resource itself."""
    users: dict[str, dict[str, int]] = field(default_factory=dict)
    """The iterations of each user's credentials, by mechanism."""
    passwords: dict[tuple[str, str], bool | None] = field(default_factory=dict)
    """Whether a user's credential for a mechanism has the file's password. None is unknown."""
    acls: set[AclBinding] | None = None
    """None if the cluster has no authorizer."""
    quotas: dict[Entity, dict[str, float]] = field(default_factory=dict)
    queues: dict[NewQueue, QueuePlan] = field(default_factory=dict)
    """What each of the file's queues lacks."""
    webhook_configs: dict[str, dict[str, str]] = field(default_factory=dict)
    """The configs that webhooks need on their topics, and that nobody has chosen otherwise."""
    access: Access = field(default_factory=Access)
    owners: Owners = field(default_factory=Owners)
    ownership: Ownership = field(default_factory=lambda: Ownership(Wishes(), Record(), (), {}))
    """What applications own. `owners` has what services do."""

    def store_partitions(self, topic: str) -> str | None:
        """The partitions that an event store uses, or None for any other topic."""
        entry = self.configs.get(ConfigResource(ResourceType.TOPIC, topic), {}).get(STORE_CONFIG)
        return entry.value if entry else None


async def read_state(
    admin: Admin, sections: Collection[str], named: Iterable[ConfigResource], *, everything: bool
) -> State:
    """Read the sections. Of topics and configs it reads those `named`, or else `everything`."""
    state, resources = State(), list(named)
    topics = await admin.list_topics(list_internal=True) if "topics" in sections else {}
    unlisted = {r.name for r in resources if r.kind is ResourceType.TOPIC} - topics.keys()
    state.hidden_topics = set(await denied_topics(admin, unlisted))
    if everything:
        resources += [ConfigResource(ResourceType.TOPIC, name) for name in topics]
        resources += await _other_resources(admin, sections)
    resources = [r for r in resources if r.kind is not ResourceType.TOPIC or r.name in topics]
    state.topics = await _topics(admin, {r.name for r in resources if r.kind is ResourceType.TOPIC})
    described = await admin.describe_configs(dict.fromkeys(resources), include_synonyms=True)
    for resource, entries in described.items():
        state.configs[resource] = {k: e for k, e in sorted(entries.items()) if _is_own(resource, e)}
    if "users" in sections:
        for user, has in (await admin.describe_user_scram_credentials()).items():
            state.users[user] = {c.mechanism.name.replace("_", "-"): c.iterations for c in has}
    if "acls" in sections or "users" in sections:
        with unless(ErrorCode.SECURITY_DISABLED):
            state.acls = set(await admin.describe_acls())
    if "quotas" in sections:
        for each in await admin.describe_client_quotas():
            state.quotas[frozenset(each.entity.items())] = dict(each.values)
    return state


@contextmanager
def unless(code: ErrorCode) -> Iterator[None]:
    """Leave the block at an error with this code."""
    try:
        yield
    except KafkaError as error:
        if error.code is not code:
            raise


async def visible_acls(admin: Admin) -> list[AclBinding]:
    """The ACLs, or none if the cluster has no authorizer or the caller may not see them."""
    found: list[AclBinding] = []
    with unless(ErrorCode.SECURITY_DISABLED), unless(ErrorCode.CLUSTER_AUTHORIZATION_FAILED):
        found += await admin.describe_acls()
    return found


async def _other_resources(admin: Admin, sections: Collection[str]) -> list[ConfigResource]:
    found = []
    if "brokers" in sections:
        brokers = (await admin.describe_cluster()).brokers
        found += [ALL_BROKERS, *(ConfigResource(ResourceType.BROKER, str(b.id)) for b in brokers)]
    if kinds := [CONFIG_SECTIONS[s] for s in ("groups", "client_metrics") if s in sections]:
        with unless(ErrorCode.UNSUPPORTED_VERSION):  # Kafka before 4.1 can't list them
            found += await admin.list_config_resources(kinds)
    return found


async def _topics(admin: Admin, names: Collection[str]) -> dict[str, ExistingTopic]:
    found = await read_assignments(admin, (await admin.describe_topics(names)).values())
    return {
        name: ExistingTopic(
            topic.id, len(topic.partitions), frozenset(found.replication_factors(name))
        )
        for name, topic in sorted(found.topics.items())
    }


def _is_own(resource: ConfigResource, entry: ConfigEntry) -> bool:
    if resource == ALL_BROKERS:
        source = ConfigSource.DYNAMIC_DEFAULT_BROKER_CONFIG
    else:
        source = _SOURCES[resource.kind]
    # An entry also has this source if only a synonym is set, such as log.retention.ms for .hours.
    if entry.synonyms:
        return any((each.name, each.source) == (entry.name, source) for each in entry.synonyms)
    return entry.source is source


async def read_access(cluster: Cluster) -> Access:
    """Find out what the brokers reveal about the nodes' logins and the super users."""
    admin, sasl = Admin.over(cluster), cluster.config.security.sasl
    brokers = (await admin.describe_cluster()).brokers[:1]
    call = admin.describe_configs([ConfigResource(ResourceType.BROKER, str(b.id)) for b in brokers])
    configs = {k: e.value for has in (await partial_results(call)).values() for k, e in has.items()}
    access = access_from(sasl.username if sasl else None, configs)
    return access._replace(needed=await _needed_users(cluster))


async def _needed_users(cluster: Cluster) -> NeededUsers | None:
    """Ask every broker, because their logins differ while a password is being changed."""
    request = DescribeUserScramCredentialsRequest([])
    request.unknown_tags = encode_tag(NEEDED_USERS)

    async def ask(attempt: Attempt, brokers: list[int]) -> dict[int, bytes | None]:
        response = await attempt.ask(request, DescribeUserScramCredentialsResponse)
        return dict.fromkeys(brokers, find_tag(response.unknown_tags, NEEDED_USERS))

    payloads = await partial_results(Calls(cluster, AdminConfig()).everywhere(ask))
    found = [msgspec.json.decode(each, type=NeededUsers) for each in payloads.values() if each]
    merged = (frozenset[str]().union(*each) for each in zip(*found, strict=True))
    return NeededUsers(*merged) if found else None


def access_from(caller: str | None, configs: Mapping[str, str | None]) -> Access:
    """Interpret a broker's configs. A hidden one has the value None, and {} means unreadable."""
    mechanisms = (f"sasl.mechanism.{each}.protocol" for each in ("inter.broker", "controller"))
    return Access(
        caller,
        not configs or "super.users" in configs,
        not configs or any("SCRAM" in (configs.get(name) or "") for name in mechanisms),
        may_be_open(configs),
    )


async def try_password(cluster: Cluster, mechanism: str, user: str, password: str) -> bool | None:
    """Log in to see whether a user has this password. None if the listener lacks the mechanism.

    There is no other way to compare, because brokers reveal neither hashes nor salts.
    """
    config, known = cluster.config, await cluster.any_connection()
    if config.security.sasl is None:
        return None
    security = replace(config.security, sasl=SaslSettings(mechanism, user, password))
    try:
        login = replace(config, security=security)
        (await Connection.open(cluster.ports, login, known.host, known.port)).close()
    except AuthenticationFailed as error:
        return None if f"does not offer {mechanism}" in str(error) else False
    return True
