"""Reports a broker that cannot be reached, within seconds and with the likely cause.

Without this a user would see nothing for minutes, because clients retry that long before a call
fails. The usual cause in containers is a broker that responds at its bootstrap address but
advertises a different one. The client suspects this if it has never reached the advertised address,
although it is connected to the cluster at another address.
"""

from collections.abc import Awaitable, Callable
from typing import Final

from barnabas.client.connection import Connection
from barnabas.client.errors import AuthenticationFailed, CannotConnect
from barnabas.client.metadata import MetadataCache
from barnabas.ports import Ports
from barnabas.telemetry import get_logger

_log = get_logger("barnabas.client")
REFUSED_MS: Final = 2_000
"""How long connecting must fail before it is reported. Until then the broker may be restarting."""
SILENT_MS: Final = 5_000
REPEAT_MS: Final = 60_000
ADVERTISED: Final = "advertises this address"
"""The phrase by which callers recognise an error that is blamed on `advertised.listeners`."""


class Reachability:
    """Watches all attempts to connect to the brokers that are in `metadata`.

    `answering` returns an open connection to the cluster, if there is one.
    """

    def __init__(
        self, ports: Ports, metadata: MetadataCache, answering: Callable[[], Connection | None]
    ) -> None:
        self._ports = ports
        self._metadata = metadata
        self._answering = answering
        self._reached: dict[int, tuple[str, int]] = {}
        """For each broker, the address at which it was last reached."""
        self._report_at_ms: dict[int, int] = {}
        """For each broker that is not reached yet, the earliest time for the next warning."""

    async def watch(self, host: str, port: int, opening: Awaitable[Connection]) -> Connection:
        """Await a connection attempt, and warn if the broker stays unreachable.

        The likely cause is appended to the message of a `CannotConnect`.
        """
        nodes = self._metadata.nodes.items()
        node = next((n for n, each in nodes if (each.host, each.port) == (host, port)), None)
        if node is None:
            return await opening
        self._report_at_ms.setdefault(node, self._ports.clock.monotonic_ms() + REFUSED_MS)
        silence = f"{host}:{port} does not answer"
        timer = self._ports.network.call_later(
            SILENT_MS, lambda: self._report(node, silence + self._cause(node, host, port))
        )
        try:
            connection = await opening
        except AuthenticationFailed:
            self._report_at_ms.pop(node, None)
            raise
        except CannotConnect as error:
            error.args = (f"{error}{self._cause(node, host, port)}",)
            self._report(node, str(error))
            raise
        finally:
            timer.cancel()
        self._report_at_ms.pop(node, None)
        self._reached[node] = host, port
        return connection

    def _cause(self, node: int, host: str, port: int) -> str:
        other = self._answering()
        if other is None or (host, port) in ((other.host, other.port), self._reached.get(node)):
            return ""
        address = f"{other.host}:{other.port}"
        if len(self._metadata.nodes) == 1:
            advice = f"Start it with --advertise {address}, or set its advertised.listeners to that"
        else:
            advice = "If it is running, set its advertised.listeners to what clients can reach"
        return f". Broker {node} {ADVERTISED}, but the cluster answered at {address}. {advice}"

    def _report(self, node: int, problem: str) -> None:
        now_ms = self._ports.clock.monotonic_ms()
        if now_ms >= self._report_at_ms.get(node, now_ms + 1):
            self._report_at_ms[node] = now_ms + REPEAT_MS
            _log.warning("Broker %d cannot be reached, and is tried again: %s", node, problem)
