"""Replication between real nodes in this process: failover, truncation, the ISR, moves, lost disks."""

import logging
import shutil

import pytest

from barnabas.admin import ConfigResource, ElectionType, NewTopic, ResourceType
from barnabas.client.errors import DeliveryFailed
from barnabas.server.metadata.image.partition import RECOVERED
from barnabas.sync import Consumer, Producer
from barnabas.wire.errors import KafkaError
from tests.server.replicas.replicated import (
    admin,
    configure,
    consume,
    hosted,
    inside,
    load,
    numbered,
    produce,
    wait_identical,
)
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow

NO_RETRIES = {"enable_idempotence": False, "retries": 0}
PATIENT = {"broker.session.timeout.ms": 30_000}
"""So that a busy machine gets nobody fenced for silence."""


@pytest.fixture(autouse=True)
def no_bugs(caplog):
    yield
    logged = [each for each in caplog.get_records("call") if each.levelno >= logging.ERROR]
    assert not [each.getMessage() for each in logged if each.exc_info]


def create(cluster, name, replicas, **configs):
    configs = {key.replace("_", "."): str(value) for key, value in configs.items()}
    with admin(cluster) as client:
        client.create_topics([NewTopic(name, configs=configs, assignments={0: replicas})])
    for node_id in replicas:
        eventually(lambda node_id=node_id: hosted(cluster, node_id, name, bool))


def topic(name):
    return ConfigResource(ResourceType.TOPIC, name)


def end_of(cluster, node_id, name):
    return hosted(cluster, node_id, name, lambda replica: replica.log.end_offset)


@pytest.mark.parametrize("mode", ["synced", "page-cache"])
def test_acknowledged_records_survive_the_death_of_each_leader(new_cluster, mode):
    with new_cluster(3, {"barnabas.ack.mode": mode}) as cluster:
        cluster.create_topic("t")
        with load(cluster, "t") as acked:
            for _ in range(2):
                leader, before = cluster.leader("t"), len(acked)
                cluster.kill(leader)
                eventually(lambda before=before: len(acked) > before + 3)
                cluster.start(leader)
                cluster.wait_until_in_sync()
        assert consume(cluster, "t", len(acked)) == acked
        wait_identical(cluster, "t")


def test_a_former_leader_truncates_its_unreplicated_records(new_cluster):
    with new_cluster(3, PATIENT, controllers=1, cuts_links=True) as cluster:
        create(cluster, "t", [1, 2, 3])
        produce(cluster, "t", [b"committed"])
        cluster.cut(1, 2)
        cluster.cut(1, 3)
        produce(cluster, "t", numbered("lost", 3), one_by_one=True, acks=1, **NO_RETRIES)
        assert hosted(cluster, 1, "t", lambda each: each.replica.high_watermark) == 1
        cluster.kill(1)
        cluster.heal()
        produce(cluster, "t", numbered("new", 5), one_by_one=True)
        cluster.start(1)
        cluster.wait_until_in_sync()
        wait_identical(cluster, "t")
        with admin(cluster) as client:
            client.elect_leaders(ElectionType.PREFERRED, [("t", 0)])
        assert cluster.leader("t") == 1
        assert consume(cluster, "t", 6) == [b"committed", *numbered("new", 5)]
        # New records never take the place of the old ones in a file that may still be being sent.
        assert hosted(cluster, 1, "t", lambda each: each.log.bases) == [0, 1]


def test_clients_leave_an_isolated_node_that_still_claims_leadership(new_cluster):
    config = {"broker.session.timeout.ms": 2_000, "broker.heartbeat.interval.ms": 200}
    with new_cluster(3, config, controllers=1, cuts_links=True) as cluster:
        create(cluster, "t", [1, 2, 3])
        settings = {"bootstrap_servers": cluster.bootstrap_servers, "request_timeout_ms": 1_500}
        with (
            Producer(delivery_timeout_ms=30_000, **settings) as producer,
            Consumer(**settings) as consumer,
        ):
            producer.send("t", b"before").result()
            consumer.assign({("t", 0): 0})
            assert [each.value for each in consumer.get_many(timeout_ms=30_000)] == [b"before"]
            cluster.isolate(1)
            assert producer.send("t", b"meanwhile").result().offset == 1
            assert [each.value for each in consumer.get_many(timeout_ms=30_000)] == [b"meanwhile"]
        cluster.heal()


