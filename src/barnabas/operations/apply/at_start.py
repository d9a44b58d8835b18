"""Applies a file when a node starts.

Nobody can confirm anything then, so a plan with risks is refused. A refusal never stops the node:
a file that has drifted from the cluster must not turn a restart into an outage.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from typing import Final, TypeAlias

from barnabas.client.background_tasks import cancel_all
from barnabas.client.errors import AuthenticationFailed
from barnabas.operations.apply.execution import Applier, causes
from barnabas.operations.apply.spec import Spec
from barnabas.operations.exits import Exit, Failure
from barnabas.ports import Clock
from barnabas.security.errors import SecurityConfigError
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode

log = get_logger("barnabas.cli")

Connect: TypeAlias = Callable[[], AbstractAsyncContextManager[Applier]]
"""Connects to the cluster for one attempt."""
_MISSING_BROKERS: Final = (ErrorCode.INVALID_REPLICATION_FACTOR, ErrorCode.BROKER_NOT_AVAILABLE)
_RETRY_MS: Final = 1_000
_ATTEMPTS: Final = 600


@asynccontextmanager
async def apply_unattended(
    spec: Spec, connect: Connect, clock: Clock, stop: asyncio.Event
) -> AsyncIterator[bool]:
    """Apply the file on entry, and yield False if it was refused.

    If it needs more brokers, it is applied later, during the block. Those brokers may be waiting
    for this one to become healthy.
    """
    waiting = asyncio.Event()
    work = asyncio.create_task(_keep_trying(spec, connect, clock, waiting))
    tasks = [work, asyncio.create_task(waiting.wait()), asyncio.create_task(stop.wait())]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        yield not work.done() or work.result()
    finally:
        await cancel_all(tasks)


async def _keep_trying(spec: Spec, connect: Connect, clock: Clock, waiting: asyncio.Event) -> bool:
    for attempt in range(1, _ATTEMPTS + 1):
        try:
            await _apply(spec, connect)
        except (Failure, SecurityConfigError) as error:
            text = str(error).replace("\n", " ")
            if attempt == _ATTEMPTS or not (isinstance(error, Failure) and _may_pass(error)):
                log.error("%s is not applied: %s", spec.path, text)
                break
            if attempt % 60 == 1:
                log.warning("%s is not applied yet, trying again: %s", spec.path, text)
            waiting.set()
            await clock.sleep(_RETRY_MS)
        else:
            return True
    return False


def _may_pass(failure: Failure) -> bool:
    found = causes(failure.__cause__ or failure)
    if failure.code in (Exit.CANNOT_CONNECT, Exit.TIMED_OUT):
        return not any(isinstance(each, AuthenticationFailed) for each in found)
    return all(getattr(each, "code", None) in _MISSING_BROKERS for each in found)


async def _apply(spec: Spec, connect: Connect) -> None:
    async with connect() as applier:
        plan = await applier.prepare(lambda _: None)
        if plan.risks:
            raise Failure(" ".join(plan.risks), hint="To confirm that, run `barnabas apply --yes`.")
        for line in (*plan.lines, *plan.notes):
            log.info("%s: %s", spec.path, line)
        await applier.execute(plan, partial(log.debug, "%s: %s", spec.path))
        log.info("%s is applied", spec.path)
