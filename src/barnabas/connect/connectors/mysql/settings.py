"""Debezium's settings for MySQL and MariaDB: the supported, ignored and refused ones."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from barnabas.connect.config import JAVA, Config, Refused, Setting, Unused
from barnabas.connect.connectors.capture.selection import Pattern, patterns
from barnabas.connect.connectors.capture.settings import (
    NO_JAVA,
    SHARED,
    SHARED_REFUSED,
    SHARED_UNUSED,
    choice,
    lists,
)
from barnabas.connect.connectors.capture.source import CaptureSource
from barnabas.connect.errors import ConfigError
from barnabas.connect.patterns import topic_name

SYSTEM_DATABASES: Final = ("mysql", "sys", "performance_schema", "information_schema")
SSL_MODES: Final = {
    **dict.fromkeys(("disabled", "disable"), "disable"),
    "preferred": "prefer",
    **dict.fromkeys(("required", "trust"), "require"),
    **dict.fromkeys(("verify_ca", "verify-ca"), "verify-ca"),
    **dict.fromkeys(("verify_identity", "verify-full"), "verify-full"),
}
"""Maps the TLS modes of MySQL's and MariaDB's drivers to libpq's names, which the code uses."""

ZERO_DATES: Final = "zero.date.handling.mode"
CASCADES: Final = "cascade.handling.mode"
SETTINGS: Final = (
    *SHARED,
    Setting("database.port", "int", 3306, "The server's port."),
    Setting(
        "database.user",
        doc="The user to connect as. It needs SELECT, REPLICATION SLAVE and REPLICATION CLIENT.",
    ),
    Setting(
        "database.server.id",
        "long",
        None,
        "The server id with which the connector reads the log. No replica or other "
        "connector may have the same id. If unset, it is derived from topic.prefix.",
        minimum=1,
        maximum=2**32 - 1,
    ),
    Setting(
        "database.ssl.mode",
        "string",
        None,
        "Whether to use TLS and verify the server. The default is preferred, or required "
        "if a key store or trust store is set.",
        choices=tuple(SSL_MODES),
        aliases=("database.sslMode",),
    ),
    *(
        Setting(
            f"database.{name}",
            "boolean",
            None,
            "An older TLS setting. It applies only if database.ssl.mode is unset.",
        )
        for name in ("useSSL", "requireSSL", "verifyServerCertificate")
    ),
    Setting(
        "database.ssl.truststore",
        "path",
        None,
        "A file with the certificate authorities to trust, as JKS, PKCS #12 or PEM.",
        aliases=("database.sslrootcert",),
    ),
    Setting("database.ssl.keystore", "path", None, "A file with the client's key and certificate."),
    *(
        Setting(
            f"database.ssl.{store}.password",
            "password",
            None,
            f"The password of database.ssl.{store}.",
        )
        for store in ("truststore", "keystore")
    ),
    Setting(
        "database.initial.statements",
        "string",
        "",
        "SQL statements to run on each new connection, separated by ';'. Write ';;' for a "
        "semicolon inside a statement.",
    ),
    Setting(
        "connect.timeout.ms",
        "int",
        30_000,
        "How long to wait for a connection to the server.",
        minimum=1,
    ),
    Setting(
        "output.form",
        "string",
        JAVA,
        "The records always have Debezium's notation. Setting java also allows Debezium's losses.",
        choices=(JAVA,),
    ),
    *lists("database"),
    Setting(
        "table.ignore.builtin",
        "boolean",
        True,
        "Leave out the server's own databases, such as mysql and sys.",
    ),
    choice(
        "snapshot.mode",
        "initial initial_only always when_needed no_data schema_only never recovery "
        "schema_only_recovery",
        "When a snapshot is taken. initial takes one at the first start, and always at "
        "every start. when_needed also takes one after a gap in the log. initial_only "
        "takes one and does not stream. The other modes read no rows: no_data and "
        "schema_only start at the end of the log, never starts at the oldest log file, "
        "and the recovery modes need a stored offset.",
    ),
    choice(
        "snapshot.locking.mode",
        "minimal extended none minimal_percona minimal_percona_no_table_locks",
        "How long a snapshot blocks writes. The minimal modes block them while it begins, "
        "and only on MySQL. extended blocks them until it ends, and none takes no lock.",
    ),
    Setting(
        "snapshot.on.schema.change",
        "boolean",
        True,
        "Send the rows of a newly listed table, and send a table's rows again after DDL that "
        "alters them without an event. With false, the connector warns instead.",
        lossy_default=False,
    ),
    Setting(
        ZERO_DATES,
        default="fail",
        doc="What happens to the date 0000-00-00. fail makes its row a bad record. null sends "
        "null, or in a NOT NULL column its default or 1970.",
        choices=("fail", "null"),
        lossy_default="null",
    ),
    Setting(
        CASCADES,
        default="fail",
        doc="What happens if a captured table has a cascading foreign key whose changes the server "
        "does not log. With warn, the task goes on without those changes.",
        choices=("fail", "warn"),
        lossy_default="warn",
    ),
    Setting(
        "include.schema.changes",
        "boolean",
        True,
        "Send DDL statements to the topic whose name is the value of topic.prefix.",
    ),
    *(
        Setting(
            f"schema.history.internal.store.only.captured.{what}.ddl",
            "boolean",
            False,
            f"Send only the DDL of captured {what}.",
            aliases=tuple(
                f"database.history.store.only.{x}.{what}.ddl" for x in ("captured", "monitored")
            ),
        )
        for what in ("tables", "databases")
    ),
    Setting(
        "include.schema.comments", "boolean", False, "Send the comments of tables and columns."
    ),
    Setting(
        "include.query",
        "boolean",
        False,
        "Put the SQL statement that made a change in source.query, if the server logs it.",
    ),
    Setting(
        "skipped.operations",
        "list",
        (),
        "The operations that are not sent: c (insert), u (update), d (delete) or t (TRUNCATE).",
        choices=(*"cudt", "none"),
        lossy_default=("t",),
    ),
    choice(
        "time.precision.mode",
        "adaptive_time_microseconds connect",
        "How dates and times are sent. connect uses Connect's logical types, which hold "
        "only milliseconds.",
    ),
    choice(
        "bigint.unsigned.handling.mode",
        "long precise",
        "How BIGINT UNSIGNED is sent. long sends an int64, which can't hold the largest "
        "values. precise sends a Decimal.",
    ),
    Setting(
        "converters",
        "list",
        (),
        "The aliases of custom converters. Each needs ALIAS.type, and the only supported "
        "type is Debezium's TinyIntOneToBooleanConverter.",
    ),
    Setting(
        "status.update.interval.ms",
        "int",
        10_000,
        "How often the offset advances while no captured table changes.",
        minimum=1,
    ),
)
CONVERTER_KEYS: Final = ("*.type", "*.selector", "*.length.checker")
UNUSED: Final = (
    *SHARED_UNUSED,
    Unused(
        """
        binlog.* connect.keep.alive* use.nongraceful.disconnect min.row.count.to.stream.results
        database.jdbc.driver database.protocol connector.adapter database.allowPublicKeyRetrieval
        database.characterEncoding database.useUnicode database.autoReconnect database.*Timeout
        database.server.id.offset gtid.source.filter.dml.events gtid.new.channel.position
        """
    ),
    Unused(
        "schema.history.* database.history* resolve.create.table.like.schema snapshot.new.tables",
        "There is no history: the log describes its tables.",
    ),
    Unused(
        "database.connectionTimeZone database.serverTimezone database.timezone "
        "database.forceConnectionTimeZoneToSession",
        "A TIMESTAMP is read in UTC, whatever the server's zone.",
    ),
    Unused(
        "event.deserialization.failure.handling.mode inconsistent.schema.handling.mode",
        "An event that can't be decoded always stops the task.",
    ),
    Unused("enable.time.adjuster", "Years are sent as they are stored."),
    Unused(
        "database.dbname schema.*list plugin.name slot.* publication.*",
        "Debezium uses it for other databases only.",
    ),
)
REFUSED: Final = (
    *SHARED_REFUSED,
    Refused(
        "sourceinfo.struct.maker",
        NO_JAVA,
        unless=[
            "io.debezium.connector.mysql.MySqlSourceInfoStructMaker",
            "io.debezium.connector.mariadb.MariaDbSourceInfoStructMaker",
        ],
    ),
    Refused("gtid.source.includes gtid.source.excludes", "Transactions of all sources are read."),
    Refused("gtid.ignore.on.recovery", "Remove gtids from the offset.", unless=["false"]),
)


