"""Shielded work outlives a cancelled waiter, and its failure is logged only if nobody takes it."""

import asyncio
import gc

import pytest

from barnabas.shielding import shield


@pytest.mark.parametrize("has_other_waiter", [True, False])
def test_a_failure_after_a_waiter_has_left(has_other_waiter):
    async def main():
        loop, logged = asyncio.get_running_loop(), []
        loop.set_exception_handler(lambda _, context: logged.append(str(context["exception"])))
        work = loop.create_future()
        other = shield(work) if has_other_waiter else None
        shield(work).cancel()
        await asyncio.sleep(0)
        work.set_exception(OSError("refused"))
        if other:
            await asyncio.wait([other])
            assert str(other.exception()) == "refused"
        del work, other
        gc.collect()
        return logged

    assert asyncio.run(main()) == ([] if has_other_waiter else ["refused"])


def test_a_result_and_a_cancellation_reach_the_waiter():
    async def main():
        assert await shield(asyncio.sleep(0, "done")) == "done"
        work = asyncio.get_running_loop().create_future()
        waiter = shield(work)
        work.cancel()
        await asyncio.wait([waiter])
        assert waiter.cancelled()

    asyncio.run(main())
