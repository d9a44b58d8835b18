"""Connects the scripts to a cluster, and waits until the cluster is up.

Java's clients keep trying to connect, and init services rely on that: their first command often
serves only to block until the broker responds. Barnabas's clients fail immediately, so the scripts
add the wait.
"""

import asyncio
import logging
import os
import re
import signal
import socket
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from typing import TYPE_CHECKING, Any, Final, TypeVar

import click

from barnabas.cli.common.client_settings import Role, client_settings
from barnabas.cli.common.options import BOOTSTRAP_SERVERS, given_settings
from barnabas.cli.scripts.flags import Finished, Flags
from barnabas.cli.scripts.output import warn
from barnabas.client.admin.settings import admin_settings
from barnabas.client.cluster import Cluster
from barnabas.client.config import ClientConfig
from barnabas.client.errors import (
    AuthenticationFailed,
    CannotConnect,
    ClientError,
    RequestTimedOut,
    error_code,
)
from barnabas.host import new_event_loop, open_ports
from barnabas.host.clock import HostClock, monotonic_ms
from barnabas.host.loop import STOP_SIGNALS
from barnabas.operations.addresses import parse_bootstrap
from barnabas.operations.exits import Exit, Failure
from barnabas.operations.properties_file import load_properties, read_text
from barnabas.security.errors import SecurityConfigError
from barnabas.security.jaas_file import parse_jaas_file
from barnabas.security.layers import merged
from barnabas.security.target import ADDRESS, Layer, Rank, resolve
from barnabas.wire.errors import KafkaError
from barnabas.wire.messages.describe_cluster_request import DescribeClusterRequest
from barnabas.wire.messages.describe_cluster_response import DescribeClusterResponse

if TYPE_CHECKING:
    from barnabas.client.admin.api import Admin

T = TypeVar("T")
API_TIMEOUT: Final = "default.api.timeout.ms"
RETRY_MS: Final = 200
WARN_EVERY_MS: Final = 5_000
SAME_SIGNAL_MS: Final = 1_000
"""A second signal within this time is ignored. A later one kills the script.

The `timeout` command sends its signal twice, to the process and to its process group.
"""
_CONTROLLERS: Final = 2
_JAAS_FILE: Final = r"""-Djava\.security\.auth\.login\.config=+["']?([^\s"']+)"""


class Target:
    """The cluster that a command line names (by brokers or ZooKeeper), with client settings."""

    def __init__(
        self, brokers: str | None, zookeeper: str | None, given: Mapping[str, str]
    ) -> None:
        self.brokers = brokers and _with_hosts(brokers)
        self.zookeeper = zookeeper and _with_hosts(zookeeper)
        self.given = _with_login(given)
        self.round_robin = _translate_classes(self.given)
        """Whether the settings named Java's RoundRobinPartitioner, which the scripts imitate."""

    def settings(
        self, role: Role, defaults: Mapping[str, object], options: Mapping[str, object]
    ) -> dict[str, object]:
        """Return the settings for a client of the kind `role`.

        The user's settings (`self.given`) override `defaults`, and `options` override both.
        """
        with click.Context(click.Command(None)):
            given_settings().file.update(self.given)
            defaults = {API_TIMEOUT: 60_000, **defaults}
            # As in Kafka, no variable names a script's cluster.
            flag = Layer(Rank.OPTION, "the command line", {ADDRESS: self.brokers or "localhost"})
            return client_settings(resolve([flag]).settings[ADDRESS], role, defaults, options)


def target(
    flags: Flags,
    files: str = "command-config",
    properties: str = "",
    old_brokers: str = "broker-list",
) -> Target:
    """Return the `Target` that a command line names.

    `files` names the flags that give a file of settings, and `properties` those that give
    NAME=VALUE. `old_brokers` is the earlier name of --bootstrap-server.
    """
    given = given_properties(flags.get(files), flags.all(properties))
    brokers = flags.get("bootstrap-server") or flags.get(old_brokers)
    zookeeper = None if brokers else flags.get("zookeeper")
    if not brokers and not zookeeper and properties:
        brokers = given.get(BOOTSTRAP_SERVERS)
    if not brokers and not zookeeper:
        flags.refuse("--bootstrap-server must be specified")
    return Target(brokers, zookeeper, given)


