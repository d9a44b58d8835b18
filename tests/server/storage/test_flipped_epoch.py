"""A flipped bit in the leader epoch of a batch that was written just before a crash."""

import asyncio

import pytest

from barnabas.records.batch import iter_batches
from barnabas.records.builder import build_batch
from barnabas.server.datapath.state.epochs import LeaderEpochs
from barnabas.server.log.scan import Scan
from barnabas.server.metadata.controller.restored import MAX_EPOCH_SKIP
from barnabas.testing.sim import SimWorld
from tests.sim.replica_faults import VALUE_BYTES, in_trio

pytestmark = pytest.mark.simulated

#: (byte of the batch, bit): the epoch 0 becomes 2, 2 ** 10, or 2 ** 28.
SMALL, MEDIUM, LARGE = (15, 1), (14, 2), (12, 4)


def whole_log(trio, node):
    return b"".join(trio.content(node, path) for path in trio.segments(node))


async def crash(trio, node):
    trio.cluster[node].kill()
    assert await trio.cluster.until(lambda: node not in trio.state.isr)


@pytest.mark.parametrize(
    ("offset", "place", "policy"),
    [
        (7, LARGE, "compact"),
        (7, SMALL, "delete"),
        (9, LARGE, "compact"),
        (9, MEDIUM, "delete"),
        (9, SMALL, "delete"),
    ],
)
@pytest.mark.slow
def test_the_replica_is_repaired(offset, place, policy):
    async def scenario(trio):
        await trio.create(cleanup_policy=policy, min_compaction_lag_ms="3600000")
        for at in range(10):
            trio.acked.append(b"%d" % at * VALUE_BYTES)
            batch = build_batch([(b"%d" % at, trio.acked[-1], trio.log(1).now_ms(), ())])
            assert not (await trio.sessions[1].produce("t", batch)).error_code
        await crash(trio, 3)
        trio.flip(3, offset, *place)
        trio.cluster[3].start()
        await trio.cluster.healthy()
        await trio.scrubbed()
        await trio.healed()
        assert whole_log(trio, 3) == whole_log(trio, 1)
        assert trio.log(3).epochs.entries() == [(0, 0)]

    in_trio(scenario)


@pytest.mark.parametrize("count", [1, 2])
def test_records_of_an_epoch_that_the_metadata_has_lost_are_kept(count, caplog):
    async def scenario(trio):
        await trio.create()
        await trio.write(2)
        await crash(trio, 3)
        await trio.write(3)
        # What a leader of epoch 2 had written, before the metadata went back to epoch 0.
        (path,) = trio.segments(3)
        extra = b"".join(
            build_batch([(None, b"only here", 0, ())], base_offset=2 + at) for at in range(count)
        )
        trio.disk(3).damage(path, lambda data: data.extend(with_epoch(extra, 2)))
        before = whole_log(trio, 3)
        trio.cluster[3].start()
        await asyncio.sleep(10)
        assert whole_log(trio, 3) == before
        assert 3 not in trio.state.isr

    in_trio(scenario)
    assert "which the metadata has not reached" in caplog.text


@pytest.mark.parametrize("keep_below", [0, 2])
def test_recovery_keeps_a_last_batch_after_any_skip_of_epochs(keep_below):
    file = SimWorld(1).host("node").ports.disk.open("/segment", create=True)
    first, last = (build_batch([(None, b"v", 0, ())], base_offset=at) for at in range(2))
    for bit in range(MAX_EPOCH_SKIP.bit_length() + 1):
        file.pwritev([with_epoch(first, 0), with_epoch(last, 1 << bit)], 0)
        scan = Scan(file, 0, 4096, keep_below=keep_below, known_epochs=LeaderEpochs())
        assert (scan.next_offset, scan.epochs) == (2, [(0, 0), (1 << bit, 1)])


def with_epoch(batches, epoch):
    changed = bytearray(batches)
    for position, _ in iter_batches(batches):
        changed[position + 12 : position + 16] = epoch.to_bytes(4, "big")
    return changed
