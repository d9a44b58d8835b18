"""Translates client settings that were written for Java's worker into settings for our clients.

Two kinds of setting are removed, and reported as unused:

- A setting for another kind of client, such as a consumer's given to a producer. Java ignores it.
- A setting that names a Java class that our clients don't need, such as `ByteArraySerializer`.

A name that no client knows is kept, so that the client refuses it.
"""

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Final, NamedTuple

from barnabas.client.admin.settings import admin_settings
from barnabas.client.consumer.settings import consumer_settings
from barnabas.client.producer.settings import producer_settings

_PARSERS: Final = {
    "producer": producer_settings,
    "consumer": consumer_settings,
    "admin": admin_settings,
}
_ASSIGNOR: Final = re.compile(r"org\.apache\.kafka\.clients\.consumer\.(\w+)Assignor")
_NEEDLESS: Final = re.compile(
    r"org\.apache\.kafka\.[\w.]+\.(ByteArray(Des|S)erializer|DefaultPartitioner|JmxReporter)"
    r"|io\.confluent\.monitoring\.clients\.interceptor\.\w+"
)


class Translated(NamedTuple):
    """The `settings` to use, and the `unused` ones with the reason why each has no effect."""

    settings: dict[str, str]
    unused: dict[str, str]


def client_problem(role: str, settings: Mapping[str, str]) -> str | None:
    """Return the reason why a client of this `role` would refuse `settings`, or None."""
    try:
        _PARSERS[role](settings, {})
    except (ValueError, TypeError) as error:
        return str(error)
    return None


@lru_cache(maxsize=1024)
def _knows(role: str, name: str) -> bool:
    return not (client_problem(role, {name: ""}) or "").startswith("unknown setting")


def translated(role: str, given: Mapping[str, str]) -> Translated:
    """Translate the `given` settings for a client whose `role` is producer, consumer or admin."""
    result = Translated({}, {})
    for name, text in given.items():
        if _NEEDLESS.fullmatch(text.strip()) or name.startswith("confluent.monitoring."):
            result.unused[name] = "It is for a Java class that changes no record."
        elif not _knows(role, name) and any(_knows(other, name) for other in _PARSERS):
            result.unused[name] = "It is a setting of another kind of client."
        elif name == "partition.assignment.strategy":
            result.settings[name] = _ASSIGNOR.sub(
                lambda m: m[1].replace("Cooperative", "cooperative-").lower(), text
            )
        else:
            result.settings[name] = text
    return result
