"""Connections over a fake transport and a fake clock."""

import struct
from collections.abc import Callable, Sequence

from barnabas.ports import Buffer, Span
from barnabas.server.authorization.principal import ANONYMOUS
from barnabas.server.config.broker import BrokerConfig, default_properties
from barnabas.server.datapath.network.connection import Connection
from barnabas.server.datapath.network.memory_budget import budgets
from barnabas.server.datapath.network.request import ApiRoute, Payload, Request
from barnabas.server.datapath.network.request_times import RequestRecorder
from barnabas.server.network.connection_limits import ConnectionLimits
from barnabas.server.network.listener import ListenerContext
from barnabas.server.requests.quotas import Quotas
from barnabas.server.scheduling.scheduler import CLIENT, Scheduler

PRODUCE, FETCH, METADATA, COMMIT, JOIN, HEARTBEAT = 0, 1, 3, 8, 11, 12
MAX_REQUEST = 1 << 20


class FakeTransport:
    def __init__(self) -> None:
        self.peer = ("10.0.0.1", 1234)
        self.local = ("10.0.0.2", 9092)
        self.sent = bytearray()
        self.closed = False
        self.reading = True
        self.expected = [1]

    def write(self, data: Buffer) -> None:
        self.sent += data

    def write_views(self, buffers: Sequence[Buffer]) -> None:
        """See `ports.Transport.write_views`."""
        self.writelines([b"".join(buffers)])

    def writelines(self, buffers: Sequence[Buffer]) -> None:
        for data in buffers:
            self.sent += data

    def sendfile(self, span: Span) -> None:
        self.sent += span.read(0)

    def pause_reading(self) -> None:
        self.reading = False

    def resume_reading(self) -> None:
        self.reading = True

    def close(self) -> None:
        self.closed = True

    def abort(self) -> None:
        self.closed = True

    def get_write_buffer_size(self) -> int:
        return 0

    def expect(self, n: int) -> None:
        self.expected.append(n)

    def unacknowledged(self) -> int:
        return 0


class FakeTimer:
    def __init__(self) -> None:
        self.cancelled = False

    def cancel(self) -> None:
        self.cancelled = True


class FakeClock:
    """`ports.Clock` that moves when told to."""

    def __init__(self) -> None:
        self.time_ns = 0
        self.timers: list[tuple[int, FakeTimer, Callable[[], None]]] = []

    def wall_ms(self) -> int:
        return self.monotonic_ms()

    def monotonic_ms(self) -> int:
        return self.time_ns // 1_000_000

    def monotonic_ns(self) -> int:
        return self.time_ns

    def call_later(self, delay_ms: int, callback: Callable[[], None]) -> FakeTimer:
        timer = FakeTimer()
        self.timers.append((self.time_ns + delay_ms * 1_000_000, timer, callback))
        return timer

    async def sleep(self, delay_ms: int) -> None:
        raise NotImplementedError

    def advance(self, ms: int) -> None:
        """Let time pass, and call what is due on the way."""
        end_ns = self.time_ns + ms * 1_000_000
        while due := min((t for t in self.timers if t[0] <= end_ns), default=None, key=_when):
            self.timers.remove(due)
            self.time_ns = max(self.time_ns, due[0])
            if not due[1].cancelled:
                due[2]()
        self.time_ns = end_ns


def _when(timer: tuple[int, FakeTimer, Callable[[], None]]) -> int:
    return timer[0]


class Server:
    """A listener whose handlers do what the test says."""

    def __init__(self, settings: dict[str, str] | None = None) -> None:
        self.parked: list[Request] = []
        self.seen: list[tuple[int, int, bytes]] = []
        self.later: list[Callable[[], None]] = []
        self.answer_at_once = True
        self.exclusive: bool | None = None
        self.clock = FakeClock()
        self.recorder = RequestRecorder(self.clock.monotonic_ns, -1)
        self.budgets = budgets(-1)
        self.memory = self.budgets[CLIENT]
        self.config = BrokerConfig.from_properties(default_properties("/d") | (settings or {}))
        self.quotas = Quotas(self.config, self.clock)
        table = {
            (key, version): ApiRoute(self.handle, version >= 9, self.recorder.of(key))
            for key in (PRODUCE, METADATA, COMMIT, JOIN, HEARTBEAT)
            for version in (5, 9)
        }
        self.context = ListenerContext(
            "PLAINTEXT",
            table,
            ApiRoute(self.handle, False, self.recorder.of(METADATA)),
            controller=False,
            principal=ANONYMOUS,
            max_request_bytes=MAX_REQUEST,
            budgets=self.budgets,
            may_act_as_node=lambda _: True,
            limits=ConnectionLimits(lambda: self.config),
            scheduler=Scheduler(self.clock, self.later.append),
            recorder=self.recorder,
            clock=self.clock,
            quotas=self.quotas,
        )
        self.context.serve()
        self.connection, self.transport = self.connect()

    def connect(self) -> tuple[Connection, FakeTransport]:
        connection = Connection(self.context)
        transport = FakeTransport()
        connection.connection_made(transport)
        return connection, transport

    def handle(self, request: Request) -> Payload | None:
        self.seen.append(
            (request.api_key, request.correlation_id, bytes(request.view[request.body :]))
        )
        if self.exclusive is not None:
            request.exclusive = self.exclusive
        if self.answer_at_once:
            return struct.pack(">i", request.correlation_id)
        self.parked.append(request)
        return None

    def feed(self, data: bytes, chunk: int | None = None) -> None:
        """Deliver bytes until the connection is closed, as a real transport does."""
        pos = 0
        while pos < len(data) and not self.connection.closed:
            view = self.connection.get_buffer(65536)
            n = min(len(view), len(data) - pos, chunk or len(data))
            view[:n] = data[pos : pos + n]
            self.connection.buffer_updated(n)
            pos += n

    def settle(self) -> None:
        while self.later:
            self.later.pop(0)()

    def turn(self) -> int:
        """One turn of the loop; how many requests began in it."""
        before = len(self.seen)
        due, self.later[:] = self.later[:], []
        for callback in due:
            callback()
        return len(self.seen) - before

    def reading(self) -> bool:
        return self.transport.reading

    def closed(self) -> bool:
        return self.transport.closed

    def answers(self) -> list[int]:
        self.settle()
        sent, found = bytes(self.transport.sent), []
        for pos in range(0, len(sent), 8):
            size, correlation_id = struct.unpack_from(">ii", sent, pos)
            assert size == 4
            found.append(correlation_id)
        return found


def frame(key: int, correlation_id: int, body: bytes = b"", version: int = 5) -> bytes:
    header = struct.pack(">hhih", key, version, correlation_id, 3) + b"abc"
    if version >= 9:
        header += b"\0"
    return struct.pack(">i", len(header) + len(body)) + header + body


def end_of_stream(server: Server) -> None:
    """The client closes: the transport says so, closes itself, and is lost."""
    server.connection.eof_received()
    server.connection.connection_lost(None)


def reset(server: Server) -> None:
    server.connection.connection_lost(ConnectionResetError())
