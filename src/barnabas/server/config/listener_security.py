"""Resolves and validates the TLS and SASL settings of each listener.

A setting is looked up under these names, and the first that is set wins:

1. `listener.name.LISTENER.MECHANISM.CONFIG`
2. `listener.name.LISTENER.CONFIG`
3. `CONFIG`
"""

import re
from collections.abc import Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from barnabas.security.errors import SecurityConfigError
from barnabas.security.jaas import parse_jaas
from barnabas.security.layers import merged
from barnabas.security.principal_mapping import PrincipalMapper
from barnabas.security.settings import ClientSecurity, client_security, provider_tls, tls_settings
from barnabas.security.unused import no_effect, unused_tls
from barnabas.server.config.own import METRICS_AUTH_FILE, METRICS_TLS
from barnabas.wire.addresses import is_loopback

if TYPE_CHECKING:
    from barnabas.server.config.broker import BrokerConfig

STANDARD_AUTHORIZER: Final = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
#: The values of `authorizer.class.name` that turn ACLs on. Kafka uses the second with ZooKeeper.
AUTHORIZERS: Final = (STANDARD_AUTHORIZER, "kafka.security.authorizer.AclAuthorizer")
SERVER_MECHANISMS: Final = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER")
JWKS_URL: Final = "sasl.oauthbearer.jwks.endpoint.url"
_PREFIXES: Final = ("ssl.", "sasl.", "security.providers", "connections.max.reauth.ms")

_TOKEN_CHECKS: Final = ("sasl.oauthbearer.jwks.endpoint.url", "sasl.oauthbearer.expected.")


def listener_settings(config: BrokerConfig, listener: str, mechanism: str = "") -> dict[str, str]:
    """The security settings that are set for a listener and mechanism, without their prefixes."""
    own = f"listener.name.{listener.lower()}."
    found: dict[str, str] = {}
    for prefix in ("", own, f"{own}{mechanism.lower()}."):
        if prefix == own and config.protocols.get(listener) == "SASL_SSL":
            # As in Kafka (KIP-684), a SASL_SSL listener ignores the plain `ssl.client.auth`. It
            # honours only `listener.name.LISTENER.ssl.client.auth`.
            found.pop("ssl.client.auth", None)
        found = merged(found, _with_prefix(config, prefix))
    return found


def _with_prefix(config: BrokerConfig, prefix: str) -> dict[str, str]:
    return {
        name[len(prefix) :]: value
        for name, value in config.originals.items()
        if name.startswith(prefix) and name[len(prefix) :].startswith(_PREFIXES)
    }


def mechanisms(config: BrokerConfig, listener: str) -> list[str]:
    """The SASL mechanisms that a listener offers. Empty if it does not use SASL."""
    if not config.protocols[listener].startswith("SASL"):
        return []
    names = listener_settings(config, listener).get("sasl.enabled.mechanisms", "GSSAPI")
    return [name.strip() for name in names.split(",") if name.strip()]


def client_auth(config: BrokerConfig, listener: str) -> str:
    """Whether a listener's clients present a certificate: none, requested or required."""
    return listener_settings(config, listener).get("ssl.client.auth", "none").strip().lower()


def authenticates(config: BrokerConfig, listener: str) -> bool:
    """Whether every client of a listener must authenticate, by SASL or by certificate."""
    protocol = config.protocols[listener]
    return protocol.startswith("SASL") or (
        protocol == "SSL" and client_auth(config, listener) == "required"
    )


def plain_users(config: BrokerConfig, listener: str) -> dict[str, str]:
    """The passwords of a listener's PLAIN users. Raises `SecurityConfigError`."""
    jaas = listener_settings(config, listener, "PLAIN").get("sasl.jaas.config")
    options = parse_jaas(jaas).options if jaas else {}
    return {k.removeprefix("user_"): v for k, v in options.items() if k.startswith("user_")}


def super_users(config: BrokerConfig) -> list[str]:
    """Return the principals of `super.users`.

    Only the static config is read. AlterConfigs can store any name, including this one, and must
    not be able to add super users.
    """
    return [
        name.strip() for name in config.static.get("super.users", "").split(";") if name.strip()
    ]


