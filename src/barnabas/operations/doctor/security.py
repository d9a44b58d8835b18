"""Checks whether listeners have logins, encryption and ACLs, and when certificates expire."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from barnabas.client.admin.cluster import BrokerDescription
from barnabas.client.admin.configs import ConfigEntry
from barnabas.client.cluster import Cluster
from barnabas.client.connection import Connection
from barnabas.operations.doctor.findings import Finding, error, ok, warning
from barnabas.security.settings import DAY_MS, WARN_DAYS
from barnabas.wire.addresses import format_address, is_loopback

AREA: Final = "security"


async def look_at_security(
    cluster: Cluster,
    brokers: Sequence[BrokerDescription],
    configs: Mapping[int, Sequence[ConfigEntry]],
) -> list[Finding]:
    """Check, on each of `brokers`, the listener that this client uses.

    With TLS, this connects to each broker to get its certificate.
    """
    tls, sasl = cluster.config.security.tls, cluster.config.security.sasl
    protocol = ("SASL_" if sasl else "") + ("SSL" if tls else "PLAINTEXT")
    login = bool(sasl or (tls and (tls.keystore_location or tls.key_location or tls.key_pem)))
    findings: list[Finding] = []
    for broker in brokers:
        where = f"broker {broker.id} at {format_address(broker.host, broker.port)}"
        if not is_loopback(broker.host):
            open_ = any(
                e.name == "authorizer.class.name" and not e.value
                for e in configs.get(broker.id, ())
            )
            findings += judge_exposure(where, protocol, login, not open_)
        if tls is not None:
            from ssl import DER_cert_to_PEM_cert

            from barnabas.host.credentials.certificates import expiries

            connection = await Connection.open(
                cluster.ports, cluster.config, broker.host, broker.port
            )
            connection.close()
            ((subject, end_ms),) = expiries(
                DER_cert_to_PEM_cert(connection.peer_certificate or b"")
            )
            findings.append(
                judge_certificate(where, subject, end_ms - cluster.ports.clock.wall_ms())
            )
    return findings


def judge_exposure(
    listener: str, protocol: str, login: bool, authorizer: bool
) -> Iterator[Finding]:
    """Check that a listener that other machines can reach has logins, encryption and ACLs."""
    if not login:
        yield warning(
            AREA,
            f"{listener}: anyone who reaches it can use it without a login.",
            "Start with --secure, set up SASL_SSL (docs/security.md), or bind it to localhost.",
        )
    elif protocol == "SASL_PLAINTEXT":
        yield warning(AREA, f"{listener}: logins and records are not encrypted.", "Use SASL_SSL.")
    elif not authorizer:
        yield warning(
            AREA,
            f"{listener}: every user who logs in may do everything.",
            "Set authorizer.class.name and super.users, then add ACLs.",
        )
    else:
        yield ok(AREA, f"{listener}: encrypted, with logins and ACLs")


def judge_certificate(where: str, subject: str, left_ms: int) -> Finding:
    """Check a certificate that expires in `left_ms`."""
    text, fix = (
        f"{where}: the certificate {subject}",
        "Replace the key store; the node reloads it without a restart.",
    )
    if left_ms <= 0:
        return error(AREA, f"{text} has expired.", fix)
    if left_ms < WARN_DAYS * DAY_MS:
        return warning(AREA, f"{text} expires in {left_ms // DAY_MS} days.", fix)
    return ok(AREA, f"{text} is valid for {left_ms // DAY_MS} more days")
