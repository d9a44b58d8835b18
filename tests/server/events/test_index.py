"""The key index can always be thrown away, and never gives a wrong version."""

import asyncio
import errno
import gc
import weakref

import pytest

from barnabas.client.node_status import Trouble
from barnabas.records.builder import build_batch
from barnabas.server.events import index, partition
from barnabas.server.handlers.common import store_conversion
from barnabas.server.handlers.common.status import status_of
from barnabas.server.monitoring.metrics.events import events
from barnabas.testing.sim.disk_faults import DiskFault
from barnabas.wire.errors import ErrorCode
from barnabas.wire.events import CONFIG, ID_HEADER, KEEP, VERSION_HEADER, Append, Read
from barnabas.wire.messages.alter_replica_log_dirs_request import (
    AlterReplicaLogDir,
    AlterReplicaLogDirsRequest,
    AlterReplicaLogDirTopic,
)
from barnabas.wire.messages.alter_replica_log_dirs_response import AlterReplicaLogDirsResponse
from barnabas.wire.messages.delete_records_request import (
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsTopic,
)
from barnabas.wire.messages.delete_records_response import DeleteRecordsResponse
from barnabas.wire.messages.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from barnabas.wire.messages.delete_topics_response import DeleteTopicsResponse
from tests.server.calm import calm
from tests.server.events.stores import (
    Model,
    alter,
    append,
    ask,
    change,
    create,
    get,
    indexed,
    put,
    run_files,
    served,
)
from tests.server.transacting import Transactor
from tests.sim.node_host import DATA

pytestmark = [pytest.mark.simulated, pytest.mark.usefixtures("small_runs")]

SEGMENT = f"{DATA}/t-0/{0:020d}.log"


async def filled(s, count=150, keys=12):
    await create(s)
    model = Model()
    await model.fill(s, count, keys)
    await s.sleep(2_000)
    return model


async def while_stopped(s, act):
    s.hang_up()
    assert await s.node.stop()
    act()
    assert await s.node.start()


def gauge(s, name):
    lines = "".join(events([indexed(s)])).splitlines()
    (line,) = (each for each in lines if each.startswith(f"barnabas_events_{name}{{"))
    return int(line.split()[-1])


async def conditions(s):
    return {each.kind: each.detail for each in (await status_of(s.broker)).conditions}


def count_decoded(monkeypatch):
    """The list of the offsets at which the index's steps begin from now on."""
    starts, read_claims = [], partition.read_claims

    def counted(data, position, stamp, *rest):
        starts.append(stamp.end)
        return read_claims(data, position, stamp, *rest)

    monkeypatch.setattr(partition, "read_claims", counted)
    return starts


@pytest.mark.parametrize("end", ["stop", "kill", "power"])
def test_a_start_reads_only_what_was_in_memory(end, monkeypatch):
    async def scenario(s):
        model = await filled(s)
        starts = count_decoded(monkeypatch)
        await s.restart(end)
        await model.check(s)
        assert all(start > 150 - index.RUN_RECORDS for start in starts)

    calm(scenario)


@pytest.mark.parametrize("count", [3, 30])
@pytest.mark.parametrize(("end", "most"), [("stop", 0), ("kill", 3)])
def test_a_start_reads_few_large_events_again_and_none_after_a_stop(count, end, most, monkeypatch):
    monkeypatch.setattr(index, "RUN_BYTES", 30_000)

    async def scenario(s):
        await create(s)
        for version in range(count):
            await put(s, b"k", version, bytes(10_000))
        if end == "stop":
            s.hang_up()
            assert await s.node.stop()
        else:
            await s.sleep(10_000)
        starts = count_decoded(monkeypatch)
        await (s.node.start() if end == "stop" else s.restart(end))
        assert len(await get(s, b"k")) == count
        assert len(starts) <= most

    calm(scenario)


