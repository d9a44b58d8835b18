"""Indexes, checkpoints and old copies that look right and are not. One node has them, and no reader
and no other replica may suffer."""

import asyncio
from itertools import pairwise

import pytest

from barnabas.records.batch import iter_batches
from barnabas.records.builder import build_batch
from barnabas.records.checksum import crc32c
from barnabas.server.log import names
from barnabas.server.log.checkpoints import encode_offsets
from barnabas.server.log.damage import FOREIGN
from barnabas.server.log.log_starts import decode_log_starts, encode_log_starts
from barnabas.server.log.retention import raise_log_start
from barnabas.wire.errors import ErrorCode
from tests.server.storage.damaging import NO_SCRUB, coordinator_of, restart_after
from tests.server.transacting import Transactor
from tests.sim.node_host import DATA
from tests.sim.replica_faults import PATH, VALUE_BYTES, in_trio

pytestmark = pytest.mark.simulated

OFTEN = {
    "log.cleaner.backoff.ms": "500",
    "log.retention.check.interval.ms": "1000",
    "log.initial.task.delay.ms": "0",
}


def files(trio, node, suffix=""):
    paths = [f"{PATH}/{name}" for name in trio.disk(node).list_dir(PATH) if name.endswith(suffix)]
    return {path: trio.content(node, path) for path in sorted(paths)}


def put(trio, node, path, data):
    file = trio.disk(node).open(path, create=True)
    file.truncate(0)
    file.pwritev([data], 0)
    file.sync()
    file.close()


def flipped(data, at, bit=1):
    return data[:at] + bytes([data[at] ^ bit]) + data[at + 1 :]


@pytest.mark.slow
@pytest.mark.parametrize("by", ["the start", "the scrub"])
def test_wrong_transaction_indexes_are_rebuilt(by, caplog):
    async def scenario(trio):
        await trio.create()
        producer = Transactor(trio.sessions[1])
        coordinator = producer.s = await coordinator_of(trio, producer)
        await producer.init()
        for commit in (False, True, False, False, False):
            producer.s = trio.sessions[1]
            for _ in range(6):
                while await producer.send("t", bytes(VALUE_BYTES)):
                    await asyncio.sleep(0.05)
            producer.s = coordinator
            assert await producer.end(commit=commit) == ErrorCode.NONE
            await asyncio.sleep(0.2)
        if by == "the scrub":
            await trio.scrubbed()
        assert "damaged" not in caplog.text
        whole = files(trio, 2, names.TXN_INDEX)
        producer_id, first_offset, empty, lost = whole

        def harm(*_):
            put(trio, 2, producer_id, flipped(whole[producer_id], 9))
            put(trio, 2, first_offset, flipped(whole[first_offset], 17, 8))
            put(trio, 2, empty, b"")
            trio.disk(2).unlink(lost)
            if by == "the scrub":
                trio.disk(2).unlink(f"{PATH}/{names.MANIFEST}")

        await restart_after(trio, 2, harm)
        await asyncio.sleep(15 if by == "the scrub" else 0)
        assert files(trio, 2, names.TXN_INDEX) == whole

    in_trio(scenario, {} if by == "the scrub" else NO_SCRUB)


@pytest.mark.slow
@pytest.mark.parametrize(
    "change",
    [lambda data: bytes(len(data)), lambda data: flipped(data, len(data) - 10)],
    ids=["zeros", "flipped"],
)
def test_a_wrong_time_index_expires_nothing_and_is_rebuilt(change):
    async def scenario(trio):
        await trio.create()
        await trio.write(20)
        await asyncio.sleep(1)
        path, whole = next(iter(files(trio, 2, names.TIME_INDEX).items()))
        await restart_after(trio, 2, lambda *_: put(trio, 2, path, change(whole)))
        await asyncio.sleep(5)
        await trio.healed()
        assert trio.content(2, path) == whole

    in_trio(scenario, OFTEN)


