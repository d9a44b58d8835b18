"""Store definitions: what a store holds, its changelog's config, and how to open it."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from datetime import timedelta
from typing import Any, Generic, Literal, TypeAlias, TypedDict, TypeVar, Unpack

from barnabas.records.record import Headers
from barnabas.serialization.primitives import Long
from barnabas.streams.topology.batches import InputBatch, OutputBatch
from barnabas.streams.topology.config import TaskConfig
from barnabas.streams.topology.errors import TopologyError
from barnabas.streams.topology.names import check_name, check_options
from barnabas.streams.topology.rows import NO_ROW, Row, Stored
from barnabas.streams.topology.serdes import Codec, Serde, WindowedSerde, bind, check_serde
from barnabas.streams.topology.state.backend import Backend
from barnabas.streams.topology.state.cache import Cache, CurrentRecord
from barnabas.streams.topology.state.expiring import ExpiringCache
from barnabas.streams.topology.state.keys import watching_field_order
from barnabas.streams.topology.state.layouts import KeyLayout, SegmentedLayout
from barnabas.streams.topology.state.stores import (
    KeyValueStore,
    LruStore,
    SegmentedStore,
    SessionStore,
    StateStore,
    WindowStore,
)
from barnabas.streams.topology.state.timers import TimerStore
from barnabas.streams.topology.state.versioned import VersionedStore, Versions, restore_versions
from barnabas.streams.topology.windows import FOREVER, LocalDayWindows, Windowed, millis

K = TypeVar("K")
V = TypeVar("V")
S = TypeVar("S")

StoreKind: TypeAlias = Literal["key_value", "window", "session", "versioned", "buffer"]


@dataclass(slots=True)
class _NoRecord:
    topic: str | None = None
    row: Row = NO_ROW
    headers: Headers = ()
    stored: Stored | None = None
    timestamp: int = -1


@dataclass(frozen=True, slots=True)
class StoreSpec:
    """The definition of a store. Made by `Stores`, or by the DSL. Its methods serve the runtime.

    Example:
        orders.process(Forward, stores=[Stores.key_value("seen", key=String(), value=Long())])
    """

    name: str
    kind: StoreKind
    key: Any = None
    value: Any = None
    persistent: bool | None = None
    """Whether it is kept on disk. None uses the application's default."""
    caching: bool = False
    logging: bool = True
    topic_config: Mapping[str, str] = field(default_factory=dict)
    retention_ms: int = 0
    window_size_ms: int = 0
    duplicates: bool = False
    indexed: bool = False
    """Whether the store also has an index by time, for emitting windows as they close."""
    max_entries: int | None = None
    ttl_ms: int | None = None
    days: LocalDayWindows | None = None
    """The window definition, if the windows are local days and so differ in length."""
    timers: bool = False

    def __post_init__(self) -> None:
        check_name("A store's name", self.name)
        check_serde("key", self.key)
        check_serde("value", self.value)

    @property
    def fingerprint(self) -> str:
        """A summary of the storage format. If it changes, existing local state would be misread."""
        size = f":{self.window_size_ms}" if self.kind == "window" and not self.duplicates else ""
        return self.kind + size + ":duplicates" * self.duplicates + ":indexed" * self.indexed

    def changelog_configs(self, additional_retention_ms: int) -> dict[str, str]:
        """Return the changelog's configs.

        The changelog keeps windows `additional_retention_ms` longer than the store does.
        """
        configs = {"cleanup.policy": "compact", "message.timestamp.type": "CreateTime"}
        if self.kind in ("window", "session"):
            configs["cleanup.policy"] = "compact,delete"
            configs["retention.ms"] = str(min(self.retention_ms + additional_retention_ms, FOREVER))
        elif self.kind == "versioned":
            configs["min.compaction.lag.ms"] = str(self.retention_ms + 86_400_000)
        return configs | {name: str(value) for name, value in self.topic_config.items()}

    def restore(self, backend: Backend, batch: InputBatch, horizon: int = FOREVER) -> None:
        """Apply a `batch` of changelog records to `backend`.

        Windows expire as if time had advanced no further than `horizon`.
        """
        if self.kind == "versioned":
            restore_versions(backend, batch)
        else:
            self._layout(backend, lambda: horizon).restore(batch)

    def key_bytes(self, key: Any, config: TaskConfig, topic: str) -> bytes:
        """Return the bytes that choose the partition of `key`.

        `config` and `topic` are for the serde.
        """
        serde = self.key
        if isinstance(key, Windowed):
            key, serde = key.key, serde.inner if isinstance(serde, WindowedSerde) else serde
        return bind(serde, config, topic, "key").encode(key)

    def open_read_only(
        self, backend: Backend, config: TaskConfig, topic: str, horizon: int = FOREVER
    ) -> Any:
        """Return a read-only store over `backend`, for use without a running task.

        `config` and `topic` are for the serdes. Windows expire relative to the newest window or to
        `horizon`, whichever is earlier.
        """
        # Without a task there is no watermark, so the time to live is not applied.
        spec = replace(self, ttl_ms=None)
        store = spec.open(backend, config, topic, None, _NoRecord(), False)
        if isinstance(store, SegmentedStore):
            store.layout.horizon = lambda: horizon
        return self.read_only(store)

    def open(
        self,
        backend: Backend,
        config: TaskConfig,
        topic: str,
        changelog: OutputBatch | None,
        current: CurrentRecord,
        caching: bool,
    ) -> StateStore:
        """Open the store for a task, and return it.

        Args:
            backend: Holds the bytes.
            config, topic: The settings and the topic name that the serdes use.
            changelog: Collects the updates, if the store is logged.
            current: Gives access to the task's current record.
            caching: Whether the task allows caches.
        """
        keys = bind(self.key, config, topic, "key")
        if keys.keeps_field_order and not config.allow_split_keys:
            keys = watching_field_order(keys, self.name)
        values = bind(self.value, config, topic, "value")
        if self.kind == "versioned":
            versions = Versions(backend, values, changelog, self.retention_ms)
            return VersionedStore(self.name, versions, keys, current)
        caching = caching and self.caching and not self.duplicates
        # A task later replaces this horizon with its own (see `engine/expiry.py`).
        layout = self._layout(backend, lambda: FOREVER)
        kind = Cache if self.ttl_ms is None else ExpiringCache
        cache = kind(self.name, layout, values, changelog, current, caching)
        if isinstance(cache, ExpiringCache) and self.ttl_ms is not None:
            cache.expire_after(self.ttl_ms, keys)
        return self._typed(cache, keys, current)

    def read_only(self, store: Any) -> Any:
        """Return a view of an open `store` that returns copies and refuses writes."""
        if self.kind == "versioned":
            return VersionedStore(self.name, store.versions, store.keys, None)
        return self._typed(store.cache, store.keys, None)

    def _typed(self, cache: Cache, keys: Codec, current: CurrentRecord | None) -> StateStore:
        if self.kind == "window":
            return WindowStore(
                cache, keys, current, self.window_size_ms, self.duplicates, self.days
            )
        if self.kind == "session":
            return SessionStore(cache, keys, current)
        if self.timers and current is not None:
            return TimerStore(cache, keys, current)
        if self.max_entries is not None and current is not None:
            return LruStore(cache, keys, current, self.max_entries)
        return KeyValueStore(cache, keys, current)

    def _layout(self, backend: Backend, horizon: Callable[[], int]) -> KeyLayout:
        if self.kind == "window":
            return SegmentedLayout(backend, 12, self.retention_ms, self.indexed, horizon)
        if self.kind == "session":
            # Add 1, because a session stays open up to and including the last millisecond of its
            # gap and grace period.
            return SegmentedLayout(backend, 16, self.retention_ms + 1, self.indexed, horizon)
        return KeyLayout(backend)


