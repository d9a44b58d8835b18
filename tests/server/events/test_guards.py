"""Whatever would delete or forge a store's events is refused, and a topic's limits apply."""

import pytest

from barnabas.admin import AdminError
from barnabas.client.admin.api import Admin
from barnabas.client.cluster import Cluster
from barnabas.server.share.partition import REJECT
from barnabas.wire.errors import ErrorCode
from barnabas.wire.events import CONFIG, KEEP, EventsRequest, EventsResponse, Read
from barnabas.wire.messages import alter_configs_request as legacy
from barnabas.wire.messages.alter_configs_response import AlterConfigsResponse
from tests.server.calm import calm
from tests.server.events.stores import BROKER, STORE, alter, append, ask, create, get, put
from tests.server.quotas import altering
from tests.server.security.authorizers import Given
from tests.server.share.member import DEAD_LETTERS, SMALL, progress, queue
from tests.server.transacting import Transactor
from tests.sim.node_host import connect

pytestmark = pytest.mark.simulated


@pytest.mark.parametrize("acks", [1, -1])
def test_produce_is_refused_with_the_reason(acks):
    async def scenario(s):
        await create(s)
        await s.create("plain")
        refused = await s.produce("t", s.batch(b"forged"), acks=acks)
        assert refused.error_code == ErrorCode.INVALID_RECORD
        assert "t is an event store" in refused.error_message
        assert s.hosted("t").log.end_offset == 0
        assert not (await s.produce("plain", s.batch(b"fine"), acks=acks)).error_code

    calm(scenario)


def test_a_transaction_ends_without_leaving_a_marker():
    async def scenario(s):
        await create(s)
        writer = Transactor(s)
        await writer.init()
        assert await writer.send("t", b"forged") == ErrorCode.INVALID_RECORD
        assert not await writer.end(commit=False)
        assert await writer.settled() == "CompleteAbort"
        assert (await put(s, b"k", 0, b"x")).offset == 0

    calm(scenario, {"transaction.state.log.num.partitions": "1"})


def test_delete_records_and_new_partitions_are_refused_with_the_reason():
    async def scenario(s):
        await create(s)
        await put(s, b"k", 0, b"x")
        async with Cluster(s.host.ports, [s.node.host_address]) as cluster:
            with pytest.raises(AdminError, match=r"POLICY_VIOLATION.*is an event store"):
                await Admin.over(cluster).delete_records({("t", 0): 1})
            with pytest.raises(AdminError, match="new partitions would stay empty"):
                await Admin.over(cluster).create_partitions({"t": 2})
        assert await get(s, b"k") == [b"x"]

    calm(scenario)


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({CONFIG: None}, "must stay 1"),
        ({CONFIG: "0"}, "must stay 1"),
        ({CONFIG: "2"}, "must stay 1"),
        ({"retention.ms": "1000"}, "must set retention.ms=-1"),
        ({"retention.ms": None}, "must set retention.ms=-1"),
        ({"retention.bytes": "1000"}, "must set retention.bytes=-1"),
        ({"retention.bytes": None}, "must set retention.bytes=-1"),
        ({"cleanup.policy": "compact"}, "must set cleanup.policy=delete"),
        ({"cleanup.policy": "compact,delete"}, "must set cleanup.policy=delete"),
        ({"cleanup.policy": None}, "must set cleanup.policy=delete"),
        ({"remote.storage.enable": "true"}, "can't use tiered storage"),
    ],
)
def test_a_config_that_endangers_events_is_refused_with_the_reason(change, reason):
    async def scenario(s):
        await create(s, partitions=2)
        refused = await alter(s, change)
        assert refused.error_code == ErrorCode.INVALID_CONFIG
        assert reason in refused.error_message

    calm(scenario)


def test_harmless_changes_and_other_topics_are_not_refused():
    async def scenario(s):
        await create(s)
        for change in [{"segment.ms": "1000"}, {CONFIG: " 1", "retention.ms": " -1"}, STORE]:
            assert not (await alter(s, change)).error_code
        await create(s, {CONFIG: "0"}, name="plain")
        assert not (await alter(s, {CONFIG: None, "retention.ms": "5"}, "plain")).error_code

    calm(scenario)


