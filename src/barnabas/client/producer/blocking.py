"""`barnabas.sync.Producer`: the blocking producer.

It uses the same `Sender` as the asyncio producer. An `Engine` (`blocking_engine.py`) runs that
sender on an event loop in a background thread.
"""

import pickle
import weakref
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Unpack, overload

from barnabas.client.counters import ProducerCounters
from barnabas.client.errors import AuthenticationFailed, ClientError
from barnabas.client.offsets import GroupMetadata, Offsets, group_of
from barnabas.client.options import ProducerOptions
from barnabas.client.producer import api
from barnabas.client.producer.api import transactions_of
from barnabas.client.producer.arguments import K, ProducerBase, V
from barnabas.client.producer.blocking_engine import (
    BlockingDeliveries,
    BlockingDelivery,
    Engine,
    SendRecords,
)
from barnabas.client.producer.sender import Sender
from barnabas.client.producer.tracing import traced
from barnabas.client.producer.validation import (
    GivenHeaders,
    as_content,
    as_partition,
    as_time,
    check_topic,
)
from barnabas.client.shared_docs import docs_from
from barnabas.host.background import Latch, RLock, is_finalizing, process_id
from barnabas.host.exit_status import fail_at_exit
from barnabas.host.system.lifecycle import ExitHook, in_exit_handler
from barnabas.records.kernels.arguments import as_headers
from barnabas.records.record import Headers
from barnabas.serialization.base import Serializer
from barnabas.telemetry import get_logger
from barnabas.wire.errors import KafkaError

if TYPE_CHECKING:
    from barnabas.client.producer.arguments import FK, FV

_log = get_logger("barnabas.client.producer")
_engines: dict[Engine, AbstractContextManager[object]] = {}
"""The engines of all producers that have not been closed.

Each has a lock, which is held while the engine is flushed at exit or after its producer was
garbage-collected. A forked process never removes the entries that it inherited, because even
freeing an engine would touch resources that the parent uses.
"""
_OF_PROCESS: Final = {"_counters", "_engine", "_finalizer", "_locks", "send", "send_many"}
"""A producer's attributes that are not pickled."""


