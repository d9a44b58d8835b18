"""Builds the settings of any kind of client from `--command-config FILE` and `-X name=value`."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Final, Literal, TypeAlias

from barnabas.cli.common.options import BOOTSTRAP_SERVERS, given_settings
from barnabas.cli.common.output import note
from barnabas.client import unsupported_configs
from barnabas.client.admin.settings import admin_settings
from barnabas.client.config import ClientConfig, ProducerConfig
from barnabas.operations.addresses import parse_bootstrap
from barnabas.operations.exits import Exit, Failure, sentence
from barnabas.security.layers import merged
from barnabas.security.settings import CLIENT_NAMES

Role: TypeAlias = Literal["admin", "producer", "consumer", "share"]
_ROLES: Final[tuple[Role, ...]] = ("admin", "producer", "consumer")
_DEFAULTS: Final = {"client.id": "barnabas-cli", "default.api.timeout.ms": 15_000}
MAX_REQUEST_BYTES: Final = 16 * 1024 * 1024
_JAVA_CLASSES: Final = (".serializer", ".deserializer")


def client_settings(
    bootstrap: str,
    role: Role,
    defaults: Mapping[str, object] | None = None,
    options: Mapping[str, object] | None = None,
) -> dict[str, object]:
    """The settings for an `Admin`, `Producer` or `Consumer` in a command with `bootstrap_option`.

    The sources are `defaults`, the file, `-X` and `options`, and each overrides those before it.
    One file serves all commands, so settings for other kinds of client than `role` are left out.

    An unknown name in the file causes a warning, as with Kafka's tools. An unknown name after `-X`
    is an error. Raises `Failure`.
    """
    parse_bootstrap(bootstrap)
    given = given_settings()
    chosen: dict[str, object] = {}
    for name, value in merged(given.defaults, given.file, given.flags).items():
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
        raise Failure(sentence(error), Exit.USAGE) from None
    return settings


def producer_configs(
    bootstrap: str,
    acks: str | None = None,
    compression: str | None = None,
    batch_size: int | None = None,
    linger_ms: int | None = None,
    level: int | None = None,
    *,
    record_bytes: int = 0,
) -> tuple[ClientConfig, ProducerConfig]:
    """Build the client and producer configs of a command that produces.

    The arguments are the command's options, with None for one that was not given. They override the
    client settings.
    """
    from barnabas.client.producer.settings import producer_settings

    codec = (compression or given_settings().get("compression.type") or "none").lower()
    if level is not None and codec not in ("gzip", "lz4", "zstd"):
        raise Failure("--level needs --compression gzip, lz4 or zstd.", Exit.USAGE)
    options = {
        "acks": acks,
        "compression.type": compression,
        "batch.size": batch_size,
        "linger.ms": linger_ms,
        f"compression.{codec}.level": level,
    }
    defaults = {
        "batch.size": 262_144,
        "linger.ms": 5,
        "max.request.size": max(MAX_REQUEST_BYTES, batch_size or 0, 2 * record_bytes),
    }
    chosen = {name: value for name, value in options.items() if value is not None}
    made = producer_settings(client_settings(bootstrap, "producer", defaults, chosen), {})
    if made.producer.transactional_id is not None:
        raise Failure("This command uses no transactions; leave out transactional.id.", Exit.USAGE)
    memory = max(made.producer.buffer_memory, 2 * made.producer.max_request_size)
    if given_settings().get("buffer.memory") is not None:
        return made.client, made.producer
    return made.client, replace(made.producer, buffer_memory=memory)


def _unknown(role: Role, name: str, value: str) -> str | None:
    """The error message if this kind of client has no setting called `name`, otherwise None."""
    if name in CLIENT_NAMES or name in unsupported_configs.SECURITY:
        # Every kind of client knows the security settings. Don't test one by parsing it without the
        # others, because the client would warn that it is unused.
        return None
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
    if role == "share":
        from barnabas.client.share.settings import share_settings

        return lambda config, options: share_settings(["topic", config], options)
    return admin_settings
