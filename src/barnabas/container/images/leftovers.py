"""Keeps a variable that the former image may have ignored from losing data. Pure.

Compose files collect lines from examples for other images, such as KAFKA_CFG_LOG_RETENTION_HOURS in
a service of Confluent's. Ignoring such a line is not safe either: the image may have read it after
all, and an earlier Barnabas did. So the service is read with and without it. Of two retentions the
longer one counts.

If the line changes the cleanup, moves the data or changes who is authorized, the volume decides.
Once Barnabas has run on it, the line has either applied before or was added for Barnabas, so it
applies. It also applies to a node without data, unless it can lose records. Otherwise neither choice
is safe, and the user has to decide.
"""

import math
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final

from barnabas.container.images import bitnami
from barnabas.container.images.image import OWN_VOLUME, Container, Service, refusal
from barnabas.operations.exits import Failure
from barnabas.server.config import definitions, values

_DELETING: Final = re.compile(r"(?i)retention(?!.check)|cleanup|compaction|unclean|extra_flags")
_RISKY: Final = re.compile(rf"{_DELETING.pattern}|logs?.dirs?$|authorizer|super.users|no.acl")
#: The configs for the retention time, in their order of precedence, with their units.
_TIMES: Final = {
    "log.retention.ms": 1,
    "log.retention.minutes": 60_000,
    "log.retention.hours": 3_600_000,
}


def read_safely(
    variables: Mapping[str, str], container: Container, read: Callable[[Mapping[str, str]], Service]
) -> Service:
    """Read the service without the doubtful variables that shorten its retention.

    Raises `Failure` if another doubtful variable is risky. `read` must have no side effects.
    """
    twins = bitnami.doubtful(variables, container)
    risky = sorted(name for name in twins if name.isidentifier() and _RISKY.search(name))

    def applying(names: list[str]) -> Service:
        return read({n: to for n, to in variables.items() if n in names or n not in risky})

    def is_safe(names: list[str]) -> bool:
        with suppress(Failure, ValueError, values.ConfigError):
            before, after = applying([]).properties, applying(names).properties
            changed = {name for name, _ in after.items() ^ before.items() if _RISKY.search(name)}
            if container.exists(f"{after['log.dirs'].split(',')[0]}/meta.properties"):
                changed -= {"log.dirs", "log.dir"}
            return all(_is_harmless(name, before, after) for name in changed)
        return False

    def suits_volume(names: list[str]) -> bool:
        from barnabas.server.storage import ownership  # slow to import

        after = applying(names).properties
        folders = after["log.dirs"].split(",")
        places = (*folders, after.get("metadata.log.dir", folders[0]))
        if any(container.exists(f"{each}/{ownership.FILE}") for each in places):
            return True
        former = applying([]).properties["log.dirs"].split(",")
        has_data = any(container.exists(f"{each}/meta.properties") for each in (*former, *folders))
        was_mounted = container.mount_of(former[0]) not in ("/", OWN_VOLUME)
        leaves_volume = was_mounted and container.mount_of(folders[0]) == "/"
        return not (has_data or leaves_volume) and is_safe([*filter(_DELETING.search, names)])

    def advice(names: list[str]) -> str:
        return f"To apply it, set {', '.join(twins[name] for name in names)} to the same value."

    if not risky or is_safe(risky):
        return read(variables)
    shorter = [name for name in risky if "RETENTION" in name and not is_safe([name])]
    rest = [name for name in risky if name not in shorter]
    if not (is_safe(rest) or suits_volume(rest)):
        raise refusal(
            f"This service's former image may have ignored {', '.join(risky)}. Applying that now "
            "could lose records or change who has access.",
            f"{advice(risky)} Otherwise remove it.",
        )
    service = applying(rest)
    service.warnings += [
        f"{name} is not applied, because it deletes data sooner and this service's former image "
        f"may have ignored it. {advice([name])}"
        for name in shorter
    ]
    service.warnings += [
        f"{name} is applied, although this service's former image may have ignored it. Remove it, "
        f"or set {twins[name]} to the same value."
        for name in rest
        if not is_safe([name])
    ]
    return service


def _is_harmless(name: str, before: Mapping[str, str], after: Mapping[str, str]) -> bool:
    if name in _TIMES:
        return _retention_ms(after) >= _retention_ms(before)
    if name not in definitions.BROKER:
        return not re.search("super|acl", name)  # the node warns of an unknown name
    old, new = _value(name, before), _value(name, after)
    if "retention" in name and isinstance(old, int) and isinstance(new, int):
        return new < 0 or new >= old >= 0
    return old == new


def _retention_ms(properties: Mapping[str, str]) -> float:
    name = next((each for each in _TIMES if each in properties), "log.retention.hours")
    count = int(str(_value(name, properties)))
    return math.inf if count < 0 else count * _TIMES[name]


def _value(name: str, properties: Mapping[str, str]) -> values.Value:
    key = definitions.BROKER[name]
    return values.read(key, properties[name]) if name in properties else values.default(key)
