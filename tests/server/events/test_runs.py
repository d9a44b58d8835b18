"""The index's files, against a sorted list."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from barnabas.server.events import runs
from barnabas.server.events.decision import Place, Stamp
from barnabas.testing.memory_disk import MemoryDisk

KEYS = st.binary(min_size=1, max_size=3) | st.sampled_from([b"\0", b"\xff" * 255])


def written(disk, start, end, chunks):
    *_, run = runs.write_run(disk, "/", start, Stamp(end), chunks)
    return run


def entries_of(disk, *some):
    return [entry for chunk in runs.merged_entries(disk, some) for entry in chunk]


@settings(max_examples=40)
@given(st.lists(st.lists(KEYS, max_size=70), min_size=1, max_size=4), st.integers(2, 5))
def test_a_merge_has_every_entry_of_its_runs_in_order(batches, fanout):
    disk, made, expected = MemoryDisk(), [], []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(runs, "FANOUT", fanout)
        for number, keys in enumerate(batches):
            events = {}
            for offset, key in enumerate(keys, 100 * number):
                events.setdefault(key, []).append(Place(offset + 1, offset, 0, 70))
                expected.append((len(key), key, offset + 1))
            made.append(written(disk, number, number + 1, runs.sorted_entries(events)))
        merged = written(disk, 0, len(made), runs.merged_entries(disk, made))
    found = [(e[0], e[1:-36], int.from_bytes(e[-36:-28])) for e in entries_of(disk, merged) if e[0]]
    assert found == sorted(expected)
    assert [run.path for run in runs.find_runs(disk, "/")] == [merged.path]


def test_every_flipped_or_missing_byte_is_noticed(monkeypatch):
    monkeypatch.setattr(runs, "FANOUT", 3)
    disk = MemoryDisk()
    events = {b"%d" % n: [Place(1, n, 0, 70)] for n in range(11)}
    run = written(disk, 0, 11, runs.sorted_entries(events))
    file = disk.open(run.path)
    intact = file.pread(run.size, 0)
    for at in range(run.size):
        for damaged in (intact[:at] + bytes([intact[at] ^ 1]) + intact[at + 1 :], intact[:at]):
            file.truncate(0)
            file.pwritev([damaged], 0)
            if found := runs.find_runs(disk, "/"):
                with pytest.raises(runs.BadRun):
                    entries_of(disk, *found)


def test_only_runs_that_continue_each_other_are_used():
    disk = MemoryDisk()
    for start, end in [(0, 5), (5, 9), (0, 9), (9, 12), (13, 20)]:
        written(disk, start, end, runs.sorted_entries({}))

    def ranges():
        return [(run.start, run.stamp.end) for run in runs.find_runs(disk, "/")]

    assert ranges() == [(0, 9), (9, 12)]
    disk.open("/barnabas-keys-0-9").truncate(3)
    assert ranges() == [(0, 5), (5, 9), (9, 12)]
