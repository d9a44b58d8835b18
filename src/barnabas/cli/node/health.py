"""`barnabas health`: calls a node's HTTP health checks, for container engines and scripts."""

import asyncio
import ssl
from collections.abc import Callable
from functools import partial
from http import HTTPStatus
from typing import NamedTuple

import click

from barnabas.cli.common.options import examples
from barnabas.host.clock import HostClock
from barnabas.host.net.http import HttpFailed, HttpRequest, HttpResponse, exchange
from barnabas.operations.addresses import parse_address
from barnabas.operations.exits import Exit, Failure

DEFAULT = "localhost:9404"
TIMEOUT_S = 5
BODY_BYTES = 64 * 1024
POLL_MS = 500


class _Probe(NamedTuple):
    path: str
    state: str


_READY = _Probe("/readyz", "ready")
_LIVE = _Probe("/livez", "alive")
_IN_SYNC = _Probe("/in-sync", "in sync")
_CAN_STOP = _Probe("/can-stop", "safe to stop")


@click.command(
    "health",
    epilog=examples(
        "barnabas health",
        "barnabas health --address 127.0.0.1:9404 --live",
        "barnabas health --can-stop --wait 600 && systemctl restart barnabas",
        "barnabas health --in-sync --wait 600",
    ),
)
@click.option(
    "--address",
    default=DEFAULT,
    show_default=True,
    metavar="HOST:PORT",
    help="The address of the node's metrics listener (its --metrics-port).",
)
@click.option("--live", is_flag=True, help="Check that the node is alive, instead of ready.")
@click.option(
    "--in-sync", is_flag=True, help="Check that the node is ready and its replicas are in sync."
)
@click.option(
    "--can-stop",
    is_flag=True,
    help="Check that the node is safe to stop: its partitions and the quorum can spare it. "
    "A cost that waiting cannot avoid, as with one replica, is printed as WARN and passes.",
)
@click.option(
    "--wait",
    type=click.IntRange(0),
    default=0,
    metavar="SECONDS",
    help="Repeat the check for up to this long, until it passes.",
)
@click.option(
    "--ca-file",
    type=click.Path(exists=True, dir_okay=False),
    envvar="BARNABAS_HEALTH_CA_FILE",
    show_envvar=True,
    help="Use TLS, and trust this CA. Needed for a node with barnabas.metrics.tls=true.",
)
def command(
    address: str, live: bool, in_sync: bool, can_stop: bool, wait: int, ca_file: str | None
) -> None:
    """Ask a node whether it is ready (or alive, in sync, safe to stop) and print its response.

    The node must have been started with --metrics-port. The exit code is 0 if the check passes, 1
    if it fails, and 3 if the node does not respond. With --can-stop, --wait ends immediately if the
    port refuses connections.
    """
    asked = [each for each, on in ((_LIVE, live), (_IN_SYNC, in_sync), (_CAN_STOP, can_stop)) if on]
    if len(asked) > 1:
        raise Failure("Give only one of --live, --in-sync and --can-stop.", Exit.USAGE)
    probe = asked[0] if asked else _READY
    host, port = parse_address(address)
    ask = partial(
        exchange,
        HttpRequest(ca_file is not None, host, port, "GET", probe.path),
        timeout_ms=1000 * TIMEOUT_S,
        max_bytes=BODY_BYTES,
        context=None if ca_file is None else _trusting(ca_file),
        is_probe=True,
    )
    try:
        response = asyncio.run(_poll(ask, probe, wait))
    except HttpFailed as error:
        raise Failure(
            f"No metrics port answers at {address}: {error.__cause__}.",
            Exit.CANNOT_CONNECT,
            "A node has one only if it was started with --metrics-port. Give that address with "
            "--address; with TLS, add --ca-file. `barnabas doctor` checks a node without one.",
        ) from None
    if response.status == HTTPStatus.NOT_FOUND:
        raise Failure(f"{address} has no page {probe.path}, so it is not a node's metrics port.")
    click.echo(response.body.decode("utf-8", "replace").rstrip("\n"))
    if response.status != HTTPStatus.OK:
        raise Failure(f"The node is not {probe.state}.")


def _trusting(ca_file: str) -> ssl.SSLContext:
    from barnabas.host.credentials.keystores import client_context
    from barnabas.security.errors import SecurityConfigError
    from barnabas.security.settings import TlsSettings

    try:
        return client_context(TlsSettings(truststore_location=ca_file))
    except SecurityConfigError as error:
        raise Failure(str(error), Exit.USAGE) from None


async def _poll(ask: Callable[[], HttpResponse], probe: _Probe, wait_s: int) -> HttpResponse:
    """Repeat the probe for up to `wait_s` while the node responds with 503 or cannot be reached.

    Returns the last response, or raises the last connection error.
    """
    clock = HostClock(asyncio.get_running_loop())
    deadline_ms = clock.monotonic_ms() + 1000 * wait_s
    while True:
        is_last = clock.monotonic_ms() >= deadline_ms
        try:
            if (response := ask()).status != HTTPStatus.SERVICE_UNAVAILABLE or is_last:
                return response
        except HttpFailed as error:
            is_refused = isinstance(error.__cause__, ConnectionRefusedError)
            if is_last or (probe is _CAN_STOP and is_refused):
                raise
        await clock.sleep(POLL_MS)