class StoreOf(StoreSpec, Generic[S]):
    """A definition whose type tells a type checker what `context.store(definition)` returns."""

    __slots__ = ()


class StoreOptions(TypedDict, total=False):
    """The keywords that every store takes, apart from its serdes."""

    persistent: bool | None
    caching: bool
    logging: bool
    topic_config: Mapping[str, str]


def _defined(
    name: str, kind: StoreKind, key: object, value: object, options: StoreOptions, **fields: Any
) -> StoreOf[Any]:
    check_options(options, ["key", "value", *StoreOptions.__annotations__])
    return StoreOf(name, kind, key, value, **options, **fields)


class Stores:
    """Definitions of stores for processors.

    Each takes a `name`, the serdes `key` and `value`, and these `**options`: `persistent` (disk or
    memory), `caching` (False), `logging` (True) and the changelog's `topic_config`. An invalid name
    raises `TopologyError`.
    """

    @staticmethod
    def key_value(
        name: str,
        *,
        key: Serde[K] | None = None,
        value: Serde[V] | None = None,
        ttl: timedelta | None = None,
        **options: Unpack[StoreOptions],
    ) -> StoreOf[KeyValueStore[K, V]]:
        """Define a `KeyValueStore`. For `name`, `key`, `value` and `options` see `Stores`.

        Args:
            ttl: An entry expires this much stream time after its put.

        Example:
            Stores.key_value("seen", key=String(), value=Long(), ttl=timedelta(days=1))
        """
        ttl_ms = None if ttl is None else millis("ttl", ttl, 1)
        return _defined(name, "key_value", key, value, options, ttl_ms=ttl_ms)

    @staticmethod
    def timers(
        name: str, *, key: Serde[K] | None = None, **options: Unpack[StoreOptions]
    ) -> StoreOf[TimerStore[K]]:
        """Define a `TimerStore`, which is cached. For `name`, `key` and `options` see `Stores`.

        Example:
            Stores.timers("deadlines", key=String())
        """
        check_options(options, ["key", *StoreOptions.__annotations__])
        return _defined(name, "key_value", key, Long(), {"caching": True, **options}, timers=True)

    @staticmethod
    def lru(
        name: str,
        max_entries: int,
        *,
        key: Serde[K] | None = None,
        value: Serde[V] | None = None,
        **options: Unpack[StoreOptions],
    ) -> StoreOf[KeyValueStore[K, V]]:
        """Define a bounded `KeyValueStore`. For `name`, `key`, `value` and `options` see `Stores`.

        Args:
            max_entries: Beyond this many keys, the least recently used is deleted.

        Raises:
            TopologyError: `max_entries` is less than 1.

        Example:
            Stores.lru("recent", 10_000, key=String(), value=Json())
        """
        if max_entries < 1:
            raise TopologyError(f"max_entries must be at least 1, not {max_entries}.")
        options.setdefault("persistent", False)
        return _defined(name, "key_value", key, value, options, max_entries=max_entries)

    @staticmethod
    def window(
        name: str,
        retention: timedelta,
        window_size: timedelta,
        *,
        key: Serde[K] | None = None,
        value: Serde[V] | None = None,
        retain_duplicates: bool = False,
        **options: Unpack[StoreOptions],
    ) -> StoreOf[WindowStore[K, V]]:
        """Define a `WindowStore`. For `name`, `key`, `value` and `options` see `Stores`.

        Args:
            retention: A window expires once there is a window that starts this much later.
            window_size: The length of a window.
            retain_duplicates: Whether a put appends to a window instead of replacing its value.

        Raises:
            TopologyError: `retention` is less than `window_size`.

        Example:
            Stores.window("hourly", timedelta(days=1), timedelta(hours=1), value=Long())
        """
        kept, size = millis("retention", retention), millis("window_size", window_size)
        if kept < size:
            raise TopologyError(f"The retention of store {name!r} is less than its window size.")
        shape = {"retention_ms": kept, "window_size_ms": size, "duplicates": retain_duplicates}
        return _defined(name, "window", key, value, options, **shape)

    @staticmethod
    def session(
        name: str,
        retention: timedelta,
        *,
        key: Serde[K] | None = None,
        value: Serde[V] | None = None,
        **options: Unpack[StoreOptions],
    ) -> StoreOf[SessionStore[K, V]]:
        """Define a `SessionStore`. For `name`, `key`, `value` and `options` see `Stores`.

        Args:
            retention: A session expires when a newer session ends more than this much later.

        Example:
            Stores.session("visits", timedelta(days=1), key=String(), value=Long())
        """
        kept = millis("retention", retention)
        return _defined(name, "session", key, value, options, retention_ms=kept)

    @staticmethod
    def versioned(
        name: str,
        history_retention: timedelta,
        *,
        key: Serde[K] | None = None,
        value: Serde[V] | None = None,
        **options: Unpack[StoreOptions],
    ) -> StoreOf[VersionedStore[K, V]]:
        """Define a `VersionedStore`. For `name`, `key`, `value` and `options` see `Stores`.

        Args:
            history_retention: How far back in time the store answers lookups and accepts writes.

        Example:
            Stores.versioned("prices", timedelta(days=7), key=String(), value=Long())
        """
        kept = millis("history_retention", history_retention)
        return _defined(name, "versioned", key, value, options, retention_ms=kept)
