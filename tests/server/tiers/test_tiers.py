"""Tiered storage in simulated clusters. `tests/planted/in_tiers.py` has the bugs that these catch."""

import asyncio
import itertools
from unittest.mock import Mock

import pytest

from barnabas.client.node_status import Trouble, node_status
from barnabas.records.builder import build_batch
from barnabas.server.log import names
from barnabas.server.monitoring.metrics.tiers import tiered_storage
from barnabas.server.tiers import copier, layout, objects, reader, upload
from barnabas.server.tiers.presence import Presence
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages import alter_replica_log_dirs_request as moving
from barnabas.wire.messages.alter_replica_log_dirs_response import AlterReplicaLogDirsResponse
from barnabas.wire.messages.fetch_request import FetchPartition, FetchRequest, FetchTopic
from barnabas.wire.messages.fetch_response import FetchResponse
from tests.backup.memory_store import MemoryObjectStore
from tests.server.other_broker import configure
from tests.sim.checks import check_seed, fire_every_kind_of
from tests.sim.replica_faults import PATH
from tests.sim.tier_cluster import TIERED, tiered
from tests.sim.tier_run import TierSeed
from tests.sim.tier_store import StoreFaults

pytestmark = pytest.mark.simulated

BROKER = 4
HOUR_MS = 3_600_000


@pytest.fixture(autouse=True)
def small_chunks(monkeypatch):
    monkeypatch.setattr(upload, "CHUNK_BYTES", 12_000)
    monkeypatch.setattr(upload, "BLOCK_BYTES", 4_096)


async def filled(t, count=20, **configs):
    """Segments of six records, all but the last in the store."""
    await t.create(**configs)
    await t.write(count)
    await t.offloaded()


async def restart(t, node=1, harm=lambda: None):
    machine = t.cluster[node]
    await machine.stop()
    machine.host.restart()
    harm()
    machine.start()
    await t.cluster.healthy()
    t.sessions[node].hang_up()
    await t.offset(-1, node)


async def conditions(t, node=1):
    status = await node_status(await t.sessions[node].connection())
    return {each.kind: each.detail for each in status.conditions}


def spoil(t, key):
    data = t.bucket.objects[key]
    t.bucket.objects[key] = data[:100] + bytes([data[100] ^ 1]) + data[101:]


@pytest.mark.seeds([5, 247887795607, 664880226708], release=4, turn_s=30)
@pytest.mark.slow
def test_seeds(seed):
    check_seed(TierSeed, seed)


@pytest.mark.release
def test_every_kind_of_fault_fires():
    fire_every_kind_of(TierSeed)


@pytest.mark.effect_of(
    "remote.log.storage.system.enable",
    "remote.log.manager.task.interval.ms",
    "topic:remote.storage.enable",
    "topic:local.retention.bytes",
)
def test_offsets_and_records_span_both_tiers():
    async def scenario(t):
        await t.create()
        assert [(await t.offset(at)).offset for at in (-2, -4, -5, -6)] == [0, 0, -1, 0]
        now, session = t.leader.now, t.leader
        stamps = [now + (500 if n in (8, 14, 19) else n) for n in range(20)]
        for stamp in stamps:
            await session.produce("t", session.batch(bytes(5000), timestamp=stamp))
        await t.offloaded(2)
        for _ in range(2):
            found = [(await t.offset(at)).offset for at in (-1, -2, -3, -4, -5, -6)]
            assert found == [20, 0, 8, 18, 17, 18]
            for at in (0, now + 5, now + 7, now + 12, now + 500, now + 501):
                expected = next((n for n, stamp in enumerate(stamps) if stamp >= at), -1)
                assert (await t.offset(at)).offset == expected
            assert len(await t.values(partition_max_bytes=1)) == 20
            await restart(t)
        assert await t.trim(9) == ErrorCode.NONE
        assert [(await t.offset(at)).offset for at in (-2, -3, 0)] == [9, 14, 9]
        assert (await t.fetch(1, 8))[1] == ErrorCode.OFFSET_OUT_OF_RANGE
        assert await t.cluster.until(lambda: len(t.keys()) == 2)
        text = "".join(tiered_storage(t.broker(1).tiers))
        assert 'kafka_server_brokertopicmetrics_remotedeleterequests_total{topic="t"} 1\n' in text

    tiered(scenario)


