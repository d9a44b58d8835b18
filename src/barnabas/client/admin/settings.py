"""Parses an Admin's settings, given as a dict with Kafka's names or as keyword arguments."""

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple, TypeVar

from barnabas.client import librdkafka_names, unsupported_configs
from barnabas.client.admin.calls import AdminConfig
from barnabas.client.config import ClientConfig
from barnabas.client.producer.settings import CLIENT, PRODUCER, named
from barnabas.security.settings import CLIENT_NAMES
from barnabas.wire.addresses import DEFAULT, Address, parse_addresses

Value = TypeVar("Value")
_BOOTSTRAP: Final = "bootstrap.servers"
_RETRIES: Final = "retries"
ADMIN: Final = (*CLIENT, _RETRIES, _BOOTSTRAP)
"""The names of an Admin's settings, apart from the security settings."""


class AdminSettings(NamedTuple):
    """The parsed settings of an Admin."""

    addresses: Sequence[Address]
    client: ClientConfig
    admin: AdminConfig


def connection_settings(settings: Mapping[str, Value]) -> dict[str, Value]:
    """Select from any client's settings those that an Admin needs to connect in the same way.

    Misspelled security settings are kept, so that the Admin refuses them.
    """
    names = {*ADMIN, *librdkafka_names.names_for(ADMIN), *CLIENT_NAMES}
    return {
        name: value
        for name, value in settings.items()
        if name in names or name.startswith(("security.", "ssl.", "sasl."))
    }


def admin_settings(
    config: Mapping[str, object] | None, options: Mapping[str, object]
) -> AdminSettings:
    """Parse an Admin's settings.

    Raises `ValueError`, which suggests the nearest name for an unknown setting.
    """
    given = named(config, options, ADMIN, unsupported_configs.ADMIN)
    addresses = parse_addresses(given.pop(_BOOTSTRAP, DEFAULT))
    client: dict[str, Any] = {}
    admin: dict[str, Any] = {}
    for name, value in given.items():
        if name == _RETRIES:
            admin["retries"] = PRODUCER[name].parse(name, value)
            continue
        setting = CLIENT[name]
        parsed = setting.parse(name, value)
        if setting.owner == "client":
            client[setting.field] = parsed
    return AdminSettings(addresses, ClientConfig(**client), AdminConfig(**admin))
