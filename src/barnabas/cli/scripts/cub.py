"""A replacement for `cub`, a tool in Confluent's images that waits until a service is ready."""

import asyncio
from argparse import Namespace
from collections.abc import Callable
from functools import partial

from barnabas.cli.scripts import connecting
from barnabas.cli.scripts.flags import Parser
from barnabas.client.errors import CannotConnect
from barnabas.host.clock import monotonic_ms
from barnabas.operations import zookeeper_lookup as zookeeper
from barnabas.operations.exits import Failure

_SERVICES = {"sr-ready": ("/config", "compatibilityLevel"), "connect-ready": ("/", "version")}
"""The path that each command requests, and a field of a ready service's response."""


def main(arguments: list[str]) -> int:
    """Run the script."""
    parser = Parser("cub", description="Wait until a service is ready. Timeouts are in seconds.")
    commands = parser.add_subparsers(dest="command", required=True)
    kafka = commands.add_parser("kafka-ready")
    kafka.add_argument("expected_brokers", type=int)
    where = kafka.add_mutually_exclusive_group(required=True)
    where.add_argument("-b", "--bootstrap_broker_list")
    where.add_argument("-z", "--zookeeper_connect")
    kafka.add_argument("-c", "--config")
    kafka.add_argument("-s", "--security-protocol")
    commands.add_parser("zk-ready").add_argument("connect_string")
    for name in _SERVICES:
        service = commands.add_parser(name)
        service.add_argument("host")
        service.add_argument("port", type=int)
    for command in commands.choices.values():
        command.add_argument("timeout", type=int)
    given = parser.parse_args(arguments)
    if given.command == "kafka-ready":
        _await_brokers(given)
    elif given.command == "zk-ready":
        connecting.run(_repeat(partial(_ask_zookeeper, given.connect_string), given.timeout))
    else:
        ask = partial(_ask_service, given.host, given.port, *_SERVICES[given.command])
        connecting.run(_repeat(ask, given.timeout))
    return 0


def _await_brokers(given: Namespace) -> None:
    protocol = [f"security.protocol={given.security_protocol}"] if given.security_protocol else []
    settings = connecting.given_properties(given.config, protocol)
    connecting.with_cluster(
        connecting.Target(given.bootstrap_broker_list, given.zookeeper_connect, settings),
        lambda _: connecting.pause(0),
        timeout_ms=given.timeout * 1000,
        brokers=given.expected_brokers,
    )


async def _repeat(attempt: Callable[[], None], timeout_s: int) -> None:
    deadline = monotonic_ms() + timeout_s * 1000
    while True:
        try:
            return await asyncio.to_thread(attempt)
        except CannotConnect as error:
            if monotonic_ms() >= deadline:
                raise Failure(f"Not ready after {timeout_s} s: {error}") from None
        await connecting.pause(connecting.RETRY_MS)


def _ask_zookeeper(connect: str) -> None:
    with zookeeper.session(connect):
        pass


def _ask_service(host: str, port: int, path: str, field: str) -> None:
    from barnabas.host.net.http import HttpFailed, HttpRequest, exchange

    request, timeout_ms = HttpRequest(False, host, port, "GET", path), 1000 * zookeeper.ATTEMPT_S
    try:
        response = exchange(request, timeout_ms=int(timeout_ms), max_bytes=65_536, is_probe=True)
    except HttpFailed as error:
        raise CannotConnect(f"{host}:{port}: {error.__cause__}") from None
    if response.status != 200 or field.encode() not in response.body:
        raise CannotConnect(f"{host}:{port} answers {response.status} without {field}")