def test_aborted_records_stay_hidden_and_an_open_transaction_stays_local():
    async def scenario(t):
        await t.create()
        await t.transact(7, 0, 0, b"aborted")
        await t.transact(8, 0, 0, b"committed")
        await t.write(20)
        await asyncio.sleep(2)
        assert not t.keys()
        await t.end(7, 0, commit=False)
        await t.end(8, 0, commit=True)
        await t.offloaded()
        assert await t.values() == [b"committed", *t.acked], "read_committed is wrong"

    tiered(scenario)


def test_a_new_replica_copies_only_the_local_part_and_knows_the_producers():
    async def scenario(t):
        await t.create()
        once = t.leader.batch(b"once", producer_id=5, producer_epoch=0, base_sequence=0)
        await t.leader.produce("t", once)
        await t.write(20)
        await t.offloaded()
        found = await t.leader.fetch("t", 0, version=13, replica_id=2)
        assert found.error_code == ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE
        t.cluster[2].erase()
        t.cluster[2].format()
        t.cluster[2].start()
        await asyncio.sleep(3)
        await t.cluster.healthy()
        assert t.broker(2).partitions.opened("t", 0).counters.replication_bytes_in < 11_000
        t.cluster[2].power_loss()
        t.cluster[2].start()
        await asyncio.sleep(3)
        await t.cluster.healthy()
        await t.cluster[1].stop()
        assert await t.values(2) == [b"once", *t.acked]
        assert (await t.leader.produce("t", once)).base_offset == 0

    tiered(scenario, brokers=2)


@pytest.mark.slow
@pytest.mark.parametrize("faults", [{"fails": 1}, {"latency_ms": 100_000}], ids=["away", "hung"])
def test_a_bad_store_delays_no_producer_and_no_recent_reader(faults):
    async def scenario(t):
        await filled(t)
        t.set_faults(**faults)
        began_ms, session = t.leader.now, t.leader
        other = await session.create("other")
        await t.write(20)
        await session.produce("other", session.batch(b"recent"))
        wanted = [FetchPartition(0, partition_max_bytes=1 << 20)]
        topics = [FetchTopic("t", session.ids["t"], wanted), FetchTopic("other", other, wanted)]
        request = FetchRequest(max_wait_ms=5000, min_bytes=1, topics=topics)
        answer = await session.ask(request, FetchResponse)
        assert [bool(each.partitions[0].records) for each in answer.responses] == [False, True]
        assert (await t.offset(began_ms + 1)).offset >= 20
        assert session.now - began_ms < 400, "clients waited for the store"
        for offset in (6, 12):
            await t.fetch(1, offset)
        await asyncio.sleep(2)
        writing = asyncio.ensure_future(t.write(6))
        assert await t.cluster.until(writing.done, 0.2), "clients waited for the store"
        await asyncio.sleep(30)
        assert t.log(1).bases[0] == 18, "a segment without a copy was deleted"
        assert "/data is full in about" in (await conditions(t))[Trouble.REMOTE_STORE]
        assert await t.trim(30) == ErrorCode.NONE
        assert await t.cluster.until(lambda: t.log(1).bases[0] == 30, 2)
        t.set_faults()
        await t.offloaded(400)
        assert await t.values() == t.acked[30:]
        await asyncio.sleep(1)
        assert not await conditions(t)

    tiered(scenario, {"remote.log.manager.task.interval.ms": "1000"})


@pytest.mark.effect_of("topic:local.retention.ms")
@pytest.mark.parametrize("suffix", [".log", ".index", ".producers", ".json"])
def test_a_corrupt_remote_copy_is_replaced_before_the_local_one_is_deleted(suffix):
    async def scenario(t):
        await t.create(local_retention_bytes="-2")
        await t.write(20)
        assert await t.cluster.until(lambda: len(t.keys()) == 3)
        await asyncio.sleep(1)
        assert len(t.log(1).bases) == 4
        bad = t.keys(suffix)[1]
        t.bucket.objects[bad] = t.bucket.objects[t.keys(suffix)[0]].replace(b"before", b"bafore")
        await t.alter(local_retention_ms=100)
        await t.offloaded()
        assert await t.values() == t.acked
        assert await t.cluster.until(lambda: bad not in t.bucket.objects)
        assert (t.log(1).bases, len(t.keys())) == ([20], 4)

    tiered(scenario)


