"""By how much a process grows whose client may hold so much; runs in a process of its own."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from benchmarks.clients.scenes import Meter, run, serve

BUFFER_MB = 16
"""`buffer.memory`, `prefetch.bytes`"""
RESPONSE_MB = 8
"""`fetch.max.bytes`: a consumer has a response beside what it has fetched."""
CONFIGURED = {"barnabas producer": BUFFER_MB, "barnabas consumer": BUFFER_MB + RESPONSE_MB}
_MEGABYTE = 1_000_000
EVENT_BYTES = 1_000
CHUNK = 1_000
PAUSE_S = 0.5
"""Long enough for a client to fetch all that it may hold."""


async def producer(address: str, topic: str, events: int, meter: Meter) -> None:
    """Sends faster than the node takes it."""
    from barnabas import Producer

    async with Producer(bootstrap_servers=address, buffer_memory=BUFFER_MB * _MEGABYTE) as sender:
        await sender.send_many(topic, [b""] * CHUNK)  # numpy is loaded then
        with meter.running():
            for _ in range(0, events, CHUNK):
                await sender.send_many(topic, [bytes(EVENT_BYTES) for _ in range(CHUNK)])
            await sender.flush()


async def consumer(address: str, topic: str, events: int, meter: Meter) -> None:
    """Reads what `producer` has sent, after a pause."""
    import numpy  # noqa: F401 (its code is no memory for records, as with `producer`)

    from barnabas import Consumer

    settings = {
        "bootstrap.servers": address,
        "auto.offset.reset": "earliest",
        "prefetch.bytes": BUFFER_MB * _MEGABYTE,
        "fetch.max.bytes": RESPONSE_MB * _MEGABYTE,
    }
    async with Consumer(settings) as reader:
        with meter.running():
            await reader.assign([(topic, 0)])
            await asyncio.sleep(PAUSE_S)
            async for batch in reader.batches():
                events -= len(batch)
                if events <= 0:
                    break


CLIENTS: dict[str, Callable[[str, str, int, Meter], Coroutine[Any, Any, None]]] = {
    "barnabas producer": producer,
    "barnabas consumer": consumer,
}


def measure(client: str, job: tuple[str, str, int]) -> dict[str, float]:
    """Send or read so many events."""
    address, topic, events = job
    meter = Meter(events)
    run(CLIENTS[client](address, topic, events, meter))
    return meter.figures


if __name__ == "__main__":
    serve(measure)