def test_a_lagging_follower_leaves_the_isr_and_too_few_refuse_writes(new_cluster):
    with new_cluster(
        3, {**PATIENT, "replica.lag.time.max.ms": 600}, controllers=1, cuts_links=True
    ) as cluster:
        create(cluster, "t", [1, 2, 3])
        cluster.cut(1, 3)
        produce(cluster, "t", [b"two have it"])
        assert 3 not in cluster.isr("t")
        cluster.cut(1, 2)
        produce(cluster, "t", [b"one has it"], acks=1, **NO_RETRIES)
        eventually(lambda: hosted(cluster, 1, "t", lambda each: each.replica.isr) == (1,))
        with pytest.raises(DeliveryFailed, match="NOT_ENOUGH_REPLICAS"):
            produce(cluster, "t", [b"refused"], acks="all", **NO_RETRIES)
        assert hosted(cluster, 1, "t", lambda each: each.replica.high_watermark) == 1
        cluster.heal()
        cluster.wait_until_in_sync()
        assert consume(cluster, "t", 2) == [b"two have it", b"one has it"]
        shrinks, expands = inside(
            cluster,
            1,
            lambda broker: (broker.replication.isr.shrinks, broker.replication.isr.expands),
        )
        assert shrinks >= 2
        assert expands >= 1


def test_delete_records_applies_to_every_replica_including_a_restarted_one(new_cluster):
    with new_cluster(3, controllers=1) as cluster:
        create(cluster, "t", [1, 2, 3])
        cluster.stop(3)
        produce(cluster, "t", numbered("one batch", 10), linger_ms=1_000)
        with admin(cluster) as client:
            assert client.delete_records({("t", 0): 4}) == {("t", 0): 4}
        assert hosted(cluster, 2, "t", lambda each: each.log.log_start_offset) == 4
        cluster.start(3)
        cluster.wait_until_in_sync()
        wait_identical(cluster, "t")
        cluster.stop(1)
        cluster.stop(2)
        assert consume(cluster, "t", 6) == numbered("one batch", 10)[4:]


def test_followers_compact_and_retain_for_themselves_and_copy_a_compacted_log(new_cluster):
    quick = {
        "log.cleaner.backoff.ms": 50,
        "log.retention.check.interval.ms": 50,
        "log.initial.task.delay.ms": 0,
    }
    small = {"internal_segment_bytes": 1_024}
    with new_cluster(3, quick, controllers=1) as cluster:
        create(cluster, "kept", [1, 2], retention_bytes=1_024, **small)
        create(cluster, "compact", [1, 2], cleanup_policy="compact", **small)
        for name in ("kept", "compact"):
            produce(cluster, name, numbered("v", 12, 600), key=b"k", one_by_one=True)
        for name in ("kept", "compact"):
            for node_id in (1, 2):
                eventually(
                    lambda at=(node_id, name): hosted(cluster, *at, lambda x: x.log.size()) < 3_000
                )
        with admin(cluster) as client:
            client.alter_partition_reassignments({("compact", 0): [3]})
        eventually(lambda: cluster.replicas("compact") == [3])
        assert end_of(cluster, 3, "compact") == 12
        assert consume(cluster, "compact", 1)[0] != numbered("v", 1, 600)[0]


