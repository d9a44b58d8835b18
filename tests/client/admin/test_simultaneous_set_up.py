"""Set-up that may be repeated also works when several copies of a program do it at once."""

import asyncio
import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack

import pytest

from barnabas import Admin, sync
from barnabas.admin import ConfigResource, NewTopic, ResourceType
from barnabas.client.admin.queues import BY_TOPIC, DEAD_LETTERS
from barnabas.client.compacted_topic import CompactedTopic
from barnabas.serialization import String
from barnabas.streams import KafkaStreams, StreamsBuilder
from barnabas.testing import Cluster
from tests.gateway.running import stored
from tests.support.node import run
from tests.support.waiting import eventually


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, {"share.coordinator.state.topic.num.partitions": 3}) as running:
        yield running


@pytest.fixture
def name(request):
    return "".join(filter(str.isalnum, request.node.name))[-40:]


def together(cluster, chance, calls, *, shared=False):
    """Run the calls at almost the same time, by default each with an Admin on some node."""

    async def one(admin, call):
        await asyncio.sleep(chance.choice([0, 0.01, 0.05]) * chance.random())
        return await call(admin)

    async def main():
        async with AsyncExitStack() as stack:
            nodes = [cluster.node(chance.randint(1, 3)).bootstrap_servers for _ in calls]
            admins = [await stack.enter_async_context(Admin(bootstrap_servers=n)) for n in nodes]
            return await asyncio.gather(*map(one, admins[:1] * 99 if shared else admins, calls))

    return asyncio.run(main())


def configs_of(cluster, group):
    resource = ConfigResource(ResourceType.GROUP, group)
    with sync.Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        return {
            key: e.value or "" for key, e in admin.describe_configs([resource])[resource].items()
        }


def queue(topic, group, letters):
    return lambda admin: admin.create_queue(topic, group=group, dead_letters=letters)


@pytest.mark.seeds([1], release=4, turn_s=20)
@pytest.mark.parametrize("running", [False, True])
def test_each_queue_of_a_group_gets_its_own_dead_letters(cluster, name, seed, running):
    chance, settings = random.Random(seed), {"bootstrap.servers": cluster.bootstrap_servers}
    for number in range(6):
        group = f"{name}-{number}"
        topics = [f"{group}-{n}" for n in range(chance.randint(1, 3))]
        given = {topic: chance.choice([None, f"dlq.other-{topic}"]) for topic in topics}
        expected = {topic: letters or f"dlq.{topic}" for topic, letters in given.items()}
        calls = [queue(topic, group, letters) for topic, letters in given.items()] * 3
        with ExitStack() as stack:
            if running:
                worker = stack.enter_context(sync.ShareConsumer(topics, settings, group_id=group))
                worker.get_many(timeout_ms=0)
            for _ in ("first", "again"):
                found = together(cluster, chance, calls, shared=number % 2)
                assert {(each.topic, each.dead_letters) for each in found} == set(expected.items())
        assert configs_of(cluster, group)[DEAD_LETTERS] in expected.values()
    with sync.Producer(settings) as producer:
        for topic in topics:
            producer.send(topic, topic.encode())
    with sync.ShareConsumer(topics, settings, group_id=group) as worker:
        for _, job in zip(topics, worker, strict=False):
            worker.reject(job)
    for topic, letters in expected.items():
        found = eventually(lambda letters=letters: stored(cluster.bootstrap_servers, letters))
        assert [each.value for each in found] == [topic.encode()]


def test_a_groups_only_queue_follows_the_groups_own_setting(cluster, name):
    together(cluster, random.Random(1), [queue(name, name, None)] * 4)
    eventually(lambda: not configs_of(cluster, name).get(BY_TOPIC))
    assert configs_of(cluster, name)[DEAD_LETTERS] == f"dlq.{name}"


def test_a_worker_may_join_while_its_queue_is_created(cluster, name, monkeypatch):
    original, settings = (
        Admin.alter_share_group_offsets,
        {"bootstrap.servers": cluster.bootstrap_servers},
    )

    async def overtaken(self, *arguments):
        with sync.ShareConsumer(name, settings, group_id=name) as worker:
            assert next(iter(worker)).value == b"early"
            await original(self, *arguments)

    monkeypatch.setattr(Admin, "alter_share_group_offsets", overtaken)
    with sync.Producer(settings) as producer:
        producer.send(name, b"early")
    with sync.Admin(settings) as admin:
        assert admin.create_queue(name).dead_letters == f"dlq.{name}"


