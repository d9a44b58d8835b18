"""The publication: creating it, adding tables, and checking it against the connector's lists.

Others may read the same publication, so no table is ever removed from it. PostgreSQL refuses the
application's updates and deletes of some published tables. Each change made here is therefore tried
in a transaction, and undone if it would add one to them.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from barnabas.connect.config import Config
from barnabas.connect.connector import Context
from barnabas.connect.connectors.capture.selection import Selection
from barnabas.connect.connectors.postgres.blocked_writes import Blocked, blocked_writes
from barnabas.connect.connectors.postgres.catalog import GENERATED_IN_LOG, Catalog, Published
from barnabas.connect.connectors.postgres.connection import TABLE_IS_CHANGING, psycopg2
from barnabas.connect.connectors.postgres.settings import identity_rules
from barnabas.connect.connectors.postgres.tables import TableInfo, literal, quoted
from barnabas.connect.errors import ConnectError

_MODE: Final = "publication.autocreate.mode"
_SIGNATURE: Final = "Barnabas reads it through the slot"
"""The start of the comment on a publication that this connector has created."""
_USER_TABLES: Final = """
    SELECT c.oid, nspname, relname, relkind = 'p', relpersistence = 'p',
        CASE WHEN relispartition THEN ARRAY(
            SELECT relid::oid::int8 FROM pg_partition_ancestors(c.oid) WHERE relid <> c.oid)
        ELSE '{}' END
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p') AND relpersistence <> 't' AND c.oid >= 16384 ORDER BY 2, 3"""


class _Existing(NamedTuple):
    oid: int
    schema: str
    name: str
    partitioned: bool
    logged: bool
    ancestors: list[int]


def _refusal(blocked: Sequence[Blocked], cause: str) -> str:
    others = sorted({each.table for each in blocked} - {blocked[0].table})
    more = f" (and of {len(others)} more tables: {', '.join(others[:10])})" if others else ""
    return (
        f"with {cause}, PostgreSQL would refuse the application's updates and deletes of "
        f"{blocked[0].table}{more}: {blocked[0].reason}"
    )


def _is_own_list(all_tables: bool, comment: str | None) -> bool:
    """Whether a publication lists its tables, and was created by this connector."""
    return not all_tables and (comment or "").startswith(_SIGNATURE)


