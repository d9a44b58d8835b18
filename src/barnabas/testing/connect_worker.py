"""`ConnectWorker`: the standalone worker of `barnabas connect run`, in a thread and without REST."""

import asyncio
import os
from collections.abc import Coroutine, Iterable, Mapping
from contextlib import AsyncExitStack, ExitStack
from contextvars import Context
from functools import partial
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Self, TypeVar

from barnabas.admin import OffsetSpec
from barnabas.client.properties_file import read_text
from barnabas.connect.config_files import connector_in, documents_in, flatten
from barnabas.connect.errors import ConfigError, ConnectError, RetriableError
from barnabas.connect.plugins import Plugins
from barnabas.connect.runtime import output_forms
from barnabas.connect.runtime.config_store import CONNECTOR
from barnabas.connect.runtime.connector_config import ConnectorSpec
from barnabas.connect.runtime.launch import running, until_failure
from barnabas.connect.runtime.operations import Operations
from barnabas.connect.runtime.sink_task import needs_naming
from barnabas.connect.runtime.task import FAILED, TaskRunner
from barnabas.connect.runtime.topics import missing_text
from barnabas.connect.runtime.worker_config import WorkerConfig
from barnabas.host.background import LoopThread
from barnabas.operations.apply.application import has_connectors, read_application
from barnabas.operations.exits import Exit
from barnabas.operations.properties_file import MAX_FILE_BYTES, parse_properties
from barnabas.wire.partitions import TopicPartition

T = TypeVar("T")
POLL_S = 0.01
QUICK: Mapping[str, str] = {"consumer.metadata.max.age.ms": "500"}
"""Lets a sink find new topics and partitions without its usual wait of 30 s."""


