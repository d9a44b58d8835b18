"""Finds the published tables on which PostgreSQL refuses UPDATE and DELETE.

PostgreSQL allows these statements on a published table only if:

- the table has a replica identity;
- the publication sends every column of that identity;
- the publication's row filter uses only columns of that identity.

This module checks the conditions in the catalog, because a trial DELETE would need privileges and
take locks.
"""

import re
from typing import Final, NamedTuple

from barnabas.connect.connectors.postgres.catalog import GENERATED_IN_LOG, Catalog

_PUBLISHED: Final = """
    SELECT format('%s.%I', c.relnamespace::regnamespace, c.relname), root.oid, p.pubname, c.relreplident = 'f',
        to_jsonb(t) -> 'attnames', to_jsonb(t) ->> 'rowfilter',
        EXISTS (SELECT FROM pg_publication_rel r WHERE prpubid = p.oid AND prrelid = root.oid
            AND to_jsonb(r) ->> 'prattrs' IS NOT NULL),
        (SELECT json_agg(json_build_array(attname, attgenerated, attnum = ANY(key.numbers)))
            FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped)
    FROM pg_publication_tables t JOIN pg_publication p USING (pubname)
    JOIN pg_namespace n ON nspname = schemaname
    JOIN pg_class root ON root.relnamespace = n.oid AND root.relname = tablename
    CROSS JOIN LATERAL (
        SELECT root.oid WHERE root.relkind <> 'p'
        UNION ALL SELECT relid::oid FROM pg_partition_tree(CASE root.relkind WHEN 'p' THEN root.oid END)
    ) leaf JOIN pg_class c ON c.oid = leaf.oid AND c.relkind = 'r'
    LEFT JOIN LATERAL (
        SELECT (indkey::int2[])[0:indnkeyatts - 1] FROM pg_index
        WHERE indrelid = c.oid AND indisvalid AND indimmediate
            AND CASE c.relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END
    ) key (numbers) ON true
    WHERE pubupdate OR pubdelete ORDER BY 1, 3"""
_WORD: Final = re.compile(r"""'(?:[^']|'')*'|::[\w ]+|"((?:[^"]|"")+)"|([\w$]+)(?![\w$(])""")


class Blocked(NamedTuple):
    """A table on which PostgreSQL refuses updates and deletes because of a publication.

    `published_as` is the oid under which it is published: its own, or that of the partitioned table
    that it belongs to. `reason` is a message for the user, with the remedy where there is one.
    """

    table: str
    published_as: int
    publication: str
    reason: str


class _Column(NamedTuple):
    """A column of a published table. `generated` is "s" (stored), "v" (virtual) or empty."""

    name: str
    generated: str
    in_key: bool | None


def blocked_writes(catalog: Catalog) -> list[Blocked]:
    """Return the blocked tables of every publication in the database, not only the connector's."""
    found = []
    for table, root, publication, full, sent, row_filter, listed, rows in catalog.rows(_PUBLISHED):
        columns = [_Column(*each) for each in rows or ()]
        identity = [each for each in columns if full or each.in_key]
        unsent = [each for each in identity if sent is not None and each.name not in sent]
        if catalog.version < GENERATED_IN_LOG and not listed:
            unsent = []
        filtered = {q.replace('""', '"') or plain for q, plain in _WORD.findall(row_filter or "")}
        if not identity and not full:
            reason = (
                "it has no replica identity. Give it a primary key that is not deferrable, or run "
                f"ALTER TABLE {table} REPLICA IDENTITY FULL"
            )
        elif listed and (full or unsent):
            reason = f"the column list of the publication {publication} does not cover its replica identity"
        elif any(each.generated == "v" for each in unsent):
            reason = (
                "its replica identity has a virtual column, which can't be published. Give it a "
                f"primary key, and run ALTER TABLE {table} REPLICA IDENTITY DEFAULT"
            )
        elif unsent:
            reason = (
                f"its replica identity has the generated column {unsent[0].name}. Run ALTER "
                f'PUBLICATION "{publication}" SET (publish_generated_columns = stored)'
            )
        elif any(each.name in filtered and each not in identity for each in columns):
            reason = f"the row filter of the publication {publication} has a column outside its replica identity"
        else:
            continue
        found.append(Blocked(table, root, publication, reason))
    return found