def given_properties(path: str | None, pairs: Iterable[str]) -> dict[str, str]:
    """Return the properties of a file, overridden by `NAME=VALUE` arguments."""
    file = {} if path is None else load_properties(path, Exit.USAGE)
    return merged(file, {name: value for name, _, value in (p.partition("=") for p in pairs)})


def _translate_classes(settings: dict[str, str]) -> bool:
    """Replace the names of Kafka's own classes. Returns whether RoundRobinPartitioner was one."""
    if assignors := settings.get("partition.assignment.strategy"):
        settings["partition.assignment.strategy"] = re.sub(
            r"org\.apache\.kafka\.clients\.consumer\.(\w+)Assignor",
            lambda found: found[1].lower().replace("cooperative", "cooperative-"),
            assignors,
        )
    name = settings.get("partitioner.class", "").removeprefix("org.apache.kafka.clients.producer.")
    if name in (
        "RoundRobinPartitioner",
        "UniformStickyPartitioner",
        "internals.DefaultPartitioner",
    ):
        del settings["partitioner.class"]
    if name == "UniformStickyPartitioner":
        settings["partitioner.ignore.keys"] = "true"
    return name == "RoundRobinPartitioner"


def _with_hosts(addresses: str) -> str:
    """Add `localhost` to addresses without a host, such as `:9092`, which Java reads that way."""
    return re.sub(r"(^|,|//)(?=:[0-9])", r"\1localhost", addresses)


def _with_login(given: Mapping[str, str]) -> dict[str, str]:
    """Add the login from the JAAS file that KAFKA_OPTS names, if the settings need one."""
    settings = {name: value.strip() for name, value in given.items()}
    needed = settings.get("security.protocol", "").upper().startswith("SASL")
    named = re.search(_JAAS_FILE, os.environ.get("KAFKA_OPTS", ""))
    if needed and named and not {"sasl.jaas.config", "sasl.username"} & settings.keys():
        try:
            entries = parse_jaas_file(read_text(named[1])).get("KafkaClient")
        except SecurityConfigError as error:
            raise Failure(f"{named[1]}, which KAFKA_OPTS names: {error}") from None
        if not entries:
            raise Failure(f"{named[1]}, which KAFKA_OPTS names, has no section KafkaClient.")
        settings["sasl.jaas.config"] = entries[0]
    return settings


async def when_up(
    where: Target,
    settings: Mapping[str, object],
    connect: Callable[[Mapping[str, object]], Awaitable[T]],
    timeout_ms: float,
) -> T:
    """Call `connect` with the settings until it succeeds. Raises `RequestTimedOut`.

    As in Java, a refused login or an unresolvable host name ends the wait immediately.
    """
    reason, warned = "no response", None
    try:
        async with asyncio.timeout(timeout_ms / 1000):
            while True:
                try:
                    return await connect({**settings, BOOTSTRAP_SERVERS: await _brokers(where)})
                except AuthenticationFailed:
                    raise
                except ClientError as error:
                    reason = str(error)
                if warned is None and where.brokers:
                    await _check_names(where.brokers)
                if warned is None or monotonic_ms() - warned >= WARN_EVERY_MS:
                    warned = monotonic_ms()
                    warn(f"WARN Broker may not be available, trying again: {reason}")
                await pause(RETRY_MS)
    except TimeoutError:
        raise RequestTimedOut(f"Timed out waiting for a node assignment: {reason}") from None


async def pause(ms: int) -> None:
    """Sleep for `ms`, letting other tasks run."""
    await HostClock(asyncio.get_running_loop()).sleep(ms)


async def _brokers(where: Target) -> str:
    if where.zookeeper is None:
        return where.brokers or ""
    from barnabas.operations.zookeeper_lookup import registered_brokers

    protocol = where.given.get("security.protocol", "PLAINTEXT").upper()
    return await asyncio.to_thread(registered_brokers, where.zookeeper, protocol)