class ConnectWorker:
    """A Connect worker in the test's process. Use it in a `with` block.

    The end of the block stops the connectors, and raises a task's error if no call has raised it.

    Args:
        bootstrap_servers: The address of any Kafka cluster.
        config: The worker's settings. By default, source offsets are kept in a temporary file.
        plugins: Your own connectors, converters, transforms and predicates.

    Raises:
        ConfigError: `config` is invalid.
        CannotConnect: No broker answers.

    Example:
        with ConnectWorker(broker.bootstrap_servers) as worker:
            worker.add({"connector.class": "FileStreamSink", "topics": "orders", "file": "out"})
            worker.drain()
    """

    def __init__(
        self,
        bootstrap_servers: str,
        config: Mapping[str, object] | None = None,
        *,
        plugins: Iterable[Any] = (),
    ) -> None:
        self._settings = {**QUICK, **flatten({**(config or {})})}
        self._settings["bootstrap.servers"] = bootstrap_servers
        self._plugins = list(plugins)
        self._specs: dict[str, ConnectorSpec] = {}
        self._numbers = count(1)

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            offsets = str(Path(stack.enter_context(TemporaryDirectory()), "connect.offsets"))
            config = WorkerConfig({"offset.storage.file.filename": offsets, **self._settings})
            launch = running(config, Plugins(config.plugin_paths, self._plugins), rest=False)
            self._thread, started = LoopThread("barnabas-connect-worker"), AsyncExitStack()
            stack.callback(self._thread.stop)
            self._worker = self._call(started.enter_async_context(launch))
            stack.callback(lambda: self._call(started.aclose()))
            self._stack = stack.pop_all()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        runners = self._runners()
        failures = self._failures(runners)  # the stop replaces the statuses
        self._stack.close()
        for error in (failures | self._failures(runners)).values() if kind is None else ():
            if not isinstance(error, RetriableError):  # the stop has interrupted a wait
                raise error

    def add(self, config: Mapping[str, object] | str | os.PathLike[str]) -> None:
        """Validate a connector and start it. It runs until the worker stops.

        Args:
            config: The connector's settings, or the path of a file that `barnabas connect run`
                takes, such as barnabas.yaml. Without a `name`, it is named after the file, or else `connector-N`.

        Raises:
            ConfigError: The config is invalid, or its name is taken.
            ConnectError: The file holds no config.
            OSError: The file can't be read.

        Example:
            connect_worker.add("sink.yaml")
        """
        if isinstance(config, Mapping):
            documents, name = [{**config}], f"connector-{next(self._numbers)}"
        else:
            path = os.fspath(config)
            properties = partial(parse_properties, path, code=Exit.USAGE)
            documents = documents_in(path, read_text(path, MAX_FILE_BYTES), properties)
            name = Path(path).stem
            if has_connectors(documents):
                connectors = read_application(path, sections=["connectors"]).connectors
                documents = [{**each.config} for each in connectors]
        for document in documents:
            self._call(self._add(connector_in(document, name)[0]))

    def drain(self, timeout_s: float = 30) -> None:
        """Wait until every sink has written the records that are in its topics now.

        Sinks write their buffers without waiting for `linger.ms` or `flush.size`, and keep running.
        This does not wait for sources: read their topics to see what they have written.

        Args:
            timeout_s: How long to wait, in seconds of the machine's clock.

        Raises:
            Exception: The error with which a task has failed, such as `DataError`. Its connector
                is removed, so you can add a corrected one with the same name to continue.
            ConnectError: A sink's topic does not exist.
            TimeoutError: A sink is not done in time. The message has the error that it retries.

        Example:
            connect_worker.drain()
        """
        self._call(until_failure(self._worker, self._drain(timeout_s)))

    def _call(self, work: Coroutine[Any, Any, T]) -> T:
        # The empty context keeps the worker's clients off a test's virtual clock, as its tasks are.
        return Context().run(self._thread.call, work)

    async def _add(self, raw: dict[str, str]) -> None:
        spec = (await output_forms.load(self._worker, raw, validate=True)).checked()
        if spec.name in self._specs:
            raise ConfigError("name", f"the worker already has a connector named {spec.name!r}")
        await Operations(self._worker).put(spec.name, raw, replace=False)
        self._specs[spec.name] = spec

    async def _drain(self, timeout_s: float) -> None:
        clock = asyncio.get_running_loop().time
        deadline = clock() + timeout_s
        ends = {n: await self._ends(spec) for n, spec in self._specs.items() if spec.kind == "sink"}
        while True:
            for name, error in self._failures(runners := self._runners()).items():
                del self._specs[name]
                await Operations(self._worker).delete(name)
                raise error
            if not (behind := [name for name in ends if ends[name]]):
                return
            if clock() >= deadline:
                statuses = self._worker.statuses.statuses.items()
                traces = [s.trace for work, s in statuses if work.connector in behind and s.trace]
                text = f"{', '.join(behind)} did not write all records within {timeout_s} s."
                raise TimeoutError("\n".join([text, *traces]))
            for runner in runners:
                runner.drain_to = ends.get(runner.name, {})
            await asyncio.sleep(POLL_S)

    async def _ends(self, spec: ConnectorSpec) -> dict[TopicPartition, int]:
        """Return the end offsets of a sink's topics, before any open transaction."""
        admin, topics = self._worker.admin, spec.config["topics"]
        existing = list(await admin.list_topics(list_internal=bool(topics)))
        if missing := set(topics) - set(existing):
            raise ConnectError(f"{spec.name}: {missing_text(missing, existing)}")
        matched = (t for t in existing if spec.config["topics.regex"].fullmatch(t))
        topics = topics or [each for each in matched if not needs_naming(each, spec)]
        found = (await admin.describe_topics(topics)).values()
        wanted = {(t.name, n): OffsetSpec.LATEST for t in found for n in range(len(t.partitions))}
        ends = await admin.list_offsets(wanted, read_committed=True)
        return {name: end.offset for name, end in ends.items()}

    def _runners(self) -> list[TaskRunner]:
        return [
            each.runner for each in self._worker.supervisor.running.copy().values() if each.runner
        ]

    def _failures(self, runners: Iterable[TaskRunner]) -> dict[str, BaseException]:
        """Return the error of each connector that has failed, or has a task that has."""
        errors = {runner.name: runner.error for runner in runners if runner.error is not None}
        for work, status in self._worker.statuses.statuses.copy().items():
            if work.task == CONNECTOR and status.state == FAILED:
                errors[work.connector] = ConnectError(f"{work.connector}: {status.trace}")
        return errors
