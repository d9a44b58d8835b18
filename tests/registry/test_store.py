"""The topic: Confluent's records, compaction, and several instances."""

import asyncio
import json
import random
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

import msgspec
import pytest

from barnabas import Producer, sync
from barnabas.client.admin.configs import AlterOp, ConfigChange, ConfigResource, ResourceType
from barnabas.client.errors import ClientError
from barnabas.host.clock import wall_ms
from barnabas.registry import decisions, topic_store
from barnabas.registry.decisions import SchemaRequest
from barnabas.registry.errors import CannotStart, RegistryError
from barnabas.registry.records import Record
from barnabas.registry.server import RegistryThread
from barnabas.registry.state import RegistryState
from barnabas.registry.topic_store import TopicConfig, open_store
from barnabas.testing import Broker
from barnabas.wire import uuids
from barnabas.wire.lineage import LINEAGE_TOPIC, Departure
from tests.registry.calls import Calls, record


@pytest.fixture(scope="module")
def broker() -> Iterator[Broker]:
    with Broker() as running:
        yield running


@pytest.fixture(autouse=True)
def _no_time_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    """A busy machine must not fail a write."""
    monkeypatch.setattr(topic_store, "READ_TIMEOUT_S", 200)
    monkeypatch.setattr(topic_store, "WRITE_TIMEOUT_S", 200)


@pytest.fixture
def config(broker: Broker, request: pytest.FixtureRequest) -> TopicConfig:
    settings = {"bootstrap.servers": broker.bootstrap_servers}
    return TopicConfig(settings, settings, settings, request.node.name)


def folded(records: Iterable[Record]) -> RegistryState:
    state = RegistryState()
    for each in records:
        state.apply(*each)
    return state


def compacted(records: list[Record]) -> list[Record]:
    """Each key's last record, once the tombstones have expired."""
    last = {each.key: index for index, each in enumerate(records)}
    return [records[i] for i in sorted(last.values()) if records[i].value is not None]


def registering(subject: str, schema: str):
    return lambda state: decisions.register(state, subject, SchemaRequest(schema))


def test_records_have_confluents_format(registry: RegistryThread, call: Calls) -> None:
    call.register("a", '"int"')
    call("PUT /config", compatibility="FULL")
    call("DELETE /subjects/a")
    schema, config, deletion = registry.store.records
    assert schema.key == b'{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}'
    expected = {"subject": "a", "version": 1, "id": 1, "schema": '"int"', "deleted": False}
    assert json.loads(schema.value).items() >= expected.items()
    assert config == (
        b'{"keytype":"CONFIG","subject":null,"magic":0}',
        b'{"compatibilityLevel":"FULL"}',
    )
    assert deletion == (
        b'{"keytype":"DELETE_SUBJECT","subject":"a","magic":0}',
        b'{"subject":"a","version":1}',
    )


def test_another_registrys_records_are_taken_over() -> None:
    value = {"subject": "a", "version": 3, "id": 41, "schema": record("x"), "references": None}
    records = [
        Record(b'{"keytype":"NOOP","magic":0}', None),
        Record(b'{"keytype":"ASSOC","tenant":"default","magic":0}', b"{}"),
        Record(
            b'{"subject":"a","version":3,"magic":1,"keytype":"SCHEMA"}', json.dumps(value).encode()
        ),
    ]
    known = registering("a", record("x"))(folded(records))
    assert (known.result.id, known.records) == (41, ())
    for permanent in (False, True):
        records += decisions.delete_subject(folded(records), "a", permanent=permanent).records
    state = folded(compacted(records))
    assert not state.subjects
    assert registering("a", '"int"')(state).result.id == 42
    with pytest.raises(ValueError, match="schema"):
        state.apply(records[2].key, b'{"subject":"a","version":3,"id":90}')
    assert registering("a", '"int"')(state).result.id == 91


def test_no_id_is_given_twice_across_deletions_and_compactions(seed: int) -> None:
    draw, records, state = random.Random(seed), [], RegistryState()
    given: dict[tuple[bool, int], str] = {}
    for _ in range(2000):
        subject, number = draw.choice(["a", "b", ":.c:a"]), draw.randint(1, 3)
        schema, permanent = record(f"f{draw.randrange(30)}"), draw.random() < 0.6
        request = SchemaRequest(schema, id=draw.choice([None, draw.randint(1, 60)]))
        mode = draw.choice(["IMPORT", "READWRITE", "READWRITE"])
        with suppress(RegistryError):
            match draw.randrange(6):
                case 0:
                    decision = decisions.delete_version(state, subject, number, permanent=permanent)
                case 1 | 2:
                    decision = decisions.delete_subject(state, subject, permanent=permanent)
                case 3:
                    decision = decisions.set_mode(state, subject, mode, force=True)
                case _:
                    decision = decisions.register(state, subject, request)
                    place = (subject.startswith(":"), decision.result.id)
                    assert given.setdefault(place, schema) == schema
            records += decision.records
            for each in decision.records:
                state.apply(*each)
        if draw.random() < 0.05:
            records, before = compacted(records), state
            state = folded(records)
            assert (state.subjects, state.modes) == (before.subjects, before.modes)
    assert len(given) > 30


