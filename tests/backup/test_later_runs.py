"""Later runs: what changed in the cluster between them, interruptions, rivals and pruning."""

import asyncio
import contextlib
import shutil

import msgspec
import pytest

from barnabas.backup import create, partition_copy, segment_index, source
from barnabas.backup.create import Options, create_backup
from barnabas.backup.manifest import BackupError
from barnabas.backup.repository import Repository
from barnabas.backup.restored_log import restored_chunks
from barnabas.backup.segment_index import object_of, walk
from barnabas.cli.backup import command
from barnabas.cli.common.session import with_cluster
from barnabas.host.clock import HostClock
from barnabas.host.object_stores import open_object_store
from barnabas.records.batch import iter_batches
from barnabas.records.record import read_records
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker
from tests.backup.memory_store import MemoryObjectStore
from tests.backup.support import SMALL, backup, read


@pytest.fixture
def broker():
    with Broker(SMALL) as broker:
        broker.create_topic("t")
        yield broker


def send(broker, *values, key=None):
    with Producer(bootstrap_servers=broker.bootstrap_servers, linger_ms=0) as producer:
        for value in values:
            producer.send("t", value, key=key)
            producer.flush()


def take(broker, store, keep=None):
    repository = Repository(store)
    created = with_cluster(
        broker.bootstrap_servers, lambda c: create_backup(c, repository, Options())
    )
    repository.prune(keep)
    return created


def held(store, number=None):
    """The (offset, value) of each record in a backup."""
    repository = Repository(store)
    (partition,) = repository.find(number).topics[0].partitions
    return [
        (record.offset, record.value)
        for chunk in restored_chunks(repository, partition, 0)
        for at, _ in iter_batches(chunk.data)
        for record in read_records(chunk.data, at, limit=1 << 20)
        if record.offset >= partition.start
    ]


def needed(store):
    repository = Repository(store)
    entries = [each for n in repository.numbers() for each in repository.manifest(n).entries()]
    return {object_of(each).key for each in walk(store, entries)}


def stored(store):
    return {info.key for info in store.list("segments")}


def problems(store, number=None):
    repository = Repository(store)
    entries = repository.find(number).entries()
    return list(repository.problems(entries, repository.inventory(), lambda _bytes: None))


@pytest.fixture
def deep(monkeypatch):
    """Each batch is a segment, and an index has two entries."""
    monkeypatch.setattr(segment_index, "FANOUT", 2)
    monkeypatch.setattr(partition_copy, "SEGMENT_BYTES", 1)
    monkeypatch.setattr(source.PartitionReader.fetch, "__defaults__", (1,))


@pytest.mark.usefixtures("deep")
def test_a_manifest_names_few_entries_and_trimming_frees_the_objects(broker):
    store, records = MemoryObjectStore(), [(n, b"%d" % n) for n in range(35)]
    send(broker, *(value for _, value in records[:32]))
    first = take(broker, store).manifest
    assert [each.level for each in first.entries()] == [5]
    assert first.size == sum(len(v) for k, v in store.objects.items() if k.endswith(".log"))
    with Admin(bootstrap_servers=broker.bootstrap_servers) as admin:
        for start, end in [(1, 33), (13, 34), (32, 35)]:
            send(broker, records[end - 1][1])
            admin.delete_records({("t", 0): start})
            assert take(broker, store, keep=1).copied_bytes < 100
            assert held(store) == records[start:end]
            assert stored(store) == needed(store)
            assert sum(key.endswith(".log") for key in stored(store)) == end - start


@pytest.mark.usefixtures("deep")
def test_a_damaged_index_is_named_and_its_partition_is_copied_again(broker):
    store = MemoryObjectStore()
    send(broker, b"a", b"b", b"c", b"d")
    take(broker, store)
    victim = max(key for key in stored(store) if key.endswith(".json"))
    store.objects[victim] = store.objects[victim].replace(b'"base_offset":2', b'"base_offset":3')
    assert problems(store) == [f"{victim} is damaged: wrong checksum in the block at byte 0"]
    take(broker, store, keep=1)
    assert [value for _, value in held(store)] == [b"a", b"b", b"c", b"d"]
    assert victim not in stored(store)


@pytest.mark.slow
def test_only_new_records_are_read_and_small_segments_are_merged(broker):
    store = MemoryObjectStore()
    for _ in range(10):
        send(broker, b"x" * 1000)
        assert 1000 < take(broker, store, keep=2).copied_bytes < 1100
    assert take(broker, store, keep=2).copied_bytes == 0
    assert held(store) == [(n, b"x" * 1000) for n in range(10)]
    assert Repository(store).numbers() == [10, 11]
    assert stored(store) == needed(store)
    assert len(needed(store)) == 3


