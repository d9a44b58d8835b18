"""The Debezium settings that the PostgreSQL and MySQL sources have in common."""

from typing import Final

from barnabas.connect.config import Refused, Setting, Unused
from barnabas.connect.connectors.capture.selection import NAMING, OVERRIDES, key_rules, patterns


def _check_host(name: str) -> None:
    if name.startswith(("/", "@")) or ",/" in name:
        raise ValueError("must be a host name or address")


def choice(name: str, choices: str, doc: str) -> Setting:
    """Declare a setting with fixed values. Spaces separate them, and the first is the default."""
    return Setting(name, "string", choices.split()[0], doc, choices=choices.split())


def lists(*subjects: str) -> list[Setting]:
    """Declare `SUBJECT.include.list` and `SUBJECT.exclude.list` for each subject."""
    return [
        Setting(
            f"{what}.{side}.list",
            "list",
            (),
            f"Regular expressions for the names to {side}. Each must match a whole, qualified "
            "name, and ignores case.",
            check=patterns,
            aliases=(f"{what}.{older}",),
        )
        for what in subjects
        for side, older in (("include", "whitelist"), ("exclude", "blacklist"))
    ]


SHARED: Final = (
    Setting(
        "database.hostname",
        doc="The host name or address of the database server.",
        check=_check_host,
    ),
    Setting("database.password", "password", None, "The password of database.user."),
    Setting(
        "topic.prefix",
        doc="The first part of each topic's name. A table's events go to PREFIX.SCHEMA.TABLE.",
        aliases=("database.server.name",),
    ),
    Setting(
        "topic.delimiter",
        "string",
        ".",
        "The separator between the prefix, the schema and the table in a topic's name.",
    ),
    choice(
        "topic.naming.strategy",
        f"{NAMING.format('Schema')} {NAMING.format('Default')}",
        "How topics are named. DefaultTopicNamingStrategy leaves the schema out of the name.",
    ),
    Setting(
        "message.key.columns",
        "string",
        "",
        "The columns to use as the record key instead of the primary key, written as "
        "SCHEMA.TABLE:COLUMN,COLUMN with ';' between tables. Each name is a regular "
        "expression.",
        check=key_rules,
    ),
    Setting(
        "snapshot.include.collection.list",
        "list",
        (),
        "Regular expressions for SCHEMA.TABLE. If set, the initial snapshot reads only "
        "the captured tables that match.",
        check=patterns,
    ),
    Setting(
        "snapshot.lock.timeout.ms",
        "int",
        10_000,
        "How long the connector waits for a lock on a table.",
    ),
    Setting(
        "signal.data.collection",
        "string",
        None,
        "The signal table, as SCHEMA.TABLE. Each row inserted into it is a signal, such "
        "as a request for an incremental snapshot.",
    ),
    Setting(
        "signal.enabled.channels",
        "list",
        ("source",),
        "Where signals are read from: source is the table in signal.data.collection, and "
        "kafka is the topic in signal.kafka.topic.",
        choices=("source", "kafka"),
    ),
    Setting(
        "signal.kafka.topic",
        "string",
        None,
        "The topic that signals are read from. The default is topic.prefix followed by -signal.",
    ),
    Setting(
        "signal.kafka.bootstrap.servers",
        "string",
        None,
        "The cluster that has the signal topic. Required if signal.enabled.channels has "
        "kafka. Put its credentials in signal.consumer.*.",
    ),
    Setting(
        "incremental.snapshot.chunk.size",
        "int",
        1024,
        "How many rows an incremental snapshot reads at a time.",
        minimum=1,
    ),
    Setting(
        "replace.null.with.default",
        "boolean",
        None,
        "Under Debezium's name, true sends a column's default for NULL. false leaves the defaults "
        "of nullable columns out of the schemas, so that Java's readers keep NULL too.",
    ),
    Setting("tombstones.on.delete", "boolean", True, "Follow each delete with a tombstone."),
    Setting(
        "skip.messages.without.change",
        "boolean",
        False,
        "Drop updates that change no captured column. In PostgreSQL this works only for "
        "tables with REPLICA IDENTITY FULL.",
    ),
    choice("decimal.handling.mode", "precise double string", "How decimal numbers are sent."),
    choice(
        "binary.handling.mode", "bytes base64 base64-url-safe hex", "How binary columns are sent."
    ),
    *(
        choice(
            f"{what}.name.adjustment.mode",
            "none avro avro_unicode",
            f"How {what} names are made valid for Avro. avro replaces invalid characters with "
            "'_', and avro_unicode with an escape such as _u002d.",
        )
        for what in ("schema", "field")
    ),
    Setting(
        "sanitize.field.names",
        "boolean",
        False,
        "An older way to set field.name.adjustment.mode=avro.",
    ),
    *(
        Setting(
            f"{by}.propagate.source.type",
            "list",
            (),
            f"Regular expressions for SCHEMA.TABLE.{by.upper()}. The schema of a matching "
            "column gets its database type, length and scale as parameters.",
            check=patterns,
        )
        for by in ("column", "datatype")
    ),
    choice(
        "event.converting.failure.handling.mode",
        "fail warn skip",
        "What happens to a value that can't be converted. fail makes its row a bad "
        "record. The other modes send null instead, except in a key column.",
    ),
    choice(
        "event.processing.failure.handling.mode",
        "fail warn skip ignore",
        "What happens to a row that can't be converted. fail makes it a bad record. The "
        "other modes log a warning and skip it.",
    ),
    Setting(
        OVERRIDES,
        "list",
        (),
        "Tables, as SCHEMA.TABLE, that the initial snapshot reads with a query of your "
        f"own. Put each query in {OVERRIDES}.SCHEMA.TABLE.",
    ),
    Setting(
        "provide.transaction.metadata",
        "boolean",
        False,
        "Send a BEGIN and an END record for each transaction, and number the events within it.",
    ),
    Setting(
        "topic.transaction",
        "string",
        "transaction",
        "The topic for BEGIN and END records. topic.prefix is put before this name.",
    ),
    Setting(
        "heartbeat.interval.ms",
        "int",
        0,
        "How often a heartbeat record is sent, or 0 for never. Needs output.form=java.",
        minimum=0,
    ),
    Setting(
        "heartbeat.action.query",
        "string",
        None,
        "An SQL statement to run in the database at each heartbeat.",
    ),
    Setting(
        "topic.heartbeat.prefix",
        "string",
        "__debezium-heartbeat",
        "The first part of the heartbeat topic's name. topic.prefix follows it.",
        aliases=("heartbeat.topics.prefix",),
    ),
    Setting(
        "topic.heartbeat.name",
        "string",
        None,
        "The full name of the heartbeat topic. It overrides topic.heartbeat.prefix.",
    ),
    Setting(
        "extended.headers.enabled",
        "boolean",
        True,
        "Add the __debezium.context.* headers to change events. Needs output.form=java.",
    ),
    Setting(
        "max.batch.size",
        "int",
        2048,
        "Limits how many changes or snapshot rows are read in one poll.",
        minimum=1,
    ),
    Setting(
        "gather.ms",
        "long",
        200,
        "The time between polls under steady traffic, up to 1000. It saves processor time.",
        minimum=0,
        maximum=1000,
        aliases=("poll.pause.max.ms",),
    ),
    *lists("table", "column"),
    Setting(
        "column.clear.list",
        "list",
        (),
        "Regular expressions for SCHEMA.TABLE.COLUMN. These columns are sent although they are "
        "renamed or copied from a masked or excluded column. A masked or excluded key "
        "column that is named here is sent in keys. In values, it overrides no mask or list.",
        check=patterns,
    ),
)
ACCEPTED: Final = ("column.mask.*", "column.truncate.*", "signal.consumer.*", f"{OVERRIDES}.*")
SHARED_UNUSED: Final = (
    Unused(
        """
        connection.validation.timeout.ms custom.sanitize.pattern database.query.timeout.ms
        database.tcpKeepAlive executor.shutdown.timeout.ms guardrail.* internal.*
        incremental.snapshot.allow.schema.changes incremental.snapshot.watermarking.strategy
        legacy.snapshot.max.threads max.queue.size* memory.management.* poll.interval.ms
        query.fetch.size read.only signal.emit.* signal.poll.interval.ms snapshot.delay.ms
        snapshot.fetch.size snapshot.isolation.mode snapshot.max.threads*
        snapshot.tables.order.by.row.count streaming.delay.ms topic.cache.size
        """
    ),
    Unused("errors.max.retries retriable.restart.*", "errors.restart.* sets the restarts."),
    Unused(
        "custom.metric.tags statistics.metrics.enabled openlineage.* notification.*",
        "The worker has its log and /metrics.",
    ),
    Unused(
        "signal.kafka.* signal.file", "Signals come from a table, or from a topic without a group."
    ),
)
NO_JAVA: Final = "Java classes can't be loaded; use a transform."
SHARED_REFUSED: Final = (
    Refused("snapshot.query.mode", unless=["select_all"]),
    Refused("snapshot.*.custom.name converters post.processors", NO_JAVA),
    Refused("snapshot.mode.configuration.based.*", "Choose a snapshot.mode.", unless=["false"]),
    Refused(
        "transaction.metadata.factory",
        NO_JAVA,
        unless=["io.debezium.pipeline.txmetadata.DefaultTransactionMetadataFactory"],
    ),
    Refused(
        "unavailable.value.placeholder toasted.value.placeholder",
        "The sinks recognise only the default placeholder.",
        unless=["__debezium_unavailable_value"],
    ),
    Refused("notification.enabled.channels", "Progress is in the worker's log.", unless=["log"]),
    Refused("truncate.handling.mode", "Remove it to send TRUNCATEs.", unless=["skip"]),
    Refused("driver.*"),
)
