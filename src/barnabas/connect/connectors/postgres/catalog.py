"""Reads tables, types and the replication slot from PostgreSQL's system catalog.

The same class also runs the queries that read table rows for snapshots.
"""

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from functools import cache, partial
from typing import Any, Final, NamedTuple

from barnabas.connect import forms
from barnabas.connect.config import Config
from barnabas.connect.connector import Context
from barnabas.connect.connectors.capture.kinds import Cells
from barnabas.connect.connectors.capture.protection import Protection
from barnabas.connect.connectors.postgres.connection import connect, local_settings, psycopg2
from barnabas.connect.connectors.postgres.events import RelationTable
from barnabas.connect.connectors.postgres.java_types import JavaTypes
from barnabas.connect.connectors.postgres.pgoutput import Relation
from barnabas.connect.connectors.postgres.position import Slot
from barnabas.connect.connectors.postgres.tables import Attribute, Place, TableInfo, key_of
from barnabas.connect.connectors.postgres.types import Described, Types
from barnabas.connect.errors import ConnectError, Unavailable

GENERATED_IN_LOG: Final = 180000
"""The first server version (18) whose publications can include generated columns."""
_TABLES: Final = """
    SELECT c.oid, nspname, relname, relkind = 'p', relreplident,
        EXISTS (SELECT FROM pg_constraint WHERE conrelid = c.oid AND contype = 'p' AND condeferrable),
        (SELECT conkey FROM pg_constraint WHERE conrelid = c.oid AND contype = 'p'),
        (SELECT (indkey::int2[])[0:indnkeyatts - 1] FROM pg_index
            WHERE indrelid = c.oid AND indisreplident),
        (SELECT (indkey::int2[])[0:indnkeyatts - 1] FROM pg_index JOIN pg_class i ON i.oid = indexrelid
            WHERE indrelid = c.oid AND indisunique AND indexprs IS NULL ORDER BY i.relname LIMIT 1)
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE c.oid = ANY(%s::oid[])"""
_ATTRIBUTES: Final = """
    WITH RECURSIVE tree (root, part) AS (  -- pg_partition_tree would wait for locks
        SELECT id, id FROM unnest(%s::oid[]) id UNION
        SELECT root, inhrelid FROM tree JOIN pg_inherits ON inhparent = part),
    stored AS (SELECT root, sum(relfilenode::bigint)::text files
        FROM tree JOIN pg_class c ON c.oid = part GROUP BY 1)
    SELECT attrelid, a.xmin::text, files, attgenerated <> '',
        ARRAY(SELECT used.attname::text FROM pg_attrdef JOIN pg_attribute used
            ON used.attrelid = adrelid AND strpos(adbin::text, ':varattno ' || used.attnum || ' ') > 0
            WHERE adrelid = a.attrelid AND adnum = a.attnum AND a.attgenerated <> ''
                -- A boolean or number from another kind of value is no copy, unless it is a cast.
                AND (typcategory NOT IN ('B', 'N') OR strpos(adbin::text, 'COERCEVIAIO') > 0
                    OR t.typcategory = (SELECT typcategory FROM pg_type WHERE oid = used.atttypid))
            ORDER BY 1),
        (SELECT pg_get_expr(adbin, 0) FROM pg_attrdef  -- naming the table would wait for its lock
            WHERE adrelid = attrelid AND adnum = attnum AND attgenerated = ''),
        attnum, attname, atttypid, atttypmod,
        attnotnull AND NOT EXISTS (  -- under NOT VALID, old rows keep their nulls
            SELECT FROM pg_constraint WHERE conrelid = attrelid AND contype = 'n'
                AND conkey[1] = attnum AND NOT convalidated),
        atthasdef OR atthasmissing OR attnotnull OR typdefault IS NOT NULL OR EXISTS (
            SELECT FROM pg_inherits JOIN pg_attribute part ON part.attrelid = inhrelid
            WHERE inhparent = a.attrelid AND part.attname = a.attname AND part.atthasmissing),
        ARRAY(SELECT enumlabel::text FROM pg_enum e
            WHERE enumtypid IN (t.oid, typelem, typbasetype) ORDER BY e.oid)
    FROM pg_attribute a JOIN pg_type t ON t.oid = atttypid JOIN stored ON root = attrelid
    WHERE attnum > 0 AND NOT attisdropped ORDER BY 1, attnum"""
_PUBLISHED: Final = """
    SELECT c.oid, nspname, relname,
        CASE WHEN to_jsonb(p) ->> 'attnames' IS NOT NULL THEN ARRAY(
            SELECT attnum FROM jsonb_array_elements_text(to_jsonb(p) -> 'attnames') name
            JOIN pg_attribute ON attrelid = c.oid AND attname = name ORDER BY 1) END,
        to_jsonb(p) ->> 'rowfilter'
    FROM pg_publication_tables p JOIN pg_namespace n ON nspname = schemaname
    JOIN pg_class c ON relnamespace = n.oid AND relname = tablename
    WHERE pubname = %s ORDER BY 2, 3"""
