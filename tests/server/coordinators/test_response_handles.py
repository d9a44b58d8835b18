"""A question to a coordinator, and what stays when it fails."""

import asyncio
import gc
import weakref

import pytest

from barnabas.server.coordinators.response_handles import FutureHandle
from barnabas.wire.errors import ErrorCode, KafkaError


def test_a_failure_leaves_no_reference_cycle() -> None:
    """Requests ask 90,000 times while the garbage collector rests."""

    async def ask() -> weakref.ref[KafkaError]:
        ticket = FutureHandle()
        asyncio.get_running_loop().call_soon(ticket.fail, ErrorCode.COORDINATOR_NOT_AVAILABLE)
        try:  # `pytest.raises` would keep the failure
            await ticket.response()
        except KafkaError as failure:
            known, code = weakref.ref(failure), failure.code
        assert ticket.error is code
        return known

    gc.disable()
    try:
        assert asyncio.run(ask())() is None
    finally:
        gc.enable()


def test_a_second_failure_of_a_handle_is_ignored() -> None:
    async def ask() -> None:
        ticket = FutureHandle()
        ticket.fail(ErrorCode.NOT_COORDINATOR)
        ticket.fail(ErrorCode.NONE)
        with pytest.raises(KafkaError) as failure:
            await ticket.response()
        assert failure.value.code is ErrorCode.NOT_COORDINATOR

    asyncio.run(ask())