async def _check_names(brokers: str) -> None:
    for host, port in parse_bootstrap(brokers):
        try:
            await asyncio.get_running_loop().getaddrinfo(host, port)
        except socket.gaierror, UnicodeError:
            continue
        return
    raise Failure(f"No resolvable bootstrap urls given in bootstrap.servers: {brokers}")


def with_cluster(
    where: Target,
    work: Callable[[Cluster], Awaitable[T]],
    *,
    timeout_ms: int | None = None,
    brokers: int = 1,
    wait: bool = True,
    controller: bool = False,
    config: ClientConfig | None = None,
) -> T:
    """Run `work` once the cluster is up and has at least `brokers` brokers.

    If `wait` is false, only one attempt is made to connect. With `controller`, `where` names
    controllers, and `work` gets a connection to the active one. `config` replaces an admin's.
    """
    options = {} if timeout_ms is None else {API_TIMEOUT: timeout_ms}
    settings = where.settings("admin", {"client.id": "adminclient-1"}, options)
    config = config or admin_settings(settings, {}).client

    async def body() -> T:
        ports = open_ports(asyncio.get_running_loop())

        async def connect(settings: Mapping[str, object]) -> Cluster:
            cluster = Cluster(ports, parse_bootstrap(str(settings[BOOTSTRAP_SERVERS])), config)
            if controller:
                async with cluster:
                    return await _active_controller(cluster)
            try:
                await cluster.refresh()
                if (found := len(cluster.metadata.nodes)) < brokers:
                    raise CannotConnect(f"Expected {brokers} brokers but found only {found}")
            except BaseException:
                await cluster.close()
                raise
            return cluster

        try:
            limit = config.api_timeout_ms
            async with await (
                when_up(where, settings, connect, limit) if wait else connect(settings)
            ) as cluster:
                return await work(cluster)
        finally:
            ports.close()

    return run(body())


async def describe_controllers(cluster: Cluster) -> DescribeClusterResponse:
    """Ask a controller for the cluster's id and controllers. It does not serve Metadata."""
    request = DescribeClusterRequest(endpoint_type=_CONTROLLERS)
    response = await (await cluster.any_connection()).request(request, DescribeClusterResponse)
    if response.error_code:
        raise KafkaError(error_code(response.error_code), response.error_message)
    return response


async def _active_controller(seed: Cluster) -> Cluster:
    found = await describe_controllers(seed)
    for each in found.brokers:
        if each.broker_id == found.controller_id:
            return await Cluster(seed.ports, [(each.host, each.port)], seed.config).__aenter__()
    raise CannotConnect("no controller is active")


def with_admin(
    where: Target, work: Callable[[Admin], Awaitable[T]], timeout_ms: int | None = None
) -> T:
    """Like `with_cluster`, but `work` gets an `Admin`."""
    from barnabas.client.admin.api import Admin

    return with_cluster(where, lambda cluster: work(Admin.over(cluster)), timeout_ms=timeout_ms)


def run(work: Coroutine[Any, Any, T]) -> T:
    """Run `work` on a new event loop.

    Ctrl-C and SIGTERM cancel it. The exit code is then 128 plus the signal's number, as with a JVM.
    """
    received: list[tuple[int, int]] = []
    stops = [n for n in STOP_SIGNALS if signal.getsignal(n) != signal.SIG_IGN]
    logging.basicConfig(format="%(levelname)s %(message)s")
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        loop = runner.get_loop()
        task = loop.create_task(work)

        def stop(number: int, _frame: object) -> None:
            if not received:
                received.append((number, monotonic_ms()))
                loop.call_soon_threadsafe(task.cancel)
            elif monotonic_ms() - received[0][1] > SAME_SIGNAL_MS:
                # A later signal means that the clean-up hangs, so let the signal kill the process.
                signal.signal(number, signal.SIG_DFL)
                signal.raise_signal(number)

        before = {number: signal.signal(number, stop) for number in stops}
        try:
            return loop.run_until_complete(task)
        except asyncio.CancelledError:
            raise Finished(128 + received[0][0]) from None
        finally:
            for number, handler in before.items():
                signal.signal(number, handler)
