"""`MetadataStore`: the interface between a node and the storage of the cluster's metadata.

`kraft.metadata_log.MetadataLog` and `zookeeper.store.ZooKeeperStore` implement it. It does not
expose votes or a local log, so the rest of the node works the same on both. All methods run on the
event loop.

An *image* is the metadata at one offset of the log. A store *publishes* each committed image by
calling the subscribed `Publisher` callbacks.
"""

from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple, Protocol, TypeAlias, TypeVar

from barnabas.placement.steps import Pace
from barnabas.server.metadata.controller.decision import Deciding
from barnabas.server.metadata.delta import MetadataDelta
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata_store.raft.types import NO_NODE, Endpoint

T = TypeVar("T")

Publisher: TypeAlias = Callable[[MetadataImage, MetadataImage, MetadataDelta], None]
"""A callback that gets the old image, the new one and their delta. It must not raise."""


class ActiveController(NamedTuple):
    """The active controller as far as this node knows; `node_id` is -1 when it knows none.

    `endpoint` is None when there is no controller, and may be None when it is this node.
    """

    node_id: int = NO_NODE
    epoch: int = 0
    endpoint: Endpoint | None = None


class MetadataStore(Protocol):
    """Provides the committed metadata on every node, and changes it on the active controller."""

    admit: Callable[[MetadataImage, MetadataImage], None]
    """A hook that gets the images before and after a decision, and may raise KafkaError."""

    @property
    def image(self) -> MetadataImage:
        """The latest published image. It is empty until the first contact with a controller."""

    @property
    def controller(self) -> ActiveController:
        """The controller to send requests to. It is this node only while `active` is true."""

    @property
    def active(self) -> bool:
        """Whether this node is the active controller: elected, with all earlier changes published."""

    @property
    def high_watermark(self) -> int:
        """The end offset of the records that this node knows to be committed."""

    @property
    def end_offset(self) -> int:
        """The end offset of the records that this node has, committed or not."""

    @property
    def leader_id(self) -> int:
        """The id of the elected controller, which may not be active yet; -1 if none is known."""

    @property
    def leader_epoch(self) -> int:
        """The epoch of the latest election that this node knows of."""

    @property
    def state(self) -> str:
        """The name of this node's role in the store, such as "leader" or "follower"."""

    @property
    def kraft_version(self) -> int:
        """The finalised kraft.version; 0 where there is no quorum."""

    @property
    def voter_ids(self) -> Collection[int]:
        """The voters that this node knows of; empty where there is no quorum."""

    def certain_lead_ms(self) -> int | None:
        """For how many milliseconds no other controller can be elected; None if none ever can.

        This is meaningful only while `active` is true.
        """

    def certain_session_ms(self) -> int | None:
        """For how many milliseconds this broker's ZooKeeper session is sure to last; None on KRaft."""

    def contradicts(self, offset: int, epoch: int) -> bool:
        """Whether the record at `offset` is known to belong to an epoch other than `epoch`."""

    def held_at_start(self, offset: int, epoch: int) -> bool:
        """Whether this node is a voter, and started with a record of `epoch` at `offset`."""

    def subscribe(self, publisher: Publisher) -> None:
        """Call `publisher` for each committed change, in order.

        The call comes before the response to the request that caused the change. One delta may
        cover many batches, or the jump to a snapshot.
        """

    def on_controller_change(self, callback: Callable[[ActiveController], None]) -> None:
        """Call `callback` whenever `controller` (and with it `active`) has changed."""

    def advertise(self, endpoints: Sequence[Endpoint]) -> None:
        """Set the advertised endpoints of this node's controller listeners, once they are open."""

    async def start(self) -> None:
        """Open the store and start following its log. This never waits for another node.

        A node that is the only possible controller is active, and caught up, when this returns.
        """

    async def caught_up(self) -> None:
        """Wait until `image` has everything that was committed at some time after `start`.

        The wait lasts for as long as there is no controller. Raises StorageError if the store stops
        or fails.
        """

    async def submit(
        self,
        decide: Callable[[MetadataImage], Deciding[T]],
        pace: Pace | None = None,
        *,
        urgent: bool = False,
    ) -> T:
        """Make a decision, append its records, and return its response once they are published.

        `decide` gets an image with everything appended so far, committed or not. A large decision
        is computed in steps, which `pace` spreads over time. An `urgent` decision (a heartbeat,
        AlterPartition or fencing) does not wait for a large one. The large one is then made again
        on the new image, so `decide` may run more than once.

        Raises whatever `decide` raises, and StorageError. Raises KafkaError NOT_CONTROLLER if this
        node is not active, or is deposed before the commit. In the second case the change may still
        take effect.
        """

    async def resign(self) -> None:
        """Give up the controller's role before a clean stop, and never become active again.

        Returns when another controller is known, or after a limited wait. The store keeps following
        the log. On the only possible controller this does nothing.
        """

    async def stop(self) -> None:
        """Stop following the log, and make everything durable.

        This is safe to call before `start` and after a failure.
        """

    def fail(self, error: BaseException) -> None:
        """Stop accepting changes, because the node's metadata directory failed."""
