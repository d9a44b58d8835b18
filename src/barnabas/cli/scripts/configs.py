"""The script `kafka-configs`, which describes and alters configs, quotas and SCRAM passwords."""

import re
from collections.abc import Mapping
from typing import Final

from barnabas.cli.scripts.connecting import target, with_admin
from barnabas.cli.scripts.flags import CONNECTION, Flags
from barnabas.cli.scripts.output import say
from barnabas.client.admin.api import Admin
from barnabas.client.admin.configs import (
    AlterOp,
    ConfigChange,
    ConfigResource,
    ConfigSource,
    ResourceType,
)
from barnabas.client.admin.credentials import ScramMechanism
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.quotas import ANY_NAME, AnyName, QuotaAlteration
from barnabas.operations.exits import Exit, Failure
from barnabas.operations.properties_file import load_properties
from barnabas.wire.errors import ErrorCode

Entities = dict[str, str | AnyName | None]
"""The entity's name for each entity type on the command line.

None is the default entity, and `ANY_NAME` means that no name was given.
"""
Changes = Mapping[str, str | None]
"""The new value of each config, by name. None deletes the config."""

_RESOURCES: Final = {
    "topics": (ResourceType.TOPIC, ConfigSource.DYNAMIC_TOPIC_CONFIG),
    "brokers": (ResourceType.BROKER, ConfigSource.DYNAMIC_BROKER_CONFIG),
    "broker-loggers": (ResourceType.BROKER_LOGGER, None),
    "client-metrics": (ResourceType.CLIENT_METRICS, ConfigSource.DYNAMIC_CLIENT_METRICS_CONFIG),
    "groups": (ResourceType.GROUP, ConfigSource.DYNAMIC_GROUP_CONFIG),
}
"""For each entity type that has configs, its resource type and the source of its dynamic values."""
_QUOTA_TYPES: Final = {"users": "user", "clients": "client-id", "ips": "ip"}
_SCRAM: Final = {
    "SCRAM-SHA-256": ScramMechanism.SCRAM_SHA_256,
    "SCRAM-SHA-512": ScramMechanism.SCRAM_SHA_512,
}
_FLAGS: Final = f"""{CONNECTION} describe alter all entity-type=TYPE entity-name=NAME entity-default
    topic=NAME broker=ID broker-logger=ID group=ID client-metrics=NAME user=NAME client=ID ip=ADDRESS
    broker-defaults user-defaults client-defaults ip-defaults add-config=NAME=VALUE,NAME=[A,B]
    add-config-file=FILE delete-config=NAME,NAME force"""


def main(arguments: list[str]) -> int:
    """Run the script."""
    flags = Flags("Describe and change configs, quotas and passwords.", _FLAGS, arguments)
    action = flags.action("describe alter", "--describe, --alter")
    flags.exclude("describe", "add-config add-config-file delete-config")
    flags.exclude("add-config", "add-config-file")
    where, entities = target(flags), _entities(flags)
    if action == "describe":
        with_admin(where, lambda admin: _describe(admin, entities, "all" in flags))
        return 0
    names = {kind: name for kind, name in entities.items() if not isinstance(name, AnyName)}
    if names != entities:
        raise Failure("An entity name or default must be specified with --alter")
    changes = _changes(flags)
    with_admin(where, lambda admin: _alter(admin, names, changes))
    kind, name = next(reversed(names.items()))
    if name is None:
        say(f"Completed updating default config for {kind} in the cluster.")
    else:
        say(f"Completed updating config for {kind[:-1]} {name}.")
    return 0


def _entities(flags: Flags) -> Entities:
    kinds = flags.all("entity-type")
    names = [
        value if flag == "entity-name" else None
        for flag, value in flags.in_order("entity-name entity-default")
    ]
    if len(names) > len(kinds):
        raise Failure("More entity names specified than entity types")
    found: Entities = dict.fromkeys(kinds, ANY_NAME)
    found |= zip(kinds, names, strict=False)
    for kind in (*_RESOURCES, *_QUOTA_TYPES):
        flag = kind if kind == "client-metrics" else kind[:-1]
        if flags.among(f"{flag} {flag}-defaults"):
            if kinds:
                raise Failure(f"--{flag} can't be used with --entity-type")
            found[kind] = flags.get(flag)
    if not found:
        raise Failure("At least one entity type must be specified")
    if len(found) > 1 and found.keys() != {"users", "clients"}:
        raise Failure("Only 'users' and 'clients' entity types may be specified together")
    for kind, name in found.items():
        if kind not in _RESOURCES and kind not in _QUOTA_TYPES:
            valid = ", ".join([*_RESOURCES, *_QUOTA_TYPES])
            raise Failure(f"Invalid entity type {kind}, the entity type must be one of {valid}")
        if name is None and kind in _RESOURCES and kind != "brokers":
            raise Failure(f"--entity-default must not be specified with {kind}")
        if kind.startswith("broker") and isinstance(name, str) and not name.isdecimal():
            raise Failure(f"The entity name for {kind} must be a valid integer broker id: {name}")
    return found


def _changes(flags: Flags) -> Changes:
    deleted = [name.strip() for text in flags.all("delete-config") for name in text.split(",")]
    changes: dict[str, str | None] = dict.fromkeys(deleted)
    if (path := flags.get("add-config-file")) is not None:
        changes |= load_properties(path, Exit.USAGE)
    for text in flags.all("add-config"):
        # Split at the commas that are outside brackets.
        for pair in filter(None, re.split(r",(?![^\[]*\])", text)):
            name, equals, value = (part.strip() for part in pair.partition("="))
            if not equals:
                raise Failure(
                    "Invalid entity config: all configs to be added must be in the format "
                    '"key=val" or "key=[val1,val2]" to group values which contain commas.'
                )
            changes[name] = value[1:-1].strip() if value[:1] + value[-1:] == "[]" else value
    if not changes:
        raise Failure(
            "At least one of --add-config, --add-config-file, or --delete-config "
            "must be specified with --alter"
        )
    return changes


