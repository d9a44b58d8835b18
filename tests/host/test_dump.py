"""The dump on SIGQUIT, in a process of its own each time."""

import asyncio
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from barnabas.host.system.dump import stack_of

pytestmark = pytest.mark.processes

HEAD = """
import asyncio, logging, sys, threading, time
from barnabas.host import run
from barnabas.host.system.dump import dump_on_signal

logging.basicConfig(format="%(name)s %(message)s", level=logging.CRITICAL)

def more():
    yield "of the program", {"answer": 42}

async def waits_for_ever():
    await asyncio.Event().wait()

def stuck_for_ever():
    print("ready", flush=True)
    while True:
        time.sleep(0.01)

def recurse(depth):
    return depth and sum(map(recurse, [depth - 1]))

def start_threads():
    while True:
        thread = threading.Thread(target=recurse, args=(50,))
        thread.start()
        thread.join()

async def main(stop):
    with dump_on_signal(asyncio.get_running_loop(), more):
"""
TURNS = "        print('ready', flush=True)\n        await waits_for_ever()\n\nrun(main)\n"
STUCK = "        stuck_for_ever()\n\nrun(main)\n"


def dumped(tmp_path: Path, program: str, *expected: str) -> str:
    """Run, send SIGQUIT, and read until everything expected has come."""
    log = tmp_path / "stderr"
    with (
        log.open("wb") as stderr,
        subprocess.Popen(
            [sys.executable, "-c", program], stdout=subprocess.PIPE, stderr=stderr
        ) as process,
    ):
        assert process.stdout is not None
        assert process.stdout.readline() == b"ready\n"
        process.send_signal(signal.SIGQUIT)
        while any(each not in log.read_text() for each in expected):
            assert process.poll() is None, log.read_text()
        process.kill()
    return log.read_text()


def test_the_dump_has_threads_tasks_and_the_programs_own_lines(tmp_path: Path) -> None:
    said = dumped(tmp_path, HEAD + TURNS, "end of the dump")
    assert "Current thread" in said or "Thread 0x" in said
    assert said.index("hread 0x") < said.index("barnabas.dump dump")
    for line in ("barnabas.dump task", "barnabas.dump of the program"):
        assert line in said


def test_dumps_do_not_crash_a_process_whose_threads_start_and_end() -> None:
    program = HEAD + "        threading.Thread(target=start_threads).start()\n" + TURNS
    with subprocess.Popen(
        [sys.executable, "-c", program], stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    ) as process:
        try:
            assert process.stdout.readline() == b"ready\n"
            for _ in range(2000):
                process.send_signal(signal.SIGQUIT)
                assert any(b"in start_threads" in line for line in process.stdout), process.wait()
                assert any(b"end of the dump" in line for line in process.stdout), process.wait()
        finally:
            process.kill()


def test_a_stuck_event_loop_still_dumps_its_thread_stack(tmp_path: Path) -> None:
    said = dumped(tmp_path, HEAD + STUCK, "in stuck_for_ever", "in main")
    assert "barnabas.dump" not in said


def test_the_stack_of_a_task_is_its_chain_of_awaits() -> None:
    async def inner() -> None:
        await asyncio.Event().wait()

    async def outer() -> None:
        await inner()

    async def main() -> None:
        async with asyncio.TaskGroup() as group:
            task = group.create_task(outer())
            await asyncio.wait([task], timeout=0)
            names = [part.rpartition(".")[2] for part in stack_of(task.get_coro()).split(" > ")]
            assert names == ["outer", "inner", "wait"]
            task.cancel()

    asyncio.run(main())
