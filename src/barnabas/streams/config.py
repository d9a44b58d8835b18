"""The settings of an application: those of Streams, and those passed to its clients."""

import re
from annotationlib import type_repr
from collections.abc import Callable, Mapping
from dataclasses import Field, dataclass, field, fields, replace
from datetime import timedelta
from difflib import get_close_matches
from os import PathLike, fspath
from typing import Any, Final, NamedTuple

from barnabas.client import unsupported_configs
from barnabas.client.config import ClientConfig, ProducerConfig
from barnabas.client.consumer.config import ConsumerConfig
from barnabas.client.consumer.settings import consumer_settings
from barnabas.client.producer.settings import CLIENT, PRODUCER, producer_settings, setting_name
from barnabas.security.layers import merged
from barnabas.streams.topology.config import TaskConfig
from barnabas.streams.topology.errors import (
    ErrorHandler,
    StreamsError,
    log_and_continue,
    log_and_fail,
)
from barnabas.streams.topology.plan import TopologyPlan
from barnabas.wire.addresses import host_port

MAX_COMMIT_INTERVAL_MS: Final = 1_000
EXACTLY_ONCE_COMMIT_INTERVAL_MS: Final = 100
MAX_TIMEOUT_MS: Final = 900_000
"""The brokers' default `transaction.max.timeout.ms`."""
TRANSACTIONS_ADVICE: Final = (
    "To run without transactions, and accept that a crash can count records twice, set "
    "processing.guarantee=at_least_once."
)
_BY_PLAN: Final = frozenset({"transaction.timeout.ms", "linger.ms", "gather.ms"})
"""The clients' settings whose defaults depend on the topology."""
_HANDLERS: Final = {"log_and_fail": log_and_fail, "log_and_continue": log_and_continue}
_PREFIXES: Final = ("consumer.", "main.consumer.", "restore.consumer.", "producer.", "admin.")
_MANAGED: Final = {
    "group.id": "the group is named by application.id",
    "transactional.id": "it is derived from application.id",
    "enable.auto.commit": "Streams commits by commit.interval.ms",
    "partition.assignment.strategy": "Streams assigns tasks itself",
    "num.stream.threads": "Python threads share one core; use processes=N",
    "allow.repeated.subtraction": "processing.guarantee=at_least_once has replaced it",
    **dict.fromkeys(
        ("key.serializer", "value.serializer", "key.deserializer", "value.deserializer"),
        "use default.key.serde and default.value.serde",
    ),
}


def _setting(default: Any, *, low: int = 0, choices: tuple[str, ...] = ()) -> Any:
    return field(default=default, metadata={"low": low, "choices": choices})


@dataclass(frozen=True, slots=True, kw_only=True)
class StreamsConfig:
    """The settings of the runtime, under Kafka's names with underscores for dots.

    docs/streams.md says what each does.
    """

    application_id: str = ""
    processing_guarantee: str | None = _setting(None, choices=("at_least_once", "exactly_once_v2"))
    processes: int = _setting(1, low=1)
    state_dir: str = "barnabas-streams"
    default_dsl_store: str | None = _setting(None, choices=("rocksdb", "in_memory"))
    commit_interval_ms: int | None = None
    max_task_idle_ms: int = _setting(0, low=-1)
    source_idle_ms: int = 2_000
    stop_when_drained: bool = False
    steps_event_loop: str = _setting("auto", choices=("auto", "visible", "hidden"))
    task_timeout_ms: int = 300_000
    num_standby_replicas: int = 0
    acceptable_recovery_lag: int = 10_000
    max_warmup_replicas: int = _setting(2, low=1)
    probing_rebalance_interval_ms: int = _setting(600_000, low=1_000)
    replication_factor: int = _setting(-1, low=-1)
    windowstore_changelog_additional_retention_ms: int = 86_400_000
    repartition_purge_interval_ms: int = 30_000
    state_cleanup_delay_ms: int = 600_000
    statestore_uncommitted_max_bytes: int = 16 << 20
    rocksdb_memory_bytes: int = _setting(64 << 20, low=1 << 20)
    deployment_check_strict: bool = False
    allow_orphaned_state: bool = False
    allow_changed_stores: str = ""
    application_server: str | None = None
    http_listener: str | None = None
    http_auth_file: str | None = None
    http_ssl_keystore_location: str | None = None
    http_ssl_keystore_password: str | None = field(default=None, repr=False)

    @property
    def exactly_once(self) -> bool:
        """Whether outputs, changelogs and offsets are committed in transactions."""
        return self.processing_guarantee == "exactly_once_v2"

    def allows_change(self, store: str) -> bool:
        """Whether `allow.changed.stores` lists the store."""
        return store in self.allow_changed_stores.replace(",", " ").split()

    def commit_interval(self, *, behind: bool) -> int:
        """Return the milliseconds between commits. `behind` says whether input is waiting.

        Under exactly-once, the default interval is longer while input is waiting.
        """
        if self.commit_interval_ms is not None:
            return self.commit_interval_ms
        if self.exactly_once and not behind:
            return EXACTLY_ONCE_COMMIT_INTERVAL_MS
        return MAX_COMMIT_INTERVAL_MS