def node_security(config: BrokerConfig, listener: str) -> ClientSecurity:
    """The settings for connecting to `listener` on another node. Raises `SecurityConfigError`."""
    protocol = config.protocols.get(listener.upper(), "PLAINTEXT")
    setting = "sasl.mechanism.inter.broker.protocol"
    if listener.upper() in config.controller_listener_names:
        setting = "sasl.mechanism.controller.protocol"
    mechanism = config.get_str(setting)
    if protocol.startswith("SASL") and mechanism not in SERVER_MECHANISMS:
        raise SecurityConfigError(f"set {setting} to one of the listener's mechanisms")
    settings = listener_settings(config, listener.upper(), mechanism)
    return client_security({**settings, "security.protocol": protocol, "sasl.mechanism": mechanism})


def problems(config: BrokerConfig) -> Iterator[str]:
    """Yield an error for each security setting that the node cannot run with. It reads no files."""
    for endpoint in config.listeners:
        try:
            _check(config, endpoint.name)
        except SecurityConfigError as error:
            yield f"Listener {endpoint.name}: {str(error).rstrip('.')}."
    for name in super_users(config):
        if ":" not in name:
            yield f"super.users: {name} needs a type, as in User:{name}; semicolons separate users."
    if config.originals.get("allow.everyone.if.no.acl.found", "false").strip().lower() not in (
        "true",
        "false",
    ):
        yield "allow.everyone.if.no.acl.found must be true or false."


def warnings(config: BrokerConfig) -> Iterator[str]:
    """A warning for each setting that is valid but probably protects less than intended."""
    prefixes = tuple(f"listener.name.{name.lower()}." for name in config.protocols)
    for name in config.originals:
        if name.startswith("listener.name.") and not name.startswith(prefixes):
            own = " or ".join(each.name.lower() for each in config.listeners)
            yield f"{name} is ignored: no listener has this name. Write {own}, in lower case."
    if any(re.search(r",\s*User:", name) for name in super_users(config)):
        yield "super.users: semicolons separate users, not commas."


def unused(config: BrokerConfig) -> Iterator[str]:
    """A log message for each security setting that has no effect, given the others."""
    if not config.get_str("authorizer.class.name"):
        names = {"super.users", "allow.everyone.if.no.acl.found"} & config.originals.keys()
        yield from no_effect(names, "without authorizer.class.name everybody may do everything")
    # Ignore invalid settings here, because the function `problems` reports them.
    with suppress(SecurityConfigError):
        yield from dict.fromkeys(_unused(config))
    yield from _open_metrics(config)


def _unused(config: BrokerConfig) -> Iterator[str]:
    """Yield a message for each setting of a protocol or mechanism that no listener uses."""
    own = [endpoint.name for endpoint in config.listeners]
    used = [name for name in (*own, *config.controller_listener_names) if name in config.protocols]
    protocols = {config.protocols[name] for name in used}
    shared = _with_prefix(config, "")
    for kind in ("ssl", "sasl"):
        elsewhere = kind == "ssl" and (config.zookeeper is not None or config.get_bool(METRICS_TLS))
        if not (elsewhere or any(kind.upper() in protocol for protocol in protocols)):
            names = (name for name, value in shared.items() if name.startswith(kind) and value)
            yield from no_effect(names, f"no listener has {kind.upper()} in its security protocol")
    if not any("OAUTHBEARER" in mechanisms(config, name) for name in own) and any(
        mechanisms(config, name) for name in own
    ):
        checks = (name for name in shared if name.startswith(_TOKEN_CHECKS))
        yield from no_effect(checks, "no listener has OAUTHBEARER in sasl.enabled.mechanisms")
    for listener in dict.fromkeys(used):
        yield from _unused_on(config, listener, local=listener in own)