def test_a_queue_that_another_call_adds_meanwhile_is_not_taken_for_the_first(
    cluster, name, monkeypatch
):
    original, second = Admin.list_share_group_offsets, f"{name}-2"

    async def overtaken(self, *arguments):
        monkeypatch.undo()
        await self.create_queue(second, group=name)
        return await original(self, *arguments)

    with sync.Admin(bootstrap_servers=cluster.node(1).bootstrap_servers) as admin:
        admin.create_queue(name, dead_letters=f"dlq.other-{name}")
        monkeypatch.setattr(Admin, "list_share_group_offsets", overtaken)
        assert admin.create_queue(second, group=name).dead_letters == f"dlq.{second}"


def test_a_queue_that_a_worker_finds_at_once_is_not_taken_for_the_first(cluster, name, monkeypatch):
    original, second, found = Admin.create_topics, f"{name}-2", []

    async def overtaken(self, topics, **options):
        made = await original(self, topics, **options)
        if not options.get("validate_only") and second in [each.name for each in topics]:
            monkeypatch.undo()
            await self.alter_share_group_offsets(name, {(second, 0): 0})  # As a worker does.
            found.append(await self.create_queue(second, group=name))
        return made

    with sync.Admin(bootstrap_servers=cluster.node(1).bootstrap_servers) as admin:
        admin.create_queue(name, dead_letters=f"dlq.other-{name}")
        monkeypatch.setattr(Admin, "create_topics", overtaken)
        found.append(admin.create_queue(second, group=name))
    assert [each.dead_letters for each in found] == [f"dlq.{second}"] * 2


def test_topics_and_the_compacted_topics_of_connect_and_the_registry(cluster, name):
    async def set_up(admin):
        made = await admin.create_topics([NewTopic(topic, 2)], if_not_exists=True)
        assert len((await admin.describe_topics([topic]))[topic].partitions) == 2
        settings = {"bootstrap.servers": cluster.bootstrap_servers}
        layout = 1, None, {"cleanup.policy": "compact"}
        state = CompactedTopic(f"{topic}-state", admin, None, settings, layout)
        await state.start(lambda *_: None)
        await state.close()
        return len(made)

    chance = random.Random(1)
    for topic in (f"{name}-{n}" for n in range(5)):  # noqa: B007
        assert sum(together(cluster, chance, [set_up] * 4)) == 1


def test_apply(cluster, name, tmp_path):
    path = tmp_path / "kafka.yaml"
    path.write_text(
        f"topics:\n  {name}:\n    partitions: 2\n"
        f"queues:\n  {name}-a:\n    group: {name}\n  {name}-b:\n    group: {name}\n"
    )
    nodes = [cluster.node(n).bootstrap_servers for n in (1, 2, 3, 1)]
    run(nodes[0], "--version")  # The first command starts the process that forks the others.
    with ThreadPoolExecutor(4) as pool:
        for done in pool.map(lambda node: run(node, "apply", str(path), "--yes"), nodes):
            assert done.returncode == 0, done.stderr.decode()
    configs = configs_of(cluster, name)
    assert (configs[DEAD_LETTERS], configs[BY_TOPIC]) == (f"dlq.{name}-a", f"{name}-b:dlq.{name}-b")


def test_streams(cluster, name, tmp_path):
    def start(node):
        builder, serdes = StreamsBuilder(), {"key": String(), "value": String()}
        builder.stream(name, **serdes).group_by(lambda _, value: value).count()
        address, folder = cluster.node(node).bootstrap_servers, str(tmp_path / str(node))
        options = {"application_id": name, "bootstrap_servers": address, "state_dir": folder}
        return stack.enter_context(KafkaStreams(builder.build(), **options))

    cluster.create_topic(name, 3)
    with ExitStack() as stack, ThreadPoolExecutor(3) as pool:
        apps = list(pool.map(start, (1, 2, 3)))
        eventually(lambda: all(app.state.name == "RUNNING" for app in apps))
