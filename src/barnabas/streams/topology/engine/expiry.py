"""Connects the stores of a task to its watermarks, so that entries expire by event time.

A *watermark* is the event time up to which the input of a step counts as complete. Each store that
expires entries gets a `Horizon`, which is the time that it uses as "now". The horizon follows the
watermark of the steps that write the store. It also waits for the steps that read the store, so
that no entry expires while a record may still need it.
"""

from barnabas.streams.topology.engine.task import Task
from barnabas.streams.topology.engine.watermark import Horizon
from barnabas.streams.topology.graph import ProcessorNode
from barnabas.streams.topology.plan import SubTopology
from barnabas.streams.topology.state.expiring import ExpiringCache
from barnabas.streams.topology.state.spec import StoreSpec
from barnabas.streams.topology.state.stores import SegmentedStore
from barnabas.streams.topology.state.versioned import VersionedStore
from barnabas.streams.topology.timing import processors
from barnabas.streams.topology.windows import FOREVER


def connect_stores(task: Task, sub: SubTopology) -> None:
    """Give each store that expires entries its horizon. Call it after the operators are built."""
    for name, spec in sub.stores.items():
        if spec.kind in ("window", "session", "versioned") or spec.ttl_ms is not None:
            users = [node for node in processors(sub.nodes) if name in node.stores]
            _connect(task, spec, _horizon(task, spec, users))


def _horizon(task: Task, spec: StoreSpec, users: list[ProcessorNode]) -> Horizon:
    marks, stored = task.watermarks, task.stored_name(spec.name)
    resumed = task.saved.horizon(stored)
    writer = task.store_watermarks.get(spec.name)
    of_operator = writer is not None
    # With a `ttl`, lookups also advance the horizon. Otherwise the rows of a table that gets no
    # updates would never expire.
    if writer is None:
        lookups = [node for node in users if node.looks_up and spec.ttl_ms is None]
        writer = marks.at([node for node in users if node not in lookups], resumed)
    holders = {node: mark for mark in marks.all if mark.hold for node in mark.nodes}
    others = [] if spec.duplicates else [node for node in users if node not in writer.nodes]
    readers = [holders.get(node) or marks.at([node]) for node in others]
    holds = [mark.hold for mark in marks.all if mark.hold and spec.name in mark.hold.stores]
    marks.horizons[stored] = Horizon(writer, readers, of_operator, resumed, holds)
    return marks.horizons[stored]


def _connect(task: Task, spec: StoreSpec, horizon: Horizon) -> None:
    store, of_operator = task.stores[spec.name], spec.name in task.store_watermarks

    def time() -> int:
        """Return the horizon, or `FOREVER` if a user's store is used before the first record.

        A test or a processor's `init` may put entries that early. With `FOREVER`, those entries
        expire relative to the newest entry in the store.
        """
        return horizon.time if of_operator or task.stream_time >= 0 else FOREVER

    if isinstance(store, VersionedStore):
        store.versions.horizon = time
    elif isinstance(store, SegmentedStore):
        store.layout.horizon = time
        store.layout.oldest_at_checkpoint = store.layout.oldest
    elif isinstance(store.cache, ExpiringCache):
        store.cache.horizon = lambda: horizon.time
