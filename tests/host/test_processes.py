"""The pool of processes: chunks, errors, processes that die."""

import asyncio
import os
import signal
import traceback
from collections.abc import Awaitable, Callable
from pathlib import Path
from pickle import PicklingError
from typing import Any

import pytest

from barnabas.host.subprocesses.exceptions import RemoteError
from barnabas.host.subprocesses.processes import (
    AHEAD,
    CHUNK_BYTES,
    CHUNK_CALLS,
    CHUNK_S,
    Job,
    Pace,
    ProcessPool,
)
from barnabas.ports import WorkerLost
from tests.support.waiting import PATIENCE_S


class Stubborn(Exception):
    """Cannot be pickled."""

    def __reduce__(self) -> str:
        raise TypeError("no")


def work(argument: tuple[str, str, int]) -> None:
    """Notes that it was called, then does what it is told."""
    path, what, number = argument
    file = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    os.write(file, f"{os.getpid()} {number}\n".encode())
    os.close(file)
    if what == "die":
        os.kill(os.getpid(), signal.SIGKILL)
    elif what == "fail":
        raise LookupError(f"number {number}")
    elif what == "stubborn":
        raise Stubborn(f"number {number}")
    elif what == "local":
        raise type("Local", (Exception,), {})(f"number {number}")
    elif what == "meet":  # opens when another process opens the other end
        os.close(os.open(path + ".fifo", (os.O_RDONLY, os.O_WRONLY)[number]))
    elif what == "exit":
        raise SystemExit(3)


class PoolDriver:
    """A pool, and what it has told."""

    def __init__(self, processes: int, path: Path) -> None:
        self.path = str(path / "calls")
        self.told: dict[int, BaseException | None] = {}
        self.news = asyncio.Event()
        self.pool = ProcessPool(asyncio.get_running_loop(), processes, work, self.ended)

    def ended(self, token: int, error: BaseException | None) -> None:
        assert token not in self.told, "told twice"
        self.told[token] = error
        self.news.set()

    def submit(self, numbers: range, what: dict[int, str] | None = None, size: int = 1) -> None:
        some = what or {}
        self.pool.submit(
            Job(number, (self.path, some.get(number, ""), number), size) for number in numbers
        )

    async def until(self, count: int) -> None:
        while len(self.told) < count:
            self.news.clear()
            await self.news.wait()

    def calls(self) -> list[tuple[int, int]]:
        """Process and number of each call."""
        lines = Path(self.path).read_text().splitlines()
        return [(int(pid), int(number)) for pid, number in map(str.split, lines)]


def run(processes: int, path: Path, test: Callable[[PoolDriver], Awaitable[None]]) -> PoolDriver:
    async def main() -> PoolDriver:
        driver = PoolDriver(processes, path)
        try:
            await driver.pool.open()
            await test(driver)
        finally:
            driver.pool.close()
        return driver

    return asyncio.run(asyncio.wait_for(main(), PATIENCE_S))


@pytest.mark.slow
def test_every_call_runs_and_is_reported_once(tmp_path: Path) -> None:
    async def test(driver: PoolDriver) -> None:
        os.mkfifo(driver.path + ".fifo")
        driver.submit(range(1_000), {0: "meet", 1: "meet"})
        driver.submit(range(1_000, 3_000))
        await driver.until(3_000)

    driver = run(2, tmp_path, test)
    assert set(driver.told.values()) == {None}
    assert sorted(number for _, number in driver.calls()) == list(range(3_000))
    assert len({pid for pid, _ in driver.calls()}) == 2


def test_one_process_calls_in_order(tmp_path: Path) -> None:
    async def test(driver: PoolDriver) -> None:
        driver.submit(range(1_000))
        await driver.until(1_000)

    driver = run(1, tmp_path, test)
    assert [number for _, number in driver.calls()] == list(range(1_000))
    assert list(driver.told) == list(range(1_000))


def test_each_error_is_reported_for_the_call_that_raised_it(tmp_path: Path) -> None:
    what = {7: "fail", 8: "local", 150: "stubborn", 151: "fail", 299: "exit"}

    async def test(driver: PoolDriver) -> None:
        driver.submit(range(300), what)
        await driver.until(300)

    told = run(1, tmp_path, test).told
    assert {number for number, error in told.items() if error is not None} == set(what)
    assert isinstance(told[7], LookupError)
    assert str(told[151]) == "number 151"
    assert "in work" in "".join(traceback.format_exception(told[7]))  # the traceback over there
    assert isinstance(told[150], Stubborn)
    assert str(told[150]) == "number 150"
    assert isinstance(told[8], RemoteError)
    assert str(told[8]) == "Local: number 8"
    assert isinstance(told[299], SystemExit)


