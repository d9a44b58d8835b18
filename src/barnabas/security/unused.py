"""Finds security settings that would have no effect, so that none is silently ignored."""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from barnabas.security.jaas import parse_jaas
from barnabas.security.settings import JAAS, SPELLINGS, ClientSecurity, TlsSettings

#: Settings that choose Java's security classes. Each maps to the values that need no warning,
#: because OpenSSL already behaves as they ask.
_JAVA_ONLY: Final = {
    "security.providers": (),
    "ssl.provider": ("sunjsse",),
    "ssl.keymanager.algorithm": ("sunx509", "newsunx509", "pkix"),
    "ssl.trustmanager.algorithm": ("sunx509", "pkix", "sunpkix", "x509", "x.509"),
    "ssl.keystore.type": ("jks", "pkcs12", "pem"),
    "ssl.truststore.type": ("jks", "pkcs12", "pem"),
}
_TLS_1_3: Final = {
    "TLS_AES_128_GCM_SHA256",
    "TLS_AES_256_GCM_SHA384",
    "TLS_CHACHA20_POLY1305_SHA256",
}
_LOGIN: Final = (JAAS, "oauth_cb", *SPELLINGS["username"], *SPELLINGS["kerberos_principal"])


def no_effect(names: Iterable[str], reason: str) -> Iterator[str]:
    """Yield one message that the settings `names` have no effect, or none if `names` is empty."""
    if listed := sorted(names):
        yield f"{', '.join(listed)} {'has' if len(listed) == 1 else 'have'} no effect: {reason}."


def _is_empty(value: object) -> bool:
    return value is None or (isinstance(value, str | tuple | list) and not value)


def unused_by_client(given: Mapping[str, object], security: ClientSecurity) -> Iterator[str]:
    """Yield a message for each group of settings in `given` that `security` does not use."""
    names = [name for name, value in given.items() if not _is_empty(value)]
    protocol = f"security.protocol is {given.get('security.protocol') or 'not set'}"
    if security.tls is None:
        tls = (name for name in names if name.startswith(("ssl.", "enable.ssl.")))
        yield from no_effect(tls, f"{protocol}; TLS needs SSL or SASL_SSL")
    else:
        yield from unused_tls(given, security.tls)
    sasl = [name for name in names if name.startswith("sasl.") or name == "oauth_cb"]
    if security.sasl is None:
        yield from no_effect(sasl, f"{protocol}; a login needs SASL_SSL or SASL_PLAINTEXT")
        return
    mechanism = security.sasl.mechanism
    if mechanism != "OAUTHBEARER":
        oauth = (name for name in sasl if "oauth" in name)
        yield from no_effect(oauth, f"sasl.mechanism is {mechanism}, not OAUTHBEARER")
    else:
        validator = "sasl.oauthbearer.jwt.validator.class"
        if not str(given.get(validator) or "org.apache.kafka.").startswith("org.apache.kafka."):
            yield from no_effect([validator], "a Java class cannot run here")
    if JAAS in names:
        user = parse_jaas(str(given[JAAS])).options.get("username")
        if user not in (None, security.sasl.username) and "sasl.password" in names:
            yield from no_effect([JAAS], "sasl.username names another user, and wins")


def unused_login(layer: Mapping[str, object], settings: Mapping[str, object]) -> str | None:
    """The name of a login setting that a client would ignore, or None.

    `settings` are all of the client's settings, and `layer` is the part of them to check. With
    `security.protocol=SSL`, a client is identified by its certificate, and not by a login.
    """
    if str(settings.get("security.protocol")).strip().upper() != "SSL":
        return None
    return next((name for name in _LOGIN if layer.get(name)), None)


def unused_tls(given: Mapping[str, object], tls: TlsSettings) -> Iterator[str]:
    """Yield a message for each TLS setting that has no effect although TLS is enabled."""
    for name, harmless in _JAVA_ONLY.items():
        if str(given.get(name) or "").strip().lower() not in ("", *harmless):
            yield from no_effect([name], "TLS comes from OpenSSL, with PEM, PKCS12 or JKS files")
    for winner, losers in (
        ("keystore_location", "key_location key_pem certificate_location certificate_pem"),
        ("key_pem", "key_location"),
        ("certificate_pem", "certificate_location"),
        ("truststore_pem", "truststore_location"),
    ):
        if name := next((each for each in SPELLINGS[winner] if given.get(each)), ""):
            beaten = (each for field in losers.split() for each in SPELLINGS[field])
            yield from no_effect(filter(given.get, beaten), f"{name} is set too, and wins")
    suites = _TLS_1_3 & set(re.findall(r"\w+", tls.cipher_suites or ""))
    if suites and suites != _TLS_1_3:
        yield (
            "ssl.cipher.suites cannot choose among the suites of TLS 1.3: "
            f"{', '.join(sorted(_TLS_1_3 - suites))} may be used too."
        )
    if not tls.verify:
        checks = (*SPELLINGS["crl_location"],)
        yield from no_effect(filter(given.get, checks), "certificates are not verified")
