"""Debezium's settings for PostgreSQL: the supported, the ignored and the refused ones."""

import re
from collections.abc import Sequence
from typing import Final

from barnabas.connect import forms
from barnabas.connect.config import Config, Refused, Setting, Unused
from barnabas.connect.connectors.capture.selection import Pattern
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


def identity_rules(entries: Sequence[str]) -> list[tuple[Pattern, str, str]]:
    """Parse `replica.identity.autoset.values`. Raises `ValueError`.

    Each `TABLE:IDENTITY` entry gives a table pattern, a keyword such as FULL, and an index name
    that is empty unless the keyword is INDEX.
    """
    rules = []
    for entry in entries:
        found = re.fullmatch(r"(?i)(.+):\s*(?:(DEFAULT|FULL|NOTHING)|INDEX\s+(\S+))", entry)
        if found is None:
            raise ValueError("write each as schema.table:FULL, :DEFAULT, :NOTHING or :INDEX name")
        rules.append((Pattern(found[1]), (found[2] or "INDEX").upper(), found[3] or ""))
    return rules


def _check_slot(name: str) -> None:
    if not re.fullmatch(r"[a-z0-9_]{1,63}", name):
        raise ValueError("may have only lower-case letters, digits and '_'")


SETTINGS: Final = forms.Capture.settings(
    *SHARED,
    Setting("database.port", "int", 5432, "The server's port."),
    Setting("database.user", doc="The user to connect as. It needs the REPLICATION attribute."),
    Setting("database.dbname", doc="The database to capture."),
    choice(
        "database.sslmode",
        "prefer disable allow require verify-ca verify-full",
        "Whether to use TLS and verify the server, as with libpq's sslmode.",
    ),
    *(
        Setting(f"database.{name}", "path", None, f"The file for libpq's {name} parameter.")
        for name in ("sslrootcert", "sslcert", "sslkey")
    ),
    Setting("database.sslpassword", "password", None, "The password of database.sslkey."),
    choice(
        "plugin.name",
        "pgoutput decoderbufs wal2json wal2json_streaming wal2json_rds wal2json_rds_streaming",
        "The log is always read with pgoutput, which gives the same events.",
    ),
    Setting(
        "slot.name",
        "string",
        "debezium",
        "The name of the replication slot. Each connector needs a slot of its own.",
        check=_check_slot,
    ),
    Setting(
        "slot.drop.on.stop",
        "boolean",
        False,
        "Drop the slot whenever the task stops. Use it only in tests, because changes made "
        "while the task is stopped are not streamed.",
    ),
    choice(
        "offset.mismatch.strategy",
        "trust_offset trust_slot trust_greater_lsn no_validation",
        "What happens if the slot is ahead of the stored offset. trust_offset treats that as "
        "a gap in the log. The other values continue from the slot, and skip the changes in "
        "between.",
    ),
    Setting(
        "publication.name", "string", "dbz_publication", "The name of the publication to read."
    ),
    choice(
        "publication.autocreate.mode",
        "all_tables filtered no_tables disabled",
        "Which tables are published if the connector creates the publication. filtered also "
        "adds matching tables later, and disabled creates no publication. If this is unset "
        "and table.include.list only names existing tables, the mode is filtered.",
    ),
    Setting(
        "publish.via.partition.root",
        "boolean",
        False,
        "Send the changes of a partition under the name of its partitioned table.",
    ),
    *lists("schema", "message.prefix"),
    choice(
        "snapshot.mode",
        "initial initial_only always when_needed no_data never exported schema_only",
        "When a snapshot is taken. initial and exported take one at the first start, and "
        "always at every start. when_needed also takes one after a gap in the log. "
        "initial_only takes one and does not stream. no_data, never and schema_only take "
        "none.",
    ),
    Setting(
        "snapshot.on.schema.change",
        "boolean",
        True,
        "Send a table's rows again after a schema change that alters them without an event, "
        "such as a new column with a default.",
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
        "adaptive adaptive_time_microseconds connect microseconds nanoseconds isostring",
        "How dates and times are sent. connect uses Connect's logical types, which hold only "
        "milliseconds. microseconds, nanoseconds and isostring need output.form=java.",
    ),
    Setting(
        "interval.handling.mode",
        "string",
        None,
        "How intervals are sent. string is exact. numeric sends microseconds, and "
        "approximates months. If unset, microseconds are sent, and an interval with months is "
        "a bad record.",
        choices=("numeric", "string"),
        lossy_default="numeric",
    ),
    choice(
        "array.handling.mode",
        "array string",
        "How arrays are sent. array supports one dimension. string sends PostgreSQL's text "
        "for the array, with any number of dimensions.",
    ),
    choice("hstore.handling.mode", "json map", "How HSTORE is sent with output.form=java."),
    Setting(
        "money.fraction.digits",
        "int",
        2,
        "The number of decimal places of MONEY values. Needs output.form=java.",
        minimum=0,
        maximum=9,
    ),
    Setting(
        "include.unknown.datatypes",
        "boolean",
        True,
        "Send columns whose type has no mapping, instead of leaving them out. false needs "
        "output.form=java.",
        lossy_default=False,
    ),
    Setting(
        "replica.identity.autoset.values",
        "list",
        (),
        "Replica identities to set at each start. An entry is SCHEMA.TABLE:IDENTITY, where "
        "IDENTITY is FULL, DEFAULT, NOTHING, or INDEX and an index's name.",
        check=identity_rules,
    ),
    Setting(
        "status.update.interval.ms",
        "int",
        10_000,
        "How often the offset and the slot advance while no captured table changes.",
        minimum=1,
    ),
)
_ONLY_JAVA: Final = {
    "time.precision.mode": ("microseconds", "nanoseconds", "isostring"),
    "include.unknown.datatypes": (False,),
    "hstore.handling.mode": ("json", "map"),
    "money.fraction.digits": range(10),
}
UNUSED_WITHOUT_JAVA: Final = ("heartbeat.*", "topic.heartbeat.*", "extended.*", "message.prefix.*")
"""Settings for records that only `output.form=java` sends. The other form logs them as unused."""


