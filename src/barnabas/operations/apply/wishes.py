"""Lists the things that a file wants to own or use, for `claims.py`. It does no I/O."""

from collections.abc import Iterator
from dataclasses import replace

from barnabas.client.admin.configs import ConfigResource, ResourceType
from barnabas.client.admin.errors import item_text
from barnabas.operations.apply.application import Application
from barnabas.operations.apply.claims import (
    APPLICATION,
    GROUP,
    ID,
    TOPIC,
    Thing,
    Wishes,
    acl_text,
    covers,
    login_thing,
)
from barnabas.operations.apply.spec import Entity, Spec
from barnabas.operations.apply.state import State


def config_thing(resource: ConfigResource, key: str) -> Thing:
    """A config goes with its topic or group. All files share the brokers, so there it stands alone."""
    if resource.kind is ResourceType.BROKER:
        return Thing("config", f"{key} of broker {resource.name or 'default'}")
    return Thing(resource.kind.name.lower().replace("_", " "), resource.name)


def quota_thing(entity: Entity) -> Thing:
    """The limits of the same clients have one owner."""
    return Thing("quota of", item_text(entity))


def of_application(application: Application, given: Wishes) -> Wishes:
    """Add what the programs, connectors and webhooks need to the wishes of the command."""
    parts = (*application.needs.values(), *application.of_connectors.values())
    writes = {hook.topic for hook in application.webhooks}.union(*(each.writes for each in parts))
    return replace(given, owns=frozenset(_of_parts(application)), writes=writes, is_whole=True)


def _of_parts(application: Application) -> Iterator[Thing]:
    """Yield what the programs, connectors and webhooks must have to themselves."""
    yield Thing(APPLICATION, str(application.name))
    for needs in application.needs.values():
        prefixes = [f"{name}-*" for name in needs.streams]
        yield from (Thing(GROUP, name) for name in (*needs.groups, *needs.streams))
        yield from (Thing(ID, name) for name in (*needs.transactional_ids, *prefixes))
        yield from (Thing(TOPIC, name) for name in prefixes)
    for _, config in application.connectors:
        yield Thing("connector", config["name"])
        yield Thing(GROUP, config.get("consumer.override.group.id", f"connect-{config['name']}"))
    yield from (Thing("webhook", each.name) for each in application.webhooks)


def with_spec(given: Wishes, spec: Spec, state: State) -> Wishes:
    """Add what `spec` asks of the cluster to the wishes of the command."""
    owns, shares = {*given.owns, *map(login_thing, spec.users)}, set(map(quota_thing, spec.quotas))
    for resource, configs in spec.configs.items():
        if resource.kind is ResourceType.BROKER:
            shares.update(config_thing(resource, key) for key in configs)
        else:
            owns.add(config_thing(resource, ""))
    for queue, plan in state.queues.items():
        owns |= {Thing(GROUP, queue.group), Thing(TOPIC, plan.result.dead_letters)}
        # Workers may take their jobs from another's topic, but two senders must not mix theirs.
        is_written = any(covers(each, queue.topic) for each in given.writes)
        (owns if is_written else shares).add(Thing(TOPIC, queue.topic))
    owns.update(Thing(TOPIC, name) for name in spec.webhook_topics if name not in state.topics)
    written = [acl for acl in spec.acls if acl.principal.removeprefix("User:") not in spec.logins]
    shares.update(Thing("ACL", acl_text(acl)) for acl in written)
    return replace(
        given,
        application=spec.name,
        owns=frozenset(owns),
        shares=frozenset(shares),
        uses=frozenset(Thing(TOPIC, name) for name in spec.used_topics),
        principals=frozenset({*(f"User:{n}" for n in spec.users), *(a.principal for a in written)}),
    )