async def _alter(admin: Admin, names: Mapping[str, str | None], changes: Changes) -> None:
    kind, name = next(iter(names.items()))
    if kind in _RESOURCES:
        steps = [
            ConfigChange(key, AlterOp.DELETE if value is None else AlterOp.SET, value)
            for key, value in changes.items()
        ]
        resource = ConfigResource(_RESOURCES[kind][0], name or "")
        await admin.incremental_alter_configs({resource: steps})
    elif changes.keys() & _SCRAM:
        if list(names) != ["users"] or name is None or changes.keys() - _SCRAM:
            raise Failure("SCRAM credentials are for one named user, and change apart from quotas.")
        for key, value in changes.items():
            await _alter_password(admin, name, key, value)
    else:
        try:
            values = {key: None if text is None else float(text) for key, text in changes.items()}
        except ValueError:
            raise Failure(f"Quotas are numbers. Check the values of {', '.join(changes)}") from None
        entity = {_QUOTA_TYPES[kind]: name for kind, name in names.items()}
        await admin.alter_client_quotas([QuotaAlteration(entity, values)])


async def _alter_password(admin: Admin, user: str, mechanism: str, text: str | None) -> None:
    found = re.fullmatch(r"(?:iterations=([0-9]{1,9}),)?password=(.*)", text or "", re.DOTALL)
    if text is not None and found is None:
        raise Failure(f"A credential has the form {mechanism}=[iterations=N,password=PASSWORD]")
    password, iterations = (found[2], int(found[1] or 4096)) if found else (None, 4096)
    try:
        await admin.alter_user_scram_credentials(
            {user: password}, _SCRAM[mechanism], iterations=iterations
        )
    except ValueError as error:
        raise Failure(str(error)) from None


async def _describe(admin: Admin, entities: Entities, everything: bool) -> None:
    kind, name = next(iter(entities.items()))
    if kind in _QUOTA_TYPES:
        await _describe_quotas(admin, entities)
        if list(entities) == ["users"] and name is not None:
            await _describe_passwords(admin, name)
        return
    if kind.startswith("broker"):
        known = [str(broker.id) for broker in (await admin.describe_cluster()).brokers]
    elif kind == "topics":
        known = list(await admin.list_topics(list_internal=True))
    else:
        known = [each.name for each in await admin.list_config_resources([_RESOURCES[kind][0]])]
        if kind == "groups":
            known = sorted({*known, *await admin.list_groups()})
    if isinstance(name, AnyName):
        for each in [*known, *[""] * (kind == "brokers")]:
            await _describe_configs(admin, kind, each, everything)
    elif name is None or name in known:
        await _describe_configs(admin, kind, name or "", everything)
    else:
        say(f"The {kind[:-1]} '{name}' doesn't exist and doesn't have dynamic config.")


async def _describe_configs(admin: Admin, kind: str, name: str, everything: bool) -> None:
    resource_type, source = _RESOURCES[kind]
    resource = ConfigResource(resource_type, name)
    entries = (await admin.describe_configs([resource], include_synonyms=True))[resource]
    if name:
        say(f"{'All' if everything else 'Dynamic'} configs for {kind[:-1]} {name} are:")
    else:
        say(f"Default configs for {kind} in the cluster are:")
        source = ConfigSource.DYNAMIC_DEFAULT_BROKER_CONFIG
    for key, entry in sorted(entries.items()):
        if everything or source in (None, entry.source):
            synonyms = ", ".join(
                f"{s.source.name}:{s.name}={_text(s.value)}" for s in entry.synonyms
            )
            sensitive = str(entry.sensitive).lower()
            say(f"  {key}={_text(entry.value)} sensitive={sensitive} synonyms={{{synonyms}}}")


def _text(value: str | None) -> str:
    return "null" if value is None else value


async def _describe_quotas(admin: Admin, entities: Entities) -> None:
    from barnabas.connect.logical import float_text

    wanted = {_QUOTA_TYPES[kind]: name for kind, name in entities.items()}
    for found in await admin.describe_client_quotas(wanted, strict=True):
        names = ", ".join(
            f"the default {title}"
            if found.entity[kind] is None
            else f"{title} '{found.entity[kind]}'"
            for kind, title in (
                ("user", "user-principal"),
                ("client-id", "client-id"),
                ("ip", "ip"),
            )
            if kind in found.entity
        )
        values = ", ".join(f"{key}={float_text(found.values[key])}" for key in sorted(found.values))
        say(f"Quota configs for {names} are {values}")


async def _describe_passwords(admin: Admin, name: str | AnyName) -> None:
    try:
        users = await admin.describe_user_scram_credentials(
            None if isinstance(name, AnyName) else [name]
        )
    except AdminError as error:
        if getattr(error.failures.get(name), "code", None) is not ErrorCode.RESOURCE_NOT_FOUND:
            raise
        users = {}
    for user, credentials in users.items():
        values = ", ".join(
            f"{each.mechanism.name.replace('_', '-')}=iterations={each.iterations}"
            for each in credentials
        )
        say(f"SCRAM credential configs for user-principal '{user}' are {values}")
