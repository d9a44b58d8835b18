"""Damage at rest is found and repaired, and readers never pass over it in silence."""

import asyncio
from contextlib import suppress
from itertools import product
from random import Random

import pytest

from barnabas.records.builder import build_batch
from barnabas.server.datapath.log.access import Work
from barnabas.server.datapath.log.tail import AGE_MS
from barnabas.server.log import names
from barnabas.server.log.checkpoints import encode_partition_metadata, replace_file
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.read import FRESH_MS, read
from barnabas.wire.errors import ErrorCode
from tests.server.calm import records
from tests.server.log.conflicts import UNDER_WAY, is_barred
from tests.server.other_broker import TOPIC, configure
from tests.server.storage.damaging import NO_SCRUB, coordinator_of, restart_after
from tests.server.transacting import Transactor
from tests.sim.replica_faults import PATH, VALUE_BYTES, brief, in_trio

pytestmark = pytest.mark.simulated

#: By name: what is done to a log of 20 batches in four segments, and the offsets that it costs.
LOSSES = {
    "first": (lambda t, n: t.remove(n, 0), range(6)),
    "middle": (lambda t, n: t.remove(n, 1), range(6, 12)),
    "two": (lambda t, n: (t.remove(n, 1), t.remove(n, 1)), range(6, 18)),
    "last": (lambda t, n: t.remove(n, -1), range(18, 20)),
    "short": (lambda t, n: t.shorten(n, 9), range(9, 12)),
    "torn": (lambda t, n: t.shorten(n, 9, 500), range(9, 12)),
    "short last": (lambda t, n: t.shorten(n, 19), range(19, 20)),
}
SOME_LOSSES = list(LOSSES)


@pytest.mark.slow
@pytest.mark.parametrize("loss", SOME_LOSSES)
def test_lost_files_are_refilled_at_the_start(loss):
    async def scenario(trio):
        await trio.create()
        await trio.write(20)
        await restart_after(trio, 1, LOSSES[loss][0])
        await trio.healed()
        assert [trio.log(node).log_start_offset for node in (1, 2, 3)] == [0, 0, 0]

    in_trio(scenario, NO_SCRUB)


def test_a_gap_is_found_without_a_manifest():
    def harm(trio, node):
        trio.remove(node, 1)
        trio.disk(node).unlink(f"{PATH}/{names.MANIFEST}")

    async def scenario(trio):
        await trio.create()
        await trio.write(20)
        await restart_after(trio, 1, harm, clean=False)
        await trio.healed()

    in_trio(scenario, NO_SCRUB)


@pytest.mark.parametrize("loss", SOME_LOSSES)
@pytest.mark.slow
def test_readers_of_the_only_replica_get_an_error_until_the_loss_is_accepted(loss):
    harm, lost = LOSSES[loss]

    async def scenario(trio):
        await trio.create([1])
        await trio.write(20)
        await restart_after(trio, 1, harm)
        await trio.write(1)
        for _ in range(2):
            values, error = await trio.read(1)
            assert (brief(values), error) == (
                brief(trio.acked[: lost[0]]),
                ErrorCode.CORRUPT_MESSAGE,
            )
            assert await trio.read(1, lost[-1] + 1) == (trio.acked[lost[-1] + 1 :], 0)
            await restart_after(trio, 1, lambda *_: None)
        await trio.read(1)
        await configure(trio.sessions[1], TOPIC, "t", {"unclean.leader.election.enable": "true"})
        del trio.acked[lost[0] : lost[-1] + 1]
        await trio.healed()
        await restart_after(trio, 1, lambda *_: None)
        assert await trio.read(1) == (trio.acked, 0)

    in_trio(scenario, NO_SCRUB)


@pytest.mark.effect_of("barnabas.scrub.bytes.per.second", "barnabas.scrub.interval.ms")
def test_the_scrub_keeps_to_its_rate_and_its_interval():
    async def scenario(trio):
        await trio.create([1])
        await trio.write(20)
        await asyncio.sleep(10)
        assert 1 < trio.broker(1).replication.healer.scrubber.bytes_total < 70_000

    in_trio(
        scenario,
        {"barnabas.scrub.bytes.per.second": "100000", "barnabas.scrub.interval.ms": "1000"},
    )


