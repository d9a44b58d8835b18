"""Makes a node keep state until it refuses."""

from collections.abc import Awaitable, Callable

from barnabas.wire.errors import ErrorCode

FULL, NO_ROOM = ErrorCode.COORDINATOR_NOT_AVAILABLE, ErrorCode.NOT_ENOUGH_REPLICAS
LONG = "x" * 4_000


async def fill(ask: Callable[[int], Awaitable[int]], refusal: ErrorCode = FULL) -> int:
    """How many are taken before the first refusal."""
    for number in range(100):
        if code := await ask(number):
            assert code == refusal
            return number
    raise AssertionError("nothing is refused")