@docs_from(api.Producer)
class Producer(ProducerBase[K, V]):
    """Sends records to a Kafka cluster, without asyncio. Threads may share it.

    The constructor connects. Buffered records are delivered on `close`, when nothing refers to the
    producer any more, or at interpreter exit. In a child process, whether forked or given the
    producer as an argument, it connects on first use; the parent delivers what it had buffered.

    Args:
        config: Settings by Kafka's names, as for `barnabas.Producer`.
        key_serializer: Turns keys into bytes: a serde or a function.
        value_serializer: The same for values.
        **options: Settings as keywords.

    Raises:
        ValueError: A setting is unknown or invalid.
        CannotConnect: No bootstrap server responded, or authentication failed.

    Example:
        with Producer(bootstrap_servers="localhost:9092") as producer:
            metadata = producer.send("orders", b"value", key=b"k").result()
    """

    _closed = False

    if TYPE_CHECKING:  # type checkers ignore the type of `self` in an inherited constructor

        @overload
        def __init__(
            self,
            config: Mapping[str, object] | None = None,
            /,
            *,
            key_serializer: Serializer[K] | None = None,
            value_serializer: Serializer[V] | None = None,
            **options: Unpack[ProducerOptions],
        ) -> None: ...
        @overload
        def __init__(
            self: Producer[FK, FV],
            config: Mapping[str, object] | None = None,
            /,
            *,
            key_serializer: Serializer[FK] | Callable[[FK], bytes] | None = None,
            value_serializer: Serializer[FV] | Callable[[FV], bytes] | None = None,
            **options: Unpack[ProducerOptions],
        ) -> None: ...
        def __init__(self, *config: Any, **options: Any) -> None: ...

    def _begin(self) -> None:
        """Start the engine and connect. Raises `CannotConnect`."""
        self.__setstate__({})
        self._running()

    def __getstate__(self) -> dict[str, Any]:
        """Return what a child process needs: the settings, with the login, and no records."""
        try:
            pickle.dumps(self._settings)
        except (pickle.PicklingError, TypeError, AttributeError) as error:
            raise TypeError(
                f"this producer cannot be sent to another process: {error}. Define its serializers "
                "and callbacks at the top level of a module, or create the producer in the child"
            ) from error
        return {name: value for name, value in vars(self).items() if name not in _OF_PROCESS}

    def __setstate__(self, state: dict[str, Any]) -> None:
        """Prepare a producer that connects on first use."""
        vars(self).update(state)
        self._counters, self._encoder = ProducerCounters(), self._settings.encoder
        self._headers: Headers = ()
        """The most recently validated headers. Passing the same object again skips the check."""
        self._locks: dict[int, AbstractContextManager[object]] = {}
        self._engine: Engine | None = None
        vars(self).update(traced(self.send, self.send_many, self._settings.client.client_id))

    def __enter__(self) -> Producer[K, V]:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()

    def close(self, *, flush: bool = True) -> None:
        """As `barnabas.Producer.close`. Ctrl-C ends the wait, and undelivered records fail."""
        if is_finalizing():
            return
        if (engine := self._own_engine()) is not None:
            engine.check_caller()
        with self._changing():
            engine = self._own_engine()
            self._engine, self._closed = None, True
        if engine is None:
            return
        _engines.pop(engine, None)
        self._finalizer.detach()
        try:
            if flush:
                engine.flush()
        finally:
            engine.stop()
            engine.callbacks.close()

    @property
    def login_error(self) -> AuthenticationFailed | None:
        """As `barnabas.Producer.login_error`."""
        engine = self._own_engine()
        return None if engine is None else engine.cluster.login_error

    def _changing(self) -> AbstractContextManager[object]:
        """Return the lock to hold while the engine is created or removed.

        Each process has a separate lock, because a fork may copy a lock that is held. The lock is
        reentrant, so that a signal handler can take it.
        """
        return self._locks.setdefault(process_id(), RLock())

    def _own_engine(self) -> Engine | None:
        """Return the engine, or None if there is none or it was inherited through a fork.

        This compares process ids, because servers that fork in C don't run `at_fork` hooks.
        """
        engine = self._engine
        return engine if engine is not None and engine.pid == process_id() else None

    def _active_sender(self) -> Sender | None:
        engine = self._own_engine()
        return None if engine is None else engine.sender

    def _start(self) -> Engine:
        self._counters = ProducerCounters()  # a forked process counts its own records
        engine = Engine(self._settings, self._counters)
        engine.exiting = in_exit_handler()
        _engines[engine] = RLock()
        self._finalizer = weakref.finalize(self, _dropped, engine)
        self._finalizer.atexit = False
        _exit_hook.install()
        return engine

    def _running(self) -> Engine:
        with self._changing():
            if self._closed:
                raise RuntimeError("the producer is closed")
            engine = self._own_engine()
            if engine is None:
                engine = self._engine = self._start()
            return engine

    def send(
        self,
        topic: str,
        value: V | None,
        *,
        key: K | None = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
        headers: GivenHeaders = (),
    ) -> BlockingDelivery:
        """As `barnabas.Producer.send`."""
        engine = self._engine
        if engine is None or (not engine.marker[0] and engine.pid != process_id()):
            engine = self._running()
        delivery: BlockingDelivery | None = None
        if self._encoder is None:
            delivery = engine.inbox.send(topic, value, key, partition, timestamp_ms, headers)
        if delivery is None:
            delivery = self._convert_and_send(
                engine, topic, value, key, partition, timestamp_ms, headers
            )
        if (not engine.awake and engine.inbox.needs_wake) or engine.stopped:
            engine.wake()
        if engine.exiting and not engine.in_callback:
            engine.flush()
        return delivery

    def _convert_and_send(
        self,
        engine: Engine,
        topic: str,
        value: V | None,
        key: K | None,
        partition: int | None,
        timestamp_ms: int | None,
        headers: GivenHeaders,
    ) -> BlockingDelivery:
        """Queue a record that the compiled code has left."""
        if type(topic) is not str:
            check_topic(topic)
        if partition is not None:
            partition = as_partition(partition)
        if timestamp_ms is not None:
            timestamp_ms = as_time(timestamp_ms)
        kept: Headers = ()
        if headers:
            kept = self._headers
            # Compare by identity, because headers that compare equal may have different bytes.
            if headers is not kept:
                kept = self._headers = as_headers(headers)
        name: Any = key
        content: Any = value
        if self._encoder is not None:
            name, content = self._encoder.record(topic, key, value, kept)
        if type(content) is not bytes:
            content = as_content("value", content)
        if name is not None and type(name) is not bytes:
            name = as_content("key", name)
        if engine.inbox.full:
            engine.wait_for_capacity(self._settings.producer.max_block_ms)
        delivery: BlockingDelivery = engine.inbox.put(
            topic, content, name, partition, timestamp_ms, kept
        )
        return delivery

    def send_many(
        self,
        topic: str,
        values: Sequence[V | None],
        *,
        keys: Sequence[K | None] | None = None,
        partition: int | None = None,
        timestamps_ms: Sequence[int] | int | None = None,
        headers: Sequence[GivenHeaders] | None = None,
    ) -> BlockingDeliveries:
        """As `barnabas.Producer.send_many`. Ctrl-C ends the wait, not the sending."""
        columns: tuple[object, object, object] = values, keys, headers
        if self._settings.encoder is not None:
            columns = self._settings.encoder.columns(topic, values, keys, headers)
        options: dict[str, object] = {
            "keys": columns[1],
            "partition": partition,
            "timestamps_ms": timestamps_ms,
            "headers": columns[2],
        }
        return self._many(False, topic, columns[0], options)

    def send_columns(
        self,
        topic: str,
        values: object,
        *,
        keys: object = None,
        partition: int | None = None,
        timestamps_ms: object = None,
        headers: object = None,
    ) -> BlockingDeliveries:
        """As `barnabas.Producer.send_columns`."""
        options: dict[str, object] = {
            "keys": keys,
            "partition": partition,
            "timestamps_ms": timestamps_ms,
            "headers": headers,
        }
        return self._many(True, topic, values, options)

    def _many(
        self, columns: bool, topic: str, values: object, options: dict[str, object]
    ) -> BlockingDeliveries:
        engine = self._running()
        engine.check_caller()
        check_topic(topic)
        many = SendRecords(columns, topic, values, options, BlockingDeliveries(engine), Latch())
        engine.put(many)
        many.latch.wait()
        if engine.exiting:
            engine.flush()
        return many.deliveries

    def flush(self) -> None:
        """As `barnabas.Producer.flush`."""
        if not is_finalizing():  # By then the exit hook has flushed.
            self._running().flush()

    # -- transactions --

    def init_transactions(self) -> None:
        """As `barnabas.Producer.init_transactions`."""
        self._running().run(lambda sender: transactions_of(sender).initialize())

    def begin_transaction(self) -> None:
        """As `barnabas.Producer.begin_transaction`."""
        self._running().run(lambda sender: transactions_of(sender).begin())

    def commit_transaction(self) -> None:
        """As `barnabas.Producer.commit_transaction`."""
        self._running().run(lambda sender: transactions_of(sender).commit())

    def abort_transaction(self) -> None:
        """As `barnabas.Producer.abort_transaction`."""
        self._running().run(lambda sender: transactions_of(sender).abort())

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """As `barnabas.Producer.transaction`."""
        self.begin_transaction()
        try:
            yield
        except BaseException:
            self._running().run(_abort_if_open)
            raise
        self._running().run(lambda sender: transactions_of(sender).finish())

    def send_offsets_to_transaction(
        self,
        offsets: Offsets,
        group_id: str | GroupMetadata,
        *,
        generation_id: int = -1,
        member_id: str = "",
        group_instance_id: str | None = None,
    ) -> None:
        """As `barnabas.Producer.send_offsets_to_transaction`."""
        group = group_of(group_id, generation_id, member_id, group_instance_id)
        self._running().run(lambda sender: transactions_of(sender).send_offsets(offsets, group))

    def partitions_for(self, topic: str) -> int:
        """As `barnabas.Producer.partitions_for`."""
        return self._running().partitions(topic)


