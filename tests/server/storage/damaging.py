"""Restarts a simulated broker on damaged files."""

import asyncio

from barnabas.wire.messages.find_coordinator_request import FindCoordinatorRequest
from barnabas.wire.messages.find_coordinator_response import FindCoordinatorResponse
from tests.sim.replica_faults import Trio

NO_SCRUB = {"barnabas.scrub.bytes.per.second": "0"}


async def restart_after(trio: Trio, node: int, harm, *, clean: bool = True) -> None:
    machine = trio.cluster[node]
    if clean:
        await machine.stop()
    else:
        machine.kill()
    machine.host.restart()
    harm(trio, node)
    machine.start()
    assert await trio.cluster.until(lambda: machine.up)
    trio.sessions[node].hang_up()


async def coordinator_of(trio, producer):
    request = FindCoordinatorRequest(key_type=1, coordinator_keys=[producer.name])
    while True:
        (found,) = (await trio.sessions[1].ask(request, FindCoordinatorResponse)).coordinators
        await asyncio.sleep(0.5)
        if not found.error_code:
            return trio.sessions[found.node_id]
