"""Sets of global transaction ids (GTIDs). Pure.

Unlike a file and position, a GTID set identifies the same point in the log on a primary and on all
of its replicas.

MySQL's sets have ranges of transaction numbers for each source server, as in `uuid[:tag]:1-5:7`.
MariaDB's have only the last transaction of each replication domain, as `domain-server-number`.
"""

import struct
from typing import Self, TypeAlias
from uuid import UUID


class MySqlGtids:
    """A MySQL GTID set. The ranges of each source are sorted, and neither touch nor overlap."""

    def __init__(self, text: str) -> None:
        """Parse a set. Raises `ValueError`."""
        self._ranges: dict[str, list[list[int]]] = {}
        for part in filter(None, "".join(text.lower().split()).split(",")):
            uuid, *items = part.split(":")
            source = uuid = str(UUID(uuid))
            for item in items:
                if item[:1].isdigit():
                    first, _, last = item.partition("-")
                    self._add(source, int(first), int(last or first))
                else:
                    source = f"{uuid}:{item}"

    def _add(self, source: str, first: int, last: int) -> None:
        ranges = self._ranges.setdefault(source, [])
        if ranges and ranges[-1][1] + 1 == first:
            ranges[-1][1] = last
            return
        merged: list[list[int]] = []
        for each in sorted([*ranges, [first, last]]):
            if merged and each[0] <= merged[-1][1] + 1:
                merged[-1][1] = max(merged[-1][1], each[1])
            else:
                merged.append(each)
        ranges[:] = merged

    def add(self, gtid: str) -> None:
        """Add one transaction to the set."""
        source, _, number = gtid.rpartition(":")
        self._add(source, int(number), int(number))

    def covers(self, other: Self) -> bool:
        """Whether this set contains every transaction of `other`."""
        return all(
            any(low <= first and last <= high for low, high in self._ranges.get(source, ()))
            for source, ranges in other._ranges.items()
            for first, last in ranges
        )

    def __str__(self) -> str:
        return ",".join(
            ":".join([source, *(f"{first}-{last}" for first, last in ranges)])
            for source, ranges in sorted(self._ranges.items())
        )

    def encoded(self) -> bytes:
        """Encode the set for the COM_BINLOG_DUMP_GTID command.

        The format with tags is used only if the set has a tag, because servers before 8.3 can't
        read it.
        """
        tagged, count = any(":" in source for source in self._ranges), len(self._ranges)
        parts = [struct.pack("<Q", 1 << 56 | count << 8 | 1 if tagged else count)]
        for source, ranges in sorted(self._ranges.items()):
            uuid, _, tag = source.partition(":")
            parts += [UUID(uuid).bytes, bytes([len(tag) << 1]) + tag.encode() if tagged else b""]
            parts += [struct.pack("<Q", len(ranges))]
            parts += [struct.pack("<QQ", first, last + 1) for first, last in ranges]
        return b"".join(parts)


class MariaDbGtids:
    """A MariaDB GTID position, which holds the last transaction of each replication domain."""

    def __init__(self, text: str) -> None:
        """Parse a position. Raises `ValueError`.

        Debezium may list a domain once for each server. The highest number is then kept.
        """
        self._last: dict[int, tuple[int, int]] = {}
        for part in filter(None, "".join(text.split()).split(",")):
            domain, server, number = map(int, part.split("-"))
            self._last[domain] = max((number, server), self._last.get(domain, (0, 0)))

    def add(self, gtid: str) -> None:
        """Record a transaction as the last one of its domain."""
        domain, server, number = map(int, gtid.split("-"))
        self._last[domain] = number, server

    def covers(self, other: Self) -> bool:
        """Whether this position has reached `other` in every domain that both have.

        Other domains are ignored, because old domains can be deleted. The two must share at least
        one domain, unless `other` is empty.
        """
        shared = self._last.keys() & other._last.keys()
        return all(self._last[domain][0] >= other._last[domain][0] for domain in shared) and (
            bool(shared) or not other._last
        )

    def __str__(self) -> str:
        return ",".join(f"{d}-{server}-{n}" for d, (n, server) in sorted(self._last.items()))


Gtids: TypeAlias = MySqlGtids | MariaDbGtids


def parse_gtids(text: str, *, mariadb: bool) -> Gtids:
    """Parse MariaDB's or MySQL's GTIDs. Raises `ValueError`."""
    return MariaDbGtids(text) if mariadb else MySqlGtids(text)


def covers(whole: Gtids, part: Gtids) -> bool:
    """Whether `whole` includes `part`. False if one is MySQL's and the other MariaDB's."""
    if isinstance(whole, MySqlGtids):
        return isinstance(part, MySqlGtids) and whole.covers(part)
    return isinstance(part, MariaDbGtids) and whole.covers(part)