def test_a_store_that_damages_every_copy_gets_one_upload_in_each_interval(monkeypatch):
    async def scenario(t):
        put = t.bucket.put

        def put_damaged(key, chunks):
            put(key, chunks)
            if key.endswith(".log"):
                spoil(t, key)

        monkeypatch.setattr(t.bucket, "put", put_damaged)
        await t.create()
        await t.write(8)
        await asyncio.sleep(3)
        assert 5 <= len(t.keys()) <= 11, "uploads are repeated without a pause"
        assert "is damaged" in (await conditions(t))[Trouble.REMOTE_STORE]

        monkeypatch.setattr(t.bucket, "put", put)
        verify = Mock(wraps=objects.verify)
        monkeypatch.setattr(objects, "verify", verify)
        await t.offloaded()
        assert await t.cluster.until(lambda: len(t.keys()) == 1)
        assert verify.call_count <= 2, "the good copy is read once for each bad one"
        assert await t.values() == t.acked

    tiered(scenario)


def test_a_copy_that_replaces_a_bad_one_stays_if_a_reader_distrusts_it_meanwhile(monkeypatch):
    async def scenario(t):
        await filled(t, 8)
        (good,) = t.keys()
        (remote,) = t.broker(1).tiers.logs.values()
        verify = objects.verify

        def verify_beside_a_reader(store, segment, *others):
            remote.distrust(segment)
            return verify(store, segment, *others)

        monkeypatch.setattr(objects, "verify", verify_beside_a_reader)
        # The remains of a failed upload, which the listing has before the good copy.
        unfinished = f"{good.rpartition('_')[0]}_{'0' * 16}.log"
        t.bucket.put(unfinished, [b"half"])
        assert await t.cluster.until(lambda: unfinished not in t.bucket.objects)
        await asyncio.sleep(2)
        assert t.keys() == [good], "valid objects were deleted"

    tiered(scenario)


def test_a_segment_without_a_copy_stays_on_the_disk():
    async def scenario(t):
        t.set_faults(fails=1)
        await t.create()
        await t.write(8)
        await asyncio.sleep(1)
        assert t.log(1).bases == [0, 6], "a segment without a copy was deleted"

    tiered(scenario)


def test_local_damage_is_repaired_and_never_uploaded():
    async def scenario(t):
        await t.create()
        t.set_faults(fails=1)
        await t.write(20)
        t.flip(1, 8)
        t.set_faults()
        await t.offloaded()
        await t.cluster.healthy()
        assert await t.values() == t.acked

    tiered(scenario, {"barnabas.scrub.bytes.per.second": "0"}, brokers=2)


def test_a_damaged_or_lost_object_is_an_error_and_is_never_skipped():
    async def scenario(t):
        await filled(t)
        spoil(t, t.keys()[0])
        del t.bucket.objects[t.keys()[1]]
        assert await t.fetch(1, 0) == ([], ErrorCode.CORRUPT_MESSAGE), "damage was served"
        assert await t.fetch(1, 6) == ([], ErrorCode.KAFKA_STORAGE_ERROR)
        assert (await t.offset(0)).error_code == ErrorCode.KAFKA_STORAGE_ERROR
        assert "has offset 6" in (await conditions(t))[Trouble.REMOTE_UNREADABLE]
        await t.trim(12)
        assert await t.values() == t.acked[12:]

    tiered(scenario)


def test_a_listing_that_omits_json_objects_causes_no_deletion():
    async def scenario(t):
        await filled(t)
        store, before = t.stores[1], t.keys()
        honest = store.list
        store.list = lambda folder: (o for o in honest(folder) if not o.key.endswith(".json"))
        await asyncio.sleep(10)
        assert t.keys() == before, "valid objects were deleted"
        store.list = honest
        assert await t.values() == t.acked

    tiered(scenario)


def test_a_leader_deletes_only_what_its_followers_have_confirmed():
    async def scenario(t):
        await filled(t)
        t.cluster[2].host.pause()
        assert await t.trim(18) == ErrorCode.REQUEST_TIMED_OUT
        await asyncio.sleep(1)
        assert len(t.keys()) == 3, "valid objects were deleted"
        t.cluster[2].host.resume()
        assert await t.cluster.until(lambda: not t.keys())

    slow = {"broker.session.timeout.ms": "9000", "replica.lag.time.max.ms": "9000"}
    tiered(scenario, slow, brokers=2)


def test_a_leader_that_finds_a_successor_in_the_store_deletes_nothing():
    async def scenario(t):
        await filled(t)
        folder = t.keys()[0].rpartition("/")[0]
        t.bucket.put(layout.marker_key(folder, t.state.leader_epoch + 1, layout.LEADER), [])
        await t.trim(18)
        await asyncio.sleep(3)
        assert len(t.keys()) == 3, "valid objects were deleted"

    tiered(scenario)


