"""Interactive queries: reads the stores of this instance's tasks, and locates keys on others."""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, Generic, NamedTuple, TypeVar

from barnabas.streams.assignor import TaskId
from barnabas.streams.errors import StoreNotAvailable, UnknownStore
from barnabas.streams.partitioning import HASHES, MURMUR2
from barnabas.streams.task import TaskState
from barnabas.streams.topology.plan import SubTopology, TopologyPlan
from barnabas.streams.topology.state.keys import IS_QUERY
from barnabas.streams.topology.state.spec import StoreSpec
from barnabas.streams.topology.state.stores import ValueAndTimestamp
from barnabas.streams.worker import Worker

K = TypeVar("K")
KR = TypeVar("KR")
V = TypeVar("V")

_METHODS: Final = {
    "key_value": ("get", "get_with_timestamp", "range", "prefix", "all"),
    "window": ("get", "fetch", "fetch_all", "all"),
    "session": ("get", "fetch", "find_sessions", "all"),
    "versioned": ("get", "history"),
}


class KeyLocation(NamedTuple):
    """A key's partition and instance. Keys of a global store are local, with `partition` -1."""

    partition: int
    local: bool
    endpoint: str | None
    """The URL of the instance that runs the partition's task, if it has one."""


@dataclass(frozen=True, slots=True)
class Query:
    """A call of a store's method, which a process makes on each of its tasks that has the store.

    If `method` is None, the process only locates the key.
    """

    store: str
    method: str | None
    arguments: tuple[Any, ...] = ()
    keywords: Mapping[str, Any] = field(default_factory=dict)
    keyed: bool = False
    """Whether the first argument is a key."""
    stale: bool = False
    limit: int | None = None


@dataclass(frozen=True, slots=True)
class QueryResult:
    """One process's response to a `Query`. `results` has the result for each of its partitions."""

    results: Mapping[int, Any]
    current: frozenset[int]
    """The partitions whose results are from a running task."""
    locations: Mapping[str, KeyLocation] = field(default_factory=dict)
    """The key's location under each hash that producers may partition by (murmur2 and CRC32)."""
    hashes: frozenset[str] = frozenset({MURMUR2})
    """The partitioning hashes that agree with the partitions of all keys that the process has seen.
    """
    partitions: int = 1


def stores_of(plan: TopologyPlan) -> dict[str, tuple[SubTopology, StoreSpec]]:
    """Return the stores that can be queried, by name, each with its sub-topology."""
    return {
        name: (sub, spec)
        for sub in (*plan.subtopologies.values(), *plan.global_subtopologies.values())
        for name, spec in sub.stores.items()
        if spec.kind in _METHODS
    }


def _result(store: Any, query: Query) -> Any:
    if query.method is None:
        return None
    with IS_QUERY.set(True):
        found = getattr(store, query.method)(*query.arguments, **query.keywords)
        return list(islice(found, query.limit)) if isinstance(found, Iterator) else found