@pytest.mark.slow
def test_a_process_that_dies_fails_only_the_call_that_it_was_running(tmp_path: Path) -> None:
    what = {40: "die", 41: "die", 400: "die", 777: "fail"}

    async def test(driver: PoolDriver) -> None:
        driver.submit(range(1_000), what)
        await driver.until(1_000)

    driver = run(2, tmp_path, test)
    lost = {number for number, error in driver.told.items() if isinstance(error, WorkerLost)}
    assert lost == {40, 41, 400}
    assert isinstance(driver.told[777], LookupError)
    assert {number for _, number in driver.calls()} == set(range(1_000))
    calls = [number for _, number in driver.calls()]
    # Told of or not, no more is called again than the chunks that the dead had been given.
    assert len(calls) - 1_000 <= 2 * 3 * AHEAD * CHUNK_CALLS


@pytest.mark.slow
def test_a_process_that_is_killed_with_nothing_to_do_is_replaced(tmp_path: Path) -> None:
    async def test(driver: PoolDriver) -> None:
        driver.submit(range(1))
        await driver.until(1)
        ((pid, _),) = driver.calls()
        os.kill(pid, signal.SIGKILL)
        while driver.pool._workers:
            await asyncio.sleep(0.001)
        driver.submit(range(1, 50))
        await driver.until(50)

    driver = run(1, tmp_path, test)
    assert set(driver.told.values()) == {None}
    assert len({pid for pid, _ in driver.calls()}) == 2


def test_withdraw_returns_calls_not_yet_sent_to_a_process(tmp_path: Path) -> None:
    async def test(driver: PoolDriver) -> None:
        driver.submit(range(1_000))
        back = driver.pool.withdraw(range(500, 2_000))
        assert back == list(range(500, 1_000))
        await driver.until(500)

    driver = run(1, tmp_path, test)
    assert [number for _, number in driver.calls()] == list(range(500))


def test_a_large_argument_is_a_chunk_of_its_own(tmp_path: Path) -> None:
    async def test(driver: PoolDriver) -> None:
        driver.submit(range(100))  # so that it knows that calls are short
        await driver.until(100)
        taken: list[int] = []
        (worker,) = driver.pool._workers
        take = worker.take

        def noted(chunk: list[Job]) -> None:
            taken.append(len(chunk))
            take(chunk)

        worker.take = noted  # type: ignore[method-assign]
        driver.submit(range(100, 120), size=CHUNK_BYTES // 2 + 1)
        await driver.until(120)
        assert taken == [1] * 20

    run(1, tmp_path, test)


def lost(_argument: object) -> None:
    """Never called."""


def test_an_unpicklable_function_fails_when_the_pool_opens() -> None:
    async def main(function: Any) -> None:
        pool = ProcessPool(asyncio.get_running_loop(), 1, function, lambda *_: None)
        try:
            await pool.open()
        finally:
            pool.close()

    with pytest.raises((AttributeError, PicklingError), match="lambda"):
        asyncio.run(main(lambda _: None))
    with pytest.raises(LookupError, match="not here"):
        asyncio.run(asyncio.wait_for(main(Unloadable()), PATIENCE_S))


class Unloadable:
    """Can be pickled, and not unpickled."""

    def __call__(self, _argument: object) -> None:
        """Never."""

    def __reduce__(self) -> tuple[Any, ...]:
        return not_here, ()


def not_here() -> None:
    raise LookupError("not here")


def test_chunk_size_follows_call_duration_and_each_process_share() -> None:
    pace = Pace()
    assert (pace.size(1_000, 2), pace.ahead) == (1, 1)  # nothing is known
    pace.learn(1, 0.001)
    assert pace.ahead == AHEAD
    assert pace.size(1_000, 2) == round(CHUNK_S / 0.001)
    assert pace.size(8, 2) == 2
    assert pace.size(1, 2) == 1
    for _ in range(200):
        pace.learn(100, 0.0001)
    assert pace.size(100_000, 2) == CHUNK_CALLS
    for _ in range(20):
        pace.learn(1_000, 1_000.0)
    assert (pace.size(1_000, 2), pace.ahead) == (1, 1)