class Publication:
    """The one that the config names. Methods raise psycopg2's errors and `ConnectError`."""

    def __init__(
        self, config: Config, context: Context, selection: Selection, catalog: Catalog
    ) -> None:
        self._config, self._log = config, context.log
        self._selection, self._catalog = selection, catalog
        self.name: str = config["publication.name"]
        found = catalog.rows(
            "SELECT puballtables, (to_jsonb(p) ->> 'pubviaroot')::bool,"
            " obj_description(oid, 'pg_publication') FROM pg_publication p WHERE pubname = %s",
            self.name,
        )
        self.exists = bool(found)
        self._mode = self._chosen_mode(is_own_list=bool(found) and _is_own_list(*found[0][::2]))
        self._warned: set[Blocked] = set()
        self._waiting: list[TableInfo] = []
        """The tables that can't be added yet. They are tried again when they change, or at a start."""
        self.all_tables: bool = found[0][0] if found else self._mode == "all_tables"
        self._via_root: bool = found[0][1] if found else config["publish.via.partition.root"]
        if not found and self._mode == "disabled" and config["snapshot.mode"] != "initial_only":
            raise ConnectError(
                f"there is no publication {self.name}; create it, or set "
                "publication.autocreate.mode"
            )
        if config["publish.via.partition.root"] and not self._via_root:
            raise ConnectError(
                f"the publication {self.name} sends partitions under their own names; choose a new "
                f"publication.name, or run ALTER PUBLICATION {quoted(self.name)} SET "
                "(publish_via_partition_root = true)"
            )

    def _chosen_mode(self, *, is_own_list: bool) -> str:
        """The mode that the config names, or else the one that publishes no more than it needs.

        A publication of all tables blocks the writes to every table that lacks a key, also to those
        that are created later. Its one advantage is that it has each change of a future table. So
        a config that lists its tables by name gets a publication of just these. That publication
        grows with the list, whatever the list becomes.
        """
        if self._config.raw.get(_MODE, "").strip():
            return str(self._config[_MODE])
        if self.exists:
            return "filtered" if is_own_list else "all_tables"
        listed = self._selection.lists["table", "include"]
        names = {f"{each.schema}.{each.name}".lower() for each in self._existing()}
        is_by_name = all(each.text.replace("\\.", ".").lower() in names for each in listed)
        return "filtered" if listed and is_by_name else "all_tables"

    def _signature(self, prefix: str) -> str:
        return f"{_SIGNATURE} {self._config['slot.name']} for {prefix}"

    def check_slot_is_ours(self) -> None:
        """For a connector without an offset: the slot may be that of one that is stopped."""
        start = self._signature("")
        comments = self._catalog.rows(
            "SELECT obj_description(oid, 'pg_publication') FROM pg_publication"
        )
        owners = [
            text.removeprefix(start) for (text,) in comments if (text or "").startswith(start)
        ]
        if owners and self._config["topic.prefix"] not in owners:
            raise ConnectError(
                f"the slot {self._config['slot.name']} belongs to the connector with the "
                f"topic.prefix {owners[0]}; set slot.name, or drop the slot if that one is gone"
            )

    def _existing(self) -> list[_Existing]:
        return [_Existing(*row) for row in self._catalog.rows(_USER_TABLES)]

    def _wanted(self) -> list[Published]:
        """The tables that a filtered publication needs, as it would name them."""
        signals = self._config["signal.data.collection"]
        listed = {
            each.oid: each
            for each in self._existing()
            if each.logged
            and (self._via_root or not each.partitioned)
            and (self._selection.captures(*each[1:3]) or ".".join(each[1:3]) == signals)
        }
        return [Published(*t[:3]) for t in listed.values() if listed.keys().isdisjoint(t.ancestors)]

    def planned(self) -> list[Published]:
        """The tables that it has after `ensure`."""
        published = self._catalog.published()
        if self.exists and (self.all_tables or self._mode != "filtered"):
            return published
        if self._mode == "no_tables" and self._config["snapshot.mode"] != "initial_only":
            return published
        known = {each.oid for each in published}
        return published + [each for each in self._wanted() if each.oid not in known]

    def add_new_tables(self) -> None:
        """While streaming. A table that is busy holds up neither its writers nor the stream."""
        try:
            self.ensure(streaming=True, preamble="SET LOCAL lock_timeout = 200; ")
        except psycopg2.Error as error:
            if error.pgcode not in TABLE_IS_CHANGING:
                raise

    def ensure(self, *, streaming: bool, preamble: str = "") -> None:
        """Create it, or add what a filtered one lacks. Call it only if the slot is free or ours.

        If the slot exists (`streaming`), this waits for the open writes to the added tables: the
        stream would lack them, and a snapshot would not see them yet.
        """
        name, creation, missing = quoted(self.name), [], []
        if not self.exists:
            options = ["publish_via_partition_root = true"] if self._via_root else []
            if self._catalog.version >= GENERATED_IN_LOG:  # or REPLICA IDENTITY FULL blocks writes
                options.append("publish_generated_columns = stored")
            scope = " FOR ALL TABLES" if self.all_tables else ""
            scope += f" WITH ({', '.join(options)})" if options else ""
            comment = literal(self._signature(self._config["topic.prefix"]))
            creation = [
                f"CREATE PUBLICATION {name}{scope}",
                f"COMMENT ON PUBLICATION {name} IS {comment}",
            ]
        if self._mode == "filtered" and not self.all_tables:
            known = {each.oid for each in self._catalog.published()}
            missing = [each for each in self._wanted() if each.oid not in known]
            if self._via_root:  # a partition of a published table is published already
                covered = {t.oid for t in self._existing() if not known.isdisjoint(t.ancestors)}
                missing = [each for each in missing if each.oid not in covered]

        def statements(*, locking: bool) -> list[str]:
            tables = (
                ", ".join(each.target for each in self._catalog.describe(missing))
                if missing
                else ""
            )
            lock = [f"LOCK {tables} IN SHARE MODE"] if locking else []
            return (
                [*creation, *lock, f"ALTER PUBLICATION {name} ADD TABLE {tables}"]
                if tables
                else creation
            )

        if streaming and missing and self._waiting == self._catalog.describe(missing):
            missing = []
        if streaming and missing:
            # A new table often gets its key a moment later, so it waits instead of stopping the task.
            blocked = self._try(preamble, statements(locking=False), keep=False)
            for each in blocked:
                self._warn(
                    each,
                    "%s is not captured yet, because PostgreSQL would then refuse its updates and deletes: %s.",
                )
            waiting = {each.published_as for each in blocked}
            self._waiting = self._catalog.describe(
                [each for each in missing if each.oid in waiting]
            )
            missing = [each for each in missing if each.oid not in waiting]
        if blocked := self._try(preamble, statements(locking=streaming)):
            raise ConnectError(
                f"{_refusal(blocked, f'the publication {self.name}')}. Or leave it out, with "
                "table.exclude.list and publication.autocreate.mode=filtered. If it only ever gets "
                "inserts, create the publication yourself"
            )
        self.exists = True

    def _try(self, preamble: str, statements: Sequence[str], *, keep: bool = True) -> list[Blocked]:
        """The tables whose writes the statements would block. They take effect only without any."""
        if not statements:
            return []
        with self._catalog.transaction():
            before = {each.table for each in blocked_writes(self._catalog)}
            before.add(self._config["signal.data.collection"])  # it is not the application's
            self._catalog.rows(preamble + "; ".join(statements))
            blocked = [each for each in blocked_writes(self._catalog) if each.table not in before]
            if keep and not blocked:
                self._catalog.rows("COMMIT")
        return blocked

    def _warn(self, blocked: Blocked, text: str) -> None:
        if blocked not in self._warned:
            self._warned.add(blocked)
            self._log.warning(text, blocked.table, blocked.reason)

    def warn_of_blocked_writes(self) -> None:
        """For tables that others have published, or have created or altered since."""
        for each in blocked_writes(self._catalog):
            if (
                each.publication == self.name
                and each.table != self._config["signal.data.collection"]
            ):
                self._warn(
                    each, "PostgreSQL refuses updates and deletes of %s while it is published: %s."
                )

    def set_identities(self, captured: Sequence[TableInfo]) -> None:
        """Carry out `replica.identity.autoset.values`."""
        rules = identity_rules(self._config["replica.identity.autoset.values"])
        for info in captured:
            for _, keyword, index in [r for r in rules if r[0].matches(info.full_name)][:1]:
                if index or info.identity != keyword[0].lower():
                    identity = f"USING INDEX {quoted(index)}" if index else keyword
                    if blocked := self._try(
                        "", [f"ALTER TABLE {info.target} REPLICA IDENTITY {identity}"]
                    ):
                        raise ConnectError(
                            _refusal(blocked, "this replica.identity.autoset.values")
                        )

    def check_lists(self, captured: Sequence[TableInfo], published: Sequence[Published]) -> None:
        """Fail for a listed table that can't be captured; warn of patterns that match nothing."""
        selection, names = self._selection, [each.full_name for each in captured]
        signals = self._config["signal.data.collection"]
        if signals and signals not in (f"{each.schema}.{each.name}" for each in published):
            raise ConnectError(
                f"signal.data.collection: {signals} is not a table of the publication {self.name}; "
                "create it with the columns id, type and data, and publish it"
            )
        for pattern in selection.lists["table", "include"]:
            if not any(map(pattern.matches, names)):
                for each in self._existing():
                    if pattern.matches(".".join(each[1:3])) and selection.captures(*each[1:3]):
                        self._uncaptured(each, captured)
                self._log.warning("table.include.list: no captured table matches %s", pattern.text)
        if not captured and self._mode == "filtered":
            raise ConnectError("no table matches the include and exclude lists")
        if not captured:
            self._log.warning("No table of the publication matches the include lists.")
        for pattern in selection.lists["schema", "include"]:
            if not any(pattern.matches(each.schema) for each in captured):
                self._log.warning("schema.include.list: nothing captured matches %s", pattern.text)
        columns = {each.full_name: [a.name for a in each.attributes] for each in captured}
        selection.warn_of_unmatched(self._log, columns)

    def check_partitions(self, captured: Sequence[TableInfo]) -> None:
        """Fail if a column is protected under a table's name but sent under its partition's.

        With `publish.via.partition.root` it is the other way round.
        """
        selection, infos = self._selection, {each.oid: each for each in captured}
        if not selection.masks and not selection.lists["column", "exclude"]:
            return
        tables = {each.oid: each for each in self._existing()}
        pairs = [(each.oid, above) for each in tables.values() for above in each.ancestors]
        for sent, named in (*pairs, *(pair[::-1] for pair in pairs)):
            if sent not in infos or named not in tables:
                continue
            table, other = infos[sent].full_name, ".".join(tables[named][1:3])
            for name in (each.name for each in infos[sent].attributes if each.published):
                if selection.protects(other, name) and selection.exposes(table, name):
                    raise ConnectError(
                        f"the column {other}.{name} is masked or excluded, but its rows are sent "
                        f"as {table}; make that setting match {table}.{name} too"
                    )

    def _uncaptured(self, table: _Existing, captured: Sequence[TableInfo]) -> None:
        """Raises unless the table's rows arrive under the names of its partitions or its root."""
        parts = {each.oid for each in self._existing() if table.oid in each.ancestors}
        if any(each.oid in parts or each.oid in table.ancestors for each in captured):
            return
        if not table.logged:
            why = "it is unlogged; run ALTER TABLE ... SET LOGGED"
        elif table.partitioned and not self._via_root:
            why = "it is partitioned; set publish.via.partition.root=true, or list its partitions"
        elif table.ancestors and self._via_root:
            why = "it is published under the name of its partitioned table; list that one"
        else:
            why = f"it is not in the publication; run ALTER PUBLICATION {self.name} ADD TABLE"
        raise ConnectError(f"the listed table {table.schema}.{table.name} can't be captured: {why}")
