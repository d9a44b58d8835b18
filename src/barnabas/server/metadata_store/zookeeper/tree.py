"""`Tree`: accesses one cluster's znodes, below its chroot and with its ACLs."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final, TypeVar

from barnabas.ports import Clock
from barnabas.server.config.zookeeper import CONNECT, ZooKeeperSettings
from barnabas.server.metadata_store.zookeeper.port import (
    Create,
    Disconnected,
    Operation,
    Rejected,
    Znode,
    ZnodeAcl,
    ZooKeeperClient,
    ZooKeeperError,
)

T = TypeVar("T")

PRIVATE: Final = "/barnabas"
"""The parent of the metadata log. The log holds SCRAM keys and passwords, so with a login only the
brokers may read these znodes.
"""
RETRY_MS: Final = 50


class Tree:
    """Wraps a `ZooKeeperClient`, so that paths are relative to the chroot and new znodes get ACLs."""

    def __init__(self, client: ZooKeeperClient, settings: ZooKeeperSettings, clock: Clock) -> None:
        self.client = client
        self.settings = settings
        self.clock = clock
        self._root = settings.chroot

    async def get(self, path: str, *, watch: bool = False) -> Znode | None:
        """Read a znode; None if it is missing."""
        return await self.client.get(self._root + path, watch=watch)

    async def need(self, path: str, *, watch: bool = False) -> Znode:
        """Read a znode that every cluster has. Raises ZooKeeperError if it is missing."""
        found = await self.get(path, watch=watch)
        if found is None:
            raise self.lost(f"{path} is gone")
        return found

    async def children(self, path: str, *, watch: bool = False) -> list[str]:
        """The sorted names of a znode's children; empty if the znode is missing."""
        return await self.client.children(self._root + path, watch=watch) or []

    async def multi(self, *operations: Operation) -> None:
        """Apply all the operations or none. Raises Rejected."""
        await self.client.multi([self._placed(each) for each in operations])

    async def ensure(self, paths: Sequence[str]) -> None:
        """Create the chroot, these znodes and their parents, where they are missing."""
        for path in paths:
            names = (self._root + path).split("/")
            for length in range(2, len(names) + 1):
                whole = "/".join(names[:length])
                if await self.client.get(whole) is None:
                    # The znodes above the chroot may be shared with other users, so they stay open.
                    inside = len(whole) >= len(self._root)
                    access = self._access(whole[len(self._root) :]) if inside else ZnodeAcl.OPEN
                    with suppress(Rejected):
                        await self.client.multi([Create(whole, access=access)])

    async def retry(self, work: Callable[[], Awaitable[T]]) -> T:
        """Run `work`, and repeat it for as long as it raises `Disconnected`."""
        while True:
            try:
                return await work()
            except Disconnected:
                await self.clock.sleep(RETRY_MS)

    async def reach(self, work: Callable[[], Awaitable[T]]) -> T:
        """Like `retry`, but first waits until the server has caught up with the ensemble's leader.

        Raises ZooKeeperError if there is still no connection after the connection timeout.
        """
        timeout_ms = self.settings.connection_timeout_ms
        deadline_ms = self.clock.monotonic_ms() + timeout_ms
        while True:
            try:
                await self.client.sync()
                return await work()
            except Disconnected:
                if self.clock.monotonic_ms() >= deadline_ms:
                    why = f" ({self.client.problem})" if self.client.problem else ""
                    raise ZooKeeperError(
                        f"No session with ZooKeeper at {self.settings.servers} within "
                        f"{timeout_ms} ms{why}. Check {CONNECT}, and that a majority of its "
                        "servers is running."
                    ) from None
                await self.clock.sleep(RETRY_MS)

    def lost(self, what: str) -> ZooKeeperError:
        """Build the error which says that ZooKeeper has lost metadata. `what` describes the loss."""
        return ZooKeeperError(
            f"ZooKeeper at {self.settings.address} has lost metadata of this cluster: {what}. "
            "Restore ZooKeeper's latest data; the log directories are unchanged. To go on from a "
            "backup, see `barnabas recover-metadata --help`."
        )

    def _placed(self, operation: Operation) -> Operation:
        if isinstance(operation, Create):
            operation = operation._replace(access=self._access(operation.path))
        return operation._replace(path=self._root + operation.path)

    def _access(self, path: str) -> ZnodeAcl:
        if self.settings.identified and f"{path}/".startswith(f"{PRIVATE}/"):
            return ZnodeAcl.PRIVATE
        return ZnodeAcl.READABLE if self.settings.set_acl else ZnodeAcl.OPEN