class ConsumerSettings(NamedTuple):
    """The client and consumer settings of one `PartitionReader`."""

    client: ClientConfig
    consumer: ConsumerConfig


@dataclass(frozen=True, slots=True)
class Settings:
    """An application's validated settings."""

    streams: StreamsConfig
    task: TaskConfig
    topic_configs: Mapping[str, str]
    addresses: tuple[tuple[str, int], ...]
    admin: ClientConfig
    main: ConsumerSettings
    restore: ConsumerSettings
    producer_client: ClientConfig
    producer: ProducerConfig
    implies_time_limit: bool = False
    """Whether `task.timestamp_after_max_ms` comes from a handler (see `_task_config`)."""
    given: frozenset[str] = frozenset()
    """The names among `_BY_PLAN` that the user has given."""
    extends_timeout: bool = False
    """Whether the transaction timeout is raised after a step has outlasted it."""

    def flush_times(self) -> tuple[int, int]:
        """Return how long a commit may block while it flushes all caches, and how long it may wait.

        Heartbeats go on during a wait, but a transaction and a rebalance still have their time-outs.
        """
        consumer, timeout_ms = self.main.consumer, self.producer.transaction_timeout_ms
        blocking_ms, waiting_ms = (
            consumer.session_timeout_ms // 3,
            consumer.max_poll_interval_ms // 3,
        )
        if self.streams.exactly_once:
            most = (timeout_ms - self.streams.commit_interval(behind=True)) // 2
            blocking_ms, waiting_ms = min(blocking_ms, most), min(waiting_ms, most)
        return max(blocking_ms, 1), max(blocking_ms, waiting_ms, 1)

    def for_plan(self, plan: TopologyPlan) -> Settings:
        """Return the settings with which a topology runs. Raises `StreamsError` for a conflict.

        Unless the user has chosen a guarantee, a topology with state uses transactions, because a
        record that is repeated after a crash would stay in that state for good. Their timeout then
        covers the session timeout, so that a step gets as much time as it would without them.
        """
        streams, producer, consumer = self.streams, self.producer, self.main.consumer
        has_state = any(sub.stores for sub in plan.subtopologies.values())
        extends = False
        if streams.processing_guarantee is None and has_state:
            streams = replace(streams, processing_guarantee="exactly_once_v2")
            if extends := "transaction.timeout.ms" not in self.given:
                needed = streams.commit_interval(behind=True) + consumer.session_timeout_ms
                timeout = max(producer.transaction_timeout_ms, min(needed, MAX_TIMEOUT_MS))
                producer = replace(producer, transaction_timeout_ms=timeout)
            # What a crash has aborted in a repartition topic must not be counted.
            hides_aborted = consumer.read_committed or not plan.repartition_topics
            if conflict := _conflict(streams, producer, hides_aborted=hides_aborted):
                raise StreamsError(
                    f"Cannot start: a topology with state uses transactions, and {conflict}. "
                    f"{TRANSACTIONS_ADVICE}"
                )
        if streams.exactly_once and "linger.ms" not in self.given:
            # Results become visible with the commit, which sends them all. Earlier requests would
            # only cost processor time. The limit is for read_uncommitted readers, in case commits
            # are rare. A full batch or a full buffer is still sent at once.
            linger_ms = 2 * MAX_COMMIT_INTERVAL_MS
            timeout = producer.delivery_timeout_ms + linger_ms
            producer = replace(producer, linger_ms=linger_ms, delivery_timeout_ms=timeout)
        if "gather.ms" not in self.given and any(s.merges for s in plan.subtopologies.values()):
            # Nodes answer at different times, so a gathered record could overtake the update of a
            # table on another node that it should be joined with.
            consumer = replace(consumer, gather_ms=0)
        main = ConsumerSettings(self.main.client, consumer)
        return replace(self, streams=streams, main=main, producer=producer, extends_timeout=extends)

    def transactional(self, transactional_id: str) -> ProducerConfig:
        """Return the producer's settings. Under exactly-once they include `transactional_id`."""
        if not self.streams.exactly_once:
            return self.producer
        return replace(self.producer, transactional_id=transactional_id)