def test_replicas_move_under_load_and_a_throttled_move_can_be_cancelled(new_cluster):
    with new_cluster(4, controllers=1) as cluster, admin(cluster) as client:
        create(cluster, "t", [1, 2])
        old = numbered("old", 40, 100_000)
        produce(cluster, "t", old)
        for side in ("leader", "follower"):
            configure(cluster, topic("t"), **{f"{side}.replication.throttled.replicas": "*"})
        for node_id, side in ((1, "leader"), (3, "follower")):
            broker = ConfigResource(ResourceType.BROKER, str(node_id))
            configure(cluster, broker, **{f"{side}.replication.throttled.rate": 20_000})
            eventually(lambda at=node_id, side=side: throttle(cluster, at, side).limit == 20_000)
        with load(cluster, "t") as acked:
            client.alter_partition_reassignments({("t", 0): [3, 2]})
            eventually(lambda: bool(end_of(cluster, 3, "t")))
            before = len(acked)
            eventually(lambda: len(acked) > before + 20)  # the ISR is not throttled
            assert end_of(cluster, 3, "t") < 40
            assert throttle(cluster, 3, "follower").total > 0
            client.alter_partition_reassignments({("t", 0): None})
            eventually(lambda: not inside(cluster, 3, lambda broker: broker.has_files("t", 0)))
            configure(cluster, topic("t"), leader_replication_throttled_replicas="0:9")
            configure(cluster, topic("t"), follower_replication_throttled_replicas="0:9")
            client.alter_partition_reassignments({("t", 0): [3, 4]})
            eventually(lambda: cluster.replicas("t") == [3, 4])
            for node_id in (1, 2):
                eventually(
                    lambda at=node_id: not inside(cluster, at, lambda b: b.has_files("t", 0))
                )
        assert consume(cluster, "t", 40 + len(acked)) == old + acked


def throttle(cluster, node_id, side):
    return inside(cluster, node_id, lambda broker: getattr(broker.replication, f"{side}_throttle"))


def test_a_consumer_reads_from_the_replica_in_its_rack(new_cluster):
    selector = "org.apache.kafka.common.replica.RackAwareReplicaSelector"
    with new_cluster(1, {"replica.selector.class": selector}) as cluster:
        near = cluster.add_broker({"broker.rack": "near"})
        create(cluster, "t", [1, near])
        produce(cluster, "t", [b"a"])
        assert consume(cluster, "t", 1, client_rack="near") == [b"a"]
        sent = [hosted(cluster, each, "t", lambda x: x.counters.bytes_out) for each in (1, near)]
        assert sent[0] == 0 < sent[1]


def wipe(data):
    shutil.rmtree(data)


def lose_partition(data):
    shutil.rmtree(data / "t-0")


def shorten(data):
    segment = next((data / "t-0").glob("*.log"))
    segment.write_bytes(segment.read_bytes()[:100])


@pytest.mark.parametrize("damage", [wipe, lose_partition, shorten])
def test_a_replica_that_lost_records_does_not_lead_until_it_has_them_again(
    new_cluster, tmp_path, damage
):
    with new_cluster(2, {"min.insync.replicas": 2}, controllers=1, directory=tmp_path) as cluster:
        create(cluster, "t", [1, 2])
        produce(cluster, "t", numbered("v", 5), one_by_one=True)
        cluster.stop(2)
        cluster.stop(1)  # the last of the ISR, and stopped cleanly: the controller trusts it
        damage(next(tmp_path.glob("node-1/**/t-0")).parent)
        cluster.start(1)
        eventually(lambda: hosted(cluster, 1, "t", lambda each: not each.replica.is_leader))
        eventually(lambda: cluster.leader("t") == -1)
        cluster.start(2)
        assert consume(cluster, "t", 5) == numbered("v", 5)
        cluster.wait_until_in_sync()
        eventually(lambda: not cluster.node(1)._running().manager.replicas.incomplete)
        # Alone it is below min.insync.replicas, where the high watermark stands still.
        eventually(lambda: hosted(cluster, 1, "t", lambda each: each.replica.high_watermark) == 5)
        cluster.stop(2)
        assert consume(cluster, "t", 5) == numbered("v", 5)


