"""Lists the configs that a node implements, and the reason why each other one has no effect."""

from collections.abc import Mapping
from typing import Final

from barnabas.server.config import descriptions

WORKS: Final = frozenset(descriptions.BROKER)
"""The broker configs that are fully supported."""

_ONE_LOOP = "a node runs on one event loop, and has no such thread pool or queue."
_BETWEEN_NODES = "the timeouts between nodes are fixed: 10 s to connect, and 30 s for a request."
_NO_WARMUP = "no warm-up tasks are assigned, as in Apache Kafka."
_TIERED = (
    "tiered storage is built in: it has no plugins, and its threads and its cache have fixed sizes."
)
_COPY_LAG = "a segment is uploaded as soon as it is closed."
_RATE_WINDOW = "the rate is always averaged over 11 s."
_SECURITY = "it tunes a part of Java's security classes that has no counterpart here."
_BY_CONTENT = "the type of a key store or trust store is detected from its content."
_METRICS = "metrics are counted from the start of the node; the scraper computes rates."
_KERNEL = "the kernel sizes socket buffers better than a fixed number."
_INTERNAL = "internal to Apache Kafka."

# Rows of (pattern, reason). A pattern is an exact name, or a prefix that ends in a dot. The first
# match wins.
_NO_EFFECT: Final = (
    (
        "log.dir.failure.timeout.ms",
        "a broker keeps reporting a failed directory until a controller acknowledges it.",
    ),
    (
        "remote.log.manager.task.retry.",
        "a failed task is retried after remote.log.manager.task.interval.ms.",
    ),
    ("remote.log.manager.copy.quota.", _RATE_WINDOW),
    ("remote.log.manager.fetch.quota.", _RATE_WINDOW),
    ("log.remote.copy.lag.", _COPY_LAG),
    ("remote.", _TIERED),
    (
        "follower.fetch.last.tiered.offset.enable",
        "a new replica copies everything that its leader has on local disk.",
    ),
    (
        "group.coordinator.append.linger.ms",
        "records from one iteration of the event loop are already written together.",
    ),
    ("group.coordinator.cached.buffer.max.bytes", "no buffer is kept from one batch to the next."),
    ("group.coordinator.background.threads", _ONE_LOOP),
    ("group.coordinator.threads", _ONE_LOOP),
    ("group.share.assignors", "share groups always use the simple assignor."),
    (
        "group.share.initialize.retry.interval.ms",
        "a failed initialisation is retried at the next heartbeat.",
    ),
    ("group.share.persister.class.name", "share state is always kept by the share coordinator."),
    ("group.streams.assignors", "streams groups always use the sticky assignor."),
    ("group.streams.max.warmup.replicas", _NO_WARMUP),
    ("group.streams.num.warmup.replicas", _NO_WARMUP),
    ("group.streams.topology.description.plugin.class", "topology descriptions are not stored."),
    ("group.", _ONE_LOOP),
    ("offsets.load.buffer.size", "offsets are always read in chunks of 256 KiB."),
    (
        "share.coordinator.append.linger.ms",
        "records from one iteration of the event loop are already written together.",
    ),
    ("share.coordinator.cached.buffer.max.bytes", "no buffer is kept from one batch to the next."),
    ("share.coordinator.load.buffer.size", "share state is always read in chunks of 256 KiB."),
    ("share.", _ONE_LOOP),
    (
        "transaction.state.log.load.buffer.size",
        "transactions are always read in chunks of 256 KiB.",
    ),
    (
        "transaction.two.phase.commit.enable",
        "the API version for two-phase commit (KIP-939) is unstable.",
    ),
    (
        "alter.log.dirs.replication.quota.window.",
        "a move between directories is throttled chunk by chunk.",
    ),
    ("metadata.max.idle.interval.ms", "an idle controller writes no records."),
    ("ssl.keystore.type", _BY_CONTENT),
    ("ssl.truststore.type", _BY_CONTENT),
    ("ssl.", _SECURITY),
    ("sasl.kerberos.", "the node does not support Kerberos."),
    ("sasl.", _SECURITY),
    ("security.providers", _SECURITY),
    ("metrics.", _METRICS),
    ("kafka.metrics.", _METRICS),
    ("telemetry.max.bytes", "client metrics are not collected yet."),
    ("socket.send.buffer.bytes", _KERNEL),
    ("socket.receive.buffer.bytes", _KERNEL),
    ("socket.connection.setup.", _BETWEEN_NODES),
    ("num.", _ONE_LOOP),
    ("background.threads", _ONE_LOOP),
    ("queued.", "each connection has its own limit on the bytes of pending requests."),
    ("fetch.purgatory.", _ONE_LOOP),
    ("producer.purgatory.", _ONE_LOOP),
    ("delete.records.purgatory.", _ONE_LOOP),
    ("replica.socket.receive.buffer.bytes", _KERNEL),
    (
        "controller.quorum.append.linger.ms",
        "records that arrive during a sync of the metadata log share the next sync.",
    ),
    ("controller.socket.timeout.ms", _BETWEEN_NODES),
    ("controller.performance.", _INTERNAL),
    (
        "initial.broker.registration.timeout.ms",
        "a node waits for its controllers without a time limit, and logs that it is waiting.",
    ),
    ("request.timeout.ms", _BETWEEN_NODES),
    (
        "early.start.listeners",
        "controller listeners always open first, the others once the node is ready.",
    ),
    ("server.max.startup.time.ms", "startup has no time limit."),
    ("internal.", _INTERNAL),
)

