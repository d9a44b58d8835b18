"""A machine's troubles that break nothing: resources that run out, and a processor that is shared."""

import asyncio
import errno
from collections.abc import Iterator
from contextlib import contextmanager
from random import Random

from barnabas.testing.sim import SimHost
from barnabas.testing.sim.disk_faults import NEEDED_BY

FULL_DISK = -1
RESOURCES = (*NEEDED_BY, FULL_DISK)
SHORTAGES = {each: errno.errorcode.get(each, "full disk") for each in RESOURCES}
"""Each resource's name as a kind of fault."""
KEPT_SEEDS = frozenset({2002, 2090, 2100, 2160, 100355, 100621, 100630, 100714, 755372682003})
"""They draw none of these faults: tests keep them for a history that other faults would change."""


@contextmanager
def without(host: SimHost, resource: int) -> Iterator[None]:
    """`resource` is an errno, or `FULL_DISK`: another program takes every byte."""
    if resource == FULL_DISK:
        host.disk.capacity = host.disk.model.used_bytes()
    else:
        host.run_out(resource)
    try:
        yield
    finally:
        host.disk.capacity = None
        host.run_out(0)


async def slow(host: SimHost, pick: Random, seconds: float, longest_pause_s: float) -> None:
    """The process runs only in short turns, and its syncs are slow."""
    loop = asyncio.get_running_loop()
    end = loop.time() + seconds
    host.disk.faults.stall_us = int(pick.uniform(0, longest_pause_s / 4) * 1e6)
    while loop.time() < end:
        host.pause()
        await asyncio.sleep(pick.uniform(0.05, longest_pause_s))
        host.resume()
        await asyncio.sleep(pick.uniform(0.005, 0.1))
    host.disk.faults.stall_us = 0
