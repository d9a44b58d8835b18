"""Notices that compaction has removed a record which a spool still has.

Compaction works forwards. In each partition, it first removes the record that was replaced first, and
of the tombstones the oldest. These two are the *witnesses*. While they exist, it has removed nothing.
"""

from contextlib import closing
from dataclasses import replace
from typing import Any, Final

from barnabas.client.consumer.last_records import Offsets
from barnabas.client.consumer.ranges import read_ranges
from barnabas.client.positions import TimeRange
from barnabas.sql.spool import Spool
from barnabas.sql.views import stored_rows, tail_name
from barnabas.sync import Consumer

_FIRST_TO_GO: Final = """
select _partition, arg_min(offsets[1], offsets[2]), min(tombstone) from (
    select _partition, min(_offset, 2) as offsets,
        min(_offset) filter (_json is null and _text is null) as tombstone
    from ({}) group by _partition, _key
) group by _partition"""


class Witnesses:
    """The offsets of one spool's witnesses, and how far each partition has been searched."""

    def __init__(self) -> None:
        self._replaced: Offsets = {}
        self._tombstones: Offsets = {}
        self._searched: Offsets = {}

    def remain(self, cursor: Any, consumer: Consumer, spool: Spool) -> bool:
        """Whether the topic still has every witness. The spool must have the newest records."""
        self._search(cursor, spool)
        for starts in (self._replaced, self._tombstones):
            ends = {name: at + 1 for name, at in starts.items()}
            with closing(read_ranges(consumer, starts, ends)) as batches:
                if sum(map(len, batches)) < len(starts):
                    return False
        return True

    def _search(self, cursor: Any, spool: Spool) -> None:
        for found in (self._replaced, self._tombstones):
            for name in [name for name, at in found.items() if at < spool.starts[name]]:
                del found[name]  # It has left the range.
                self._searched.pop(name, None)
        if self._searched == spool.positions:
            return
        # New records don't change a witness. So old keys are searched again only in partitions
        # where no replaced record has been found yet.
        starts = dict(spool.starts)
        for name, at in self._searched.items():
            if name in self._replaced or at == spool.positions[name]:
                starts[name] = max(at, starts[name])
        spool.finish()
        cursor.register(tail_name(spool), spool.tail())
        rows = stored_rows(replace(spool, starts=starts), TimeRange(), None)
        for partition, *offsets in cursor.execute(_FIRST_TO_GO.format(rows)).fetchall():
            for found, at in zip((self._replaced, self._tombstones), offsets, strict=True):
                if at is not None:
                    found.setdefault((spool.topic, partition), at)
        self._searched = dict(spool.positions)
