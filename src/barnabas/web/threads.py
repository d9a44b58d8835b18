"""Runs blocking calls to another service on threads of their own.

asyncio's default pool has few threads. A service that hangs would take them all, and so stop unrelated
requests.
"""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import lru_cache
from typing import TypeVar

T = TypeVar("T")


@lru_cache(maxsize=256)
def _pool(_name: str) -> ThreadPoolExecutor:
    return ThreadPoolExecutor(8, "barnabas-web")


async def in_threads_of(name: str, work: Callable[[], T]) -> T:
    """Run `work` in a thread. It may wait for other work with the same `name`, but for no other."""
    return await asyncio.get_running_loop().run_in_executor(_pool(name), work)