_OWN: Final = {setting_name(each.name): each for each in fields(StreamsConfig)}
_TASK: Final = {setting_name(each.name): each for each in fields(TaskConfig)}
_OF_PRODUCER: Final = {*CLIENT, *PRODUCER, *unsupported_configs.PRODUCER}
_OF_CONSUMER: Final = {*CLIENT, *unsupported_configs.CONSUMER} | {
    setting_name(each.name) for each in fields(ConsumerConfig)
}


def streams_settings(
    config: Mapping[str, object] | None, options: Mapping[str, object]
) -> Settings:
    """Validate the settings and split them among Streams and its clients.

    `config` uses Kafka's names, and `options` has underscores for dots. Raises `ValueError` or
    `TypeError`.
    """
    if config is not None and not isinstance(config, Mapping):
        raise TypeError(f"settings have names, such as application_id={config!r}")
    given = dict(config or {})
    for option, value in options.items():
        if setting_name(option) in given:
            raise ValueError(f"{setting_name(option)} is given twice")
        given[setting_name(option)] = value
    streams = StreamsConfig(**_take(given, _OWN))
    if not re.fullmatch(r"[a-zA-Z0-9_-][a-zA-Z0-9._-]{0,199}", streams.application_id):
        raise ValueError(
            f"application.id is required, and names topics and a directory: use letters, digits, "
            f"'.', '_' and '-' (given: {streams.application_id!r})"
        )
    for name in ("application.server", "http.listener"):
        if (address := getattr(streams, _OWN[name].name)) is not None:
            split_address(name, address)
    task = _task_config(of_task := _take(given, _TASK))
    topics = {n[6:]: _text(given.pop(n)) for n in list(given) if n.startswith("topic.")}
    implied = task.timestamp_after_max_ms != of_task.get("timestamp_after_max_ms")
    return replace(_with_clients(streams, task, topics, given), implies_time_limit=implied)


def _task_config(given: dict[str, Any]) -> TaskConfig:
    """A deserialization handler that the user has set also decides on records over an hour ahead.

    `log_and_continue` does not, because it would drop sound records along with unreadable ones.
    """
    task = TaskConfig(**given)
    handler = given.get("deserialization_exception_handler", log_and_continue)
    if handler is log_and_continue or task.timestamp_after_max_ms is not None:
        return task
    return replace(task, timestamp_after_max_ms=max(3_600_000, task.timestamp_skew_max_ms))


def own_settings(
    config: Mapping[str, object], on_invalid: Callable[[Exception], None]
) -> tuple[StreamsConfig, TaskConfig]:
    """Parse the settings of Streams for the test driver, and ignore those of clients.

    Each error that `streams_settings` would raise for them goes to `on_invalid`. Such a setting is
    then used as it is if it belongs to tasks, and is otherwise left out.
    """
    own: dict[str, Any] = {}
    task: dict[str, Any] = {}
    for option, value in config.items():
        name = setting_name(option)
        try:
            own |= _take({name: value}, _OWN)
            task |= _take({name: value}, _TASK)
            if name not in _OWN | _TASK:
                _refuse_misspelt(name, name)
        except ValueError as error:
            on_invalid(error)
            if name in _TASK:
                task[_TASK[name].name] = value
    return StreamsConfig(**own), _task_config(task)


def _refuse_misspelt(name: str, bare: str) -> None:
    known = bare in _OF_PRODUCER | _OF_CONSUMER or bare.startswith(("topic.", *_PREFIXES))
    if not known and (near := get_close_matches(bare, [*_OWN, *_TASK], n=1, cutoff=0.8)):
        raise ValueError(f"unknown setting {name!r}; did you mean {near[0]!r}?")


def split_address(name: str, address: str) -> tuple[str, int]:
    """Parse `HOST:PORT`, or a bare port, which means loopback.

    Raises `ValueError`, whose message names the setting `name`.
    """
    found = host_port(address if ":" in address else f":{address}")
    if found is None or found[1] >= 65_536:
        raise ValueError(f"{name}: {address!r} is neither PORT nor HOST:PORT")
    return found[0] or "127.0.0.1", found[1]


