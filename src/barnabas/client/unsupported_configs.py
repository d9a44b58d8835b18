"""Settings of Kafka's Java clients that have no effect here, or are not supported.

These and the supported settings together cover all client settings of Apache Kafka 4.4.0, so an
existing configuration can be reused. A setting is ignored only if ignoring it weakens no guarantee.
Any other is refused, with advice.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple, TypeAlias

from barnabas.security.registry_settings import REGISTRY_NAMES


def _names(stem: str, rest: str) -> frozenset[str]:
    return frozenset(f"{stem}.{name}" for name in rest.split())


SECURITY: Final = (
    _names(
        "ssl",
        "keymanager.algorithm keystore.type provider secure.random.implementation trustmanager.algorithm truststore.type",
    )
    | _names(
        "sasl",
        "kerberos.kinit.cmd kerberos.min.time.before.relogin kerberos.ticket.renew.jitter "
        "kerberos.ticket.renew.window.factor login.connect.timeout.ms login.read.timeout.ms "
        "login.refresh.buffer.seconds login.refresh.min.period.seconds login.refresh.window.factor "
        "login.refresh.window.jitter login.retry.backoff.max.ms login.retry.backoff.ms",
    )
    | _names(
        "sasl.oauthbearer",
        "allow.unverified.audience allow.unverified.issuer "
        "assertion.algorithm assertion.claim.aud assertion.claim.exp.seconds assertion.claim.iss "
        "assertion.claim.jti.include assertion.claim.nbf.seconds assertion.claim.sub "
        "assertion.private.key.passphrase assertion.template.file "
        "clock.skew.seconds expected.audience expected.issuer "
        "jwks.endpoint.refresh.ms jwks.endpoint.retry.backoff.max.ms "
        "jwks.endpoint.retry.backoff.ms jwks.endpoint.url jwt.validator.class "
        "scope.claim.name sub.claim.name",
    )
    | {"security.providers"}
)
"""Ignored security settings: those that tune Java's classes, and those that only brokers read."""
_JAVA: Final = "a Java class can't run here"


class AcceptedValues(NamedTuple):
    """The values with which an unsupported setting can be ignored, and the error text for others.

    An empty value is always accepted.
    """

    values: tuple[str, ...]
    explanation: str


UnsupportedConfigs: TypeAlias = Mapping[str, AcceptedValues | None]
"""Maps each unsupported setting to its accepted values, or to None if any value is ignored."""
ADMIN: Final[UnsupportedConfigs] = {
    **dict.fromkeys(SECURITY),
    **dict.fromkeys(
        _names("sasl.oauthbearer.assertion", "file private.key.file"),
        AcceptedValues((), "the jwt-bearer grant is not supported: get the token in oauth_cb"),
    ),
    "bootstrap.controllers": AcceptedValues(
        (), "controllers are not asked directly yet: give bootstrap.servers"
    ),
    "bootstrap.resolve.timeout.ms": AcceptedValues(
        ("0",), "names have no time limit of their own: leave it out"
    ),
    "client.dns.lookup": AcceptedValues(
        ("use_all_dns_ips",),
        "canonical names are not looked up: leave it out, and name brokers as their certificates do",
    ),
    "config.providers": AcceptedValues(
        (), "is not built: read secrets in Python, and give their values"
    ),
    # The broker closes idle connections, and the client reconnects when it needs to.
    "connections.max.idle.ms": None,
    "enable.metrics.push": None,  # the client has no telemetry for a broker to request
    "metadata.cluster.check.enable": AcceptedValues(
        ("false",), "connections do not name the cluster that they expect: leave it out"
    ),
    # The client rebootstraps as soon as no known node responds.
    "metadata.recovery.rebootstrap.trigger.ms": None,
    "metric.reporters": AcceptedValues(
        ("org.apache.kafka.common.metrics.jmxreporter",), f"{_JAVA}: leave it out"
    ),
    "metrics.num.samples": None,
    "metrics.recording.level": None,
    "metrics.sample.window.ms": None,
    "receive.buffer.bytes": None,  # the kernel sizes both socket buffers automatically
    "send.buffer.bytes": None,
}
_RECORDS: Final[UnsupportedConfigs] = {
    **{name: only for name, only in ADMIN.items() if name != "bootstrap.controllers"},
    "interceptor.classes": AcceptedValues(
        (), f"{_JAVA}: do its work around the calls of the client"
    ),
}
PRODUCER: Final[UnsupportedConfigs] = {
    **_RECORDS,
    "buffer.memory.allocation.strategy": None,  # a batch takes only the memory that it fills
    "client.rack": None,  # only partitioner.rack.aware would use it
    # A topic's metadata is small, and is refreshed when it is old.
    "metadata.max.idle.ms": None,
    "partitioner.availability.timeout.ms": AcceptedValues(
        ("0",), "is not built yet: leave it out; partitions of busy nodes get fewer records anyway"
    ),
    "partitioner.class": AcceptedValues(
        (), f"{_JAVA}: choose one by the setting `partitioner`, or name each record's partition"
    ),
    "partitioner.rack.aware": AcceptedValues(
        ("false",), "is not built yet: leave it out, or name each record's partition"
    ),
    "transaction.two.phase.commit.enable": AcceptedValues(
        ("false",), "transactions that another system decides are not built yet: leave it out"
    ),
}
CONSUMER: Final[UnsupportedConfigs] = {
    **_RECORDS,
    # CRCs are always checked.
    "check.crcs": None,
    "internal.throw.on.fetch.stable.offset.unsupported": None,
    "share.acknowledgement.mode": None,  # only share consumers use these two settings
    "share.acquire.mode": None,
}


PROVIDERS_FILE: Final = (
    REGISTRY_NAMES
    | _names("compression", "type codec")
    | _names("max", "request.size poll.interval.ms")
    | {"acks", "partitioner", "session.timeout.ms"}
)
"""Settings that a client ignores in a config dict if they are meant for another kind of client.

Cloud providers hand out one file for all kinds of clients and for the schema registry.
"""


def settled(given: Mapping[str, object], elsewhere: UnsupportedConfigs) -> dict[str, object]:
    """Return the settings in `given`, without the unsupported ones that `elsewhere` lists.

    Raises `ValueError` if an unsupported setting has a value that cannot be ignored.
    """
    left: dict[str, object] = {}
    for name, value in given.items():
        if name not in elsewhere:
            left[name] = value
            continue
        only = elsewhere[name]
        text = "" if value is None or value in ((), []) else str(value).strip().lower()
        if only is not None and text and text not in only.values:
            raise ValueError(f"{name}={value}: {only.explanation}")
    return left