@pytest.mark.slow
def test_later_backups_handle_a_trimmed_or_recreated_topic_and_a_lost_object(broker):
    store = MemoryObjectStore()
    send(broker, b"a", b"b")
    take(broker, store)
    with Admin(bootstrap_servers=broker.bootstrap_servers) as admin:
        for start, wanted in [(1, [(1, b"b"), (2, b"c"), (3, b"d")]), (5, [(5, b"d")]), (8, [])]:
            send(broker, b"c", b"d")
            admin.delete_records({("t", 0): start})
            take(broker, store)
            assert held(store) == wanted
    broker.delete_topic("t")
    broker.create_topic("t")
    send(broker, *[b"new"] * 9)
    for segment in take(broker, store).manifest.entries():
        store.delete(segment.log.key)
    take(broker, store)
    assert held(store) == [(n, b"new") for n in range(9)]
    assert held(store, 1) == [(0, b"a"), (1, b"b")]


def test_a_log_that_was_truncated_and_grew_again_is_copied_again(tmp_path):
    store = MemoryObjectStore()
    with Broker(SMALL, directory=tmp_path / "now") as broker:
        broker.create_topic("t")
        send(broker, b"a")
        broker.stop()
        shutil.copytree(tmp_path / "now", tmp_path / "snapshot")
        broker.start()
        send(broker, b"lost")
        take(broker, store)
    shutil.rmtree(tmp_path / "now")
    with Broker(SMALL, directory=tmp_path / "snapshot") as broker:
        send(broker, b"b", b"c")
        take(broker, store)
    assert held(store) == [(0, b"a"), (1, b"b"), (2, b"c")], "two histories are mixed"


def test_records_that_are_back_below_the_last_log_start_are_copied(broker):
    store = MemoryObjectStore()
    send(broker, b"a", b"b", b"c")
    manifest = take(broker, store).manifest
    (topic,), replace = manifest.topics, msgspec.structs.replace
    (partition,) = topic.partitions
    trimmed = replace(topic, partitions=(replace(partition, start=2),))
    Repository(store).commit(replace(manifest, number=2, topics=(trimmed,)))
    assert held(store) == [(2, b"c")]
    take(broker, store)
    assert held(store) == [(0, b"a"), (1, b"b"), (2, b"c")]


def test_a_key_stays_deleted_when_its_tombstone_was_compacted_between_runs(tmp_path):
    configs = {"cleanup.policy": "compact", "delete.retention.ms": 1000, "segment.ms": 1000}
    with Broker(SMALL, clock="virtual") as broker:
        address = broker.bootstrap_servers
        broker.create_topic("t", configs=configs | {"min.cleanable.dirty.ratio": 0})
        with broker.on_its_clock():
            send(broker, b"secret", key=b"deleted")
            send(broker, b"stays", key=b"other")
        backup("create", tmp_path / "b", "-b", address)
        with broker.on_its_clock():
            send(broker, None, key=b"deleted")
        for _ in range(1000):
            broker.advance(20)
            with broker.on_its_clock():
                send(broker, b"x", key=b"roll")
            (records,) = read(address, "t")
            if records[0][2] == b"other" and records[1][2] == b"roll":
                break
        backup("create", tmp_path / "b", "-b", address)
    backup("restore", tmp_path / "b", "--data", tmp_path / "data")
    with Broker(SMALL, directory=tmp_path / "data") as node:
        (restored,) = read(node.bootstrap_servers, "t")
    assert {record[2] for record in restored} == {b"other", b"roll"}, "a deleted key is back"
    assert (restored[0], restored[-1]) == (records[0], records[-1])


def at_call(store, number, action, hook="before"):
    """Run `action` once, at the store's call `number`. Returns a list that then has an item."""
    calls, fired = iter(range(number + 1)), []

    def counting(_method, _key):
        if next(calls, None) == number:
            fired.append(True)
            action()

    setattr(store, hook, counting)
    return fired


def check_all_whole(store):
    store.before = store.after = lambda _method, _key: None
    repository = Repository(store)
    assert repository.numbers()
    for number in repository.numbers():
        assert problems(store, number) == [], "a backup is damaged"


@pytest.mark.release
@pytest.mark.usefixtures("deep")
@pytest.mark.parametrize("event", ["failure", "rival"])
@pytest.mark.slow
def test_a_failure_or_a_concurrent_run_at_any_step_damages_no_backup(broker, event):
    first = MemoryObjectStore()
    send(broker, b"a")
    take(broker, first)
    send(broker, b"b")

    def fail():
        raise OSError("the store is away")

    def rival():
        """Two whole runs, which prune all that this one builds on."""
        for _ in range(2):
            options = Options(full=True)
            with_cluster(broker.bootstrap_servers, lambda c: create_backup(c, repository, options))  # noqa: B023
            repository.prune(1)

    for step in range(100):
        store = MemoryObjectStore()
        store.objects, repository = dict(first.objects), Repository(store)
        action = fail if event == "failure" else rival
        fired = at_call(store, step, action, "after")
        with contextlib.suppress(OSError, BackupError):
            take(broker, store, keep=1)
        check_all_whole(store)
        take(broker, store, keep=1)
        assert held(store) == [(0, b"a"), (1, b"b")]
        assert stored(store) == needed(store)
        if not fired:
            break
    assert 8 < step < 99


def test_pruning_spares_the_segments_of_a_run_in_progress(broker):
    store = MemoryObjectStore()
    send(broker, b"a")
    take(broker, store)
    send(broker, b"b")
    store.before = lambda method, _key: method == "create" and Repository(store).prune(1)
    take(broker, store)
    check_all_whole(store)


