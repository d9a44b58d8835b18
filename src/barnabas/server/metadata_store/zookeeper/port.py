"""The port to a ZooKeeper ensemble. `kazoo_client.py` is the real one; the simulator has a model."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from enum import Enum
from typing import NamedTuple, Protocol, TypeAlias

from barnabas.server.config.zookeeper import ZooKeeperSettings


class ZooKeeperError(Exception):
    """ZooKeeper cannot be used as configured. The message is a sentence for the operator."""


class Disconnected(Exception):
    """No answer came. A write may or may not have been stored."""


class Reason(Enum):
    """Why an operation was rejected."""

    NO_NODE = "no such znode"
    EXISTS = "the znode exists"
    BAD_VERSION = "the znode has another version"
    NOT_EMPTY = "the znode has children"


class Rejected(Exception):
    """Operation number `index` of a multi failed, so none of them took effect."""

    def __init__(self, index: int, reason: Reason) -> None:
        super().__init__(f"operation {index}: {reason.value}")
        self.index = index
        self.reason = reason


class ZnodeAcl(Enum):
    """The ACL of a new znode."""

    OPEN = "anybody may do anything"
    READABLE = "anybody may read, the creator may do anything"
    PRIVATE = "the creator only"


class Znode(NamedTuple):
    """`owner` is the session of an ephemeral znode, else 0."""

    data: bytes
    version: int
    owner: int


class Create(NamedTuple):
    """Create a znode."""

    path: str
    data: bytes = b""
    ephemeral: bool = False
    access: ZnodeAcl = ZnodeAcl.OPEN


class SetData(NamedTuple):
    """Replace a znode's data; version -1 is any."""

    path: str
    data: bytes
    version: int = -1


class Delete(NamedTuple):
    """Delete a znode; version -1 is any."""

    path: str
    version: int = -1


class Check(NamedTuple):
    """Fail the multi unless a znode has this version."""

    path: str
    version: int


Operation: TypeAlias = Create | SetData | Delete | Check


class ZooKeeperClient(Protocol):
    """One client, which reconnects and opens new sessions by itself. Paths include the chroot.

    Requests raise `Disconnected` at once while there is no connection, and `ZooKeeperError` when
    access is denied. A watch fires once, and is lost with the connection.
    """

    on_change: Callable[[str | None], None]
    """Gets the path of a watch that fired, or None when the connection came or went."""

    @property
    def session(self) -> int:
        """The id of the session; 0 while there is no connection."""

    @property
    def problem(self) -> str:
        """Why the last attempt to connect failed; may be empty."""

    async def get(self, path: str, *, watch: bool = False) -> Znode | None:
        """None if the znode is missing; a watch then fires when it is created."""

    async def children(self, path: str, *, watch: bool = False) -> list[str] | None:
        """Sorted names; None if the znode is missing."""

    async def multi(self, operations: Sequence[Operation]) -> None:
        """All or nothing, and below 1 MiB in all. Raises `Rejected`."""

    async def sync(self) -> None:
        """Later reads see all that the ensemble has committed by now."""

    async def close(self) -> None:
        """End the session, which removes its ephemeral znodes."""


def open_client(settings: ZooKeeperSettings) -> ZooKeeperClient:
    """A client on the running loop that has begun to connect. Raises `ZooKeeperError`."""
    try:
        from barnabas.server.metadata_store.zookeeper.kazoo_client import KazooAdapter
    except ModuleNotFoundError as error:
        from barnabas.extras import install_hint

        raise ZooKeeperError(
            f"ZooKeeper needs the package {error.name}: {install_hint('zookeeper')}"
        ) from error
    return KazooAdapter(settings)
