"""Registers a broker in ZooKeeper, and elects the controller among the brokers.

Three znodes are involved:

| znode               | kind       | meaning                                            |
|---------------------|------------|----------------------------------------------------|
| `/brokers/ids/<id>` | ephemeral  | a process runs as this broker                      |
| `/controller`       | ephemeral  | its owner is the controller, in the epoch it names |
| `/controller_epoch` | persistent | the latest epoch; its version is the fencing token |

A broker stands for election with one multi (a ZooKeeper transaction). The multi raises
`/controller_epoch`, on condition that its version is the one that the broker has read, and creates
`/controller`. Only one of several rivals can succeed, so an epoch has at most one controller. A
broker learns whether it won by reading `/controller`, which also works if the multi's response was
lost.

Holding `/controller` does not make writes safe, because a paused controller may not know that it
has lost the znode. So each of its writes to the log checks the version of `/controller_epoch` (see
`log`). Every election changes that version, and so fences all earlier controllers.

An election starts when `/controller` disappears: its owner has resigned, the owner's session has
ended, or an operator has deleted it. Sessions take long to expire, so brokers also watch the
controller's port. If the controller seems dead, they delete its znode in the multi that elects the
successor. Thanks to the fencing, a wrong suspicion costs an election and no data.
"""

import asyncio
from contextlib import suppress

from barnabas.client.errors import ClientError
from barnabas.server.internode import Connector, Refused
from barnabas.server.metadata_store.raft.types import Endpoint
from barnabas.server.metadata_store.zookeeper import znodes
from barnabas.server.metadata_store.zookeeper.port import (
    Create,
    Delete,
    Operation,
    Reason,
    Rejected,
    SetData,
)
from barnabas.server.metadata_store.zookeeper.tree import Tree
from barnabas.server.metadata_store.zookeeper.znodes import Identity
from barnabas.wire import uuids
from barnabas.wire.errors import KafkaError
from barnabas.wire.messages.api_versions_request import ApiVersionsRequest
from barnabas.wire.messages.api_versions_response import ApiVersionsResponse

CONTROLLER_CHECK_MS = 100
PING_MS = 300


async def register(tree: Tree, identity: Identity, *, restarting: bool) -> bool:
    """Create and watch this broker's znode. Returns False while another process holds it.

    This process replaces a znode that it created in an earlier session. If it is `restarting`, it
    also replaces one that names any of its directory ids. It holds the locks on those directories,
    so the znode's creator is dead, and there is no need to wait for that session to expire.
    """
    path = f"{znodes.BROKER_IDS}/{identity.broker_id}"
    while True:
        found = await tree.get(path, watch=True)
        stale: list[Operation] = []
        if found is not None:
            if found.owner == tree.client.session:
                return True
            own = znodes.own_part(found.data)
            directories = own.get("directories", ()) if restarting else ()
            if own.get("incarnation") != uuids.to_text(identity.incarnation_id) and not any(
                uuids.to_text(each) in directories for each in identity.directories
            ):
                return False
            stale = [Delete(path)]
        body = znodes.broker_body(identity, tree.clock.wall_ms())
        try:
            await tree.multi(*stale, Create(path, body, ephemeral=True))
        except Rejected as error:
            if error.reason is Reason.NO_NODE:
                await tree.ensure([znodes.BROKER_IDS])


async def read_epoch(tree: Tree) -> tuple[int, int]:
    """Read the controller epoch, and the version of its znode."""
    found = await tree.need(znodes.CONTROLLER_EPOCH)
    if not found.data.strip().isdigit():
        raise tree.lost(f"{znodes.CONTROLLER_EPOCH} is damaged")
    return int(found.data), found.version


async def run_for_controller(tree: Tree, identity: Identity, replacing: int | None) -> None:
    """Try to raise the epoch and create /controller, in one multi. Read /controller for the result.

    `replacing` is None if there is no /controller. Otherwise it is the epoch in that znode, whose
    controller is believed to be gone. The multi then deletes the znode first.
    """
    epoch, version = await read_epoch(tree)
    # If the epoch has moved on, make sure that /controller is not a newer controller's znode.
    if replacing not in (None, epoch):
        found = await tree.get(znodes.CONTROLLER)
        if found is None or znodes.controller_of(found.data).epoch != replacing:
            return
    body = znodes.controller_body(identity, epoch + 1, tree.clock.wall_ms())
    with suppress(Rejected):
        await tree.multi(
            SetData(znodes.CONTROLLER_EPOCH, b"%d" % (epoch + 1), version),
            *([] if replacing is None else [Delete(znodes.CONTROLLER)]),
            Create(znodes.CONTROLLER, body, ephemeral=True),
        )


async def wait_for_death(connector: Connector, endpoint: Endpoint, silence_ms: int | None) -> None:
    """Return when the controller at `endpoint` seems dead.

    It seems dead if its port refuses a connection, or if it has not responded for `silence_ms`.
    When `silence_ms` is None, a silent controller is left to the expiry of its ZooKeeper session.

    A mistake costs only an election, because the new epoch fences the old controller. Neither sign
    counts until the port has accepted a connection once. So a broker whose link to the others is
    cut deposes at most one controller: it never reaches the successor's port, and so never suspects
    the successor.

    Silence is measured by counting checks and not by the clock, so that a pause of this process is
    not blamed on the controller.
    """
    peer = connector.peer(*endpoint, purpose="controller-watch")
    clock = connector.ports.clock
    accepted, silent_ms = False, 0

    async def watch() -> None:
        nonlocal accepted, silent_ms
        while True:
            try:
                await peer.connect()
                accepted = True
                if silence_ms is not None and silent_ms >= PING_MS:
                    await peer.request(ApiVersionsRequest("barnabas", "0"), ApiVersionsResponse)
                    silent_ms = 0
            except Refused:
                if accepted:
                    return
            except ClientError, KafkaError:
                pass
            await clock.sleep(CONTROLLER_CHECK_MS)

    watching = asyncio.ensure_future(watch())
    try:
        while silence_ms is not None and silent_ms < silence_ms and not watching.done():
            await clock.sleep(CONTROLLER_CHECK_MS)
            silent_ms += CONTROLLER_CHECK_MS if accepted else 0
        if silence_ms is None or watching.done():
            await watching
    finally:
        watching.cancel()
        peer.close()