async def _abort_if_open(sender: Sender) -> None:
    transactions = transactions_of(sender)
    if transactions.open:
        await transactions.abort()


def _finish(engine: Engine, when: str) -> None:
    """Abort any open transaction and flush, for a producer that the application did not close.

    No caller can catch an error here, so it is logged and makes the process exit with a failure
    status.
    """
    try:
        if engine.sender.transactions is not None:
            engine.run(_abort_if_open)
        engine.flush()
    except (ClientError, KafkaError) as error:
        _log.error("%s: %s", when, error)
        fail_at_exit()


def _dropped(engine: Engine) -> None:
    """Close the engine of a garbage-collected producer, in a new thread."""
    if engine.pid == process_id() and engine in _engines:
        engine.in_thread(partial(_close_dropped, engine, _engines[engine]))


def _close_dropped(engine: Engine, lock: AbstractContextManager[object]) -> None:
    with lock:
        _finish(engine, "in a producer that was not closed")
        engine.stop()
        engine.callbacks.close()
        _engines.pop(engine, None)  # A `__del__` in the same garbage may have closed it too.


def _finish_all() -> None:
    """Flush all producers at exit. They stay open, because later exit handlers may use them."""
    for engine, lock in list(_engines.items()):
        if engine.pid == process_id() and not (engine.in_callback or engine.callbacks.is_current):
            with lock:
                if engine in _engines:
                    engine.exiting = True
                    _finish(engine, "at the end of the program")


_exit_hook = ExitHook(_finish_all)
