"""The interface to a ZooKeeper ensemble.

`kazoo_client.py` implements it for real servers, and the simulator has a model of one. A *multi* is
ZooKeeper's transaction: a list of operations that all succeed or all fail.
"""

from collections.abc import Callable, Sequence
from enum import Enum
from typing import NamedTuple, Protocol, TypeAlias

from barnabas.server.config.zookeeper import ZooKeeperSettings


class ZooKeeperError(Exception):
    """ZooKeeper cannot be used as configured. The message is a sentence for the operator."""


class Disconnected(Exception):
    """A request got no response. If it was a write, it may or may not have been stored."""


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
    """A znode as it was read. `owner` is the session id of an ephemeral znode, and 0 for others."""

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
    """Replace a znode's data, if it has `version`. -1 matches any version."""

    path: str
    data: bytes
    version: int = -1


class Delete(NamedTuple):
    """Delete a znode, if it has `version`. -1 matches any version."""

    path: str
    version: int = -1


class Check(NamedTuple):
    """Fail the multi unless a znode has this version."""

    path: str
    version: int


Operation: TypeAlias = Create | SetData | Delete | Check


class ZooKeeperClient(Protocol):
    """A ZooKeeper client that reconnects and opens new sessions by itself.

    Paths include the chroot. Requests raise `Disconnected` immediately while there is no
    connection, and `ZooKeeperError` when access is denied. A watch fires once, and is lost with the
    connection.
    """

    on_change: Callable[[str | None], None]
    """Called with the path of a watch that fired, or with None when the connection changes."""

    @property
    def session(self) -> int:
        """The id of the session; 0 while there is no connection."""

    @property
    def problem(self) -> str:
        """Why the last attempt to connect failed; may be empty."""

    async def get(self, path: str, *, watch: bool = False) -> Znode | None:
        """Read a znode; None if it is missing. A watch on a missing znode fires when it is created."""

    async def children(self, path: str, *, watch: bool = False) -> list[str] | None:
        """The sorted names of a znode's children; None if the znode is missing."""

    async def multi(self, operations: Sequence[Operation]) -> None:
        """Apply all the operations or none. They must total less than 1 MiB. Raises `Rejected`."""

    async def sync(self) -> None:
        """Wait until later reads are sure to see everything that the ensemble has committed so far."""

    async def close(self) -> None:
        """End the session, which removes its ephemeral znodes."""


def open_client(settings: ZooKeeperSettings) -> ZooKeeperClient:
    """Create a client on the running event loop, and start connecting. Raises `ZooKeeperError`."""
    try:
        from barnabas.server.metadata_store.zookeeper.kazoo_client import KazooAdapter
    except ModuleNotFoundError as error:
        from barnabas.extras import install_hint

        raise ZooKeeperError(
            f"ZooKeeper needs the package {error.name}: {install_hint('zookeeper')}"
        ) from error
    return KazooAdapter(settings)
