"""A topic with very many partitions holds up neither other clients nor a stop."""

import asyncio
from collections import Counter
from typing import Any

import pytest

from barnabas.placement.steps import STEP, UNPAUSED_STEPS
from barnabas.server.metadata.controller.topics import create_topics_in_steps
from barnabas.server.metadata.image import Partition
from barnabas.server.replicas import replica_manager
from barnabas.server.scheduling.scheduler import MAX_CHECKS
from barnabas.testing.sim.disk import SimDisk
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.create_partitions_request import (
    CreatePartitionsRequest,
    CreatePartitionsTopic,
)
from barnabas.wire.messages.create_partitions_response import CreatePartitionsResponse
from barnabas.wire.messages.create_topics_request import CreatableTopic, CreateTopicsRequest
from barnabas.wire.messages.create_topics_response import CreateTopicsResponse
from barnabas.wire.messages.delete_topics_request import DeleteTopicsRequest
from barnabas.wire.messages.delete_topics_response import DeleteTopicsResponse
from tests.server.calm import Session, calm
from tests.server.scheduling.slices import Seen

pytestmark = pytest.mark.simulated

MOST = max(UNPAUSED_STEPS, MAX_CHECKS) * STEP
WIDE = 2 * MOST


@pytest.fixture(autouse=True)
def _few_are_awaited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replica_manager, "MAX_AWAITED_CREATIONS", 4)


@pytest.mark.parametrize("stage", ["record", "from_record"])
def test_a_wide_topic_is_created_over_many_loop_iterations_and_appears_atomically(
    stage: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(s: Session) -> None:
        seen, by_turn, sizes = Seen(monkeypatch), Counter[int](), set[int]()
        real = getattr(Partition, stage)

        def counted(*arguments: Any) -> Any:
            by_turn[seen.turns] += 1
            return real(*arguments)

        monkeypatch.setattr(Partition, stage, counted)
        s.broker.metadata.subscribe(
            lambda _, new, __: sizes.add(len(new.topics.by_name["wide"].partitions))
        )
        await s.create("wide", WIDE)
        more = CreatePartitionsRequest([CreatePartitionsTopic("wide", 2 * WIDE, None)])
        await s.ask(more, CreatePartitionsResponse)
        assert max(by_turn.values()) <= MOST
        assert sizes == {WIDE, 2 * WIDE}

    calm(scenario)


def test_a_second_create_waits_for_the_one_in_progress() -> None:
    async def scenario(s: Session) -> None:
        async def create(partitions: int) -> int:
            asked = CreateTopicsRequest([CreatableTopic("wide", partitions, 1)])
            made: CreateTopicsResponse = await s.broker.submit(
                lambda image: create_topics_in_steps(image, s.broker.settings, asked)
            )
            return made.topics[0].error_code

        assert [*await asyncio.gather(create(WIDE), create(1))] == [
            0,
            ErrorCode.TOPIC_ALREADY_EXISTS,
        ]

    calm(scenario)


@pytest.mark.slow
def test_neither_stop_nor_start_waits_for_all_directories() -> None:
    async def scenario(s: Session) -> None:
        await s.create("wide", WIDE)
        await s.produce("wide", s.batch(b"kept"), index=WIDE - 1)
        await s.restart()
        assert not s.broker.has_files("wide", WIDE - 2)
        assert await s.values("wide", index=WIDE - 1) == [b"kept"]
        assert not (await s.produce("wide", s.batch(b"new"), index=WIDE - 2)).error_code
        await s.sleep(10_000)
        assert all(s.broker.has_files("wide", index) for index in range(WIDE))

    calm(scenario)


@pytest.mark.slow
def test_a_stop_leaves_nothing_that_looks_like_a_missing_disk(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def scenario(s: Session) -> None:
        await s.create("wide", WIDE)
        s.node.overrides["log.dirs"] = "/data,/more,/third"
        await s.restart()
        assert [home.offline for home in s.broker.log_directories] == [None] * 3
        assert "Traceback" not in caplog.text

    calm(scenario, {"log.dirs": "/data,/more"})


def test_deleted_partitions_share_syncs(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    synced, real = [], SimDisk.sync_dir

    def counted(disk: SimDisk, path: str) -> None:
        synced.append(path)
        real(disk, path)

    async def scenario(s: Session) -> None:
        await s.create("wide", 200)
        await s.sleep(10_000)
        monkeypatch.setattr(SimDisk, "sync_dir", counted)
        await s.ask(DeleteTopicsRequest(topic_names=["wide"]), DeleteTopicsResponse, 5)
        await s.restart()
        assert len(synced) < 100
        assert not s.broker.has_files("wide", 199)
        assert "stray" not in caplog.text

    calm(scenario)