def run_query(worker: Worker, query: Query) -> QueryResult:
    """Run a query on a worker's tasks. Call it on the worker's event loop.

    Raises `StoreNotAvailable` if the store is being restored, or the worker is joining its group.
    """
    sub, spec = stores_of(worker.plan)[query.store]
    if worker.plan.global_subtopologies.get(sub.id) is sub:
        executor = worker.global_state.executor
        if executor is None or not worker.global_state.loaded:
            raise StoreNotAvailable(f"Global store {query.store!r} is being loaded. Try again.")
        found = _result(executor.store(query.store), query)
        return QueryResult({-1: found}, frozenset({-1}), {MURMUR2: KeyLocation(-1, True, None)})
    config = worker.settings.task
    topic = f"{worker.plan.application_id}-{worker.plan.stored_name(query.store)}-changelog"
    results, current = {}, set()
    for task in worker.tasks.tasks.values():
        if task.id.subtopology != sub.id or task.state is TaskState.SUSPENDED:
            continue
        if task.executor is not None:
            results[task.id.partition] = _result(task.executor.store(query.store), query)
            current.add(task.id.partition)
        elif query.stale:
            horizon = task.times.horizon(worker.plan.stored_name(query.store))
            store = spec.open_read_only(task.stores[query.store], config, topic, horizon)
            results[task.id.partition] = _result(store, query)
        elif task.active and not query.keyed:
            raise StoreNotAvailable(f"Task {task.id} is restoring {query.store!r}. Try again.")
    rebalancer = worker.rebalancer
    joining = rebalancer is None or rebalancer.group.generation_id < 0
    if joining and not (query.stale and results):
        raise StoreNotAvailable("The instance is joining its group. Try again.")
    if rebalancer is None or not query.keyed:
        return QueryResult(results, frozenset(current))
    count = max(rebalancer.topics.layout.tasks[sub.id], 1)
    key = spec.key_bytes(query.arguments[0], config, topic)
    assignment, locations = rebalancer.assignment, {}
    for name, hashed in HASHES.items():
        owner = TaskId(sub.id, hashed(key) % count)
        local = owner in assignment.tasks.active
        locations[name] = KeyLocation(owner.partition, local, assignment.endpoints.get(owner))
    hashes = frozenset(worker.placement.hashes(query.store))
    return QueryResult(results, frozenset(current), locations, hashes, count)


