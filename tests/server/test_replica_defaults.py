"""What a topic gets when nobody has set its replication factor or min.insync.replicas."""

import asyncio
import random

import pytest

from barnabas import ClientError, KafkaError
from barnabas.admin import AlterOp, ConfigChange, ConfigResource, NewTopic, ResourceType
from barnabas.connect.runtime.topics import create_topic
from barnabas.server.config.cluster import cluster_properties
from barnabas.server.metadata.controller import registration
from barnabas.server.metadata.controller.sessions import BrokerSessions
from barnabas.server.metadata.controller.topics import create_topics
from barnabas.server.metadata.features import supported_features
from barnabas.server.metadata.image.configs import BROKER
from barnabas.server.metadata.record_types import ConfigRecord, UnfenceBrokerRecord
from barnabas.server.metadata.replica_defaults import FACTOR, MIN_ISR, announced, broker_defaults
from barnabas.testing import Cluster
from barnabas.wire.messages import controller_registration_request as controller
from barnabas.wire.messages.broker_registration_request import BrokerRegistrationRequest, Feature
from barnabas.wire.messages.create_topics_request import CreatableTopic, CreateTopicsRequest
from tests.backup.support import config, on
from tests.server.metadata.cluster import CLUSTER_ID, after, directory, image_of, replayed, settings
from tests.server.metadata_store.stories import Story
from tests.server.replicas.replicated import admin, configure, hosted, load, produce
from tests.sim.cluster_hosts import BROKER as BROKER_ROLE
from tests.sim.cluster_hosts import CONTROLLER
from tests.support.waiting import eventually

ALL = ConfigResource(ResourceType.BROKER, "")
KAFKA = None
SETTINGS = settings()._replace(default_replication_factor=None)


def registered(image, node, file):
    features = [Feature(name, *levels) for name, levels in supported_features().items()]
    if file is not KAFKA:
        features += [Feature(name, 0, most) for name, most in announced(file).items()]
    incarnation = image.provenance.offset.to_bytes(16)
    request = BrokerRegistrationRequest(
        node, CLUSTER_ID, incarnation, [], features, None, False, [directory(node)]
    )
    decision = registration.register_broker(
        image, SETTINGS, BrokerSessions(9000), request, version=4, now_ms=0
    )
    image = after(image, decision)
    return replayed(image, [UnfenceBrokerRecord(node, decision.response.broker_epoch)])


def new_topic(image):
    request = CreateTopicsRequest([CreatableTopic("t", 1, -1)])
    (result,) = create_topics(image, SETTINGS, request).response.topics
    return result.replication_factor, next(c.value for c in result.configs if c.name == MIN_ISR)


@pytest.mark.parametrize("seed", range(20))
def test_the_defaults_follow_from_the_nodes_whatever_their_history(seed):
    chance, files = random.Random(seed), {}
    image = image_of(ConfigRecord(BROKER, "", MIN_ISR, "1"))
    for _ in range(40):
        node = chance.randint(1, 4)
        if node in files and len(files) > 1 and chance.random() < 0.2:
            image = after(image, registration.unregister(image, SETTINGS, node))
            del files[node]
        else:
            files[node] = chance.choice([{}] * 6 + [KAFKA, {FACTOR: "1"}, {MIN_ISR: "1"}])
            image = registered(image, node, files[node])
        kinds = list(files.values())
        three = len(kinds) >= 3 and KAFKA not in kinds and {FACTOR: "1"} not in kinds
        two = three and {MIN_ISR: "1"} not in kinds
        assert new_topic(image) == (3 if three else 1, "2" if two else "1")
        # Kafka's brokers and its controller agree on the minimum only if it is stored.
        assert KAFKA not in kinds or image.configs.of(BROKER, "")[MIN_ISR] == "1"


def test_the_brokers_files_count_if_the_controllers_has_nothing():
    image = image_of(ConfigRecord(BROKER, "", MIN_ISR, "1"))
    for node in range(1, 5):
        image = registered(image, node, {FACTOR: "4", MIN_ISR: "3"})
    assert new_topic(image) == (4, "3")


