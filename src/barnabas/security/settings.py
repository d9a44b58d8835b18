"""Parses the TLS and SASL settings of a client or listener, under Java's or librdkafka's names."""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from barnabas.security.errors import SecurityConfigError
from barnabas.security.jaas import parse_jaas

JAAS: Final = "sasl.jaas.config"
#: The security protocols. A protocol's index here is its number in a node's registration.
PROTOCOLS: Final = ("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL")
CLIENT_MECHANISMS: Final = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER", "GSSAPI")
#: A warning is logged for a certificate that expires in fewer days than this.
WARN_DAYS: Final = 30
DAY_MS: Final = 86_400_000


@dataclass(frozen=True, slots=True)
class TlsSettings:
    """The TLS settings: where keys and certificates come from, and what is verified.

    There is no field for a store's type, because the format is detected from the content.
    """

    keystore_location: str | None = None
    keystore_password: str | None = field(default=None, repr=False)
    key_location: str | None = None
    key_pem: str | None = field(default=None, repr=False)
    key_password: str | None = field(default=None, repr=False)
    certificate_location: str | None = None
    certificate_pem: str | None = field(default=None, repr=False)
    truststore_location: str | None = None
    truststore_password: str | None = field(default=None, repr=False)
    truststore_pem: str | None = field(default=None, repr=False)
    crl_location: str | None = None
    protocols: str | None = None
    cipher_suites: str | None = None
    verify: bool = True
    check_hostname: bool = True


@dataclass(frozen=True, slots=True)
class SaslSettings:
    """How a client logs in. With OAuth, `username` and `password` are the client's id and secret."""

    mechanism: str
    username: str | None = None
    password: str | None = field(default=None, repr=False)
    delegation_token: bool = False
    token_url: str | None = field(default=None, repr=False)
    scope: str | None = None
    extensions: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    token_callback: Callable[..., object] | None = None
    callback_config: str | None = field(default=None, repr=False)
    #: The TLS settings for connecting to the token endpoint.
    token_tls: TlsSettings = TlsSettings()
    #: Form-encode the id and the secret in the Authorization header (RFC 6749, 2.3.1).
    urlencode: bool = False
    kerberos_service: str = "kafka"
    kerberos_principal: str | None = None
    kerberos_keytab: str | None = None


@dataclass(frozen=True, slots=True)
class ClientSecurity:
    """A client's TLS and SASL settings. Both are None for PLAINTEXT."""

    tls: TlsSettings | None = None
    sasl: SaslSettings | None = None
    tls_context: Any = None
    """An `ssl.SSLContext` to use instead of loading the stores that `tls` names.

    The stores' files may have changed since the context was built.
    """
    source: Mapping[str, object] = field(
        default_factory=dict, init=False, repr=False, compare=False
    )
    """The address and the security settings of a public client, as `target.py` has marked them.

    `replace` leaves it out, so that a login which was put in on purpose follows no file.
    """


