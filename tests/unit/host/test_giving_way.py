"""Clients that give way: read a few at a time, in their turn, and nothing of theirs is lost."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from barnabas.host import new_event_loop
from barnabas.host.giving_way import READ_AT_ONCE, READS
from barnabas.host.network import HostNetwork
from tests.sim.streams import Recorder, Tidy

LOOPS = pytest.mark.parametrize("factory", [new_event_loop, asyncio.new_event_loop])
CLIENTS = 5 * READ_AT_ONCE


class Others:
    """`ports.Patience`: who lets others pass so many times."""

    def __init__(self, passing: int = 0) -> None:
        self.passing = passing
        self.worked_times = 0

    @property
    def lets_pass(self) -> bool:
        """Until nobody is left."""
        self.passing -= 1
        return self.passing >= 0

    def worked(self) -> None:
        """Count."""
        self.worked_times += 1


class Pairs:
    """Connections, by their far ends (which listen) and near ones."""

    def __init__(self) -> None:
        self.network = Tidy(HostNetwork(asyncio.get_running_loop()))
        self.far: list[Recorder] = []
        self.near: list[Recorder] = []

    async def open(self, count: int) -> None:
        """So many, each of which has sent something already."""

        def accepted() -> Recorder:
            self.far.append(Recorder())
            return self.far[-1]

        listener = await self.network.listen("127.0.0.1", 0, accepted)
        for at in range(count):
            end = Recorder()
            self.near.append(end)
            await self.network.connect("127.0.0.1", listener.address[1], end.itself)
            end.transport.write(b".")
            while len(self.far) <= at:
                await asyncio.sleep(0)
            await self.far[at].until(lambda me: me.received == b".")


def run(
    factory: Callable[[], asyncio.AbstractEventLoop], scenario: Callable[[Pairs], Awaitable[None]]
) -> None:
    """A scenario on a loop."""

    async def main() -> None:
        pairs = Pairs()
        try:
            await scenario(pairs)
        finally:
            await pairs.network.close()

    with asyncio.Runner(loop_factory=factory) as runner:
        runner.run(main())


@LOOPS
def test_a_few_in_each_turn_and_everybody_in_the_end(
    factory: Callable[[], asyncio.AbstractEventLoop],
) -> None:
    async def scenario(pairs: Pairs) -> None:
        await pairs.open(CLIENTS)
        patience = Others(passing=3)
        for end in pairs.far:
            end.transport.give_way(patience)
        for end in pairs.near:
            end.transport.write(b"!")
        turns, before = 0, 0
        async with asyncio.timeout(10):
            while before < CLIENTS:
                await asyncio.sleep(0)
                heard = sum(end.received == b".!" for end in pairs.far)
                assert heard - before <= READ_AT_ONCE
                assert patience.passing < 0 or not heard
                turns += heard > before
                before = heard
        assert turns >= CLIENTS // READ_AT_ONCE
        assert patience.worked_times >= turns

    run(factory, scenario)


@LOOPS
def test_what_is_paused_is_not_read(factory: Callable[[], asyncio.AbstractEventLoop]) -> None:
    async def scenario(pairs: Pairs) -> None:
        await pairs.open(2)
        paused, other = pairs.far
        paused.transport.pause_reading()
        for end in pairs.far:
            end.transport.give_way(Others())
        for _ in range(2):
            for end in pairs.near:
                end.transport.write(b"!")
            await other.until(lambda me: me.received.endswith(b"!"))
            assert paused.received == b"."
            other.received.clear()
        paused.transport.resume_reading()
        await paused.until(lambda me: me.received == b".!!")
        paused.transport.pause_reading()
        for end in pairs.near:
            end.transport.write(b"?")
        await other.until(lambda me: me.received == b"?")
        assert paused.received == b".!!"

    run(factory, scenario)


@LOOPS
def test_it_ends_by_itself_and_may_begin_again(
    factory: Callable[[], asyncio.AbstractEventLoop],
) -> None:
    async def scenario(pairs: Pairs) -> None:
        await pairs.open(1)
        (far,), (near,) = pairs.far, pairs.near
        for _ in range(2):
            patience = Others()
            far.transport.give_way(patience)
            for sent in range(2 * READS):
                far.received.clear()
                near.transport.write(b"!")
                await far.until(lambda me: me.received == b"!")
                assert patience.worked_times == min(sent + 1, READS)

    run(factory, scenario)


@LOOPS
def test_the_end_of_a_client_is_seen(factory: Callable[[], asyncio.AbstractEventLoop]) -> None:
    async def scenario(pairs: Pairs) -> None:
        await pairs.open(3)
        for end in pairs.far:
            end.transport.give_way(Others())
        pairs.near[0].transport.write(b"last")
        pairs.near[0].transport.close()
        await pairs.far[0].lost()
        assert pairs.far[0].received == b".last"
        assert pairs.far[0].calls[-2:] == ["eof", "lost"]
        pairs.far[1].transport.close()
        await pairs.near[1].lost()
        pairs.near[2].transport.write(b"!")
        await pairs.far[2].until(lambda me: me.received == b".!")

    run(factory, scenario)
