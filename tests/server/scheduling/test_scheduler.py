"""The scheduler's order of work, one iteration of the event loop at a time."""

import asyncio

from barnabas.server.scheduling.scheduler import (
    AGING,
    BACKGROUND,
    BUSY_FOR_NS,
    BUSY_GAP_NS,
    BUSY_SLICE_NS,
    CLIENT,
    CONTROLLER,
    DEFERRED_NS,
    MAX_DEFERRED,
    MAX_YIELDS,
    REPLICA,
    SLICE_NS,
    Scheduler,
)
from tests.server.network.harness import FakeClock


class Loop:
    """An event loop that the test steps."""

    def __init__(self):
        self.clock = FakeClock()
        self.ready = []
        self.scheduler = Scheduler(self.clock, self.ready.append)
        self.done = []

    def step(self):
        due, self.ready[:], self.done[:] = self.ready[:], [], []
        for work in due:
            work()
        return self.done[:]

    def defer(self, count, takes_ns=0):
        def work(number):
            self.clock.time_ns += takes_ns
            self.done.append(number)

        for number in range(count):
            self.scheduler.defer(lambda number=number: work(number))


def test_deferred_callbacks_run_in_order_and_few_at_a_time():
    loop = Loop()
    loop.defer(MAX_DEFERRED + 1)
    assert [loop.step(), loop.step()] == [list(range(MAX_DEFERRED)), [MAX_DEFERRED]]
    assert not loop.ready
    loop.defer(2, takes_ns=DEFERRED_NS)
    assert [loop.step(), loop.step()] == [[0], [1]]


def test_deferred_work_yields_to_events_but_does_not_starve():
    loop = Loop()
    loop.defer(1)
    done = []
    for _ in range(MAX_YIELDS + 1):
        loop.scheduler.soon(lambda: None)
        done.append(loop.step())
    assert done == [[]] * MAX_YIELDS + [[0]]


def test_an_idle_loop_is_acquired_once_in_an_iteration():
    loop = Loop()
    assert [loop.scheduler.try_acquire(), loop.scheduler.try_acquire()] == [True, False]
    loop.step()
    assert loop.scheduler.try_acquire()


def test_a_failing_callback_is_logged_and_stops_no_other(caplog):
    loop = Loop()
    loop.scheduler.defer(lambda: 1 / 0)
    loop.defer(1)
    assert loop.step() == [0]
    assert "ZeroDivisionError" in caplog.text


def slices_given(priorities, *, events, iterations=64):
    """How many slices endless jobs of these priorities get."""

    async def scenario():
        scheduler = Scheduler(FakeClock(), asyncio.get_running_loop().call_soon)
        counts = [0] * len(priorities)

        async def work(at):
            job = scheduler.job(priorities[at])
            while True:
                await job.next_slice()
                counts[at] += 1

        tasks = [asyncio.create_task(work(at)) for at in range(len(priorities))]
        await asyncio.sleep(0)
        for _ in range(iterations + 1):
            if events:
                scheduler.soon(lambda: None)
            await asyncio.sleep(0)
        for task in tasks:
            task.cancel()
        return counts

    return asyncio.run(scenario())


def test_other_nodes_get_a_slice_in_every_iteration_whatever_clients_do():
    counts = slices_given([CLIENT, CLIENT, REPLICA, CONTROLLER], events=True)
    assert counts == [64 // (MAX_YIELDS + 1), 0, 64, 64]


def test_background_work_gets_slices_through_aging():
    assert slices_given([BACKGROUND, CLIENT], events=False) == [64 // AGING, 64 - 64 // AGING]


def test_client_slices_are_short_while_others_use_the_loop():
    clock = FakeClock()

    async def scenario():
        loop = asyncio.get_running_loop()
        scheduler = Scheduler(clock, loop.call_soon)

        async def length_after(others_ns, priority=CLIENT):
            loop.call_soon(setattr, clock, "time_ns", clock.time_ns + others_ns)
            return await scheduler.next_slice(scheduler.job(priority)) - clock.time_ns

        assert await length_after(BUSY_GAP_NS) == SLICE_NS
        assert await length_after(BUSY_GAP_NS + 1) == BUSY_SLICE_NS
        assert await length_after(0, REPLICA) == SLICE_NS
        clock.time_ns += BUSY_FOR_NS - 1
        assert await length_after(0) == BUSY_SLICE_NS
        clock.time_ns += 1
        assert await length_after(0) == SLICE_NS

    asyncio.run(scenario())