def test_replacing_all_configs_cannot_drop_the_stores():
    async def scenario(s):
        await create(s)
        kept = [legacy.AlterableConfig(*each) for each in KEEP.items()]
        request = legacy.AlterConfigsRequest([legacy.AlterConfigsResource(2, "t", kept)])
        (refused,) = (await s.ask(request, AlterConfigsResponse)).responses
        assert "must stay 1" in refused.error_message

    calm(scenario)


def test_a_store_needs_its_own_retention_and_enough_partitions():
    async def scenario(s):
        advice = (await create(s, {CONFIG: "1"})).error_message.partition("must set ")[2]
        assert "only 1 partition" in (await create(s, KEEP | {CONFIG: "2"})).error_message
        await create(s, KEEP, name="plain")
        assert "only 1 partition" in (await alter(s, {CONFIG: "2"}, "plain")).error_message
        advised = dict(each.split("=") for each in advice.removesuffix(".").split(", "))
        assert not (await create(s, advised | {CONFIG: "1"})).error_code

    calm(scenario, {"log.retention.ms": "-1"})


def test_the_clusters_own_topics_cannot_be_stores():
    async def scenario(s):
        await create(s, {}, name="_schemas")
        assert "cannot be an event store" in (await alter(s, STORE, "_schemas")).error_message
        for name in ("__consumer_offsets", "__barnabas_lineage"):
            assert "cannot be an event store" in (await create(s, name=name)).error_message

    calm(scenario)


def test_a_brokers_defaults_delete_nothing():
    async def scenario(s):
        configs = {"segment.ms": "100"}
        await create(s, STORE | configs)
        await create(s, configs, name="plain")
        tight = {"log.retention.ms": "1", "log.retention.bytes": "1"}
        await alter(s, tight | {"log.cleanup.policy": "compact,delete"}, "", BROKER)
        for version in range(5):
            await put(s, b"k", version, b"x")
            await s.produce("plain", (await s.fetch("t", version)).records)
            await s.sleep(1_000)
        await s.sleep(60_000)
        assert s.hosted("plain").log.log_start_offset > 0
        assert await get(s, b"k") == [b"x"] * 5

    calm(scenario, {"log.retention.check.interval.ms": "5000"})


@pytest.mark.parametrize(
    ("right", "allowed"),
    [("WRITE", "append open"), ("READ", "read open"), ("DESCRIBE", "open"), ("CREATE", "")],
)
def test_each_operation_needs_its_right(right, allowed):
    authorizer = Given()

    async def scenario(s):
        await create(s)
        authorizer.only([f"{right}:T"])
        calls = {"append": [append(b"k", 0, b"x")], "read": [Read(b"k", 1, 1)], "open": []}
        for name, operations in calls.items():
            denied = (name not in allowed) * ErrorCode.TOPIC_AUTHORIZATION_FAILED
            assert (await ask(s, *operations)).error_code == denied

    calm(scenario, authorizer=authorizer)


@pytest.mark.parametrize("quota", ["producer_byte_rate", "consumer_byte_rate"])
def test_a_client_above_its_byte_rate_is_delayed(quota):
    async def scenario(s):
        await create(s)
        await altering.alter(s, {"client-id": None}, {quota: 1000.0})
        connection = await connect(s.host.ports, s.node.host.address, timeout_ms=60_000)
        for charged, appends, reads in [
            ("producer_byte_rate", [append(b"k", 0, bytes(20_000))], []),
            ("consumer_byte_rate", [], [Read(b"k", 1, 1)]),
        ]:
            request = EventsRequest(s.ids["t"], 0, 5000, appends, reads)
            throttle_ms = (await connection.request(request, EventsResponse)).throttle_time_ms
            assert (throttle_ms > 9_000) == (charged == quota)
            began = s.now
            await connection.request(EventsRequest(s.ids["t"], 0, 5000), EventsResponse)
            assert abs(s.now - began - throttle_ms) < 100
        connection.close()

    calm(scenario)


def test_a_dead_letter_is_refused_and_its_record_stays_unfinished(caplog):
    async def scenario(s):
        await create(s, STORE | {"errors.deadletterqueue.group.enable": "true"}, name="dlq.t")
        member = await queue(s, 1, **DEAD_LETTERS)
        await member.fetch()
        await member.ack(0, 0, REJECT)
        await s.sleep(5_000)
        assert s.hosted("dlq.t").log.end_offset == 0
        assert (await progress(s))[0][0] == 0

    calm(scenario, SMALL)
    assert "dlq.t" in caplog.text
