"""Handlers for processes, which import them by name; and a program that is killed."""

import asyncio
import os
import sys

from barnabas import Consumer
from barnabas.client.consumer.records import Event


def burn(event: Event) -> None:
    """Take CPU, and tell who did it: value is `PATH NUMBER`."""
    path, number = (event.value or b"").decode().split()
    total = sum(each * each for each in range(20_000))
    note(path, f"{os.getpid()} {number} {total > 0}")


def fail(event: Event) -> None:
    """Say so across the process' border."""
    raise ValueError(f"no {(event.value or b'').decode()}")


def die(event: Event) -> None:
    """The process ends for value `die`."""
    if event.value == b"die":
        os._exit(3)


def note(path: str, line: str) -> None:
    """Append a line with one write, which outlives a kill."""
    file = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    os.write(file, line.encode() + b"\n")
    os.close(file)


def mark(event: Event) -> None:
    """Begin and end of a record are a line each: B or E, offset, key, process. A value is a path."""
    path = (event.value or b"").decode()
    where = f"{event.offset} {(event.key or b'').decode()} {os.getpid()}"
    note(path, f"B {where}")
    total = sum(each * each for each in range(2_000 * (1 + event.offset % 7)))
    note(path, f"E {where}" if total >= 0 else "")


def once(event: Event) -> None:
    """A line for the end alone."""
    where = f"{event.offset} {(event.key or b'').decode()} {os.getpid()}"
    note((event.value or b"").decode(), f"E {where}")


async def mark_and_wait(event: Event) -> None:
    """The same on a loop, side by side."""
    path = (event.value or b"").decode()
    where = f"{event.offset} {(event.key or b'').decode()} {os.getpid()}"
    note(path, f"B {where}")
    await asyncio.sleep(0.002 * (1 + event.offset % 7))
    note(path, f"E {where}")


async def work(address: str, topic: str, concurrency: int, processes: int) -> None:
    """Process until killed."""
    async with Consumer(
        topic,
        group_id=topic,
        bootstrap_servers=address,
        auto_offset_reset="earliest",
        session_timeout_ms=6_000,
        group_instance_id="the only one",
    ) as consumer:
        await consumer.process(
            mark if processes else mark_and_wait, concurrency=concurrency, processes=processes
        )


if __name__ == "__main__":
    where, name, *numbers = sys.argv[1:]
    asyncio.run(work(where, name, *map(int, numbers)))
