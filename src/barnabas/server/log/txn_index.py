"""`.txnindex`: the aborted transactions that end in a segment."""

from collections.abc import Iterator
from struct import Struct
from typing import Final, NamedTuple

WIDTH: Final = 34
ENTRY: Final = Struct(">hqqqq")
VERSION: Final = 0


class AbortedTxn(NamedTuple):
    """One aborted transaction: its offsets from the first record to the abort marker."""

    producer_id: int
    first_offset: int
    last_offset: int
    last_stable_offset: int

    def encode(self) -> bytes:
        """Encode the transaction as a 34-byte index entry."""
        return ENTRY.pack(VERSION, *self)


def decode(data: bytes) -> Iterator[AbortedTxn]:
    """The entries of a file; a torn last one is left out. Raises `ValueError` on another version."""
    for version, *fields in ENTRY.iter_unpack(data[: len(data) // WIDTH * WIDTH]):
        if version != VERSION:
            raise ValueError(f"transaction index entry of version {version}")
        yield AbortedTxn(*fields)


def sane(data: bytes, base: int) -> bool:
    """Whether an index passes the check that Kafka makes when it loads a segment.

    Its entries must be complete and of the known version, and none may end before `base`.
    """
    if len(data) % WIDTH:
        return False
    try:
        return all(txn.last_offset >= base for txn in decode(data))
    except ValueError:
        return False


def valid_entries(data: bytes, base: int) -> list[AbortedTxn]:
    """The entries before the first invalid one: after a crash a file may end in zeros.

    A valid transaction is not empty, and ends after the previous one.
    """
    found: list[AbortedTxn] = []
    end = base - 1
    for version, *fields in ENTRY.iter_unpack(data[: len(data) // WIDTH * WIDTH]):
        txn = AbortedTxn(*fields)
        if version != VERSION or txn.last_offset <= max(end, txn.first_offset):
            break
        found.append(txn)
        end = txn.last_offset
    return found


def collect(data: bytes, start: int, upper: int) -> tuple[list[AbortedTxn], bool]:
    """The aborted transactions that overlap [start, upper), and whether the search is complete.

    It is complete at an entry whose last stable offset has reached `upper`. No later entry can then
    begin below `upper`, so later segments need not be searched.
    """
    found = []
    for txn in decode(data):
        if txn.last_offset >= start and txn.first_offset < upper:
            found.append(txn)
        if txn.last_stable_offset >= upper:
            return found, True
    return found, False
