"""Sends records with timestamps, and reads the results."""

import asyncio

from tests.sim.stream_results import BEGIN, MINUTE


async def send_at(sim, partition, *seconds):
    times = [BEGIN + 1_000 * each for each in seconds]
    await sim.send("in", [(b"k", b"x")] * len(times), partition=partition, timestamps_ms=times)


async def results(sim, wait=6):
    await asyncio.sleep(wait)
    return [((int(k) - BEGIN) // MINUTE, int.from_bytes(n)) for k, n in await sim.rows("out")]