@pytest.mark.slow
def test_an_unclean_leader_serves_its_own_branch_and_skips_deleted_records():
    async def scenario(t):
        await filled(t, unclean_leader_election_enable="true")
        await t.cluster[2].stop()
        await t.write(20)
        await t.trim(7)
        assert await t.cluster.until(lambda: len(t.log(1).bases) == 1 and len(t.keys()) == 5)
        t.cluster[1].kill()
        t.cluster[2].start()
        assert await t.cluster.until(lambda: t.state.leader == 2, 60)
        await asyncio.sleep(1)
        del t.acked[20:]
        await t.write(20, 4_000)
        t.cluster[1].start()
        await t.cluster.healthy()
        await t.offloaded()
        for node in (2, 1):
            assert await t.values(node) == t.acked[6:], "another branch was served"

    tiered(scenario, brokers=2)


def test_deleting_a_topic_deletes_its_objects_and_no_others():
    async def scenario(t):
        await filled(t)
        cluster = t.broker(1).cluster_id
        foreign = {key.replace(cluster, "other"): data for key, data in t.bucket.objects.items()}
        # Topics that this metadata has not reached yet, and that it lost in a restore.
        for number, (generation, offset) in enumerate([(0, 10**6), (1, 0)], 1):
            marker = f'"metadata_generation":{generation},"metadata_offset":{offset}'
            topic_id = bytes([number]) * 16
            foreign[layout.topic_marker_key(cluster, topic_id)] = (
                f'{{"version":1,"topic":"u",{marker}}}'.encode()
            )
            foreign[f"{layout.topic_folder(cluster, topic_id)}/0/x.log"] = b"x"
        t.bucket.objects |= foreign
        t.set_faults(fails=1)
        await t.delete()
        await restart_empty(t)
        t.set_faults()
        await asyncio.sleep(5)
        assert foreign.keys() <= t.bucket.objects.keys(), "valid objects were deleted"
        assert len(set(t.keys("")) - foreign.keys()) == 1

    async def restart_empty(t):
        await t.cluster[1].stop()
        t.cluster[1].start()
        await t.cluster.healthy()

    tiered(scenario)


def test_retention_counts_both_tiers_and_waits_out_a_clock_jump():
    async def scenario(t):
        await filled(t, 32, retention_ms=str(HOUR_MS))
        await t.alter(retention_bytes=90_000)
        assert await t.cluster.until(lambda: len(t.keys()) == 3)
        t.cluster[1].host.ports.clock.skew_ms += 2 * HOUR_MS
        await asyncio.sleep(3)
        assert await t.values() == t.acked[12:], "a wrong clock deleted records"
        await t.alter(retention_ms=1000)
        assert await t.cluster.until(lambda: not t.keys() and t.log(1).bases == [32])
        await restart(t)
        assert (await t.offset(-2)).offset == 32

    tiered(scenario)


@pytest.mark.parametrize("lost", [names.TIER_STATE, "../" + names.LOG_STARTS])
def test_one_lost_file_does_not_lose_the_remote_part(lost):
    async def scenario(t):
        await filled(t)
        await t.trim(3)
        await asyncio.sleep(1)
        await restart(t, harm=lambda: t.disk(1).unlink(f"{PATH}/{lost}".replace("/t-0/..", "")))
        await asyncio.sleep(1)
        assert await t.values() == t.acked[3:]

    tiered(scenario)


@pytest.mark.effect_of("topic:remote.log.copy.disable", "topic:remote.log.delete.on.disable")
def test_copying_stops_and_tiering_is_turned_off_and_on():
    async def scenario(t):
        await filled(t)
        await t.alter(remote_log_copy_disable="true", local_retention_bytes=-2)
        await t.write(10)
        await asyncio.sleep(2)
        assert (len(t.keys()), await t.values()) == (3, t.acked)
        await t.alter(remote_storage_enable="false", remote_log_delete_on_disable="true")
        assert await t.cluster.until(lambda: not t.keys())
        await restart(t)
        assert await t.values() == t.acked[18:]
        await t.alter(
            remote_storage_enable="true", remote_log_copy_disable="false", local_retention_bytes=1
        )
        await t.offloaded()
        assert await t.values() == t.acked[18:]

    tiered(scenario)