def test_the_file_of_a_controller_does_not_set_the_factor_of_another():
    features = [controller.Feature(n, 0, most) for n, most in announced({FACTOR: "3"}).items()]
    request = controller.ControllerRegistrationRequest(9, bytes(16), False, [], features)
    image = registered(image_of(ConfigRecord(BROKER, "", MIN_ISR, "1")), 1, {})
    assert new_topic(after(image, registration.register_controller(image, request, [9]))) == (
        1,
        "1",
    )


@pytest.mark.simulated
@pytest.mark.parametrize("who_removes", ["another", "itself"])
def test_an_old_controller_counts_only_while_it_is_a_voter(monkeypatch, who_removes):
    old = set()
    monkeypatch.setattr(
        "barnabas.server.controller.lifecycle.announced",
        lambda file: {} if int(file["node.id"]) in old else announced({}),
    )

    @Story((CONTROLLER,) * 3 + (BROKER_ROLE,) * 3, dynamic=True)
    async def _(s):
        def defaults():
            return {tuple(broker_defaults(each.store.image).values()) for each in s.brokers}

        async def restart():
            await machine.stop()
            machine.start()
            await s.healthy()

        await s.up()
        machine = s.followers()[0]
        old.add(s.key(machine).id)
        await restart()
        assert await s.until(lambda: defaults() == {("1", "1")})
        while who_removes == "itself" and (leader := s.active) is not machine:
            await leader.stop()
            await s.other_leader(leader)
            leader.start()
            await s.healthy()
        assert not (await s.ask(s.operator.remove_voter(s.key(machine)))).error_code
        assert await s.until(lambda: defaults() == {("3", "2")})
        await restart()
        await asyncio.sleep(2)
        assert defaults() == {("3", "2")}
        assert not (await s.add(machine)).error_code
        # It can be elected now, so it must find the minimum that the leaders use.
        assert s.active.store.image.configs.of(BROKER, "")[MIN_ISR] == "1"
        assert await s.until(lambda: defaults() == {("1", "1")})


@pytest.mark.slow
def test_three_nodes_whose_files_say_nothing(monkeypatch):
    def silent(*arguments, **more):
        given = cluster_properties(*arguments, **more)
        return {name: value for name, value in given.items() if name not in (FACTOR, MIN_ISR)}

    monkeypatch.setattr("barnabas.testing.cluster.cluster_properties", silent)
    with Cluster(3, controllers=1) as cluster, admin(cluster) as client:
        client.create_topics([NewTopic("grown", 1, 1), NewTopic("two", assignments={0: [1, 2]})])
        assert "two replicas: two." in on(cluster, "doctor", code=None).out
        with load(cluster, "grown"):
            client.alter_partition_reassignments({("grown", 0): [1, 2, 3]})
            eventually(lambda: config(client, "grown", MIN_ISR) == "2")
        cluster.stop(3)
        assert client.create_topics([NewTopic("t", 1)])["t"].replication_factor == 3
        create_topic({"bootstrap.servers": cluster.bootstrap_servers}, "service", 1, None, {})
        eventually(lambda: len(cluster.replicas("service")) == 3)
        produce(cluster, "t", [b"on two nodes"])
        cluster.stop(2)
        produce(cluster, "two", [b"on one node"])
        for topic in ("t", "grown"):
            with pytest.raises((ClientError, KafkaError), match="NOT_ENOUGH_REPLICAS"):
                produce(cluster, topic, [b"refused"], retries=0, enable_idempotence=False)
        assert [config(client, topic, MIN_ISR) for topic in ("t", "two")] == ["2", "1"]
        own = ConfigResource(ResourceType.BROKER, "1")
        assert client.describe_configs([own])[own][FACTOR].value == "3"
        configure(cluster, ALL, min_insync_replicas=1)
        produce(cluster, "t", [b"asked for"])
        cluster.start()
        assert config(client, "t", MIN_ISR) == "1"
        assert "min.insync.replicas=1, so one disk" in on(cluster, "doctor", code=None).out
        client.incremental_alter_configs({ALL: [ConfigChange(MIN_ISR, AlterOp.DELETE)]})
        eventually(lambda: hosted(cluster, 1, "t", lambda each: each.min_insync_replicas) == 2)
