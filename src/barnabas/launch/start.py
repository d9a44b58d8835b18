"""Runs a node until it is stopped. It imports as little as possible, to keep startup fast."""

import asyncio
import os
from contextlib import asynccontextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from barnabas.launch.companions import Companions, running_child
from barnabas.launch.node_config import DEFAULT_DATA
from barnabas.launch.running import (
    HealthPortTaken,
    Started,
    applying,
    reached_at,
    run_node,
    start_node,
    until_stopped,
)
from barnabas.launch.secure import is_secured, secured, write_admin_file
from barnabas.operations.exits import Exit, Failure
from barnabas.properties import split_paths
from barnabas.server.config.own import BROKERS, METRICS_LISTENER
from barnabas.telemetry import get_logger

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Mapping

    from barnabas.operations.apply.spec import Spec
    from barnabas.ports import Ports
    from barnabas.server.config.broker import BrokerConfig
    from barnabas.server.node import Node

log = get_logger("barnabas.cli")


class AfterStart(NamedTuple):
    """Work that runs in the background once the node serves."""

    work: Callable[[Node], Awaitable[None]]
    """Runs in the first broker's process, so it must be picklable."""
    done: Callable[[Started, bool], None]
    """Called after `work` with that broker, and False if the cluster refused the --apply file."""


class Start(NamedTuple):
    """How to run a node, apart from its properties."""

    log_format: str
    log_level: str
    secure: bool
    spec: Spec | None
    """The file of --apply."""
    companions: Companions
    announce: Callable[[list[Started], BrokerConfig, Path | None], None]
    """Gets the brokers when all are ready, and the admin's client settings if the node is secured."""
    cluster_id: str | None = None
    after_start: AfterStart | None = None
    relay_build: Callable[[str], None] | None = None
    """If given, `barnabas compile` runs while the node serves, and this gets its lines."""


def run_until_stopped(properties: dict[str, str], start: Start) -> None:
    """Run a node until a signal stops it. Raises `Failure`."""
    folder = _first_directory(properties)
    if start.secure or is_secured(folder):
        properties = secured(properties, folder)
    try:
        _run(properties, start)
    except HealthPortTaken:
        _run(properties | {METRICS_LISTENER: "127.0.0.1:0"}, start)


def _first_directory(properties: Mapping[str, str]) -> Path:
    """The first log directory, which holds the files of `--secure`."""
    named = properties.get("log.dirs") or properties.get("log.dir") or DEFAULT_DATA
    return Path(next(iter(split_paths(named)), "")).absolute()


def _run(properties: dict[str, str], start: Start) -> None:
    from barnabas.server.config import support
    from barnabas.server.config.broker import BrokerConfig

    report = support.check(properties)
    for warning in report.warnings:
        log.warning(warning)
    if report.errors:
        raise Failure("\n".join(["The node can't start.", *report.errors]), Exit.CANNOT_START)
    config = BrokerConfig.from_properties(properties)
    if config.get_str(BROKERS) != "1":
        from barnabas.launch.brokers.layout import broker_count

        if (count := broker_count(config)) > 1:
            _supervise(config, count, start)
            return

    async def serve(node: Node, _ports: Ports, stop: asyncio.Event) -> None:
        if await start_node(node, stop):
            started = Started.of(node)
            async with (
                applying(start.spec, node, stop) as applied,
                _in_background(start.after_start, started, applied, lambda work: work(node)),
                _announced([started], config, start),
            ):
                await until_stopped(node, stop)

    run_node(config, start.cluster_id, serve)


def _supervise(config: BrokerConfig, count: int, start: Start) -> None:
    from barnabas.host import run
    from barnabas.launch.brokers.process import AFTER_START, APPLY, Launch
    from barnabas.launch.brokers.supervisor import Supervisor

    launch = Launch({}, start.cluster_id, start.log_format, start.log_level)

    async def main(stop: asyncio.Event) -> None:
        supervisor = Supervisor(config, count, launch)
        call_in_broker = partial(supervisor.request_first, AFTER_START)

        @asynccontextmanager
        async def serving(brokers: list[Started]) -> AsyncIterator[None]:
            applied = await supervisor.request_first(APPLY, start.spec)
            async with (
                _in_background(start.after_start, brokers[0], bool(applied), call_in_broker),
                _announced(brokers, config, start),
            ):
                yield

        await supervisor.run(stop, serving)

    run(main)


@asynccontextmanager
async def _announced(
    brokers: list[Started], config: BrokerConfig, start: Start
) -> AsyncIterator[None]:
    """Report that the node is ready, and run its registry, console and build during the block."""
    from barnabas.host.system.notify import ServiceManager

    address, folder = reached_at(*brokers[0].address), _first_directory(config.static)
    admin_file = write_admin_file(folder, address) if is_secured(folder) else None
    start.announce(brokers, config, admin_file)
    manager = ServiceManager(os.environ, asyncio.get_running_loop())
    manager.ready()
    if start.companions.exposed and admin_file is None:
        address = brokers[0].own_address or address
    relay = start.relay_build
    build = running_child(["compile", "--beside-node"], {}, relay) if relay else nullcontext()
    try:
        async with start.companions.running(address, admin_file, config), build:
            yield
    finally:
        manager.stopping()


@asynccontextmanager
async def _in_background(
    after_start: AfterStart | None,
    broker: Started,
    applied: bool,
    call_in_broker: Callable[[Callable[[Node], Awaitable[None]]], Awaitable[object]],
) -> AsyncIterator[None]:
    async def work(after_start: AfterStart) -> None:
        await call_in_broker(after_start.work)
        after_start.done(broker, applied)

    task = None if after_start is None else asyncio.create_task(work(after_start))
    try:
        yield
    finally:
        if task is not None:
            task.cancel()
            with suppress(asyncio.CancelledError):
                await task
