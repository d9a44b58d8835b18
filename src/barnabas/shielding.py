"""Waits for work that goes on when its waiter is cancelled."""

import asyncio
from collections.abc import Awaitable


def shield[T](work: Awaitable[T]) -> asyncio.Future[T]:
    """Like `asyncio.shield`, but a failure is only logged if nobody retrieves it.

    asyncio logs every failure that follows the cancellation of one waiter, with a traceback. Ours
    is mostly shared work, such as a connection attempt, whose other waiters handle the failure.
    A failure in the same turn of the loop as a waiter's cancellation counts as retrieved.
    """
    inner = asyncio.ensure_future(work)
    if inner.done():
        return inner
    outer: asyncio.Future[T] = inner.get_loop().create_future()

    def pass_on(_: object) -> None:
        if inner.cancelled():
            outer.cancel()
            return
        error = inner.exception()
        if outer.cancelled():
            return
        if error is None:
            outer.set_result(inner.result())
        else:
            outer.set_exception(error)

    inner.add_done_callback(pass_on)
    outer.add_done_callback(lambda _: inner.remove_done_callback(pass_on))
    return outer
