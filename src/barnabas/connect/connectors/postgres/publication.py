"""Creates the publication, adds tables to it, and checks it against the include lists.

Other subscribers may use the same publication, so no table is ever removed from it.

Publishing a table can make PostgreSQL refuse the application's updates and deletes, for example if
the table has no key (see `blocked_writes.py`). Each change to the publication is therefore made in
a transaction, which is rolled back if the change would block another table.
"""

from collections.abc import Iterator, Sequence
from functools import cache, partial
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
"""The start of the SQL comment that marks a publication as created by a Barnabas connector."""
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


def _is_created_with_table_list(all_tables: bool, comment: str | None) -> bool:
    """Whether a publication was created by Barnabas with a table list, not FOR ALL TABLES."""
    return not all_tables and (comment or "").startswith(_SIGNATURE)


class Publication:
    """The publication that `publication.name` names, which may not exist yet.

    Methods raise psycopg2's errors and `ConnectError`.
    """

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
        self._mode = self._chosen_mode(
            is_own_list=bool(found) and _is_created_with_table_list(*found[0][::2])
        )
        self._warn_once = cache(partial(context.log.warning, "%s"))
        self._checked: object = None
        self._warned: set[Blocked] = set()
        self._waiting: list[TableInfo] = []
        """The tables that can't be added yet, because publishing them would block their writes.
        They are tried again when their definition changes, or when the task restarts.
        """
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
        """Return `publication.autocreate.mode`. If it is unset, publish no more than needed.

        A publication FOR ALL TABLES blocks updates and deletes of every table without a key,
        including tables that are created later. Its one advantage is that it has every change of a
        future table. A config that lists existing tables by name therefore gets the mode
        `filtered`. A publication that was created that way stays `filtered`, and grows with the
        include list even if the list later has patterns.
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
        """Raise `ConnectError` if the slot belongs to a connector with another `topic.prefix`.

        A connector without an offset calls this, because an idle slot may belong to a connector
        that is stopped. A slot's owner is recorded in the SQL comment on the owner's publication.
        """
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
        """Return the tables that a `filtered` publication needs.

        A partitioned table appears as its root or as its partitions, whichever the publication
        sends.
        """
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
        """Return the tables that the publication will have after `ensure`, changing nothing."""
        published = self._catalog.published()
        if self.exists and (self.all_tables or self._mode != "filtered"):
            return published
        if self._mode == "no_tables" and self._config["snapshot.mode"] != "initial_only":
            return published
        known = {each.oid for each in published}
        return published + [each for each in self._wanted() if each.oid not in known]

    def add_new_tables(self) -> None:
        """Add newly created tables to a `filtered` publication while the task is streaming.

        The wait for a table's lock is short, so a busy table delays neither its writers nor the
        stream for long. A later call tries that table again.
        """
        try:
            self.ensure(streaming=True, preamble="SET LOCAL lock_timeout = 200; ")
        except psycopg2.Error as error:
            if error.pgcode not in TABLE_IS_CHANGING:
                raise

    def ensure(self, *, streaming: bool, preamble: str = "") -> None:
        """Create the publication, or add the tables that a `filtered` one lacks.

        Call it only if no other connector uses the slot. `streaming` means that the slot already
        exists. The added tables are then locked, which waits for transactions that have written to
        them. Those writes would otherwise be missing from both the stream and a snapshot.
        """
        name, creation, missing = quoted(self.name), [], []
        if not self.exists:
            options = ["publish_via_partition_root = true"] if self._via_root else []
            # Without this option, PostgreSQL refuses updates and deletes of a table that has a
            # generated column and REPLICA IDENTITY FULL.
            if self._catalog.version >= GENERATED_IN_LOG:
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
            # Skip partitions whose parent table is already published.
            if self._via_root:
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
            # A new table often gets its key a moment after it is created. A table that would be
            # blocked is therefore postponed, instead of failing the task.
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
        """Run statements in a transaction, and return the tables whose writes they would block.

        The transaction is committed only if there are no such tables and `keep` is true.
        """
        if not statements:
            return []
        with self._catalog.transaction():
            before = {each.table for each in blocked_writes(self._catalog)}
            # The signal table only takes users' commands to the connector, and is not one of the
            # application's tables. Blocking its updates and deletes is therefore acceptable.
            before.add(self._config["signal.data.collection"])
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
        """Warn of each table in this publication whose updates and deletes are refused.

        The connector never publishes such a table. Someone else may have published, created or
        altered it.
        """
        for each in blocked_writes(self._catalog):
            if (
                each.publication == self.name
                and each.table != self._config["signal.data.collection"]
            ):
                self._warn(
                    each, "PostgreSQL refuses updates and deletes of %s while it is published: %s."
                )

    def set_identities(self, captured: Sequence[TableInfo]) -> None:
        """Set the tables' replica identities as `replica.identity.autoset.values` says."""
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
        """Fail if a listed table can't be captured, and warn of patterns that match nothing.

        Later calls only warn, because a migration may be half done.
        """
        before, self._checked = self._checked, (self._existing(), published)
        for error in self._list_errors(captured, published) if before != self._checked else ():
            if before is None:
                raise ConnectError(error)
            self._warn_once(error)

    def _list_errors(
        self, captured: Sequence[TableInfo], published: Sequence[Published]
    ) -> Iterator[str]:
        selection, names = self._selection, [each.full_name for each in captured]
        signals = self._config["signal.data.collection"]
        if signals and signals not in (f"{each.schema}.{each.name}" for each in published):
            yield (
                f"signal.data.collection: {signals} is not a table of the publication {self.name}; "
                "create it with the columns id, type and data, and publish it"
            )
        for pattern in selection.lists["table", "include"]:
            if not any(map(pattern.matches, names)):
                for each in self._existing():
                    if pattern.matches(".".join(each[1:3])) and selection.captures(*each[1:3]):
                        yield from self._uncaptured(each, captured)
                self._warn_once(f"table.include.list: no captured table matches {pattern.text}")
        if not captured and self._mode == "filtered":
            yield "no table matches the include and exclude lists"
        elif not captured:
            self._warn_once("No table of the publication matches the include lists.")
        for pattern in selection.lists["schema", "include"]:
            if not any(pattern.matches(each.schema) for each in captured):
                self._warn_once(f"schema.include.list: nothing captured matches {pattern.text}")

    def check_partitions(self, captured: Sequence[TableInfo]) -> None:
        """Fail if a mask or an exclusion misses a column because of partitioning.

        That happens if the setting names a partitioned table, but the rows are sent under the names
        of its partitions. With `publish.via.partition.root` it happens if the setting names a
        partition.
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

    def _uncaptured(self, table: _Existing, captured: Sequence[TableInfo]) -> Iterator[str]:
        """Yield the reason why a listed table is not captured.

        Yields nothing if the table's rows are captured under the names of its partitions or its
        root.
        """
        parts = {each.oid for each in self._existing() if table.oid in each.ancestors}
        if any(each.oid in parts or each.oid in table.ancestors for each in captured):
            return
        if not table.logged:
            why = "it is unlogged; run ALTER TABLE ... SET LOGGED"
        elif table.partitioned and not self._via_root:
            why = "it is partitioned; set publish.via.partition.root=true, or list its partitions"
        elif table.ancestors and self._via_root:
            why = "it is published under the name of its partitioned table; list that one"
        elif self._mode == "filtered":
            return  # `add_new_tables` adds it, or says why it can't
        else:
            why = f"it is not in the publication; run ALTER PUBLICATION {self.name} ADD TABLE"
        yield f"the listed table {table.schema}.{table.name} can't be captured: {why}"