@pytest.mark.parametrize(
    "byte",
    [7, 11, 15, 70, 0, 9, 16],
    ids="byte {}".format,
)
@pytest.mark.slow
def test_a_leader_with_a_flipped_bit_hands_over_and_is_repaired(byte):
    async def scenario(trio):
        await trio.create()
        await trio.write(8)
        whole = trio.content(1, trio.segments(1)[0])
        trio.flip(1, 2, byte, 3)
        await trio.scrubbed()
        await trio.healed()
        assert trio.state.leader != 1
        assert trio.content(1, trio.segments(1)[0]) == whole

    in_trio(scenario)


@pytest.mark.slow
def test_replicas_that_are_all_damaged_in_different_places_repair_each_other():
    async def scenario(trio):
        await trio.create()
        await trio.write(5)
        for node, offsets in {1: (4, 1, 0), 2: (2, 1), 3: (4, 3, 2, 0)}.items():
            for offset in offsets:
                trio.flip(node, offset, 70 if offset % 2 else 10)
        await trio.scrubbed()
        await trio.healed()
        await trio.write(1)

    in_trio(scenario)


@pytest.mark.slow
def test_a_partition_stays_available_when_a_batch_is_corrupt_on_every_replica(caplog):
    async def scenario(trio):
        await trio.create()
        await trio.write(5)
        for node in (1, 2, 3):
            trio.flip(node, 2)
        await trio.scrubbed()
        await asyncio.sleep(10)
        await trio.cluster.healthy()
        await trio.write(1)
        leader = trio.state.leader
        assert await trio.read(leader) == (trio.acked[:2], ErrorCode.CORRUPT_MESSAGE)
        assert await trio.read(leader, 3) == (trio.acked[3:], 0)

    in_trio(scenario)
    assert caplog.text.count("no replica has a good copy") == 3


@pytest.mark.parametrize("byte", [7, 15, 70], ids=["offset", "epoch", "value"])
@pytest.mark.slow
def test_a_follower_that_fetches_a_corrupt_batch_triggers_the_leaders_repair(byte):
    async def scenario(trio):
        await trio.create()
        await trio.write(8)
        trio.flip(1, 2, byte)
        trio.cluster[3].erase()
        trio.cluster[3].format()
        trio.cluster[3].start()
        await asyncio.sleep(1)
        await trio.healed(20)

    in_trio(scenario, NO_SCRUB)


@pytest.mark.in_ci("4-7-*")
@pytest.mark.parametrize("clean", [True, False], ids=["stop", "kill"])
@pytest.mark.parametrize(("offset", "byte"), [(2, 7), (4, 7), (4, 26), (1, 10), (2, 13), (4, 13)])
@pytest.mark.slow
def test_a_flipped_header_at_the_end_of_a_log_moves_no_offset(offset, byte, clean):
    async def scenario(trio):
        await trio.create()
        await trio.write(5, 100)
        await asyncio.sleep(6)
        await restart_after(trio, 2, lambda t, n: t.flip(n, offset, byte), clean=clean)
        await trio.write(2, 100)
        await trio.scrubbed()
        await trio.healed()

    in_trio(scenario)


def test_a_damaged_index_is_rebuilt_without_another_replica():
    async def scenario(trio):
        await trio.create([1])
        await trio.write(8)
        index = trio.segments(1)[0].replace(names.LOG, names.OFFSET_INDEX)
        whole = trio.content(1, index)
        trio.disk(1).flip_bit(index, 15, 2)
        await trio.scrubbed()
        await trio.healed()
        assert trio.content(1, index) == whole

    in_trio(scenario)


def test_a_refilled_segment_knows_which_transactions_were_aborted():
    async def scenario(trio):
        await trio.create()
        producer = Transactor(trio.sessions[1])
        producer.s = await coordinator_of(trio, producer)
        await producer.init()
        for commit in (False, True, False, False):
            for _ in range(5):
                producer.s, coordinator = trio.sessions[1], producer.s
                while await producer.send("t", bytes(VALUE_BYTES)):
                    await asyncio.sleep(0.05)
                producer.s = coordinator
            assert await producer.end(commit=commit) == ErrorCode.NONE
            await asyncio.sleep(0.2)
        index = trio.segments(2)[2].replace(names.LOG, names.TXN_INDEX)
        whole = trio.content(2, index)
        await restart_after(trio, 2, lambda t, n: t.remove(n, 2))
        await asyncio.sleep(2)
        assert trio.content(2, index) == whole

    in_trio(scenario, NO_SCRUB)