_TLS: Final = {
    "keystore_location": ("ssl.keystore.location",),
    "keystore_password": ("ssl.keystore.password",),
    "key_location": ("ssl.key.location",),
    "key_pem": ("ssl.keystore.key", "ssl.key.pem"),
    "key_password": ("ssl.key.password",),
    "certificate_location": ("ssl.certificate.location",),
    "certificate_pem": ("ssl.keystore.certificate.chain", "ssl.certificate.pem"),
    "truststore_location": ("ssl.truststore.location", "ssl.ca.location"),
    "truststore_password": ("ssl.truststore.password",),
    "truststore_pem": ("ssl.truststore.certificates", "ssl.ca.pem"),
    "crl_location": ("ssl.crl.location",),
    "protocols": ("ssl.enabled.protocols",),
    "cipher_suites": ("ssl.cipher.suites",),
}
_SASL: Final = {
    "mechanism": ("sasl.mechanism", "sasl.mechanisms"),
    "username": ("sasl.username",),
    "password": ("sasl.password",),
    "token_url": ("sasl.oauthbearer.token.endpoint.url",),
    "scope": ("sasl.oauthbearer.scope",),
    "callback_config": ("sasl.oauthbearer.config",),
    "kerberos_service": ("sasl.kerberos.service.name",),
    "kerberos_principal": ("sasl.kerberos.principal",),
    "kerberos_keytab": ("sasl.kerberos.keytab",),
}
_OAUTH_CLIENT: Final = {
    "username": ("sasl.oauthbearer.client.credentials.client.id", "sasl.oauthbearer.client.id"),
    "password": (
        "sasl.oauthbearer.client.credentials.client.secret",
        "sasl.oauthbearer.client.secret",
    ),
}
#: For each field of `SaslSettings`, the options of a JAAS entry that can set it.
_JAAS: Final = {
    "username": ("username", "clientId"),
    "password": ("password", "clientSecret"),
    "scope": ("scope",),
    "kerberos_service": ("serviceName",),
    "kerberos_principal": ("principal",),
    "kerberos_keytab": ("keyTab",),
}
#: For each field of `TlsSettings` and `SaslSettings`, the settings (other than JAAS options) that
#: can set it.
SPELLINGS: Final = {
    name: (*_TLS.get(name, ()), *_SASL.get(name, ()), *_OAUTH_CLIENT.get(name, ()))
    for name in (*_TLS, *_SASL)
}
_TOKEN_CA: Final = "https.ca.location"
_URLENCODE: Final = "sasl.oauthbearer.header.urlencode"
_IDENTIFICATION: Final = "ssl.endpoint.identification.algorithm"
_VERIFICATION: Final = "enable.ssl.certificate.verification"
_RETRIEVER: Final = "sasl.oauthbearer.jwt.retriever.class"
_CLASSES: Final = (
    "sasl.client.callback.handler.class",
    "sasl.login.callback.handler.class",
    "sasl.login.class",
    _RETRIEVER,
    "ssl.engine.factory.class",
)
#: Every client setting that `client_security` reads.
CLIENT_NAMES: Final = (
    "security.protocol",
    JAAS,
    "oauth_cb",
    "ssl.protocol",
    _TOKEN_CA,
    _URLENCODE,
    "sasl.oauthbearer.extensions",
    "sasl.oauthbearer.method",
    _IDENTIFICATION,
    _VERIFICATION,
    *_CLASSES,
    *(name for names in SPELLINGS.values() for name in names),
)


def client_security(given: Mapping[str, object]) -> ClientSecurity:
    """Parse a client's security settings. Raises `SecurityConfigError`.

    As in Kafka, TLS and SASL settings have no effect unless `security.protocol` enables them.
    `unused.py` reports such settings.
    """
    protocol = (_text(given, "security.protocol") or "PLAINTEXT").strip().upper()
    if protocol not in PROTOCOLS:
        raise SecurityConfigError(
            f"security.protocol: {protocol!r} is none of {', '.join(PROTOCOLS)}"
        )
    for name in _CLASSES if protocol != "PLAINTEXT" else ():
        value = _text(given, name) or ""
        if value and not value.startswith("org.apache.kafka.common.security."):
            raise SecurityConfigError(
                f"{name}={value}: a Java class cannot run here. For tokens, as with MSK IAM, use "
                "sasl.mechanism=OAUTHBEARER and give a function as oauth_cb."
            )
    return ClientSecurity(
        tls_settings(given) if protocol.endswith("SSL") else None,
        _sasl_settings(given) if protocol.startswith("SASL") else None,
    )


def tls_settings(given: Mapping[str, object]) -> TlsSettings:
    """Parse the TLS settings of a client or a listener. Raises `SecurityConfigError`."""
    value = given.get(_IDENTIFICATION)
    algorithm = str("https" if value is None else value).strip().lower()
    if algorithm not in ("https", "none", ""):
        raise SecurityConfigError(f"{_IDENTIFICATION}: {algorithm!r} is neither https nor none")
    fields = _fields(given, _TLS)
    # In librdkafka, "probe" means the system's CA certificates.
    if fields.get("truststore_location") == "probe":
        del fields["truststore_location"]
    # In Java, `ssl.protocol` is the highest version that may be used.
    if (_text(given, "ssl.protocol") or "").strip() == "TLSv1.2":
        fields.setdefault("protocols", "TLSv1.2")
    verify = _flag(given, _VERIFICATION, default=True)
    return TlsSettings(**fields, verify=verify, check_hostname=algorithm == "https")


