"""What each setting of the quorum changes, compared with its default."""

import asyncio

import pytest

from tests.server.metadata_store.stories import SNAPSHOTS, THREE, Story
from tests.sim.cluster_hosts import BROKER

pytestmark = pytest.mark.simulated


def measured(measure, name: str, value: int, roles=THREE, **others: str) -> list[int]:
    """What `measure` returns with the default, and with `value`."""
    found = []

    async def story(s: Story) -> None:
        found.append(await measure(s))

    for settings in ({}, {f"controller.quorum.{name}": str(value)}):
        Story(roles, {**others, **settings})(story)
    return found


@pytest.mark.effect_of("controller.quorum.election.timeout.ms")
def test_election_timeout() -> None:
    async def first_election_ms(s: Story) -> int:
        await s.up()
        return s.now_ms

    usual, slow = measured(first_election_ms, "election.timeout.ms", 30_000)
    assert usual < 1_000 < 3_000 < slow


@pytest.mark.effect_of("controller.quorum.fetch.timeout.ms")
def test_fetch_timeout() -> None:
    async def failover_ms(s: Story) -> int:
        await s.up()
        old, began = s.active, s.now_ms
        old.power_loss()
        await s.other_leader(old)
        return s.now_ms - began

    usual, quick = measured(failover_ms, "fetch.timeout.ms", 400)
    assert quick < 1_000 < usual


@pytest.mark.effect_of("controller.quorum.election.backoff.max.ms")
def test_election_backoff_max_delays_the_second_successor() -> None:
    async def failover_ms(s: Story) -> int:
        await s.up()
        await asyncio.sleep(0.1)
        old, began = s.active, s.now_ms
        s.followers()[0].kill()
        old.host.spawn(old.store.resign())
        await s.other_leader(old)
        return s.now_ms - began

    usual, quick = measured(failover_ms, "election.backoff.max.ms", 100)
    assert quick < 300 < usual


@pytest.mark.effect_of("controller.quorum.request.timeout.ms")
def test_how_long_an_observer_waits_for_a_silent_leader() -> None:
    async def found_after_ms(s: Story) -> int:
        await s.up()
        old, began = s.active, s.now_ms
        old.power_loss()
        assert await s.until(lambda: s[4].store.controller.node_id not in (-1, old.id))
        return s.now_ms - began

    usual, slow = measured(found_after_ms, "request.timeout.ms", 9_000, (*THREE, BROKER))
    assert usual < 5_000 < 9_000 < slow


@pytest.mark.effect_of("controller.quorum.retry.backoff.ms")
def test_retry_backoff_limits_requests_to_a_dead_voter() -> None:
    async def requests(s: Story) -> int:
        s.format()
        s[1].start()
        await asyncio.sleep(1.1)
        return s.invariants.counts["Send"]

    usual, few = measured(requests, "retry.backoff.ms", 2_000)
    assert few == 2 < 8 < usual


async def catching_up_us(s: Story) -> int:
    await s.up()
    late = s.followers()[0]
    late.kill()
    for number in range(60):
        await s.put(str(number))
    late.start()
    assert await s.until(lambda: late.store and len(s.names(late)) == 60)
    return s.world.loop.now_us


@pytest.mark.slow
@pytest.mark.effect_of("controller.quorum.fetch.max.bytes")
def test_size_of_a_fetch() -> None:
    async def appends(s: Story) -> int:
        await catching_up_us(s)
        return s.invariants.counts["Append"]

    usual, many = measured(appends, "fetch.max.bytes", 1)
    assert many > usual + 50


@pytest.mark.effect_of("controller.quorum.fetch.snapshot.max.bytes")
@pytest.mark.slow
def test_size_of_a_part_of_a_snapshot() -> None:
    others = {name: value for name, value in SNAPSHOTS.items() if "quorum" not in name}
    usual, slow = measured(catching_up_us, "fetch.snapshot.max.bytes", 2, **others)
    assert slow > usual + 200_000