@pytest.mark.slow
def test_a_lost_compacted_segment_counts_as_damage_but_compaction_and_retention_do_not(caplog):
    async def table(trio, node):
        found, offset = {}, 0
        while batch := records((await trio.sessions[node].fetch("t", offset)).records):
            found |= {record.key: record.offset for record in batch}
            offset = batch[-1].offset + 1
        return found

    async def scenario(trio):
        await trio.create(cleanup_policy="compact", min_cleanable_dirty_ratio="0.01")
        session = trio.sessions[1]
        for number in range(36):
            key = b"%d" % (number if number % 2 else 0)
            batch = build_batch([(key, bytes(VALUE_BYTES), session.now, ())])
            assert not (await session.produce("t", bytes(batch))).error_code
        await asyncio.sleep(3)
        assert trio.log(2).size() < 25 * VALUE_BYTES
        await restart_after(trio, 2, lambda *_: None, clean=False)
        await trio.scrubbed()
        assert "damaged" not in caplog.text
        await restart_after(trio, 2, lambda t, n: t.remove(n, 1))
        await asyncio.sleep(5)
        await trio.cluster.healthy()
        assert await table(trio, 2) == await table(trio, 1)
        caplog.clear()
        await configure(
            session, TOPIC, "t", {"cleanup.policy": "delete", "retention.bytes": 50_000}
        )
        await asyncio.sleep(3)
        assert trio.log(3).log_start_offset
        await restart_after(trio, 3, lambda *_: None, clean=False)
        await trio.scrubbed()
        assert "damaged" not in caplog.text

    often = {"log.cleaner.backoff.ms": "500", "log.retention.check.interval.ms": "1000"}
    in_trio(scenario, often | {"log.initial.task.delay.ms": "0"})


@pytest.mark.slow
@pytest.mark.seeds([1], release=4, turn_s=10)
def test_no_record_is_lost_while_each_offset_is_intact_on_some_replica(seed: int) -> None:
    """Each offset stays whole on one replica at least; nodes crash while they repair."""
    random = Random(seed)

    async def scenario(trio):
        await trio.create()
        await trio.write(20)
        await asyncio.sleep(6)
        first, second, third = random.sample([1, 2, 3], 3)
        (harm, lost), (other_harm, other_lost) = random.choices(list(LOSSES.values()), k=2)
        safe = sorted(set(range(20)) - (set(lost) & set(other_lost)))
        for offset in sorted(random.sample(safe, 3), reverse=True):
            trio.flip(third, offset, random.choice([9, 11, 16, 20, 70]), random.randrange(8))
        await restart_after(trio, first, harm, clean=random.random() < 0.5)
        await restart_after(trio, second, other_harm, clean=random.random() < 0.5)
        for _ in range(2):
            await asyncio.sleep(random.choice([0.005, 0.02, 0.05, 0.2]))
            machine = trio.cluster[random.choice([first, second])]
            machine.power_loss()
            machine.start()
        await trio.cluster.healthy(120)
        await trio.scrubbed()
        await trio.healed()

    in_trio(scenario, seed=seed)


@pytest.mark.parametrize(("changes", "lost"), [(2, "segment"), (1, "batch")])
@pytest.mark.slow
def test_leader_epochs_that_began_at_damaged_offsets_are_restored(changes, lost):
    async def scenario(trio):
        await trio.create()
        await trio.write(8)
        for _ in range(changes):
            await restart_after(trio, trio.state.leader, lambda *_: None)
            await trio.cluster.healthy()
            await trio.write(1)
        await trio.write(11)
        epochs = trio.log(3).epochs.entries()
        assert [start for _, start in epochs] == [0, 8, 9][: changes + 1]

        def harm(trio, node):
            if lost == "segment":
                trio.remove(node, 1)
            else:
                trio.flip(node, 8)
            replace_file(trio.disk(node), f"{PATH}/{names.LEADER_EPOCHS}", b"0\n1\n0 0\n")

        await restart_after(trio, 3, harm, clean=False)
        await trio.healed()
        assert trio.log(3).epochs.entries() == epochs
        await restart_after(trio, 3, lambda *_: None)
        await trio.healed()
        assert trio.log(3).epochs.entries() == epochs

    in_trio(scenario, NO_SCRUB)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("replicas", "damage"),
    [([1], "letter"), ([1, 2, 3], "letter"), ([1], "filled"), ([1], "another topic's")],
)
def test_a_damaged_topic_id_is_not_taken_for_that_of_a_deleted_topic(replicas, damage):
    path = f"{PATH}/{names.PARTITION_METADATA}"

    def harm(trio, node):
        text = bytearray(trio.content(node, path))
        text[-10] = ord("B" if text[-10] == ord("A") else "A")
        if damage == "filled":
            text[-22:] = b"x" * 21 + b"w"
        elif damage == "another topic's":
            text = encode_partition_metadata(trio.sessions[1].ids["u"])
        replace_file(trio.disk(node), path, bytes(text))

    async def scenario(trio):
        await trio.create(replicas)
        await trio.sessions[1].create("u")
        await trio.write(3)
        await restart_after(trio, 1, harm)
        if len(replicas) == 1:
            await asyncio.sleep(1)
            assert await trio.read(1) == ([], ErrorCode.KAFKA_STORAGE_ERROR)
            await restart_after(trio, 1, lambda *_: trio.disk(1).unlink(path))
        await trio.healed()

    in_trio(scenario, NO_SCRUB)