def provider_tls(given: Mapping[str, object]) -> TlsSettings:
    """The TLS settings for connecting to an OAuth provider.

    As in Java, they are the `ssl.*` options of the JAAS entry. librdkafka's `https.ca.location` is
    accepted too.
    """
    jaas = _text(given, JAAS)
    options: dict[str, object] = {**parse_jaas(jaas).options} if jaas else {}
    if ca := _text(given, _TOKEN_CA):
        options["ssl.truststore.location"] = ca
    return tls_settings(options)


def names_a_user(options: Mapping[str, str]) -> bool:
    """Whether the options of a JAAS entry name a user, an OAuth client or a Kerberos principal."""
    return any(name in options for name in (*_JAAS["username"], *_JAAS["kerberos_principal"]))


def _sasl_settings(given: Mapping[str, object]) -> SaslSettings:
    jaas = _text(given, JAAS)
    options = parse_jaas(jaas).options if jaas else {}
    fields = _fields(options, _JAAS) | _fields(given, _SASL)
    mechanism = fields["mechanism"] = fields.get("mechanism", "GSSAPI").strip().upper()
    callback = given.get("oauth_cb")
    if mechanism not in CLIENT_MECHANISMS:
        raise SecurityConfigError(
            f"sasl.mechanism: {mechanism!r} is none of {', '.join(CLIENT_MECHANISMS)}"
        )
    if callback is not None and not callable(callback):
        raise SecurityConfigError("oauth_cb must be a function that returns a token")
    if mechanism == "OAUTHBEARER":
        fields |= _fields(given, _OAUTH_CLIENT)
        if (_text(given, _RETRIEVER) or "").strip().endswith(".JwtBearerJwtRetriever"):
            raise SecurityConfigError(
                f"{_RETRIEVER}: the jwt-bearer grant is not supported; use client credentials, "
                "a file: URL or oauth_cb"
            )
        if callback is None and "token_url" not in fields:
            raise SecurityConfigError(
                "OAUTHBEARER needs sasl.oauthbearer.token.endpoint.url or oauth_cb"
            )
    elif mechanism == "GSSAPI":
        if "password" in fields:
            raise SecurityConfigError(
                "a password needs sasl.mechanism: PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512"
            )
    elif not {"username", "password"} <= fields.keys():
        raise SecurityConfigError(
            f"{mechanism} needs sasl.username and sasl.password, or both in sasl.jaas.config"
        )
    return SaslSettings(
        **fields,
        delegation_token=options.get("tokenauth", "").lower() == "true",
        extensions=_extensions(options, _text(given, "sasl.oauthbearer.extensions") or ""),
        token_callback=callback,
        token_tls=provider_tls(given),
        urlencode=_flag(given, _URLENCODE, default=False),
    )


def _extensions(options: Mapping[str, str], listed: str) -> tuple[tuple[str, str], ...]:
    pairs = [
        (k.removeprefix("extension_"), v) for k, v in options.items() if k.startswith("extension_")
    ]
    for entry in filter(None, listed.split(",")):
        key, _, value = entry.partition("=")
        pairs.append((key.strip(), value.strip()))
    if not all(re.fullmatch("[A-Za-z]+", k) and k != "auth" and "\x01" not in v for k, v in pairs):
        raise SecurityConfigError(
            "the name of an OAuth extension has letters only, and is not auth"
        )
    return tuple(pairs)


def _fields(given: Mapping[str, object], table: Mapping[str, tuple[str, ...]]) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for target, names in table.items():
        values = {name: value for name in names if (value := _text(given, name))}
        if len(set(values.values())) > 1:
            raise SecurityConfigError(f"{' and '.join(values)} are the same setting: give one")
        if values:
            found[target] = next(iter(values.values()))
    return found


def _flag(given: Mapping[str, object], name: str, *, default: bool) -> bool:
    value = given.get(name)
    text = str(default if value is None else value).strip().lower()
    if text not in ("true", "false"):
        raise SecurityConfigError(f"{name}: {text!r} is neither true nor false")
    return text == "true"


def _text(given: Mapping[str, object], name: str) -> str | None:
    value = given.get(name)
    if isinstance(value, list | tuple):
        return ",".join(map(str, value))
    if hasattr(value, "__fspath__"):
        return str(value)
    if value is not None and not isinstance(value, str):
        raise SecurityConfigError(f"{name} must be text, not {type(value).__name__}")
    return value