@pytest.mark.slow
@pytest.mark.parametrize("start", [8, 800])
def test_a_wrong_log_start_is_not_kept(start):
    def harm(trio, node):
        put(trio, node, f"{DATA}/{names.LOG_STARTS}", b"0\n1\nt 0 %d\n" % start)

    async def scenario(trio):
        await trio.create()
        await trio.write(20)
        await restart_after(trio, 2, harm)
        await trio.healed()

    in_trio(scenario, OFTEN | NO_SCRUB)


def test_no_flipped_bit_changes_a_log_start():
    starts = {("t", 0): 5, ("t", 3): 1234, ("a.b-c_d", 10): 70}
    data = encode_log_starts(starts)
    assert decode_log_starts(data) == (starts, False)
    assert decode_log_starts(encode_offsets(starts)) == (starts, False)
    for at in range(len(data)):
        for bit in range(8):
            found, _ = decode_log_starts(flipped(data, at, 1 << bit))
            assert found == starts, (at, bit)


@pytest.mark.slow
@pytest.mark.parametrize("digit", [b"0", b"9"])
def test_the_only_replica_corrects_its_log_start(digit, caplog):
    def harm(trio, node):
        path = f"{DATA}/{names.LOG_STARTS}"
        put(trio, node, path, trio.content(node, path).replace(b"t 0 2", b"t 0 " + digit))

    async def scenario(trio):
        await trio.create(replicas=(1,), min_insync_replicas="1")
        await trio.write(20)
        raise_log_start(trio.log(1), 2)
        await restart_after(trio, 1, harm)
        await asyncio.sleep(3)
        assert await trio.read(1, 2) == (trio.acked[2:], 0)
        assert trio.log(1).log_start_offset == 2

    in_trio(scenario, OFTEN)
    assert f"{names.LOG_STARTS} is damaged" in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("clean", [False, True])
def test_the_only_replica_keeps_its_log_start_without_the_checkpoint_file(clean):
    def harm(trio, node):
        trio.disk(node).unlink(f"{DATA}/{names.LOG_STARTS}")

    async def scenario(trio):
        await trio.create(replicas=(1,), min_insync_replicas="1")
        await trio.write(4)
        raise_log_start(trio.log(1), 2)
        await asyncio.sleep(0 if clean else 6)
        await restart_after(trio, 1, harm, clean=clean)
        await asyncio.sleep(3)
        assert await trio.read(1, 0) == ([], ErrorCode.OFFSET_OUT_OF_RANGE)
        assert await trio.read(1, 2) == (trio.acked[2:], 0)

    in_trio(scenario, NO_SCRUB)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [2, 3])
def test_a_first_segment_that_is_lost_in_a_power_cut_is_refilled(seed):
    async def scenario(trio):
        await trio.create()
        await trio.write(14)
        await asyncio.sleep(0.2)
        trio.cluster[1].power_loss()
        await restart_after(trio, 1, lambda *_: trio.remove(1, 0), clean=False)
        await trio.healed()

    in_trio(scenario, NO_SCRUB, seed=seed)


def test_a_first_segment_that_is_lost_after_a_stop_during_its_roll_is_refilled():
    def harm(trio, node):
        put(trio, node, f"{PATH}/{names.offset_name(3)}{names.LOG}", b"")
        trio.remove(node, 0)

    async def scenario(trio):
        await trio.create()
        await trio.write(3)
        await restart_after(trio, 1, harm)
        await trio.healed()

    in_trio(scenario, NO_SCRUB)


@pytest.mark.parametrize("running", [False, True])
@pytest.mark.parametrize(("count", "index"), [(20, 1), (20, -1), (3, 0)])
@pytest.mark.slow
def test_a_valid_segment_with_other_records_is_replaced(count, index, running, caplog):
    def harm(trio, node):
        path = trio.segments(node)[index]
        data = bytearray(trio.content(node, path).replace(b"xxxx", b"yyyy"))
        starts = [at for at, _ in iter_batches(bytes(data))]
        for at, end in pairwise([*starts, len(data)]):
            data[at + 17 : at + 21] = crc32c(bytes(data[at + 21 : end])).to_bytes(4)
        put(trio, node, path, bytes(data if running or index != 1 else data[: starts[-1]]))

    async def scenario(trio):
        await trio.create()
        await trio.write(count)
        if running:
            await asyncio.sleep(6)
            harm(trio, 1)
            await trio.scrubbed()
        else:
            await restart_after(trio, 1, harm)
        await trio.healed()

    in_trio(scenario, {} if running else NO_SCRUB)
    assert FOREIGN in caplog.text


