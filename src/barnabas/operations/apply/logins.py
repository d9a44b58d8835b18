"""Gives an application's logins to the cluster's plan, to programs and to connectors."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from barnabas.client.admin.acls import AclBinding
from barnabas.host.credentials.keystores import trusted_pem
from barnabas.operations.apply.spec import Spec, User
from barnabas.security.errors import SecurityConfigError
from barnabas.security.jaas import parse_jaas
from barnabas.security.registry_settings import PREFIX, URL
from barnabas.security.scram import MECHANISMS
from barnabas.security.settings import JAAS, TlsSettings, client_security, tls_settings
from barnabas.web.logins import Login

MECHANISM: Final = "SCRAM-SHA-512"


def grant(
    spec: Spec, rights: Mapping[str, set[AclBinding]], passwords: Mapping[str, str | None]
) -> None:
    """Add the logins to `spec`, which then lists all of their ACLs. So its plan revokes any other.

    A login without a password keeps the one that it has.
    """
    for login, acls in rights.items():
        spec.logins.add(login)
        spec.users.setdefault(login, User(passwords.get(login), (), None))
        spec.acls |= acls


def mechanism_for(admin: Mapping[str, object]) -> str:
    """The administrator's kind of SCRAM, which the listener is known to have, or else the usual."""
    sasl = client_security(admin).sasl
    return sasl.mechanism if sasl and sasl.mechanism in MECHANISMS else MECHANISM


def client_file(admin: Mapping[str, object], login: str, password: str | None) -> dict[str, str]:
    """Return a program's settings, for the cluster that the settings `admin` reach.

    Only addresses and trusted certificates are taken from `admin`, so none of its credentials can
    get there. The certificates are included, so that the file works on any machine.
    """
    tls, has_logins = client_security(admin).tls, client_security(admin).sasl is not None
    settings = {"bootstrap.servers": str(admin["bootstrap.servers"])}
    if tls or has_logins:
        settings["security.protocol"] = str(admin["security.protocol"]).upper()
    if has_logins and password:
        settings |= _login(login, password, mechanism_for(admin))
    if tls:
        settings |= _trust(tls, "")
    if url := admin.get(URL):
        # A URL may hold a login, as https://USER:PASSWORD@HOST.
        urls = (each.strip().partition("://") for each in str(url).split(","))
        settings[URL] = ",".join(f"{scheme}://{at.rpartition('@')[2]}" for scheme, _, at in urls)
        own = {k.removeprefix(PREFIX): v for k, v in admin.items() if k.startswith(f"{PREFIX}ssl.")}
        settings |= _trust(tls_settings(own), PREFIX)
        if JAAS in settings:
            settings["basic.auth.credentials.source"] = "SASL_INHERIT"
    return settings


def _trust(tls: TlsSettings, prefix: str) -> dict[str, str]:
    found = {} if tls.check_hostname else {"ssl.endpoint.identification.algorithm": ""}
    if not tls.verify:
        found["enable.ssl.certificate.verification"] = "false"
    elif pem := trusted_pem(tls):
        found |= {"ssl.truststore.type": "PEM", "ssl.truststore.certificates": pem}
    elif tls.truststore_location:  # It is a folder.
        found["ssl.truststore.location"] = tls.truststore_location
    return {prefix + name: value for name, value in found.items()}


def with_login(
    config: Mapping[str, str], login: str, password: str, mechanism: str = MECHANISM
) -> dict[str, str]:
    """Return a connector's config, in which all of its clients use this login."""
    settings = _login(login, password, mechanism).items()
    roles = ("admin", "consumer", "producer")
    return {**config, **{f"{role}.override.{k}": v for role in roles for k, v in settings}}


def _login(login: str, password: str, mechanism: str) -> dict[str, str]:
    return {k: str(v) for k, v in Login(login, password, mechanism).applied_to({}).items()}


def login_in(settings: Mapping[str, str], prefix: str = "") -> tuple[str | None, str | None]:
    """The user and password that `client_file` or `with_login` has put into these settings."""
    with suppress(SecurityConfigError):
        options = parse_jaas(settings.get(prefix + JAAS, "")).options
        return options.get("username"), options.get("password")
    return None, None
