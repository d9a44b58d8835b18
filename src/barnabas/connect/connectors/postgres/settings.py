"""Debezium's settings for PostgreSQL: those that work, those that are tuning, and those refused."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from barnabas.connect.config import OUTPUT_FORM, Config, Refused, Setting, Unused
from barnabas.connect.connectors.capture.selection import Pattern
from barnabas.connect.connectors.capture.settings import (
    NO_JAVA,
    SHARED,
    SHARED_REFUSED,
    SHARED_UNUSED,
    choice,
    lists,
)
from barnabas.connect.errors import ConfigError


def identity_rules(entries: Sequence[str]) -> list[tuple[Pattern, str, str]]:
    """TABLE:IDENTITY as the table, the keyword and an index's name. Raises `ValueError`."""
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


SETTINGS: Final = (
    *SHARED,
    Setting("database.port", "int", 5432, "Its port."),
    Setting("database.user", doc="A user with the REPLICATION attribute."),
    Setting("database.dbname", doc="The database."),
    choice(
        "database.sslmode", "prefer disable allow require verify-ca verify-full", "As in libpq."
    ),
    *(
        Setting(f"database.{name}", "path", None, "As in libpq.")
        for name in ("sslrootcert", "sslcert", "sslkey")
    ),
    Setting("database.sslpassword", "password", None, "The password of database.sslkey."),
    OUTPUT_FORM,
    choice(
        "plugin.name",
        "pgoutput decoderbufs wal2json wal2json_streaming wal2json_rds wal2json_rds_streaming",
        "The log is always read with pgoutput, which gives the same events.",
    ),
    Setting("slot.name", "string", "debezium", "The replication slot.", check=_check_slot),
    Setting("slot.drop.on.stop", "boolean", False, "Drop the slot at each stop; for tests."),
    choice(
        "offset.mismatch.strategy",
        "trust_offset trust_slot trust_greater_lsn no_validation",
        "All but trust_offset go on from a slot that is ahead of the offset, and skip changes.",
    ),
    Setting("publication.name", "string", "dbz_publication", "The publication."),
    choice(
        "publication.autocreate.mode",
        "all_tables filtered no_tables disabled",
        "Which tables a new publication has. If this is not set and table.include.list only names "
        "existing tables, it is filtered.",
    ),
    Setting(
        "publish.via.partition.root", "boolean", False, "Send partitions under their table's name."
    ),
    *lists("schema", "message.prefix"),
    choice(
        "snapshot.mode",
        "initial initial_only always when_needed no_data never exported schema_only",
        "When rows are read.",
    ),
    Setting(
        "snapshot.on.schema.change",
        "boolean",
        True,
        "Send a table's rows again after a change that alters them without an event.",
        java_default=False,
    ),
    Setting(
        "skipped.operations",
        "list",
        (),
        "What is not sent.",
        choices=(*"cudt", "none"),
        java_default=("t",),
    ),
    choice(
        "time.precision.mode",
        "adaptive adaptive_time_microseconds connect microseconds nanoseconds isostring",
        "connect uses Connect's types, with milliseconds. The last three need output.form=java.",
    ),
    Setting(
        "interval.handling.mode",
        "string",
        None,
        "string is exact; numeric approximates months. Unset: microseconds, and months are refused.",
        choices=("numeric", "string"),
        java_default="numeric",
    ),
    choice("array.handling.mode", "array string", "string sends an array's text, of any shape."),
    choice("hstore.handling.mode", "json map", "How HSTORE is sent with output.form=java."),
    Setting(
        "money.fraction.digits",
        "int",
        2,
        "MONEY's scale with output.form=java.",
        minimum=0,
        maximum=9,
    ),
    Setting(
        "include.unknown.datatypes",
        "boolean",
        True,
        "Send columns whose type has no mapping.",
        java_default=False,
    ),
    Setting(
        "replica.identity.autoset.values",
        "list",
        (),
        "TABLE:FULL,... Set at each start.",
        check=identity_rules,
    ),
    Setting(
        "status.update.interval.ms",
        "int",
        10_000,
        "How often the slot moves on while no captured table changes.",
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
"""Releases up to 0.2.0 took these and sent nothing, so Barnabas's form does the same."""


def check_form(config: Config) -> None:
    """Raises `ConfigError` for a value that only Java's form has."""
    for name, values in _ONLY_JAVA.items():
        if not config.java_form and name in config.raw and config[name] in values:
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
