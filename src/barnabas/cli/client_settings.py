"""Client settings from `--command-config FILE` and `-X name=value`, for any kind of client."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, Literal, TypeAlias

from barnabas.cli.exits import Exit, Failure
from barnabas.cli.options import BOOTSTRAP_SERVERS, given_settings, parse_bootstrap
from barnabas.cli.output import note
from barnabas.client.admin.settings import admin_settings

Role: TypeAlias = Literal["admin", "producer", "consumer"]
_ROLES: Final[tuple[Role, ...]] = ("admin", "producer", "consumer")
_DEFAULTS: Final = {"client.id": "barnabas-cli", "default.api.timeout.ms": 15_000}
_JAVA_CLASSES: Final = (".serializer", ".deserializer")


def client_settings(
    bootstrap: str,
    role: Role,
    defaults: Mapping[str, object] | None = None,
    options: Mapping[str, object] | None = None,
) -> dict[str, object]:
    """The settings to pass to `Admin`, `Producer` or `Consumer` in a command with `bootstrap_option`.

    Later sources win: the command's `defaults`, the file, `-X`, the command's own `options`. One
    file serves all commands, so settings of other kinds of client are left out. An unknown name is
    a warning in the file, as with Kafka's tools, and an error after `-X`. Raises `Failure`.
    """
    parse_bootstrap(bootstrap)
    given = given_settings()
    chosen: dict[str, object] = {}
    for name, value in {**given.file, **given.flags}.items():
        if name.endswith(_JAVA_CLASSES) and name not in given.flags:
            continue
        unknown = _unknown(role, name, value)
        if unknown is None:
            chosen[name] = value
        elif all(_unknown(other, name, value) for other in _ROLES):
            if name in given.flags:
                raise Failure(f"-X: {unknown}", Exit.USAGE)
            given.warn_once(f"warning: --command-config: {unknown}", note)
    settings = {**_DEFAULTS, **(defaults or {}), **chosen, **(options or {})}
    settings[BOOTSTRAP_SERVERS] = bootstrap
    try:
        _parser(role)(settings, {})
    except (ValueError, TypeError) as error:
        raise Failure(f"{str(error).rstrip('.')}.", Exit.USAGE) from None
    return settings


def _unknown(role: Role, name: str, value: str) -> str | None:
    """The client's complaint if it has no setting of this name."""
    try:
        _parser(role)({name: value}, {})
    except (ValueError, TypeError) as error:
        if str(error).startswith("unknown setting"):
            return str(error)
    return None


def _parser(role: Role) -> Callable[[Mapping[str, object], Mapping[str, object]], object]:
    if role == "producer":
        from barnabas.client.producer.settings import producer_settings

        return producer_settings
    if role == "consumer":
        from barnabas.client.consumer.settings import consumer_settings

        return consumer_settings
    return admin_settings
