"""Checks the calls on an event store against its topic, as a plain consumer has read it at the end.

Every appended value must be unique, since that is how a record is traced to its call. The times of
all calls come from one clock.
"""

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate
from typing import Literal, NamedTuple

from barnabas.testing.checkers.history import Violation


class Logged(NamedTuple):
    """A record of the topic. `version` is that in its header."""

    partition: int
    offset: int
    key: str
    version: int
    value: str


class AppendCall(NamedTuple):
    """An append with all its repeats. `changes` has each key's expected version and new values.

    `versions` are those that a success or a conflict named. `position` is a success's partition
    and first offset.
    """

    start: float
    end: float
    changes: Mapping[str, tuple[int, Sequence[str]]]
    outcome: Literal["stored", "conflict", "refused", "unknown"]
    versions: Mapping[str, int]
    position: Sequence[int] = ()


class ReadCall(NamedTuple):
    """A read that returned the key's `version`, and the `values` that follow the version `after`."""

    start: float
    end: float
    key: str
    version: int
    after: int
    values: Sequence[str]


def check_store(
    log: Sequence[Logged], appends: Sequence[AppendCall], reads: Sequence[ReadCall]
) -> list[Violation]:
    """Return what breaks the store's guarantees. `log` has each partition's records in order."""
    found, ends = [], Counter[int]()
    values: dict[str, list[str]] = defaultdict(list)
    for record in log:
        values[record.key].append(record.value)
        if record.version != len(values[record.key]):
            found.append(Violation("version", f"a version is doubled or skipped at {record}"))
        if record.offset != ends[record.partition]:
            found.append(Violation("gap", f"offsets are missing before {record}"))
        ends[record.partition] = record.offset + 1
    for read in reads:
        stored = values[read.key]
        if read.version > len(stored) or list(read.values) != stored[read.after : read.version]:
            found.append(Violation("read", f"the log does not have what was read: {read}"))
    return [*found, *_check_appends(log, appends), *_check_order(appends, reads)]


def _check_appends(log: Sequence[Logged], appends: Sequence[AppendCall]) -> Iterator[Violation]:
    """A success is stored once, whole and in place. A failure is not stored at all."""
    by_value: dict[str, list[Logged]] = defaultdict(list)
    for record in log:
        by_value[record.value].append(record)
    began: dict[tuple[str, int], float] = {}
    for call in appends:
        events = [
            (key, version, value)
            for key, (expected, values) in call.changes.items()
            for version, value in enumerate(values, expected + 1)
        ]
        stored = [record for _, _, value in events for record in by_value.pop(value, ())]
        began.update({(record.key, record.version): call.start for record in stored})
        if call.outcome == "stored" or (call.outcome == "unknown" and stored):
            partition, offset = call.position or stored[0][:2]
            if stored != [Logged(partition, at, *each) for at, each in enumerate(events, offset)]:
                yield Violation("lost", f"not stored once, whole and in place: {call}: {stored}")
        elif stored:
            yield Violation("loser", f"an append that failed is stored: {call}")
    for records in by_value.values():
        yield Violation("forged", f"no call appended {records[0]}")
    for call in appends:
        for key, actual in call.versions.items() if call.outcome == "conflict" else ():
            exists = actual == 0 or began.get((key, actual), call.end + 1) <= call.end
            if actual == call.changes[key][0] or not exists:
                yield Violation("conflict", f"a conflict has no cause in the log: {call}")


def _check_order(appends: Sequence[AppendCall], reads: Sequence[ReadCall]) -> Iterator[Violation]:
    """No call is told an older version of a key than one that had ended before it began."""
    answers: dict[str, list[tuple[float, float, int]]] = defaultdict(list)
    for read in reads:
        answers[read.key].append((read.end, read.start, read.version))
    for call in appends:
        for key, version in call.versions.items():
            answers[key].append((call.end, call.start, version))
    for key, each in answers.items():
        each.sort()
        highest = [0, *accumulate((version for _, _, version in each), max)]
        for _, start, version in each:
            if version < (known := highest[bisect_left(each, (start,))]):
                yield Violation("stale", f"{key} was at {known} before {start}, then at {version}")