def _unused_on(config: BrokerConfig, listener: str, *, local: bool) -> Iterator[str]:
    protocol, prefix = config.protocols[listener], f"listener.name.{listener.lower()}."
    given = [name for name, value in config.originals.items() if name.startswith(prefix) and value]
    for kind in ("ssl", "sasl"):
        if kind.upper() not in protocol:
            names = (name for name in given if f".{kind}." in name[len(prefix) - 1 :])
            yield from no_effect(names, f"listener {listener} is {protocol}")
    settings = listener_settings(config, listener)
    if protocol.endswith("SSL"):
        yield from unused_tls(settings, tls_settings(settings))
    if not local:
        return
    if offered := [f"{prefix}{name.lower()}." for name in mechanisms(config, listener)]:
        names = (name for name in given if ".sasl." in name[len(prefix) :])
        others = (name for name in names if not name.startswith(tuple(offered)))
        yield from no_effect(others, f"{listener} has no such mechanism in sasl.enabled.mechanisms")
    asked = config.originals.get("ssl.client.auth", "none").strip().lower() != "none"
    if protocol == "SASL_SSL" and asked and "ssl.client.auth" not in settings:
        yield (
            f"ssl.client.auth has no effect on the SASL_SSL listener {listener}, as in Kafka. Set "
            f"{prefix}ssl.client.auth to required, or to none."
        )


def _open_metrics(config: BrokerConfig) -> Iterator[str]:
    address = config.metrics_listener
    secured = any(authenticates(config, each.name) for each in config.broker_listeners)
    is_open = address is not None and not config.get_str(METRICS_AUTH_FILE)
    if address and secured and is_open and not is_loopback(address[0]):
        yield (
            "The metrics port has no login, and shows the names of topics and groups to anyone "
            f"who reaches it. Set {METRICS_AUTH_FILE} and {METRICS_TLS}."
        )


def _check(config: BrokerConfig, listener: str) -> None:
    settings = listener_settings(config, listener)
    if config.protocols[listener].endswith("SSL"):
        tls = tls_settings(settings)
        if not (tls.keystore_location or tls.key_pem or tls.key_location):
            raise SecurityConfigError(
                "TLS needs ssl.keystore.location, or ssl.keystore.key with its chain"
            )
        if client_auth(config, listener) not in ("none", "requested", "required"):
            raise SecurityConfigError("ssl.client.auth must be none, requested or required")
        PrincipalMapper(settings.get("ssl.principal.mapping.rules", ""))
    offered = mechanisms(config, listener)
    if config.protocols[listener].startswith("SASL") and not offered:
        raise SecurityConfigError("sasl.enabled.mechanisms is empty")
    for mechanism in offered:
        prefix = f"listener.name.{listener.lower()}.{mechanism.lower()}."
        if mechanism not in SERVER_MECHANISMS:
            raise SecurityConfigError(
                f"the node does not support SASL mechanism {mechanism}; set "
                f"sasl.enabled.mechanisms to some of {', '.join(SERVER_MECHANISMS)}"
            )
        if mechanism == "PLAIN" and not plain_users(config, listener):
            raise SecurityConfigError(
                f'PLAIN has no users; add user_NAME="PASSWORD" to {prefix}sasl.jaas.config'
            )
        if mechanism == "OAUTHBEARER" and not listener_settings(config, listener, mechanism).get(
            JWKS_URL
        ):
            raise SecurityConfigError(
                f"OAUTHBEARER needs {JWKS_URL}; unsigned tokens are not accepted"
            )
        if mechanism == "OAUTHBEARER":
            _check_oauth(listener_settings(config, listener, mechanism))


def _check_oauth(settings: dict[str, str]) -> None:
    """Validate the OAUTHBEARER settings of a listener.

    A provider may sign the tokens of other tenants and services with the same keys. So an expected
    audience and issuer are required, unless their `allow.unverified` switches are set.
    """
    provider_tls(settings)
    for switch, expected in (
        ("sasl.oauthbearer.allow.unverified.audience", "sasl.oauthbearer.expected.audience"),
        ("sasl.oauthbearer.allow.unverified.issuer", "sasl.oauthbearer.expected.issuer"),
    ):
        is_waived = settings.get(switch, "").strip().lower() == "true"
        if not (is_waived or settings.get(expected, "").strip(" ,")):
            raise SecurityConfigError(f"OAUTHBEARER needs {expected}, or {switch}=true")