def _text(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


def _take(given: dict[str, object], known: Mapping[str, Field[Any]]) -> dict[str, Any]:
    return {f.name: _parse(n, f, given.pop(n)) for n, f in known.items() if n in given}


def _parse(name: str, setting: Field[Any], value: object) -> object:
    kind = type_repr(setting.type)
    if value is None and setting.default is None:
        return None
    if kind.startswith("int"):
        return _number(name, value, setting.metadata.get("low", 0))
    if kind == "bool":
        return _choice(name, value, ("true", "false")) == "true"
    if choices := setting.metadata.get("choices"):
        return _choice(name, value, choices)
    if kind.startswith("str"):
        if not isinstance(value, str | int | PathLike):
            raise ValueError(f"{name}: {value!r} is not text")
        return fspath(value) if isinstance(value, PathLike) else str(value)
    if setting.type == ErrorHandler and not callable(value):
        return _HANDLERS[_choice(name, value, tuple(_HANDLERS))]
    if isinstance(value, str):
        raise ValueError(f"{name}: give a Python object, not the text {value!r}")
    return value


def _choice(name: str, value: object, choices: tuple[str, ...]) -> str:
    text = str(value).lower()
    if text not in choices:
        raise ValueError(f"{name}: {value!r} is none of {', '.join(choices)}")
    return text


def _number(name: str, value: object, low: int) -> int:
    if isinstance(value, timedelta) and name.endswith(".ms"):
        value = value // timedelta(milliseconds=1)
    if not re.fullmatch(r"-?[0-9]+", str(value)) or int(str(value)) < low:
        raise ValueError(f"{name}: {value!r} is not a whole number of at least {low}")
    return int(str(value))


def _with_clients(
    streams: StreamsConfig, task: TaskConfig, topics: dict[str, str], given: dict[str, object]
) -> Settings:
    """Distribute the remaining settings in `given` among the clients, and return all settings.

    A setting without a prefix goes to every client, except that consumers do not get those that
    only producers have, and vice versa.
    """
    scoped: dict[str, dict[str, object]] = {prefix: {} for prefix in ("", *_PREFIXES)}
    for name, value in given.items():
        prefix = next((each for each in _PREFIXES if name.startswith(each)), "")
        bare = name.removeprefix(prefix)
        if bare in _MANAGED:
            raise ValueError(f"{name} cannot be set: {_MANAGED[bare]}")
        _refuse_misspelt(name, bare)
        scoped[prefix][bare] = value
    plain = {"client.id": streams.application_id, **scoped[""]}
    reading = {n: v for n, v in plain.items() if n in _OF_CONSUMER or n not in _OF_PRODUCER}
    writing = {n: v for n, v in plain.items() if n in _OF_PRODUCER or n not in _OF_CONSUMER}
    consumer = {"auto.offset.reset": "earliest", "fetch.max.wait.ms": 100}
    committed = {"isolation.level": "read_committed"}
    consumer = merged(consumer, committed, reading, scoped["consumer."])
    if streams.exactly_once:
        consumer |= committed
    of_main = merged(consumer, scoped["main.consumer."])
    main = consumer_settings(merged({"gather.ms": 60}, of_main), {})
    # A global table that gathered could be older than the records that look it up.
    restoring = merged(consumer, {"gather.ms": 0}, scoped["restore.consumer."], committed)
    restore = consumer_settings(restoring, {})
    defaults = {"linger.ms": 10, "batch.size": 256 << 10, "transaction.timeout.ms": 10_000}
    producer = producer_settings(merged(defaults, writing, scoped["producer."]), {})
    _check(streams, main.config, producer.producer)
    return Settings(
        streams,
        task,
        topics,
        tuple(main.addresses),
        consumer_settings(merged(reading, scoped["admin."]), {}).client,
        ConsumerSettings(main.client, main.config),
        ConsumerSettings(restore.client, restore.config),
        producer.client,
        producer.producer,
        given=_BY_PLAN.intersection([*writing, *scoped["producer."], *of_main]),
    )


def _check(streams: StreamsConfig, consumer: ConsumerConfig, producer: ProducerConfig) -> None:
    if consumer.group_protocol != "classic":
        raise ValueError("group.protocol: Streams uses the classic protocol; leave it out")
    if producer.partitioner != "default":
        raise ValueError("partitioner: Streams places keys as Java does; use to(partitioner=...)")
    conflict = _conflict(streams, producer, hides_aborted=consumer.read_committed)
    if streams.exactly_once and conflict:
        raise ValueError(conflict)


def _conflict(streams: StreamsConfig, producer: ProducerConfig, *, hides_aborted: bool) -> str:
    """Say which setting rules transactions out, or return ""."""
    if not hides_aborted:
        return "exactly_once_v2 needs isolation.level=read_committed"
    if not producer.enable_idempotence:
        return (
            "exactly_once_v2 needs acks=all, enable.idempotence=true, retries above 0, and at "
            "most 5 max.in.flight.requests.per.connection"
        )
    interval = streams.commit_interval(behind=True)
    if producer.transaction_timeout_ms <= interval:
        return (
            f"transaction.timeout.ms ({producer.transaction_timeout_ms}) must be above "
            f"commit.interval.ms ({interval}), or every transaction times out"
        )
    return ""