@pytest.mark.parametrize("size", [10, 1500, 30_000], ids=["unindexed", "indexed", "spans"])
@pytest.mark.slow
def test_no_flipped_bit_of_a_base_offset_is_served(size):
    def offsets_and_values(log, offset, most):
        found = read(log, offset, most, log.end_offset, at_least_one=True, span=True)
        data = found.data if found.span is None else found.span.read(0)
        return [(each.offset, each.value) for each in records(data)]

    async def scenario(trio):
        await trio.create([1], internal_segment_bytes="1000000")
        await trio.write(8, size)
        await asyncio.sleep(FRESH_MS / 1000)
        log, whole = trio.log(1), list(enumerate(trio.acked))
        marks = dict(log.files.marks)
        for damaged, (byte, bit) in product(range(8), [(7, 0), (7, 1), (7, 2), (3, 0), (0, 7)]):
            path, position = trio.place(1, damaged)
            trio.disk(1).flip_bit(path, position + byte, bit)
            for offset, most, known in product(range(8), (1, 100_000), ({}, marks)):
                log.files.marks = dict(known)
                with suppress(LogDamaged):
                    served = offsets_and_values(log, offset, most)
                    assert served == whole[offset : offset + max(1, len(served))]
            trio.disk(1).flip_bit(path, position + byte, bit)
        assert offsets_and_values(log, 0, 1_000_000) == whole

    in_trio(scenario, NO_SCRUB)


def test_a_read_does_not_stop_at_a_batch_whose_offset_lies_beyond_the_log():
    async def scenario(trio):
        await trio.create([1])
        await trio.write(5, 10)
        await asyncio.sleep(2 * AGE_MS / 1000)  # it leaves the memory
        trio.flip(1, 1, 2)
        trio.log(1).files.marks.clear()
        assert await trio.read(1, 3) == ([], ErrorCode.CORRUPT_MESSAGE)
        await asyncio.sleep(1)
        assert await trio.read(1, 3) == (trio.acked[3:], 0)

    in_trio(scenario, NO_SCRUB)


@pytest.mark.slow
@pytest.mark.parametrize("running", UNDER_WAY)
def test_a_repair_waits_only_for_conflicting_work_on_the_log(running):
    async def scenario(trio):
        await trio.create()
        await trio.write(8)
        log = trio.log(2)
        trio.flip(2, 2, 70)
        damaged = trio.content(2, trio.segments(2)[0])
        trio.broker(2).replication.healer.suspect(log, 2)
        while not log.integrity.damage:
            await asyncio.sleep(0.0001)
        log.access.begin(running)
        await asyncio.sleep(10)
        barred = is_barred(Work.REPAIR, running) or is_barred(Work.REWRITE, running)
        assert (trio.content(2, trio.segments(2)[0]) == damaged) == barred
        log.access.end(running)
        if running is Work.TRUNCATE:  # the end of a real one takes up the replica's role again
            broker = trio.broker(2)
            await broker._replica_manager.truncate(broker.partitions.opened("t", 0), 8, full=False)
        await trio.healed()

    in_trio(scenario, NO_SCRUB)


@pytest.mark.slow
@pytest.mark.parametrize("node", [1, 2])
def test_records_lost_from_a_journal_are_copied_from_other_replicas(node):
    def harm(trio, node):
        disk, directory = trio.disk(node), PATH.rpartition("/")[0]
        assert trio.acked[-1] not in trio.content(node, trio.segments(node)[-1])
        disk.unlink(f"{directory}/{names.JOURNALS[0]}")
        disk.open(f"{directory}/{names.ACCEPT_LOSS}", create=True).close()

    async def scenario(trio):
        await trio.create()
        await trio.write(4, 100)
        await restart_after(trio, node, harm, clean=False)
        await trio.healed()

    in_trio(scenario, {**NO_SCRUB, "barnabas.disk.route": "journal"})