_RENAMED: Final = """
    SELECT id FROM unnest(%s::oid[], %s::int[], %s::text[]) known (id, number, name)
    WHERE name IS DISTINCT FROM array_to_string(
        (pg_identify_object_as_address('pg_class'::regclass, id, number)).object_names, '.')"""


class Published(NamedTuple):
    """A table of the publication, with its column list and row filter if it has them."""

    oid: int
    schema: str
    name: str
    columns: list[int] | None = None
    """The columns' numbers, which stay the same when a column is renamed."""
    row_filter: str | None = None


class Catalog:
    """An ordinary (not replication) connection. Failed queries raise psycopg2's errors.

    Every transaction applies its settings with SET LOCAL, because a connection pooler may give the
    session to another client between transactions.
    """

    def __init__(self, config: Config, context: Context, selection: Protection) -> None:
        self._config, self._selection = config, selection
        self._form = forms.Capture(config)
        self._connection = connect(config, context)
        self.version: int = self._connection.server_version
        self._settings = self._preamble = local_settings(config, self.version)
        self._described = cache(self._describe)
        self._types = (JavaTypes if self._form.debezium_types else Types)(self._described, config)
        self._warn = cache(partial(context.log.warning, "%s"))

    def close(self) -> None:
        """Disconnect."""
        self._connection.close()

    def rows(self, query: str, *arguments: object) -> list[Any]:
        """Run a statement and return its rows, if it has any."""
        with self._connection.cursor() as cursor:
            cursor.execute(self._preamble + query, arguments or None)
            return list(cursor.fetchall()) if cursor.description else []

    def texts(self, query: str) -> list[Cells]:
        """Run a query and return its values as text, in the same format as the log has them."""
        types = psycopg2.extensions
        with self._connection.cursor() as cursor:
            as_text = types.new_type(tuple(types.string_types), "TEXT", types.UNICODE)
            types.register_type(as_text, cursor)
            cursor.execute(self._preamble + query)
            return list(cursor.fetchall())

    def column_names(self, query: str) -> list[str]:
        """The names of a query's columns."""
        with self._connection.cursor() as cursor:
            cursor.execute(f"{self._preamble}SELECT * FROM ({query}\n) q LIMIT 0")
            return [each.name for each in cursor.description]

    @contextmanager
    def transaction(self, mode: str = "") -> Iterator[None]:
        """Run the block in a transaction. `mode` is appended to BEGIN.

        The transaction is rolled back at the end, unless the block's last statement is COMMIT.
        """
        self._preamble = ""
        try:
            self.rows(f"BEGIN {mode}; {self._settings}")
            yield
        finally:
            with suppress(psycopg2.Error):
                if self._connection.get_transaction_status():
                    self.rows("ROLLBACK")
            self._preamble = self._settings

    def reading(self) -> AbstractContextManager[None]:
        """A read-only transaction that sees the database as of its first query. It may be nested."""
        if not self._preamble:
            return nullcontext()
        return self.transaction("ISOLATION LEVEL REPEATABLE READ READ ONLY")

    def _describe(self, oid: int) -> Described:
        found = self.rows(
            "SELECT typbasetype,"
            " CASE WHEN oid = 'money'::regtype THEN scale(0::money::numeric) ELSE typtypmod END,"
            " CASE WHEN typinput = 'array_in'::regproc THEN typelem END,"
            " ARRAY(SELECT enumlabel::text FROM pg_enum WHERE enumtypid = t.oid"
            " ORDER BY enumsortorder), typdelim, typname FROM pg_type t WHERE oid = %s",
            oid,
        )
        return Described(*found[0]) if found else Described(0, -1, 0, None)

    def database_oid(self) -> int:
        """Return the database's oid, which changes if it is dropped and created again."""
        return int(
            self.rows("SELECT oid FROM pg_database WHERE datname = current_database()")[0][0]
        )

    def end_of_log(self) -> int:
        """Return the LSN up to which the server can stream its log right now."""
        ((end,),) = self.rows(
            "SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn()"
            " ELSE pg_current_wal_flush_lsn() END - '0/0'"
        )
        return int(end)

    def slot(self) -> Slot | None:
        """The connector's slot, if it exists."""
        name = self._config["slot.name"]
        found = self.rows(
            "SELECT plugin = 'pgoutput' AND database = current_database(),"
            " confirmed_flush_lsn - '0/0', to_jsonb(s) ->> 'wal_status' = 'lost', active_pid"
            " FROM pg_replication_slots s WHERE slot_name = %s",
            name,
        )
        if not found:
            return None
        usable, confirmed, lost, reader = found[0]
        if not usable:
            raise ConnectError(f"the slot {name} is of another database or plugin; set slot.name")
        if confirmed is None:
            raise Unavailable(f"the slot {name} is still being created")
        return Slot(int(confirmed), bool(lost), reader)

    def drop_slot(self) -> None:
        """Drop the connector's slot. This fails while a process is streaming from it."""
        self.rows("SELECT pg_drop_replication_slot(%s)", self._config["slot.name"])

    def columns(self) -> dict[str, list[str]]:
        """The column names of every table in the selected schemas, published or not."""
        found = self.rows(
            "SELECT nspname, relname, array_agg(attname::text ORDER BY attnum) FROM pg_class c"
            " JOIN pg_namespace n ON n.oid = relnamespace JOIN pg_attribute ON attrelid = c.oid"
            " WHERE relkind IN ('r', 'p') AND relpersistence <> 't' AND c.oid >= 16384"
            " AND attnum > 0 AND NOT attisdropped GROUP BY 1, 2"
        )
        return {f"{s}.{t}": names for s, t, names in found if self._selection.captures_schema(s)}

    def dropped(self, relation: Relation, xid: int) -> list[Place]:
        """Return the table's columns that the transaction `xid` or a later one has dropped."""
        found = self.rows(
            "SELECT attnum, age(a.xmin) < age(id),"
            " ARRAY(SELECT oid::bigint FROM pg_type WHERE typlen = attlen AND oid = ANY(%s::oid[]))"
            " FROM pg_attribute a, CAST(%s AS xid) id"
            " WHERE attrelid = %s AND attisdropped AND age(a.xmin) BETWEEN 0 AND age(id)",
            *([each.oid for each in relation.columns], str(xid), relation.oid),
        )
        return [Place(*row) for row in found]

    def published(self) -> list[Published]:
        """All tables of the publication."""
        return [Published(*row) for row in self.rows(_PUBLISHED, self._config["publication.name"])]

    def describe(self, tables: Sequence[Published]) -> list[TableInfo]:
        """Return the full description of each table, in order. Dropped tables are left out."""
        wanted = {each.oid: each for each in tables}
        with self.reading():
            attributes, rows = (self.rows(query, list(wanted)) for query in (_ATTRIBUTES, _TABLES))
        columns: dict[int, list[Attribute]] = {oid: [] for oid in wanted}
        for oid, version, files, generated, sources, default, *rest in attributes:
            attribute, listed = (
                Attribute(*rest)._replace(
                    default=default,
                    generated=generated,
                    sources=(*sources,),
                    version=version,
                    files=files,
                ),
                wanted[oid].columns,
            )
            published = listed is None or attribute.number in listed
            if generated and (listed is None or self.version < GENERATED_IN_LOG):
                published = False
            columns[oid].append(
                attribute._replace(published=published, labels=tuple(attribute.labels))
            )
        found = {}
        for row in rows:
            oid, schema, name, partitioned, identity, deferrable, *keys = row
            names = {each.number: each.name for each in columns[oid]}
            primary, index, unique = (
                tuple(names[n] for n in key or () if n in names) for key in keys
            )
            shape = tuple(columns[oid]), primary, identity, index, partitioned
            logged = {each.name for each in columns[oid] if each.published}
            unique = unique if self._form.unique_index_is_key and logged.issuperset(unique) else ()
            found[oid] = TableInfo(
                oid, schema, name, *shape, wanted[oid].row_filter, deferrable, unique
            )
        return [found[oid] for oid in wanted if oid in found]

    def renamed(self, tables: Sequence[TableInfo]) -> TableInfo | None:
        """Return one of `tables` in which a described name no longer refers to the same column.

        Names are resolved as in a query: by the latest catalog, not by the transaction's snapshot.
        """
        known = [(t.oid, a.number, f"{t.full_name}.{a.name}") for t in tables for a in t.attributes]
        found = self.rows(_RENAMED, *map(list, zip(*known, strict=True))) if known else []
        return next((each for each in tables if (each.oid,) in found), None)

    def table(self, info: TableInfo | None, relation: Relation) -> RelationTable:
        """Return the converter that builds the events of a relation. Raises `ConnectError`.

        `info` is the table's current description, or None if the table no longer exists.
        """
        chosen = self._selection.key_columns(f"{relation.schema}.{relation.name}")
        key = key_of(relation, info, chosen)
        self._described.cache_clear()  # an enum may have new values
        attributes = info.attributes if info else ()
        return RelationTable(
            relation, key, self._config, self._selection, self._types, attributes, self._warn
        )