def test_lost_and_found_does_not_stop_a_start():
    async def scenario(trio):
        await trio.create()
        await trio.write(1)
        await restart_after(trio, 2, lambda *_: trio.disk(2).make_dirs(f"{DATA}/lost+found"))
        await trio.healed()

    in_trio(scenario, NO_SCRUB)


@pytest.mark.slow
@pytest.mark.parametrize("retention_ms", [1_000, 3_600_000])
def test_an_old_copy_does_not_bring_a_deleted_key_back(retention_ms, caplog):
    async def write(trio, key, value):
        session = trio.sessions[1]
        batch = build_batch([(key, value, trio.broker(1).clock.wall_ms(), ())])
        assert not (await session.produce("t", bytes(batch))).error_code

    async def scenario(trio):
        await trio.create(
            cleanup_policy="compact",
            min_cleanable_dirty_ratio="0.01",
            delete_retention_ms=str(retention_ms),
        )
        await write(trio, b"deleted", b"secret")
        await write(trio, b"kept", b"value")
        copy = files(trio, 2)
        await write(trio, b"deleted", None)
        for _ in range(4):
            for _ in range(7):
                await write(trio, b"padding", bytes(VALUE_BYTES))
            await asyncio.sleep(2)

        def restore(*_):
            for path in files(trio, 2):
                trio.disk(2).unlink(path)
            for path, data in copy.items():
                put(trio, 2, path, data)

        await restart_after(trio, 2, restore)
        await asyncio.sleep(5)
        await trio.cluster.healthy()
        values, _ = await trio.read(2)
        assert b"value" in values
        assert b"secret" not in values or None in values

    in_trio(scenario, OFTEN)
    assert ("is copied anew" in caplog.text) == (retention_ms == 1_000)


@pytest.mark.parametrize("how", ["stop", "kill", "old directory"])
def test_a_backfilled_follower_is_copied_anew_only_if_it_is_really_old(how, caplog):
    async def write(trio, key, value):
        batch = build_batch([(key, value, 1_000, ())])
        assert not (await trio.sessions[1].produce("t", bytes(batch))).error_code

    async def scenario(trio):
        await trio.create(
            cleanup_policy="compact", min_cleanable_dirty_ratio="0.01", delete_retention_ms="60000"
        )
        await write(trio, b"deleted", b"secret")
        await asyncio.sleep(10)
        machine = trio.cluster[2]
        if how == "kill":
            machine.kill()
        else:
            await machine.stop()
        copy = machine.host.disk.snapshot()
        if how == "old directory":
            machine.start()
            await trio.cluster.healthy()
        await write(trio, b"deleted", None)
        for _ in range(4):
            for _ in range(7):
                await write(trio, b"padding", bytes(VALUE_BYTES))
            await asyncio.sleep(40 if how == "old directory" else 2)
        if how == "old directory":
            await machine.stop()
            machine.host.disk.restore(copy)
        machine.start()
        await asyncio.sleep(5)
        await trio.cluster.healthy()
        values, _ = await trio.read(2)
        assert b"secret" not in values or None in values

    in_trio(scenario, OFTEN)
    assert ("is copied anew" in caplog.text) == (how == "old directory")


def test_a_flipped_leader_epoch_in_a_compacted_log_is_repaired():
    async def scenario(trio):
        await trio.create(cleanup_policy="compact")
        for key in (b"a", b"b", b"c"):
            batch = build_batch([(key, key, trio.broker(1).clock.wall_ms(), ())])
            assert not (await trio.sessions[1].produce("t", bytes(batch))).error_code
            trio.acked.append(key)
        path = trio.segments(2)[0]
        trio.flip(2, 1, byte=15, bit=4)
        await trio.scrubbed()
        await trio.healed()
        assert trio.content(2, path) == trio.content(1, path)

    in_trio(scenario)
