"""Uncommitted writes above memory and RocksDB, against a model; and the state directory."""

import asyncio
import json
from random import Random

import pytest

from barnabas.host import open_ports
from barnabas.streams import Stores, StreamsError, TopologyError
from barnabas.streams.state.directory import StateDirectory, _remove, clean_up
from barnabas.streams.state.rocksdb import RocksDbEngine
from barnabas.streams.state.storage import MemoryStorage
from barnabas.streams.state.store import Checkpoint, LocalStore
from barnabas.testing.sim import SimDisk, enumerate_crashes

SPEC = Stores.key_value("counts")
CHECKPOINT = Checkpoint("id", {3: 17}, 5)


@pytest.mark.parametrize("engine", ["memory", "rocksdb"])
def test_reads_match_a_dict_model(engine, tmp_path):
    random = Random(7)
    storage = MemoryStorage() if engine == "memory" else RocksDbEngine(1 << 20)(str(tmp_path))
    store, committed, model = LocalStore(lambda _: storage), {}, {}

    def key():
        return bytes(random.choices(b"\0a\xff", k=random.randrange(4)))

    for step in range(4_000):
        what = random.random()
        if what < 0.4:
            changes = {key(): random.choice((None, b"", b"%d" % step)) for _ in range(3)}
            store.write(changes)
            model = {k: v for k, v in (model | changes).items() if v is not None}
        elif what < 0.44:
            start, stop = key(), key()
            store.delete_range(start, stop)
            model = {k: v for k, v in model.items() if not start <= k < stop}
        elif what < 0.48:
            store.commit(CHECKPOINT)
            committed = dict(model)
        elif what < 0.5:
            store.rollback()
            model = dict(committed)
        else:
            start, stop = key(), random.choice((None, key()))
            limit, reverse = random.choice((1, 2, 5, 100)), random.random() < 0.5
            rows = [(k, v) for k, v in model.items() if start <= k and (stop is None or k < stop)]
            assert store.scan(start, stop, limit, reverse) == sorted(rows, reverse=reverse)[:limit]
            assert store.get(start) == model.get(start)
    assert storage.scan(b"", None, 100) == sorted(committed.items())
    store.close()


@pytest.fixture
def directory(tmp_path):
    loop = asyncio.new_event_loop()
    ports, opened = open_ports(loop), []

    def open_directory():
        opened.append(StateDirectory(ports, str(tmp_path), RocksDbEngine(1 << 20), persistent=True))
        return opened[-1]

    open_directory.disk = ports.disk
    yield open_directory
    for each in opened:
        each.close()
    ports.close()
    loop.close()


def test_only_committed_state_is_on_disk_with_its_offset(directory):
    state = directory()
    store = state.open_store("0_3", SPEC, logged=True)
    store.write({b"a": b"1"})
    store.commit(CHECKPOINT)
    store.write({b"a": b"2", b"b": b"2"})
    store.close()
    store = state.open_store("0_3", SPEC, logged=True)
    assert (store.scan(b"", None, 9), store.checkpoint) == ([(b"a", b"1")], CHECKPOINT)
    store.wipe()
    assert (store.get(b"a"), store.checkpoint.offsets) == (None, {})
    store.close()


def test_a_damaged_store_is_wiped_only_if_it_has_a_changelog(directory, tmp_path):
    state = directory()
    store = state.open_store("0_3", SPEC, logged=True)
    store.commit(CHECKPOINT)
    store.close()
    (tmp_path / "0/0_3/counts/CURRENT").write_bytes(b"rubbish")
    with pytest.raises(StreamsError, match="Cannot open a store"):
        state.open_store("0_3", SPEC, logged=False)
    store = state.open_store("0_3", SPEC, logged=True)
    assert store.checkpoint.offsets == {}
    store.close()


def test_processes_lock_separate_state_slots_and_keep_their_process_ids(directory, tmp_path):
    first, second = directory(), directory()
    assert (first.slot, second.slot) == (0, 1)
    assert first.process_id != second.process_id
    first.close()
    with pytest.raises(StreamsError, match="in use"):
        clean_up(directory.disk, str(tmp_path))
    again = directory()
    assert again.process_id == first.process_id
    again.close()
    second.close()
    clean_up(directory.disk, str(tmp_path))
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("content", [json.dumps({"version": 2}), "", "[]"])
def test_another_format_is_refused_and_left_alone(directory, tmp_path, content):
    directory().close()
    (tmp_path / "0/metadata.json").write_text(content)
    with pytest.raises(StreamsError, match=r"Cannot read .*metadata\.json.*delete"):
        directory()
    assert (tmp_path / "0/metadata.json").read_text() == content


def test_a_store_may_change_its_shape_only_with_a_new_changelog(directory):
    state = directory()
    state.remember({"counts": ("window:60000", "old id")}, "")
    state.close()
    state = directory()
    with pytest.raises(TopologyError, match="'counts' holds state of the shape 'window:60000'"):
        state.check_shapes({"counts": ("window:1000", "old id")})
    state.check_shapes({"counts": ("window:1000", "new id")})


def test_a_power_cut_leaves_no_half_of_a_state_whose_deletion_was_interrupted():
    disk = SimDisk()
    disk.make_dirs("/state/0/0_1")
    for name in "ab":
        disk.open(f"/state/0/0_1/{name}", create=True).close()
    disk.sync_dirs(["/", "/state", "/state/0", "/state/0/0_1"])
    disk.rename("/state/0/0_1", "/state/0/0_1.deleted")
    disk.kill()
    history = disk.start_history()
    _remove(disk, "/state/0/0_1")
    for image in enumerate_crashes(history):
        left = SimDisk(model=image.model)
        assert not left.exists("/state/0/0_1") or left.list_dir("/state/0/0_1") == ["a", "b"]
