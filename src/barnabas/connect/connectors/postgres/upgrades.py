"""Carries an offset over `pg_upgrade`, which gives the cluster a new identity and a new log.

From PostgreSQL 17 on it keeps the slots, and refuses to run while one has unread changes. The new
slot therefore begins exactly where the old one ended. Nothing marks such a slot, so it is known by
what `pg_upgrade` leaves: the oids of the database and its tables, and a slot at the very start of a
log file, before the server has taken any connection from outside.
"""

from __future__ import annotations

from typing import Final

from barnabas.connect.connector import Context
from barnabas.connect.connectors.postgres.catalog import Catalog
from barnabas.connect.connectors.postgres.layouts import load_layouts
from barnabas.connect.connectors.postgres.position import Origin, Slot, has_position
from barnabas.connect.errors import ConnectError
from barnabas.connect.records import Position

_KEEPS_SLOTS: Final = 170000
_FIRST_RECORDS: Final = 0x140
"""`pg_upgrade` makes the slots after one checkpoint. A later slot follows at least one more."""
_FIRST_RECORDS_WITH_CHECKSUMS: Final = 0x800
"""With data checksums, the first connection to a database logs some pages of its catalog.
`pg_upgrade` turns their images off, so each takes 48 bytes. For a later connection each takes 8 kB."""
_SLOT_PLACE: Final = """
    SELECT mod(restart_lsn - '0/0', setting::int)
        - 56 * (SELECT count(*) FROM pg_replication_slots WHERE restart_lsn < own.restart_lsn),
        current_setting('data_checksums') = 'on' AND current_setting('full_page_writes') = 'on'
    FROM pg_replication_slots own, pg_settings WHERE slot_name = %s AND name = 'wal_segment_size'"""
"""Its place in its log file, without the record that each earlier slot has written."""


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
    """The offset in the upgraded cluster; `stored` if there was no upgrade.

    Raises `ConnectError` if there was one, and the slot may lack changes.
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
    ((place, logs_pages),) = catalog.rows(_SLOT_PLACE, origin.slot)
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
