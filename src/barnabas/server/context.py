"""`NodeContext`: the identity, clocks, configuration, metadata and tasks of one node.

It holds no service, so every service can depend on it. A service that needs another service
receives it as a separate argument.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any, TypeVar

from barnabas.ports import Ports
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.log.checked_clock import CheckedClock
from barnabas.server.log.shortage import lacking
from barnabas.server.metadata.controller.decision import Deciding
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata_store.slowness import Slowness
from barnabas.server.metadata_store.store import MetadataStore
from barnabas.server.scheduling.scheduler import CLIENT, Scheduler
from barnabas.server.scheduling.signal import Signal
from barnabas.server.scheduling.time_slicing import TimeSlicer
from barnabas.telemetry import get_logger

log = get_logger("barnabas.server")

T = TypeVar("T")


class NodeContext:
    """What all services of a node share."""

    def __init__(
        self,
        cluster_id: str,
        config: Callable[[], BrokerConfig],
        metadata: MetadataStore,
        ports: Ports,
        checked_clock: CheckedClock,
        scheduler: Scheduler,
        slowness: Slowness | None = None,
    ) -> None:
        self._config = config
        self.node_id = config().node_id
        self.cluster_id = cluster_id
        #: The epoch of this process's registration as a broker. It is -1 before the registration,
        #: and on a node that is not a broker.
        self.broker_epoch = -1
        #: Whether this node was the only voter when it started.
        self.sole_voter = metadata.active
        self.ports = ports
        self.executor = ports.executor
        self.clock = ports.clock
        self.started_ms = ports.clock.monotonic_ms()
        #: The wall clock, checked for jumps and against other nodes. Use it for stored timestamps
        #: and for deletion by time.
        self.checked_clock = checked_clock
        self.slowness = slowness or Slowness(ports.clock)
        #: The monotonic time, in ms, of the node's next periodic check for timeouts
        #: (`Node._sweep`). A timeout that is counted from this time never fires early.
        self.coarse_ms = 0
        self.metadata = metadata
        #: Fired whenever `image` has changed.
        self.published = Signal(ports.clock)
        metadata.subscribe(lambda *_: self.published.fire())
        #: Serializes large metadata changes, so that a small change waits for at most one of them.
        self.large_change = asyncio.Lock()
        #: A hook around `submit`. It is called with the metadata store's submit function and with
        #: `decide`. The controller role sets it to `Handover.submit`, which warns leaders before it
        #: replaces them (`controller/handover.py`).
        self.around_submit: Callable[..., Awaitable[Any]] = lambda submit, decide: submit(decide)
        self.scheduler = scheduler
        self.slices = TimeSlicer(ports.clock, scheduler, ports.machine.relax_gc)
        # A dict keeps the order of insertion, so tasks are cancelled in the same order in every run.
        self._tasks: dict[asyncio.Task[None], Callable[[str], None] | None] = {}

    @property
    def config(self) -> BrokerConfig:
        """The node's configuration, dynamic changes included."""
        return self._config()

    @property
    def image(self) -> MetadataImage:
        """The committed metadata."""
        return self.metadata.image

    @property
    def is_whole_cluster(self) -> bool:
        """Whether this node is the only voter, and no other node has ever registered."""
        cluster, first = self.image.cluster, self.config.first_broker_id
        sole = self.sole_voter if first == self.node_id else {*self.metadata.voter_ids} == {first}
        return sole and {*map(cluster.nodes.of, cluster.brokers), *cluster.controllers} <= {first}

    async def submit(self, decide: Callable[[MetadataImage], Deciding[T]]) -> T:
        """Run `decide` on the active controller, and return its reply once its records are
        committed.

        Raises `KafkaError`. On any other node the error is NOT_CONTROLLER, so such nodes use the
        `ControllerChannel` instead.
        """
        submit = partial(self.metadata.submit, pace=self.slices.run)
        reply: T = await self.around_submit(submit, decide)
        return reply

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Run `work` in a task that ends with the node. A failure is logged."""
        self.start_task(work, CLIENT, None)

    def start_task(
        self,
        work: Coroutine[Any, Any, None],
        traffic_class: int,
        on_failure: Callable[[str], None] | None,
    ) -> asyncio.Task[None]:
        """Like `spawn`, at the priority of a traffic class. If the task fails, `on_failure` is
        called.
        """
        task = asyncio.get_running_loop().create_task(work)
        self._tasks[task] = on_failure
        if traffic_class != CLIENT:
            self.slices.priorities[task] = traffic_class
        task.add_done_callback(self._task_done)
        return task

    def _task_done(self, task: asyncio.Task[None]) -> None:
        on_failure = self._tasks.pop(task, None)
        self.slices.priorities.pop(task, None)
        if not task.cancelled() and task.exception() is not None:
            # Any task can fail for lack of a resource. Even an import needs a file descriptor.
            if resource := lacking(error := task.exception()):
                log.error("a task has failed because the node is out of %s: %r", resource, error)
            else:
                log.error("a bug of ours: a task failed", exc_info=error)
            if on_failure is not None:
                on_failure("internal error")

    async def cancel_tasks(self) -> None:
        """Cancel all tasks, and wait until they have ended."""
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