def test_no_local_segment_is_deleted_while_a_replica_is_on_kafka(monkeypatch):
    monkeypatch.setattr(copier, "REPORTS_LOG_ENDS", "a feature that no broker has")

    async def scenario(t):
        await t.create()
        await t.write(20)
        await asyncio.sleep(2)
        assert t.log(1).bases[0] == 0
        assert "that is Apache Kafka" in (await conditions(t))[Trouble.REMOTE_STORE]

    tiered(scenario)


def test_a_replica_keeps_its_remote_segments_when_it_moves_to_another_directory():
    async def scenario(t):
        await filled(t)
        target = "/other" if t.log(1).directory == "/data" else "/data"
        topics = [moving.AlterReplicaLogDirTopic("t", [0])]
        request = moving.AlterReplicaLogDirsRequest([moving.AlterReplicaLogDir(target, topics)])
        await t.leader.ask(request, AlterReplicaLogDirsResponse)
        assert await t.cluster.until(lambda: t.log(1).directory == target)
        await t.write(10)
        await t.offloaded()
        await restart(t)
        assert await t.values() == t.acked

    tiered(scenario, {"log.dirs": "/data,/other"})


def test_the_objects_of_a_cloned_cluster_never_replace_local_records():
    objects = {}

    async def original(t):
        await filled(t, 8)
        objects.update(t.bucket.objects)

    async def clone(t):
        t.bucket.objects |= objects
        await t.create()
        await t.write(8, 4_999)
        await asyncio.sleep(2)
        assert await t.values() == t.acked, "another cluster's records were served"
        assert objects.keys() <= t.bucket.objects.keys()
        assert "a copy of this cluster" in (await conditions(t))[Trouble.REMOTE_STORE]

    tiered(original)
    tiered(clone)  # the same seed gives the same ids


def test_a_copy_of_a_running_cluster_deletes_nothing():
    async def beat(t, key):
        for number in itertools.count():
            t.bucket.put(key, [b"%d" % number])
            await asyncio.sleep(1)

    async def scenario(t):
        await filled(t)
        folder = layout.heartbeats_folder(t.broker(1).cluster_id)
        original = asyncio.ensure_future(beat(t, f"{folder}/1_{'0' * 16}_1000"))
        await restart(t)
        await t.trim(6)
        await asyncio.sleep(8)
        await t.delete()
        await asyncio.sleep(2)
        assert len(t.keys()) == 3, "valid objects were deleted"
        original.cancel()
        assert await t.cluster.until(lambda: not t.keys())
        assert len(list(t.bucket.list(folder))) == 1

    tiered(scenario)


def test_two_clusters_that_share_a_store_delete_nothing_without_the_operator():
    async def scenario(t):
        await filled(t)
        other = Presence(t.broker(1).context, t.bucket, lambda: True)
        running = asyncio.ensure_future(other.run())
        await asyncio.sleep(2)
        assert other.shared
        running.cancel()
        await restart(t)
        await t.trim(18)
        await asyncio.sleep(5)
        assert len(t.keys()) == 3, "valid objects were deleted"
        note = layout.shared_key(t.broker(1).cluster_id)
        assert note in (await conditions(t))[Trouble.REMOTE_SHARED]
        t.bucket.delete(note)
        assert await t.cluster.until(lambda: not t.keys())
        assert not await conditions(t)

    tiered(scenario)


def test_only_the_cluster_that_ran_first_uploads():
    async def scenario(t):
        await filled(t)
        other = Presence(t.broker(1).context, t.bucket, lambda: True)
        running = asyncio.ensure_future(other.run())
        await asyncio.sleep(2)
        await t.write(10)
        await t.offloaded()
        assert not other.may_upload
        running.cancel()
        await restart(t)
        before = t.keys()
        await t.write(10)
        await asyncio.sleep(5)
        assert t.keys() == before, "a second cluster uploaded its records"
        assert "uploads nothing" in (await conditions(t))[Trouble.REMOTE_SHARED]
        t.bucket.delete(layout.shared_key(t.broker(1).cluster_id))
        await t.offloaded()
        assert await t.values() == t.acked

    tiered(scenario)


def test_a_follower_reports_that_its_store_differs_from_its_leaders():
    async def scenario(t):
        t.stores[2]._bucket = MemoryObjectStore(lambda: 0)
        await t.create()
        await t.write(8)
        await asyncio.sleep(4)
        assert t.log(2).bases[0] == 0
        assert "the same place" in (await conditions(t, 2))[Trouble.REMOTE_STORE]
        assert not await conditions(t, 1)

    tiered(scenario, brokers=2)


