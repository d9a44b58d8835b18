"""Large answers to Fetch end with a whole batch."""

from typing import Any

import pytest

from barnabas.server.datapath.log.tail import AGE_MS
from barnabas.testing.sim.file import SimFile
from barnabas.wire.messages.fetch_request import FetchPartition, FetchTopic
from tests.server.calm import Session, calm, records
from tests.server.handlers.fetching import fill, full, wanted

pytestmark = pytest.mark.simulated


def test_min_bytes_equal_to_max_bytes_does_not_wait_for_a_partial_batch() -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        await fill(s, "t", 5, 40_000)
        await s.sleep(2 * AGE_MS)  # it leaves the memory
        await s.fetch("t")  # who has taken something may have more
        begun = s.now
        most = 3 * 40_000 - 10_000
        found = await s.fetch("t", max_wait_ms=700, min_bytes=most, partition_max_bytes=most)
        assert s.now - begun < 100
        assert [r.offset for r in records(found.records)] == [0, 1]
        assert len(found.records or b"") < most, "no part of the third batch"

    calm(scenario)


@pytest.mark.parametrize("cold", [0.0, 1.0])
def test_a_fetch_of_many_partitions_stays_within_the_requested_size(cold: float) -> None:
    """Nor does what is left of the room for one make the node read from all others."""

    async def scenario(s: Session) -> None:
        await s.create("t", 12)
        for index in range(12):
            await fill(s, "t", 8, 20_000, index)
        await s.fetch("t")
        s.node.host.disk.faults.cold_rate = cold
        most = 150_000
        answer = await full(s, max_bytes=most, topics=[wanted(s, "t", *range(12))])
        sizes = [len(part.records or b"") for part in answer.responses[0].partitions]
        assert 0 < sum(sizes) <= most
        assert [size > 0 for size in sizes].count(True) <= 2

    calm(scenario)


def test_partitions_on_disk_are_not_starved_by_those_in_memory() -> None:
    """Only the first one is, and nobody reads it while the others fill each answer."""

    async def scenario(s: Session) -> None:
        await s.create("t", 3)
        for index in range(3):
            await fill(s, "t", 60, 5_000, index)
        await s.fetch("t")
        first = s.hosted("t").log.path
        monkey.setattr(SimFile, "pread_nowait", partial_cold(first))
        monkey.setattr(SimFile, "span_nowait", partial_cold(first))
        offsets = [0, 0, 0]
        topic = wanted(s, "t", 0, 1, 2, size=50_000)
        answer = await full(s, session_epoch=0, max_bytes=100_000, topics=[topic])
        for epoch in range(1, 5):
            changed = []
            for part in answer.responses[0].partitions if answer.responses else []:
                read = records(part.records)
                if read:
                    offsets[part.partition_index] = read[-1].offset + 1
                    changed.append(
                        FetchPartition(
                            part.partition_index,
                            fetch_offset=read[-1].offset + 1,
                            partition_max_bytes=50_000,
                        )
                    )
            answer = await full(
                s,
                session_id=answer.session_id,
                session_epoch=epoch,
                max_bytes=100_000,
                topics=[FetchTopic("t", s.ids["t"], changed)] if changed else [],
            )
        assert min(offsets) > 0

    with pytest.MonkeyPatch.context() as monkey:
        calm(scenario)


def partial_cold(folder: str) -> Any:
    """As a file answers without waiting, and None for those of one partition."""

    def answer(file: SimFile, n: int, position: int) -> bytes | None:
        return None if file.path.startswith(folder + "/") else file.pread(n, position)

    return answer