def test_three_instances_write_at_once(config: TopicConfig) -> None:
    with ExitStack() as stack:
        threads = [
            stack.enter_context(RegistryThread(lambda: open_store(config))) for _ in range(3)
        ]
        calls = [Calls(each.url) for each in threads]

        def write(number: int) -> int:
            schema_id = calls[number % 3].register("a", record(f"f{number}"))
            other = calls[(number + 1) % 3]
            assert other("POST /subjects/a", schema=record(f"f{number}"))["id"] == schema_id
            return schema_id

        with ThreadPoolExecutor(6) as pool:
            assert sorted(pool.map(write, range(12))) == list(range(1, 13))
        assert calls[0]("GET /subjects/a/versions") == list(range(1, 13))


@pytest.mark.parametrize("step", ["begin_transaction", "commit_transaction"])
def test_a_frozen_instance_retries_its_registration_on_the_newer_state(
    config: TopicConfig, step: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    config = TopicConfig(config.admin, config.consumer, config.producer, f"frozen-{step}")
    original = getattr(Producer, step)

    async def main() -> None:
        frozen, thawed = asyncio.Event(), asyncio.Event()

        async def freeze_once(producer: Producer) -> None:
            if not frozen.is_set():
                frozen.set()
                await thawed.wait()
            await original(producer)

        monkeypatch.setattr(Producer, step, freeze_once)
        async with open_store(config) as one, open_store(config) as other:
            late = asyncio.create_task(one.commit(registering("a", record("late"))))
            await frozen.wait()
            early = await other.commit(registering("a", record("early")))
            thawed.set()
            assert [(each.id, each.version) for each in (early, await late)] == [(1, 1), (2, 2)]
        async with open_store(config) as new:
            assert new.state.versions("a") == [early, await late]

    asyncio.run(main())


def test_a_commit_whose_response_is_lost_counts_once(
    config: TopicConfig, monkeypatch: pytest.MonkeyPatch
) -> None:
    original = Producer.commit_transaction

    async def lose_response(producer: Producer) -> None:
        await original(producer)
        raise ClientError("the response was lost")

    async def main() -> None:
        async with open_store(config) as store:
            for name in "xy":
                await store.commit(registering("a", record(name)))
            monkeypatch.setattr(Producer, "commit_transaction", lose_response)
            deleted = await store.commit(
                lambda state: decisions.delete_version(state, "a", -1, permanent=False)
            )
            assert (deleted, len(store.state.versions("a"))) == (2, 1)

    asyncio.run(main())


def test_a_topic_with_two_partitions_is_refused(broker: Broker, config: TopicConfig) -> None:
    broker.create_topic(config.topic, 2, configs={"cleanup.policy": "compact"})
    with pytest.raises(CannotStart, match="exactly one"):
        RegistryThread(lambda: open_store(config))


def test_an_unreadable_record_blocks_changes_until_it_is_replaced(config: TopicConfig) -> None:
    key = b'{"keytype":"SCHEMA","subject":"b","version":1,"magic":1}'
    good = b'{"subject":"b","version":1,"id":2,"schema":"\\"long\\""}'

    def write(key: bytes, value: bytes | None) -> None:
        with sync.Producer(config.producer) as producer:
            producer.send(config.topic, value, key=key).result()

    with RegistryThread(lambda: open_store(config)) as registry:
        call = Calls(registry.url)
        write(b"hello", b"world")
        assert call.register("a", '"int"') == 1
        for bad_key, bad in [(key[:-1], good), (key, b"[" * 100_000), (key, good[:25])]:
            write(bad_key, bad)
            status, found = call.send("POST /subjects/c/versions", {"schema": '"string"'})
            assert (status, found.get("error_code")) == (500, 50001)
            assert "tombstone" in found["message"]
            assert call.register("a", '"int"') == 1
            write(bad_key, good if bad_key == key else None)
        assert call.register("c", '"string"') == 3


def test_ids_of_records_that_retention_removed_stay_taken(config: TopicConfig) -> None:
    topic = ConfigResource(ResourceType.TOPIC, config.topic)
    with sync.Admin(config.admin) as admin:
        with RegistryThread(lambda: open_store(config)) as registry:
            call = Calls(registry.url)
            assert [call.register("a", record(name)) for name in "xy"] == [1, 2]
            found = admin.describe_configs([topic])[topic]
            assert int(found["delete.retention.ms"].value) > 365 * 86_400_000

            def set_policy(policy: str) -> None:
                change = ConfigChange("cleanup.policy", AlterOp.SET, policy)
                admin.incremental_alter_configs({topic: [change]})
                while admin.describe_configs([topic])[topic]["cleanup.policy"].value != policy:
                    pass

            set_policy("delete")
            assert call.code("POST /subjects/a/versions", schema=record("z")) == 50001
        admin.delete_records({(config.topic, 0): 3})
        set_policy("compact")
    with RegistryThread(lambda: open_store(config)) as registry:
        assert Calls(registry.url).register("b", '"int"') == 4


def test_added_partitions_are_not_used(config: TopicConfig) -> None:
    with RegistryThread(lambda: open_store(config)) as registry:
        Calls(registry.url).register("a", '"int"')
    with sync.Admin(config.admin) as admin:
        admin.create_partitions({config.topic: 4})
    for number, subject in enumerate("bc", 2):
        with RegistryThread(lambda: open_store(config)) as registry:
            assert Calls(registry.url).register(subject, record(subject)) == number


def test_a_schema_too_large_for_the_topic_is_refused(broker: Broker, config: TopicConfig) -> None:
    configs = {"cleanup.policy": "compact", "max.message.bytes": "1000"}
    broker.create_topic(config.topic, 1, configs=configs)
    with RegistryThread(lambda: open_store(config)) as registry:
        call = Calls(registry.url)
        assert call.code("POST /subjects/a/versions", schema=record(doc="x" * 2000)) == 42209
        assert call.register("a", '"int"') == 1


def test_no_id_is_served_after_the_topics_offsets_go_backwards(config: TopicConfig) -> None:
    with RegistryThread(lambda: open_store(config)) as registry:
        call = Calls(registry.url)
        call.register("a", '"int"')
        guid = call("GET /subjects/a/versions/1")["guid"]
        registry.store._apply(b"first record of a new topic", None, 0)
        assert call.code(f"GET /schemas/guids/{guid}") == 50001
        assert call.code("GET /schemas/ids/1") == 50001


def test_ids_are_skipped_once_after_a_restore(broker: Broker, config: TopicConfig) -> None:
    def register(subject: str, field: str) -> int:
        with RegistryThread(lambda: open_store(config)) as registry:
            return Calls(registry.url).register(subject, record(field))

    assert register("a", "a") == 1
    broker.create_topic(LINEAGE_TOPIC, 1)
    with sync.Admin(config.admin) as admin, sync.Producer(config.producer) as producer:
        history = uuids.to_text(admin.describe_topics([config.topic])[config.topic].id)
        departure = Departure(history, "old", wall_ms(), ())
        producer.send(LINEAGE_TOPIC, msgspec.json.encode(departure), key=history.encode())
    first = register("b", "b")
    assert min(first, register(":.unknown-to-the-backup:a", "a")) > 10_000
    assert (register("c", "c"), register("d", "a")) == (first + 1, 1)


def test_only_the_topic_limits_an_imported_schema(broker: Broker, config: TopicConfig) -> None:
    configs = {"cleanup.policy": "compact", "max.message.bytes": "1500000"}
    broker.create_topic(config.topic, 1, configs=configs)
    with RegistryThread(lambda: open_store(config)) as registry:
        call, text = Calls(registry.url), record(doc="x" * 1_200_000)
        call("PUT /mode", mode="IMPORT")
        assert call.register("a", text, id=7) == 7
        assert call("GET /schemas/ids/7")["schema"] == text


def test_no_id_is_given_out_again_after_the_topic_is_deleted(config: TopicConfig) -> None:
    def start_anew(*imported: int) -> int:
        with RegistryThread(lambda: open_store(config)) as registry:
            call = Calls(registry.url)
            first = call.register("a", '"int"')
            for number in imported:
                call("PUT /mode/b", mode="IMPORT")
                call.register("b", '"long"', id=number)
        with sync.Admin(config.admin) as admin:
            admin.delete_topics([config.topic])
        return first

    assert start_anew(500_000) == 1
    assert 500_000 < start_anew() < start_anew()


def test_the_ids_of_an_earlier_release_are_noted_at_the_start(
    broker: Broker, config: TopicConfig
) -> None:
    broker.create_topic(config.topic, 1, configs={"cleanup.policy": "compact"})
    key = b'{"keytype":"SCHEMA","subject":"b","version":1,"magic":1}'
    with sync.Producer(config.producer) as producer:
        value = b'{"subject":"b","version":1,"id":70000,"schema":"\\"long\\""}'
        producer.send(config.topic, value, key=key).result()
    RegistryThread(lambda: open_store(config)).stop()
    with sync.Admin(config.admin) as admin:
        admin.delete_topics([config.topic])
    with RegistryThread(lambda: open_store(config)) as registry:
        call = Calls(registry.url)
        call("PUT /mode/b", mode="IMPORT")
        assert call.register("b", '"long"', id=70_000) == 70_000
        assert call.register(":.other:a", '"int"') > 70_000