def test_periodic_backups_continue_after_a_failure_and_the_metric_has_the_last_success(
    broker, tmp_path, monkeypatch
):
    metrics, seen = tmp_path / "backup.prom", []

    async def scripted(cluster, repository, options):
        seen.append(metrics.read_text().split()[-1] if seen else None)
        if len(seen) == 2:
            raise OSError("the store is away")
        if len(seen) == 4:
            raise KeyboardInterrupt
        manifest, copied = await create_backup(cluster, repository, options)
        return msgspec.structs.replace(manifest, time_ms=len(seen) * 1000), copied

    monkeypatch.setattr(command, "create_backup", scripted)
    options = ["--every", "1ms", "--keep", 1, "--metrics-file", metrics]
    result = backup("create", tmp_path / "b", "-b", broker.bootstrap_servers, *options, code=130)
    assert seen == [None, "1", "1", "3"]
    assert "the store is away" in result.err
    assert result.err.count("never backed up") == 1
    assert [path.name for path in (tmp_path / "b/backups").iterdir()] == ["0000000002.json"]


def test_a_throttled_run_pauses_and_a_time_picks_an_earlier_backup(broker, tmp_path, monkeypatch):
    pauses, sleep = [], HostClock.sleep
    send(broker, b"x" * 20_000)
    first = take(broker, open_object_store(str(tmp_path)))
    monkeypatch.setattr(HostClock, "sleep", lambda self, ms: pauses.append(ms) or sleep(self, ms))
    backup("create", tmp_path, "-b", broker.bootstrap_servers, "--full", "--throttle", "500kB")
    assert first.copied_bytes // 500 in pauses
    repository = Repository(open_object_store(str(tmp_path)))
    body = msgspec.structs.replace(first.manifest, number=3, time_ms=4_102_444_800_000)
    repository.commit(body)
    assert "Backup 2 " in backup("verify", tmp_path, "--at", "2099-12-31T23:59:59Z").out
    assert "Backup 3 " in backup("verify", tmp_path, "--at", "2100-01-01T00:00:00Z").out


def test_a_restore_names_the_last_backup_of_a_deleted_topic(broker, tmp_path):
    backup("create", tmp_path, "-b", broker.bootstrap_servers)
    broker.delete_topic("t")
    backup("create", tmp_path, "-b", broker.bootstrap_servers)
    restore = ["restore", tmp_path, "-b", broker.bootstrap_servers, "--topic", "t"]
    assert "--backup 1" in backup(*restore, code=5).err
    backup(*restore, "--backup", 1)


def test_groups_are_listed_again_if_their_coordinator_moved(broker, monkeypatch):
    """While a group moves, neither its old coordinator nor its new one may list it."""

    async def during_a_move(_admin, _topics, _problems):
        monkeypatch.undo()
        await asyncio.to_thread(broker.restart)
        return {}

    send(broker, b"a")
    with Admin(bootstrap_servers=broker.bootstrap_servers) as admin:
        admin.alter_consumer_group_offsets("g", {("t", 0): 1})
    monkeypatch.setattr(create.settings, "group_offsets", during_a_move)
    offsets = take(broker, MemoryObjectStore()).manifest.offsets
    assert offsets == (("g", "t", 0, 1, ""),), "a group is lost"


def test_another_clusters_backups_are_left_alone(broker, tmp_path):
    metrics = tmp_path / "backup.prom"
    options = ["--topic", "t*", "--throttle", "1GB", "--metrics-file", metrics]
    backup("create", tmp_path / "b", "-b", broker.bootstrap_servers, *options)
    assert "\nbarnabas_backup_last_timestamp_seconds 1" in metrics.read_text()
    with Broker() as other:
        result = backup(
            "create", tmp_path / "b", "-b", other.bootstrap_servers, "--keep", 1, code=1
        )
    assert "its own folder or prefix" in result.err


@pytest.mark.parametrize(("age_min", "waits"), [(10, True), (61, False), (-600, False)])
def test_a_restart_keeps_the_schedule(broker, tmp_path, monkeypatch, age_min, waits):
    first = take(broker, open_object_store(str(tmp_path / "b"))).manifest
    pauses, sleep = [], HostClock.sleep

    def until_the_long_one(self, ms):
        if ms > 60_000:
            pauses.append(ms)
            raise KeyboardInterrupt
        return sleep(self, ms)

    monkeypatch.setattr(HostClock, "sleep", until_the_long_one)
    monkeypatch.setattr(command, "wall_ms", lambda: first.time_ms + age_min * 60_000)
    options = ["--every", "1h", "--keep", 1, "--metrics-file", tmp_path / "metrics"]
    backup("create", tmp_path / "b", "-b", broker.bootstrap_servers, *options, code=130)
    assert Repository(open_object_store(str(tmp_path / "b"))).numbers() == [1 if waits else 2]
    assert "last_timestamp_seconds" in (tmp_path / "metrics").read_text()
    assert (pauses == [50 * 60_000]) == waits