def test_an_unclean_election_keeps_the_new_leaders_log_and_truncates_the_old_leaders(new_cluster):
    with new_cluster(2, {"min.insync.replicas": 1}, controllers=1) as cluster:
        create(cluster, "t", [1, 2])
        produce(cluster, "t", [b"both"])
        cluster.stop(2)
        produce(cluster, "t", numbered("only the first", 3))
        cluster.stop(1)
        cluster.start(2)
        with admin(cluster) as client:
            client.elect_leaders(ElectionType.UNCLEAN, [("t", 0)])
        eventually(lambda: cluster._partition("t", 0).leader_recovery_state == RECOVERED)
        produce(cluster, "t", [b"later"])
        cluster.start(1)
        cluster.wait_until_in_sync()
        wait_identical(cluster, "t")
        assert consume(cluster, "t", 2) == [b"both", b"later"]


def test_a_replica_that_cannot_be_opened_is_copied_anew(new_cluster, tmp_path):
    with new_cluster(2, controllers=1, directory=tmp_path) as cluster:
        create(cluster, "t", [1, 2])
        produce(cluster, "t", numbered("v", 5))
        cluster.stop(2)
        next(tmp_path.glob("node-2/**/t-0")).joinpath("leader-epoch-checkpoint").write_text("?")
        cluster.start(2)
        cluster.wait_until_in_sync()
        assert end_of(cluster, 2, "t") == 5
        assert len(list(tmp_path.glob("node-2/**/t-0.*-stray"))) == 1


def test_transactions_and_offsets_cross_nodes_and_outlive_their_coordinators(new_cluster):
    with new_cluster(3) as cluster:
        cluster.create_topic("t", 3)
        settings = {"bootstrap_servers": cluster.bootstrap_servers}
        with Producer(transactional_id="x", **settings) as producer:
            producer.init_transactions()
            for node_id, commit in ((1, True), (2, False), (3, True)):
                producer.begin_transaction()
                for partition in range(3):
                    producer.send("t", b"%d" % node_id, partition=partition)
                producer.send_offsets_to_transaction({("t", 0): node_id}, "g")
                producer.flush()
                cluster.kill(node_id)
                (producer.commit_transaction if commit else producer.abort_transaction)()
                cluster.start(node_id)
                cluster.wait_until_in_sync()
        found = []
        with Consumer(
            isolation_level="read_committed", auto_offset_reset="earliest", **settings
        ) as consumer:
            consumer.assign([("t", partition) for partition in range(3)])
            eventually(lambda: found.extend(consumer.get_many(timeout_ms=100)) or len(found) >= 6)
        assert sorted(event.value for event in found) == [b"1"] * 3 + [b"3"] * 3
        with admin(cluster) as client:
            offsets = client.list_consumer_group_offsets(["g"], require_stable=True)
        assert offsets["g"]["t", 0].offset == 3


def test_a_broker_ends_an_inherited_abandoned_transaction_without_a_request(new_cluster):
    quick = {"transaction.abort.timed.out.transaction.cleanup.interval.ms": 100}
    with new_cluster(
        3, {**quick, "transaction.state.log.num.partitions": 1}, controllers=1
    ) as cluster:
        cluster.create_topic("t")
        producer = Producer(
            bootstrap_servers=cluster.bootstrap_servers,
            transactional_id="x",
            transaction_timeout_ms=10_000,  # must last until the coordinator is killed
        )
        producer.init_transactions()
        producer.begin_transaction()
        producer.send("t", b"abandoned").result()
        cluster.kill(cluster.leader("__transaction_state"))
        produce(cluster, "t", [b"behind it"])
        assert consume(cluster, "t", 1, isolation_level="read_committed") == [b"behind it"]
        with pytest.raises(KafkaError):
            producer.commit_transaction()
        producer.close()