class SourceBase(CaptureSource):
    """The part of `MySqlSource` that needs no driver."""

    settings = SETTINGS
    only_form = JAVA

    @classmethod
    def topics_written(cls, config: Config) -> Sequence[str]:
        """See `Source`."""
        changes = [topic_name(config["topic.prefix"])] * config.get("include.schema.changes", True)
        return [*super().topics_written(config), *changes]


class BooleanRule(NamedTuple):
    """The configuration of one TinyIntOneToBooleanConverter, which sends TINYINT as boolean.

    An empty `selector` matches all columns. With `only_width_one`, only TINYINT(1) is converted.
    """

    selector: list[Pattern]
    only_width_one: bool


def boolean_rules(config: Config) -> list[BooleanRule]:
    """Parse the `converters` setting. Raises `ConfigError` for any other kind of converter."""
    rules = []
    for alias in config["converters"]:
        own = config.prefixed(f"{alias}.")
        if not own.get("type", "").strip().endswith(".converters.TinyIntOneToBooleanConverter"):
            raise ConfigError(
                f"{alias}.type", f"supports only TinyIntOneToBooleanConverter. {NO_JAVA}"
            )
        try:
            selector = patterns(own.get("selector", "").split(","))
        except ValueError as error:
            raise ConfigError(f"{alias}.selector", str(error)) from None
        rules.append(BooleanRule(selector, own.get("length.checker", "").lower() != "false"))
    return rules