def test_the_largest_timestamp_is_found_when_the_log_starts_inside_a_batch():
    async def scenario(t):
        await t.create(local_retention_ms="1")
        now = t.leader.now
        records = [(None, b"x", now - age, ()) for age in (10, 30, 20)]
        await t.leader.produce("t", bytes(build_batch(records)))
        assert await t.cluster.until(lambda: t.log(1).bases == [3])
        await t.trim(1)
        found = await t.offset(-3)
        assert (found.offset, found.timestamp) == (2, now - 20)

    tiered(scenario)


def test_read_ahead_does_not_evict_data_that_other_readers_need(monkeypatch):
    monkeypatch.setattr(reader, "CACHE_BYTES", 110_000)

    async def scenario(t):
        await filled(t)
        session, topics = t.leader, ("a", "b", "c")
        for topic in topics:
            await session.create(topic, **TIERED, internal_segment_bytes="100000")
            for _ in range(20):
                await session.produce(topic, session.batch(bytes(5000)))
        await asyncio.sleep(2)
        for offset in range(19):
            for topic in topics:
                assert (await session.fetch(topic, offset, partition_max_bytes=1)).records
                await asyncio.sleep(0.02)
        fetched = sum(each["remotefetchbytes"] for each in t.broker(1).tiers.counts.values())
        assert 3 * 95_000 < fetched < 3 * 100_000

    tiered(scenario)


def test_the_cache_is_bounded(monkeypatch):
    monkeypatch.setattr(reader, "CACHE_BYTES", 90_000)

    async def scenario(t):
        await filled(t, 60)
        assert await t.values() == t.acked
        assert 0 < t.broker(1).tiers.reader.cached_bytes <= 90_000, "the cache grows"

    tiered(scenario)


@pytest.mark.effect_of(
    "log.local.retention.bytes",
    "log.local.retention.ms",
    "runtime:log.local.retention.bytes",
    "runtime:log.local.retention.ms",
)
def test_the_broker_has_the_defaults_of_local_retention():
    async def scenario(t):
        session = t.sessions[1]
        await session.create("t", remote_storage_enable="true", internal_segment_bytes="32000")
        await t.write(20)
        await configure(session, BROKER, "", {"log.local.retention.bytes": 40_000})
        assert await t.cluster.until(lambda: t.log(1).bases == [12, 18])
        await configure(session, BROKER, "", {"log.local.retention.ms": 100})
        assert await t.cluster.until(lambda: t.log(1).bases == [20])

    tiered(scenario)


@pytest.mark.effect_of(
    "remote.fetch.max.wait.ms",
    "remote.list.offsets.request.timeout.ms",
    "runtime:remote.fetch.max.wait.ms",
    "runtime:remote.list.offsets.request.timeout.ms",
)
def test_requests_wait_for_the_store_as_long_as_configured():
    async def scenario(t):
        await filled(t)
        waits = {"remote.fetch.max.wait.ms": 2000, "remote.list.offsets.request.timeout.ms": 3000}
        await configure(t.leader, BROKER, "", waits)
        t.stores[1].faults = StoreFaults(latency_ms=100_000)
        began_ms = t.leader.now
        assert await t.fetch(1, 0) == ([], ErrorCode.NONE)
        assert (await t.offset(0)).error_code == ErrorCode.REQUEST_TIMED_OUT
        assert 5000 <= t.leader.now - began_ms < 5200

    tiered(scenario)


@pytest.mark.effect_of(
    "remote.log.manager.copy.max.bytes.per.second",
    "remote.log.manager.fetch.max.bytes.per.second",
    "runtime:remote.log.manager.copy.max.bytes.per.second",
    "runtime:remote.log.manager.fetch.max.bytes.per.second",
)
def test_uploads_and_reads_keep_to_their_rates():
    async def limit(t, kind, rate):
        await configure(
            t.leader, BROKER, "", {f"remote.log.manager.{kind}.max.bytes.per.second": rate}
        )

    async def scenario(t):
        await t.create()
        await limit(t, "copy", 100)
        await t.write(20)
        await asyncio.sleep(3)
        assert len(t.keys()) == 1
        await limit(t, "copy", 10**9)
        await t.offloaded(2)
        await limit(t, "fetch", 100)
        assert [bool((await t.fetch(1, offset))[0]) for offset in (0, 16)] == [True, False]
        await limit(t, "fetch", 10**9)
        assert await t.values() == t.acked

    tiered(scenario)
