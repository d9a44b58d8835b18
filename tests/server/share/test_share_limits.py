"""Rights on topics, quotas and memory limits of share groups."""

import subprocess
import sys

import pytest

from barnabas.server.coordinators.core.allowance import Allowance
from barnabas.server.coordinators.share.ranges import ACKNOWLEDGED, StateRange
from barnabas.server.share import leader, sessions
from barnabas.server.share.partition import ACCEPT, REJECT
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages import alter_client_quotas_request as quotas
from barnabas.wire.messages import delete_share_group_offsets_request as deleting
from barnabas.wire.messages.alter_client_quotas_response import AlterClientQuotasResponse
from barnabas.wire.messages.delete_share_group_offsets_response import (
    DeleteShareGroupOffsetsResponse,
)
from tests.server.calm import Session, calm
from tests.server.config.group_requests import configure
from tests.server.security.authorizers import Given
from tests.server.share.member import DEAD_LETTERS, SMALL, Member, progress, queue, reset
from tests.server.share.store import Store

pytestmark = pytest.mark.simulated


def test_a_revoked_right_on_the_topic_ends_delivery_acknowledgement_and_administration():
    authorizer, denied = Given(), ErrorCode.TOPIC_AUTHORIZATION_FAILED

    async def scenario(s: Session) -> None:
        a = await queue(s)
        assert await a.fetch(max_records=1, share_acquire_mode=1) == [(0, 0, 1)]
        authorizer.only(["ALL:G", "ALL:C", "DESCRIBE:T"])
        assert (await a.fetch(), a.last.error_code) == ([], denied)
        assert await a.ack(0, 0, ACCEPT) == denied
        await a.leave()
        assert await reset(s, 2) == denied
        topics = [deleting.DeleteShareGroupOffsetsRequestTopic("t")]
        request = deleting.DeleteShareGroupOffsetsRequest("g", topics)
        response = await s.ask(request, DeleteShareGroupOffsetsResponse)
        assert response.responses[0].error_code == denied
        assert await progress(s) == [(0, 3)]
        authorizer.only(["ALL:G", "ALL:C"])
        assert await progress(s) == []

    calm(scenario, SMALL, authorizer=authorizer)


def test_the_consumer_quota_slows_a_member_down():
    async def scenario(s: Session) -> None:
        a = await queue(s, 1)
        for _ in range(40):
            await s.produce("t", s.batch(bytes(10_000)))
        entry = quotas.EntryData(
            [quotas.EntityData("client-id", None)], [quotas.OpData("consumer_byte_rate", 10_000)]
        )
        await s.ask(quotas.AlterClientQuotasRequest([entry]), AlterClientQuotasResponse)
        began, count = s.now, 0
        while count < 41:
            for first, last, _ in await a.fetch():
                count += last - first + 1
                assert not await a.ack(first, last, ACCEPT)
        assert s.now - began > 20_000  # virtual time

    calm(scenario, SMALL)


def test_a_node_at_its_in_flight_limit_delivers_no_more_records(monkeypatch):
    monkeypatch.setattr(leader, "IN_FLIGHT_MAX", 50)

    async def scenario(s: Session) -> None:
        a = await queue(s, 200)
        assert await a.fetch(max_records=60, share_acquire_mode=1) == [(0, 59, 1)]
        assert await a.fetch() == []
        assert not await a.ack(0, 59, ACCEPT)
        assert await a.fetch() == [(60, 199, 1)]

    calm(scenario, SMALL)


def test_the_partitions_of_all_sessions_are_limited(monkeypatch):
    monkeypatch.setattr(sessions, "SESSION_PARTITIONS", 1)

    async def scenario(s: Session) -> None:
        a, b = await queue(s), Member(s, "b")
        await a.fetch()
        assert (await b.fetch(), b.last.error_code) == ([], ErrorCode.SHARE_SESSION_LIMIT_REACHED)
        await a.leave()
        await s.sleep(100)
        assert await b.fetch() == [(0, 2, 2)]

    calm(scenario, SMALL)


def test_at_the_memory_limit_stored_state_may_shrink_but_not_grow():
    store = Store()
    store.initialize()
    scattered = [StateRange(at, at, ACKNOWLEDGED, 1) for at in range(1, 40, 2)]
    store.write(0, scattered[:10])
    store.shard.account.allowance = Allowance(0)
    with pytest.raises(KafkaError, match="memory is full"):
        store.write(1, scattered[10:])
    store.write(16, scattered[10:11])
    assert store.read() == (16, scattered[8:11])


def test_a_stuck_dead_letter_of_an_unused_group_is_unloaded_but_not_lost(monkeypatch):
    monkeypatch.setattr(leader, "UNUSED_DEAD_LETTER_RETRIES", 3)

    async def scenario(s: Session) -> None:
        a = await queue(s, 1, **DEAD_LETTERS)
        await a.fetch()
        assert not await a.ack(0, 0, REJECT)
        await a.leave()
        await s.sleep(10_000)
        assert not s.broker.shares.sessions.leaders
        await s.create("dlq.t", errors_deadletterqueue_group_enable="true")
        assert await Member(s, "b").fetch() == []
        assert (await s.values("dlq.t"), await progress(s)) == ([b"0"], [(1, 0)])

    calm(scenario, SMALL)


def test_a_stuck_dead_letter_is_dropped_only_when_its_topic_config_is_cleared(caplog):
    async def scenario(s: Session) -> None:
        a = await queue(s, 1, **DEAD_LETTERS)
        await a.fetch()
        assert not await a.ack(0, 0, REJECT)
        await s.sleep(10_000)
        assert await progress(s) == [(0, 1)]
        assert not await configure(s, "errors.deadletterqueue.topic.name", "")
        await s.sleep(7_000)
        assert await progress(s) == [(1, 0)]

    calm(scenario, SMALL)
    assert "create dlq.t with errors.deadletterqueue.group.enable=true" in caplog.text


@pytest.mark.slow
@pytest.mark.processes
def test_a_node_does_not_import_share_groups_before_it_needs_them():
    program = (
        "import sys, barnabas.server.node, barnabas.server.monitoring.monitor;"
        "print(*(m for m in sys.modules if 'barnabas.server' in m and '.share.' in m))"
    )
    assert subprocess.check_output([sys.executable, "-c", program], text=True).split() == []
