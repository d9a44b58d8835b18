"""The metadata log and the reader of Kafka's znodes, on the model of ZooKeeper."""

import asyncio
import json
from random import Random

import pytest

from barnabas.records.builder import build_batch
from barnabas.server.config.zookeeper import ZooKeeperSettings
from barnabas.server.metadata.bootstrap import bootstrap_records
from barnabas.server.metadata_store.zookeeper import log
from barnabas.server.metadata_store.zookeeper.export import export
from barnabas.server.metadata_store.zookeeper.port import Create, SetData, ZooKeeperError
from barnabas.server.metadata_store.zookeeper.tree import Tree
from barnabas.testing.sim import SimWorld
from tests.sim.zookeeper_model import Client, Ensemble

pytestmark = pytest.mark.simulated

SETTINGS = ZooKeeperSettings("zookeeper:2181", "")


def run(work):
    world = SimWorld(1)
    ensemble = Ensemble(world.loop, Random(1))

    async def main():
        tree = Tree(Client(ensemble, "a", SETTINGS), SETTINGS, world.host("a").ports.clock)
        await asyncio.sleep(0.01)
        return await work(ensemble, tree)

    return world.run(main())


async def new_writer(tree):
    await log.create_cluster(tree, "id", log.first_image(bootstrap_records(), 0), "x")
    return log.LogWriter(tree, 0, 0, await log.read_head(tree))


def batch(offset, size=10):
    return bytes(build_batch([(None, bytes(size), 0, ())], base_offset=offset, leader_epoch=0))


def test_an_append_with_an_unknown_outcome_is_stored_once():
    async def work(ensemble, tree):
        writer = await new_writer(tree)
        ensemble.drop_rate = 0.3
        batches = {offset: batch(offset, 10 if offset % 10 else 3 << 20) for offset in range(1, 41)}
        for offset, data in batches.items():
            await writer.append(data, offset + 1)
        ensemble.drop_rate = 0
        assert ensemble.unknown_outcomes > 3
        assert await log.read_head(tree) == (41, 40)
        for offset, data in batches.items():
            assert [each for each, _ in await log.read_entry(tree, offset)] == [data]

    run(work)


def test_a_deposed_controller_writes_nothing():
    async def work(ensemble, tree):
        writer = await new_writer(tree)
        await tree.multi(SetData("/controller_epoch", b"1"))
        before = dict(ensemble.znodes)
        for size in (10, 3 << 20):
            with pytest.raises(log.Deposed):
                await writer.append(batch(1, size), 2)
        with pytest.raises(log.Deposed):
            await writer.write_snapshot(b"x", log.Provenance(5, 0, 0))
        assert ensemble.znodes == before

    run(work)


def test_a_damaged_entry_is_named():
    async def work(_, tree):
        await (await new_writer(tree)).append(batch(1)[:-1] + b"\x01", 2)
        with pytest.raises(ZooKeeperError, match="00001 is damaged"):
            await log.read_entry(tree, 1)

    run(work)


TOPIC = {"topic_id": "AAAAAAAAQACAAAAAAAAAAg", "partitions": {"0": [1, 2]}}
KAFKA = {
    "/cluster/id": {"id": "id"},
    "/brokers/topics/t": TOPIC,
    "/brokers/topics/t/partitions/0/state": {"leader": 2, "leader_epoch": 7, "isr": [2]},
}


def exported(more):
    async def work(_, tree):
        for path, body in {**KAFKA, **more}.items():
            await tree.ensure([path.rpartition("/")[0]])
            await tree.multi(Create(path, json.dumps(body).encode()))
        return await export(tree, lambda: Random().randbytes(16), lambda _: None)

    return run(work)


def test_an_import_keeps_metadata_but_skips_deleted_topics_and_encrypted_configs():
    found = exported(
        {
            "/brokers/topics/gone": {},
            "/admin/delete_topics/gone": {},
            "/config/brokers/<default>": {"config": {"log.retention.ms": "5"}},
            "/config/brokers/1": {"config": {"listener.name.ssl.ssl.key.password": "hidden"}},
            "/config/users/<default>/clients/a%2Fb": {"config": {"request_percentage": "5"}},
            "/latest_producer_id_block": {"block_end": "1999"},
        }
    )
    image = log.first_image(found.records, 0)
    state = image.topics.partition("t", 0)
    assert (state.leader, state.leader_epoch, state.isr) == (-1, 8, (2,))
    assert list(image.topics.by_name) == ["t"]
    assert image.configs.resources == {(4, ""): {"log.retention.ms": "5"}}
    assert list(image.client_quotas.entities) == [(("client-id", "a/b"), ("user", None))]
    assert image.producer_ids.next_producer_id == 2000
    assert ["being deleted" in found.notes[0], "encrypted" in found.notes[1]] == [True, True]


@pytest.mark.parametrize(
    ("more", "said"),
    [
        ({"/brokers/ids/1": {}}, "is running"),
        ({"/migration": {}}, "a migration to KRaft"),
        ({"/admin/reassign_partitions": {}}, "a reassignment"),
        ({"/brokers/topics/old": {"partitions": {}}}, "has no id"),
        ({"/brokers/topics/odd": {**TOPIC, "partitions": 5}}, "odd is not as Kafka writes it"),
        ({"/config/topics/t": {"config": {"remote.storage.enable": "true"}}}, "tiered storage"),
        ({"/kafka-acl/Topic/t": [1]}, "holds no JSON object"),
    ],
)
def test_an_import_refuses_unsupported_znodes(more, said):
    with pytest.raises(ZooKeeperError, match=said):
        exported(more)
