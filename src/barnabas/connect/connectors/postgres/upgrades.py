"""Translates a stored offset after `pg_upgrade`, which gives the cluster a new identity and log.

From PostgreSQL 17 on, `pg_upgrade` keeps the slots, and refuses to run while a slot has unread
changes. The new slot therefore begins exactly where the old one ended, and no change is lost.

PostgreSQL does not mark such a slot, so it is recognised by two signs:

- The database and its tables still have the oids that the offset records.
- The slot is at the very start of a WAL segment. This shows that it was created before the server
  accepted any outside connection.
"""

from typing import Final

from barnabas.connect.connector import Context
from barnabas.connect.connectors.postgres.catalog import Catalog
from barnabas.connect.connectors.postgres.layouts import load_layouts
from barnabas.connect.connectors.postgres.position import Origin, Slot, has_position
from barnabas.connect.errors import ConnectError
from barnabas.connect.records import Position

_KEEPS_SLOTS: Final = 170000
_FIRST_RECORDS: Final = 0x140
"""A slot that `pg_upgrade` created starts within this many bytes of the start of its segment.
When `pg_upgrade` creates the slots, the segment has one checkpoint record. A slot that is created
later comes after at least two checkpoint records.
"""
_FIRST_RECORDS_WITH_CHECKSUMS: Final = 0x800
"""The same limit for a cluster with data checksums, where the first connection to a database logs
some catalog pages. `pg_upgrade` turns full page images off, so each page takes 48 bytes. For any
later connection, each takes 8 kB.
"""
_SLOT_POSITION_QUERY: Final = """
    SELECT mod(restart_lsn - '0/0', setting::int)
        - 56 * (SELECT count(*) FROM pg_replication_slots WHERE restart_lsn < own.restart_lsn),
        current_setting('data_checksums') = 'on' AND current_setting('full_page_writes') = 'on'
    FROM pg_replication_slots own, pg_settings WHERE slot_name = %s AND name = 'wal_segment_size'"""
"""Selects the slot's byte position in its segment, less the 56-byte record that each earlier slot
wrote. The second column says whether checksums cause page images to be logged.
"""


def after_upgrade(
    context: Context,
    catalog: Catalog,
    stored: Position,
    origin: Origin,
    slot: Slot,
    layouts: str | None,
    *,
    trust_slot: bool,
) -> Position:
    """Return the offset to use in the upgraded cluster, or `stored` if there was no upgrade.

    Raises `ConnectError` if there was an upgrade and the slot may lack changes.
    """
    system = stored.get("system_id", origin.system_id)
    same_names = (stored.get("database_oid"), stored.get("slot")) == (
        origin.database_oid,
        origin.slot,
    )
    if system == origin.system_id or not same_names or not has_position(stored):
        return stored
    known = load_layouts(layouts or "")
    tables = catalog.describe([each for each in catalog.published() if each.oid in known])
    if slot.confirmed < stored["lsn_commit"] or not any(known[t.oid].is_of(t) for t in tables):
        return stored
    ((place, logs_pages),) = catalog.rows(_SLOT_POSITION_QUERY, origin.slot)
    limit = _FIRST_RECORDS_WITH_CHECKSUMS if logs_pages else _FIRST_RECORDS
    kept = catalog.version >= _KEEPS_SLOTS and place is not None and place < limit
    if not trust_slot and (not kept or "lsn_tx" in stored):
        raise ConnectError(
            f"the cluster seems upgraded, but the slot {origin.slot} is not one that pg_upgrade has "
            "kept, which it does from PostgreSQL 17 on. If the old slot was read to its end, and "
            "nothing was written before the new one was created, set "
            "offset.mismatch.strategy=trust_slot for one start. Otherwise reset the connector's "
            "offsets for a new snapshot, which has no events for deleted rows"
        )
    context.log.info("The cluster was upgraded. Capture goes on from the slot %s.", origin.slot)
    return {"lsn_commit": slot.confirmed, **origin._asdict()}