class ReadOnlyStore:
    """A read-only view of a store across the tasks of one instance. See `KafkaStreams.store`.

    Results are copies, and include uncommitted updates. A scan covers this instance's tasks, one
    partition after the other, and pauses processing while it runs. A scan's `**options` are
    `limit`, and the keywords that the store's own method takes, such as `reverse`.

    A lookup raises `StoreNotAvailable` if the key's task is on another instance or is restoring. It
    raises `TypeError` if this kind of store lacks the method.

    Example:
        totals = app.store("totals")
        print(totals.get("ann"), totals.range("a", "b", limit=10))
    """

    def __init__(
        self,
        plan: TopologyPlan,
        name: str,
        ask: Callable[[Query], list[QueryResult]],
        *,
        stale: bool = False,
    ) -> None:
        stores = stores_of(plan)
        if name not in stores:
            known = ", ".join(sorted(stores)) or "none"
            raise UnknownStore(f"There is no store {name!r}. The topology has: {known}.")
        self.name = name
        _, spec = stores[name]
        self.kind = spec.kind
        self._ask = ask
        self._stale = stale

    def _query(
        self, method: str | None, arguments: tuple[Any, ...], keyed: bool, **keywords: Any
    ) -> tuple[dict[int, Any], list[QueryResult]]:
        if method is not None and method not in _METHODS[self.kind]:
            raise TypeError(
                f"{self.name!r} is a {self.kind} store: it has {', '.join(_METHODS[self.kind])}"
            )
        limit = keywords.pop("limit", None)
        answers = self._ask(
            Query(self.name, method, arguments, keywords, keyed, self._stale, limit)
        )
        results = {p: found for each in answers for p, found in each.results.items()}
        results |= {p: each.results[p] for each in answers for p in each.current}
        return results, answers

    def locate(self, key: Any) -> KeyLocation:
        """Return the partition and instance of `key`, using the hash that fits the store's keys.

        Raises:
            StoreNotAvailable: The hash is neither murmur2 nor CRC32, and other instances have
                tasks.
        """
        return self._location(*self._query(None, (key,), True))

    def _location(self, results: Mapping[int, Any], answers: list[QueryResult]) -> KeyLocation:
        fitting = [name for name in HASHES if all(name in each.hashes for each in answers)]
        if not fitting and len(results) < answers[0].partitions:
            raise StoreNotAvailable(
                f"The keys of {self.name!r} are placed by an unknown partitioner. Ask each instance."
            )
        name = next(iter(fitting), MURMUR2)
        return max(
            (each.locations[name] for each in answers if each.locations), key=lambda at: at.local
        )

    def _by_key(self, method: str, *arguments: Any, **keywords: Any) -> Any:
        results, answers = self._query(method, arguments, True, **keywords)
        usual = {each.locations[MURMUR2].partition for each in answers if each.locations}
        for partition in sorted(results, key=lambda each: each not in usual):
            found = results[partition]
            empty = found is None or (method != "get" and isinstance(found, list) and not found)
            if not empty:
                return found
        location = self._location(results, answers)
        if location.partition in results:
            return results[location.partition]
        where = f"Partition {location.partition} of {self.name!r}"
        if location.local:
            raise StoreNotAvailable(f"{where} is being restored. Try again.")
        other = location.endpoint or "another instance"
        raise StoreNotAvailable(f"{where} is on {other}.", location.endpoint)

    def _scan(self, method: str, *arguments: Any, **keywords: Any) -> list[tuple[Any, Any]]:
        results, _ = self._query(method, arguments, False, **keywords)
        return [row for _, rows in sorted(results.items()) for row in rows][: keywords.get("limit")]

    def get(self, key: Any, *time_ms: int) -> Any:
        """Return the value of `key`, or None. A versioned store returns a `VersionedRecord`.

        Args:
            *time_ms: The window's start in a window store; an optional time in a versioned one.
        """
        return self._by_key("get", key, *time_ms)

    def get_with_timestamp(self, key: Any) -> Any:
        """Return the value of `key` with the time of its last update, or None."""
        return self._by_key("get_with_timestamp", key)

    def fetch(self, key: Any, *span_ms: int, **options: Any) -> list[tuple[Any, Any]]:
        """List the windows or sessions of `key`, with their values.

        Args:
            *span_ms: The earliest and the latest start of a window.
            **options: `limit` and `reverse`.
        """
        return list(self._by_key("fetch", key, *span_ms, **options))

    def find_sessions(
        self, key: Any, earliest_end_ms: int, latest_start_ms: int, **options: Any
    ) -> list[tuple[Any, Any]]:
        """List the sessions of `key` that overlap a span.

        Args:
            earliest_end_ms, latest_start_ms: The span, both included.
            **options: `limit` and `reverse`.
        """
        return list(self._by_key("find_sessions", key, earliest_end_ms, latest_start_ms, **options))

    def history(self, key: Any, *span_ms: int) -> list[Any]:
        """List the versions of `key`, oldest first. `span_ms` is an optional start and end."""
        return list(self._by_key("history", key, *span_ms))

    def all(self, **options: Any) -> list[tuple[Any, Any]]:
        """List all entries. `options` are `limit` and any keywords of the store's own `all`."""
        return self._scan("all", **options)

    def range(self, first: Any = None, last: Any = None, **options: Any) -> list[tuple[Any, Any]]:
        """List the entries from key `first` to key `last`, comparing keys as serialized bytes.

        `options` are `limit` and the store's own keywords, such as `reverse`.
        """
        return self._scan("range", first, last, **options)

    def prefix(self, prefix: Any, **options: Any) -> list[tuple[Any, Any]]:
        """List the entries whose serialized key begins with `prefix`. `options` takes `limit`."""
        return self._scan("prefix", prefix, **options)

    def fetch_all(self, *span_ms: int, **options: Any) -> list[tuple[Any, Any]]:
        """List the windows of all keys that start within `span_ms`.

        `options` are `limit` and any keywords of the store's own `fetch_all`.
        """
        return self._scan("fetch_all", *span_ms, **options)


class ReadOnlyStoreOf(ReadOnlyStore, Generic[K, KR, V]):
    """A view with types: of the keys in lookups, of the keys in results, and of the values."""

    if TYPE_CHECKING:

        def get(self, key: K, *time_ms: int) -> V | None: ...
        def get_with_timestamp(self, key: K) -> ValueAndTimestamp[V] | None: ...
        def fetch(self, key: K, *span_ms: int, **options: Any) -> list[tuple[KR, V]]: ...
        def all(self, **options: Any) -> list[tuple[KR, V]]: ...
        def range(
            self, first: K | None = None, last: K | None = None, **options: Any
        ) -> list[tuple[KR, V]]: ...
        def prefix(self, prefix: K | bytes, **options: Any) -> list[tuple[KR, V]]: ...
        def fetch_all(self, *span_ms: int, **options: Any) -> list[tuple[KR, V]]: ...