def check_form(config: Config) -> None:
    """Raise `ConfigError` if a setting's value needs `output.form=java` and that is not set."""
    for name, values in _ONLY_JAVA.items():
        if (
            not forms.Capture(config).debezium_types
            and name in config.raw
            and config[name] in values
        ):
            raise ConfigError(name, "needs output.form=java, which has Debezium's types")


UNUSED: Final = (
    *SHARED_UNUSED,
    Unused("lsn.flush.timeout.* schema.refresh.mode snapshot.locking.mode table.ignore.builtin"),
    Unused("slot.max.retries slot.retry.delay.ms", "errors.restart.* sets the restarts."),
    Unused(
        "database.*list database.history* database.server.id schema.history.* "
        "include.schema.* include.query database.allowPublicKeyRetrieval",
        "Debezium uses it for other databases only.",
    ),
    Unused("xmin.fetch.interval.ms", "source.xmin is always null."),
)
REFUSED: Final = (
    *SHARED_REFUSED,
    Refused("database.sslfactory", NO_JAVA),
    Refused(
        "sourceinfo.struct.maker",
        NO_JAVA,
        unless=["io.debezium.connector.postgresql.PostgresSourceInfoStructMaker"],
    ),
    Refused("slot.failover", "Create the slot yourself, with failover.", unless=["false"]),
    Refused("flush.lsn.source", "The slot follows the stored offset.", unless=["true"]),
    Refused(
        "lsn.flush.mode",
        "The slot follows the stored offset.",
        unless=["connector", "connector_and_driver"],
    ),
    Refused("database.initial.statements", "Use ALTER ROLE ... SET."),
    Refused("slot.stream.params"),
)


def message_topic(config: Config) -> str:
    """Return the topic for messages that were written with `pg_logical_emit_message`."""
    return f"{config['topic.prefix']}.message"


class SourceBase(CaptureSource):
    """The part of `PostgresSource` that needs no driver."""

    settings = SETTINGS

    @classmethod
    def topics_written(cls, config: Config) -> Sequence[str]:
        """See `Source`."""
        messages = [message_topic(config)] if forms.Capture(config).heartbeats_and_messages else []
        return [*super().topics_written(config), *messages]
