"""Made-up names in configs and quotas fill neither the node nor an answer."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import pytest

from barnabas.server.config import describe
from barnabas.server.handlers import describe_configs
from barnabas.server.metadata.image.configs import BROKER, CLIENT_METRICS, GROUP, TOPIC
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages import alter_client_quotas_request as quotas
from barnabas.wire.messages import alter_configs_request as configs
from barnabas.wire.messages.alter_client_quotas_response import AlterClientQuotasResponse
from barnabas.wire.messages.alter_configs_response import AlterConfigsResponse
from barnabas.wire.messages.describe_configs_request import (
    DescribeConfigsRequest,
    DescribeConfigsResource,
)
from barnabas.wire.messages.describe_configs_response import DescribeConfigsResponse
from tests.server.calm import Session, calm
from tests.server.config.filling import LONG, fill
from tests.server.scheduling.slices import Seen

pytestmark = pytest.mark.simulated

LIMIT = "barnabas.configs.max.bytes"
FULL = ErrorCode.THROTTLING_QUOTA_EXCEEDED


async def quota(s: Session, name: str, value: int) -> int:
    """Set a quota; 0 removes it."""
    change = quotas.OpData("producer_byte_rate", value, not value)
    entry = quotas.EntryData([quotas.EntityData("user", name)], [change])
    answer = await s.ask(quotas.AlterClientQuotasRequest([entry]), AlterClientQuotasResponse)
    return answer.entries[0].error_code


async def config(kind: int, key: str, s: Session, name: str, value: int) -> int:
    """Set a config; 0 removes it."""
    values = [configs.AlterableConfig(key, str(value))] if value else []
    request = configs.AlterConfigsRequest([configs.AlterConfigsResource(kind, name, values)])
    return (await s.ask(request, AlterConfigsResponse)).responses[0].error_code


@pytest.mark.effect_of("barnabas.configs.max.bytes")
@pytest.mark.parametrize(
    "put",
    [
        quota,
        partial(config, GROUP, "consumer.session.timeout.ms"),
        partial(config, CLIENT_METRICS, "interval.ms"),
    ],
)
def test_stored_configs_and_quotas_are_bounded(
    put: Callable[[Session, str, int], Awaitable[int]], caplog: pytest.LogCaptureFixture
) -> None:
    async def scenario(s: Session) -> None:
        assert await fill(lambda n: put(s, f"{n}{LONG}", 50_000), FULL) == 4
        assert LIMIT in caplog.text
        await s.restart()
        assert await put(s, LONG, 50_000) == FULL
        assert not await put(s, f"0{LONG}", 51_000)
        assert not await put(s, f"0{LONG}", 0)
        assert not await put(s, LONG, 50_000)

    calm(scenario, {LIMIT: "20000"})


def test_deleted_group_configs_leave_the_cache() -> None:
    async def scenario(s: Session) -> None:
        cache = s.broker.coordinators.groups._configs
        await config(GROUP, "consumer.session.timeout.ms", s, "g", 50_000)
        assert cache("g")
        await config(GROUP, "consumer.session.timeout.ms", s, "g", 0)
        assert not cache._known

    calm(scenario)


def test_a_full_node_takes_ordinary_configs_of_topics() -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        assert not await config(TOPIC, "retention.ms", s, "t", 1)

    calm(scenario, {LIMIT: "1"})


def test_a_full_response_still_describes_each_topic_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(describe_configs, "EXTRA_BYTES", 100)

    async def scenario(s: Session) -> None:
        await s.create("t")
        named = [(GROUP, "a", None), (GROUP, "b", None), (TOPIC, "t", None), (TOPIC, "t", ["x"])]
        request = DescribeConfigsRequest([DescribeConfigsResource(*each) for each in named])
        answer = await s.ask(request, DescribeConfigsResponse)
        assert [each.error_code for each in answer.results] == [0, FULL, 0, FULL]

    calm(scenario)


def test_describing_a_broker_yields_to_the_event_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(s: Session) -> None:
        seen, turns, real = Seen(monkeypatch), set[int](), describe.Entry

        def counted(**fields: Any) -> describe.Entry:
            turns.add(seen.turns)
            return real(**fields)

        monkeypatch.setattr(describe, "Entry", counted)
        resource = DescribeConfigsResource(BROKER, str(s.broker.config.node_id), None)
        await s.ask(DescribeConfigsRequest([resource]), DescribeConfigsResponse)
        assert len(turns) > 1

    calm(scenario)