# Configs of older Kafka releases that still appear in files, with the release that removed each.
_REMOVED: Final = (
    ("zookeeper.", "4.0"),
    ("password.encoder.", "4.0"),
    ("inter.broker.protocol.version", "4.0"),
    ("log.message.format.version", "4.0"),
    ("log.message.downconversion.enable", "4.0"),
    ("log.message.timestamp.difference.max.ms", "4.0"),
    ("control.plane.listener.name", "4.0"),
    ("broker.id.generation.enable", "4.0"),
    ("reserved.broker.max.id", "4.0"),
    ("controlled.shutdown.max.retries", "4.0"),
    ("controlled.shutdown.retry.backoff.ms", "4.0"),
    ("offsets.commit.required.acks", "4.0"),
    ("delegation.token.master.key", "4.0"),
    ("auto.include.jmx.reporter", "4.0"),
    ("group.coordinator.new.enable", "4.0"),
    ("eligible.leader.replicas.enable", "4.1"),
    ("group.share.enable", "4.3"),
)

# Names that are not in Kafka's broker config definitions, but are not reported as unknown. Other
# parts of Kafka read them, or plug-ins do. This covers only a plug-in's settings: the config that
# names its class, such as `config.providers` itself, is judged on its own.
_PLUGIN: Final = (
    "super.users",
    "allow.everyone.if.no.acl.found",
    "config.providers.",
    "rsm.config.",
    "rlmm.config.",
    "listener.name.",
)


TOPIC: Final[Mapping[str, tuple[str, str]]] = {
    "preallocate": ("no effect", "segments are not preallocated."),
    "remote.copy.lag.bytes": ("no effect", _COPY_LAG),
    "remote.copy.lag.ms": ("no effect", _COPY_LAG),
}
"""The (status, reason) of each topic config that is not fully supported. All others work."""


def _matches(name: str, pattern: str) -> bool:
    return name == pattern or (pattern.endswith(".") and name.startswith(pattern))


def no_effect_reason(name: str) -> str:
    """Why a known broker config that is not in `WORKS` has no effect.

    Raises:
        KeyError: the table has no reason for it.
    """
    for pattern, reason in _NO_EFFECT:
        if _matches(name, pattern):
            return reason
    raise KeyError(name)


def removed_in(name: str) -> str | None:
    """The Kafka release that removed the broker config `name`; None if none did."""
    return next((release for pattern, release in _REMOVED if _matches(name, pattern)), None)


def belongs_to_plugin(name: str) -> bool:
    """Whether `name` is a setting of a plug-in, rather than one of Kafka's broker configs."""
    return any(_matches(name, pattern) for pattern in _PLUGIN)