def test_the_files_that_stops_leave_are_merged():
    async def scenario(s):
        await create(s)
        for version in range(6):
            await put(s, b"k", version, b"x")
            await s.restart()
            await get(s, b"k")
            await s.sleep(1_000)
        assert len(run_files(s.node.host.disk)) <= 2

    calm(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("operations", range(1, 36, 3))
def test_a_power_cut_while_files_are_written_and_merged_costs_no_version(operations):
    async def scenario(s):
        model, disk = await filled(s, 300), s.node.host.disk
        left = [operations]

        def cut(kind, path):
            left[0] -= "barnabas-keys" in path and kind not in ("read", "open")
            if not left[0]:
                disk.crash_at(disk.op_count + 1)

        s.hang_up()
        assert await s.node.stop()
        for path in run_files(disk):
            disk.unlink(path)
        disk.observer = cut
        await s.node.start()
        await s.sleep(2_000)
        assert not s.node.host.is_alive
        disk.observer = None
        await s.restart("power")
        await model.check(s)

    calm(scenario)


def misspell_a_key(content):
    content[content.index(b"key-")] ^= 1


DAMAGE = {
    "missing": lambda disk, path: disk.unlink(path),
    "empty": lambda disk, path: disk.damage(path, bytearray.clear),
    "key": lambda disk, path: disk.damage(path, misspell_a_key),
    "root": lambda disk, path: disk.flip_bit(path, disk.file_size(path) - 90, 3),
    "footer": lambda disk, path: disk.flip_bit(path, disk.file_size(path) - 30, 3),
}


@pytest.mark.parametrize("running", [False, True], ids=["stopped", "running"])
@pytest.mark.parametrize("damage", DAMAGE)
def test_a_missing_or_damaged_file_is_built_again(damage, running):
    async def scenario(s):
        model, disk = await filled(s, keys=100), s.node.host.disk
        oldest = run_files(disk)[0]
        if running:
            DAMAGE[damage](disk, oldest)
        else:
            await while_stopped(s, lambda: DAMAGE[damage](disk, oldest))
        await model.check(s)
        await model.fill(s, 100)
        await s.restart()
        await model.check(s)
        assert run_files(disk) == [run.path for run in indexed(s).index.runs]

    calm(scenario)


def test_the_files_of_a_deleted_topic_of_the_same_name_are_not_believed():
    async def scenario(s):
        await filled(s)
        disk = s.node.host.disk
        old = {}
        for path in run_files(disk):
            disk.damage(path, lambda content, path=path: old.update({path: bytes(content)}))
        await s.ask(DeleteTopicsRequest([DeleteTopicState("t")], ["t"], 5000), DeleteTopicsResponse)
        assert (await ask(s, Read(b"k", 1, 1))).error_code == ErrorCode.UNKNOWN_TOPIC_ID
        model = await filled(s)

        def put_back():
            for path in run_files(disk):
                disk.unlink(path)
            for path, content in old.items():
                file = disk.open(path, create=True)
                file.pwritev([content], 0)
                file.close()

        await while_stopped(s, put_back)
        await model.check(s)

    calm(scenario)


def test_a_rebuild_shows_its_progress_and_other_topics_are_served(monkeypatch):
    monkeypatch.setattr("barnabas.server.events.service.JOINING_LAG", 100)

    async def scenario(s):
        model, disk = await filled(s, 400), s.node.host.disk
        await s.create("other")
        await while_stopped(s, lambda: [disk.unlink(path) for path in run_files(disk)])
        disk.faults.stall_us = 400_000
        disk.faults.stall_spares = (f"{DATA}/other", f"{DATA}/barnabas", f"{DATA}/__")
        refused = await ask(s, append(b"new", 0, b"x"))
        assert refused.error_code == ErrorCode.OFFSET_NOT_AVAILABLE
        assert "of 400" in refused.error_message
        assert "records are left" in (await conditions(s))[Trouble.STORE_INDEXING]
        lags = []
        while lag := gauge(s, "index_lag"):
            lags.append(lag)
            began = s.now
            assert not (await s.produce("other", s.batch(b"x"))).error_code
            assert s.now - began < 100
            await s.sleep(1_000)
        assert len(set(lags)) > 3
        assert lags == sorted(lags, reverse=True)
        disk.faults.stall_us = 0
        await model.check(s)
        assert await get(s, b"new") == []
        assert not await conditions(s)

    calm(scenario)


def test_memory_and_the_number_of_files_do_not_grow_with_the_keys():
    async def scenario(s):
        await filled(s, 1_000, keys=10**9)
        own = indexed(s)
        assert len(own.index._memory) < 2 * index.RUN_RECORDS
        assert len(own.shared.blocks) <= index.CACHED_BLOCKS
        assert not own.term.recent
        assert len(run_files(s.node.host.disk)) <= 3

    calm(scenario)


def test_racing_writers_on_a_cold_disk_get_each_version_once(seed):
    async def scenario(s):
        await create(s)
        s.node.host.disk.random.seed(seed)
        s.node.host.disk.faults.cold_rate = 0.5
        won = {b"%d" % n: {} for n in range(30)}

        async def write(number):
            own = type(s)(s.world, s.node)
            own.ids = s.ids
            for turn in range(60):
                key, value = b"%d" % ((turn * 7 + number // 3) % 30), b"%d.%d" % (number, turn)
                expected = len(await get(own, key))
                if (await put(own, key, expected, value)).offset >= 0:
                    assert won[key].setdefault(expected, value) == value
            own.hang_up()

        await asyncio.gather(*map(write, range(6)))
        assert 100 < sum(map(len, won.values())) < 360
        for key, values in won.items():
            assert await get(s, key) == [values[n] for n in range(len(values))]

    calm(scenario)


@pytest.mark.parametrize("kind", ["create", "write", "sync", "rename", "read", "unlink"])
def test_a_failing_call_on_the_indexs_files_costs_no_event(kind):
    async def scenario(s):
        model, faults = await filled(s, 60, keys=50), s.node.host.disk.faults
        faults.rules.append(fault := DiskFault(kind, errno.EIO, "barnabas-keys", skip=1, times=4))
        await model.fill(s, 100, keys=50)
        await s.sleep(10_000)
        assert not fault.times
        await model.check(s)
        assert not gauge(s, "index_lag")

    calm(scenario)


def test_appends_wait_for_an_index_that_cannot_write_and_reads_go_on(monkeypatch):
    monkeypatch.setattr(partition, "TERM_EVENTS", 50)

    async def scenario(s):
        model, faults = await filled(s, 5), s.node.host.disk.faults
        faults.rules.append(DiskFault("write", errno.EIO, "barnabas-keys", times=-1))
        version = 0
        while not (response := await ask(s, append(b"k", version, b"x"))).error_code:
            version += 1
            assert version < 100
        assert response.error_code == ErrorCode.KAFKA_STORAGE_ERROR
        assert "The key index of t-0 failed" in (await conditions(s))[Trouble.STORE_FAILS]
        assert await get(s, b"k") == [b"x"] * version
        faults.rules.clear()
        assert (await put(s, b"k", version, b"x")).offset >= 0
        await model.check(s)

    calm(scenario)


def test_a_full_disk_refuses_appends_but_no_reads():
    async def scenario(s):
        model, disk = await filled(s), s.node.host.disk
        disk.capacity = disk.model.used_bytes() + 900_000
        await s.sleep(2_000)
        refused = await put(s, b"k", 0, b"x")
        assert refused.error_code == ErrorCode.KAFKA_STORAGE_ERROR
        assert "is full" in refused.error_message
        await model.check(s)
        disk.capacity = None
        await s.sleep(2_000)
        assert (await put(s, b"k", 0, b"x")).offset == 150

    calm(scenario, {"barnabas.disk.reserve.bytes": "1000000"})


def test_a_move_to_another_disk_takes_the_index_along(monkeypatch):
    async def scenario(s):
        model = await filled(s)
        target = ({DATA, "/more"} - {s.hosted("t").log.directory}).pop()
        starts = count_decoded(monkeypatch)
        move = [AlterReplicaLogDir(target, [AlterReplicaLogDirTopic("t", [0])])]
        await s.ask(AlterReplicaLogDirsRequest(move), AlterReplicaLogDirsResponse)
        while s.hosted("t").log.directory != target:
            await s.sleep(100)
        await s.sleep(1_000)
        assert indexed(s).index.folder == f"{target}/t-0"
        await model.check(s)
        await model.fill(s, 50)
        assert min(starts) > 150 - index.RUN_RECORDS
        await s.restart("power")
        await model.check(s)

    calm(scenario, {"log.dirs": f"{DATA},/more"})


def test_a_deleted_store_leaves_no_task_object_or_open_file():
    async def scenario(s):
        model = await filled(s)
        await model.check(s)
        await put(s, b"k", 0, b"x")
        left = [weakref.ref(indexed(s)), weakref.ref(indexed(s).index)]
        pool = s.hosted("t").log.pool
        await s.ask(DeleteTopicsRequest([DeleteTopicState("t")], ["t"], 5000), DeleteTopicsResponse)
        await s.sleep(2_000)
        assert [each() for each in left] == [None, None]
        assert not [path for path in pool._files if "barnabas-keys" in path]

    gc.disable()
    try:
        calm(scenario)
    finally:
        gc.enable()


def claim(s, key, version, value, **options):
    headers = () if version is None else ((VERSION_HEADER, version),)
    return bytes(build_batch([(key, value, s.now, headers)], **options))


def test_a_copy_becomes_a_store_and_its_strays_are_skipped_and_reported():
    async def scenario(s):
        await create(s, KEEP)
        for key, version, value in [
            (b"k", b"1", b"one"),
            (b"k", b"1", b"repeated"),
            (b"k", b"3", b"early"),
            (b"k", None, b"plain"),
            (b"k", b"-2", b"negative"),
            (b"k", b"9" * 30, b"huge"),
            (None, b"1", b"no key"),
            (b"k" * 256, b"1", b"long key"),
            (b"k", b"2", b"two"),
        ]:
            assert not (await s.produce("t", claim(s, key, version, value, codec=1))).error_code
        assert not (await alter(s, {CONFIG: "1"})).error_code
        await s.sleep(1_000)
        assert gauge(s, "strays") == 7
        assert (await conditions(s))[Trouble.STORE_STRAYS] == "7 in t-0"
        await Model().fill(s, 40)
        await s.restart()
        assert (await put(s, b"k", 2, b"three")).offset >= 0
        assert await get(s, b"k") == [b"one", b"two", b"three"]
        assert (await ask(s)).strays == 7

    calm(scenario)


def test_only_committed_transactions_of_a_copy_are_events():
    async def scenario(s):
        await create(s, KEEP)
        writer = Transactor(s)
        await writer.init()

        async def send(version, value):
            s.batch = lambda *_, **options: claim(s, b"k", version, value, **options)
            assert not await writer.send("t", b"")

        await send(b"1", b"aborted")
        await writer.end(commit=False)
        await writer.settled()
        await send(b"1", b"one")
        await alter(s, {CONFIG: "1"})
        assert "open transaction" in (await ask(s, Read(b"k", 1, 9))).error_message
        await writer.end()
        assert await get(s, b"k") == [b"one"]
        assert (await served(s, append(b"k", 1, b"two"))).strays == 0

    calm(scenario, {"transaction.state.log.num.partitions": "1"})


def test_a_store_that_has_lost_its_start_serves_no_versions(monkeypatch):
    """Release 0.7 made a store of any topic."""
    monkeypatch.setattr(store_conversion, "check_partition", lambda *_: None)

    async def scenario(s):
        await create(s, KEEP)
        for version in (b"1", b"2"):
            await s.produce("t", claim(s, b"k", version, b"x"))
        trim = [DeleteRecordsTopic("t", [DeleteRecordsPartition(0, 1)])]
        await s.ask(DeleteRecordsRequest(trim, 5000), DeleteRecordsResponse)
        await alter(s, {CONFIG: "1"})
        refused = await ask(s, append(b"k", 0, b"again"))
        assert refused.error_code == ErrorCode.POLICY_VIOLATION
        assert "below offset 1 were deleted" in refused.error_message

    calm(scenario)


def test_a_damaged_event_fails_only_its_key_even_after_it_is_given_up():
    async def scenario(s):
        await create(s)
        for version, value in enumerate([b"first", b"DOOMED", b"third"]):
            await put(s, b"k", version, value)
        model, disk = Model(), s.node.host.disk
        await model.fill(s, 60)
        await s.sleep(3_000)

        def flip(content):
            content[content.index(b"DOOMED")] ^= 1

        async def check():
            (result,) = (await served(s, Read(b"k", 1, 9))).reads
            assert (result.error_code, result.version) == (ErrorCode.CORRUPT_MESSAGE, 3)
            assert await get(s, b"k", 3) == [b"third"]
            assert (await put(s, b"k", 1, b"second again")).versions == [3]
            await model.check(s)

        await while_stopped(s, lambda: disk.damage(SEGMENT, flip))
        await check()
        await while_stopped(s, lambda: [disk.unlink(path) for path in run_files(disk)])
        assert (await ask(s, Read(b"k", 1, 9))).error_code == ErrorCode.CORRUPT_MESSAGE
        # This is the doctor's advice for damage of which no replica has a copy.
        assert Trouble.NO_COPY in await conditions(s)
        await alter(s, {"unclean.leader.election.enable": "true"})
        await s.sleep(120_000)
        await check()

    calm(scenario)


def test_a_damaged_event_costs_no_other_key_of_its_append_also_after_restarts():
    async def scenario(s):
        await create(s)
        await served(s, Append(b"wide", [change(b"a", 0, b"DOOMED"), change(b"b", 0, b"fine")]))
        await put(s, b"c", 0, b"DOOMED TOO")

        def flip(content):
            for _ in range(2):
                content[content.index(b"DOOMED")] ^= 1

        await while_stopped(s, lambda: s.node.host.disk.damage(SEGMENT, flip))
        for version in range(2):
            a, b, c = (await served(s, *(Read(key, 1, 9) for key in (b"a", b"b", b"c")))).reads
            assert a.error_code == c.error_code == ErrorCode.CORRUPT_MESSAGE
            assert b.offsets == [1]
            await s.sleep(5_000)
            assert await get(s, b"b") == [b"fine"]
            await s.restart()
            assert (await put(s, b"d", version, b"x")).offset >= 0

    calm(scenario)


def test_an_id_that_a_copy_has_twice_gets_its_first_result():
    """Release 0.7 stored an id again, and a mirror may put an append into several batches."""

    async def scenario(s):
        await create(s, KEEP)
        began = s.now
        for version, (id, at) in enumerate([(b"a", 0), (b"a", 0), (b"b", 0), (b"b", 1)], 1):
            headers = ((VERSION_HEADER, b"%d" % version), (ID_HEADER, id))
            await s.produce("t", bytes(build_batch([(b"k", b"x", began + at, headers)])))
        await alter(s, {CONFIG: "1"})
        split, twice = (
            await served(s, append(b"k", 4, b"x", b"x", id=b"a"), append(b"k", 4, b"x", id=b"b"))
        ).appends
        assert (split.versions, split.offsets, split.differs) == ([2], [0], False)
        assert (twice.versions, twice.offsets, twice.differs) == ([3], [2], False)

    calm(scenario)
