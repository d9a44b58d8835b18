"""Silent connections are closed, others are not, and a wait ends when its caller leaves."""

import asyncio
import logging
import socket
import ssl
from contextlib import AsyncExitStack, ExitStack, contextmanager, suppress

import pytest
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response

from barnabas.host.background import LoopThread
from barnabas.host.credentials.certificates import issue, make_authority
from barnabas.web import connections, refusals, server
from barnabas.web.connections import while_connected
from tests.support.logins import basic
from tests.support.waiting import PATIENCE_S, eventually, eventually_async

GET = b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"
POST = b"POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n"
SILENT = {"nothing": b"", "half a head": GET[:20], "half a body": POST % 9 + b"1", "idle": GET}


class Site:
    """A server for ten connections. Its clock moves only in `passes`."""

    def __init__(self):
        self.now_ms, self.looks, self.events = 0, 0, []
        self.finish, self.sockets = asyncio.Event(), ExitStack()

    def clock(self):
        self.looks += 1
        return self.now_ms

    def passes(self, ms):
        """Let the server see its connections before and after that time."""
        for step in (0, ms):
            self.now_ms, wanted = self.now_ms + step, self.looks + 3
            eventually(lambda wanted=wanted: self.looks >= wanted)

    async def app(self, scope, receive, send):
        with suppress(ClientDisconnect):
            async for chunk in Request(scope, receive).stream():
                self.events += [chunk] * bool(chunk)
        if scope["path"] == "/wait":
            self.events.append("waits")
            try:
                async with while_connected():
                    await self.finish.wait()
            except TimeoutError:
                self.events.append("stopped")
        await Response()(scope, receive, send)

    def open(self, data):
        made = self.sockets.enter_context(socket.create_connection(self.address, PATIENCE_S))
        made.sendall(data)
        return made


def status(client):
    """The status of the next response, or None if the server has closed the connection."""
    with suppress(ConnectionResetError):
        return int(client.recv(4096)[9:12] or 0) or None
    return None


@pytest.fixture
def site(monkeypatch):
    made, thread, stack = Site(), LoopThread("site"), AsyncExitStack()
    monkeypatch.setattr(server, "_TICK_S", 0.005)
    monkeypatch.setattr(connections, "monotonic_ms", made.clock)
    service = server.Service("test", connections=10, keep_alive_s=3600)
    with service.bind("127.0.0.1", 0, has_logins=False) as listener:
        made.address = listener.getsockname()
        made.call = thread.loop.call_soon_threadsafe
        thread.call(stack.enter_async_context(service.serving(made.app, listener, None)))
        with made.sockets:
            yield made
        thread.call(stack.aclose())
        thread.stop()


def silent(site, kind, count):
    clients = [site.open(SILENT[kind]) for _ in range(count)]
    if kind == "idle":
        [status(each) for each in clients]
    if kind == "half a body":
        eventually(lambda: len(site.events) >= min(count, 10))
    status(site.open(GET.replace(b"Host", b"Connection: close\r\nHost")))  # It is accepted last.
    return clients


@pytest.mark.parametrize("kind", SILENT)
def test_a_silent_connection_is_closed(site, kind):
    (client,) = silent(site, kind, 1)
    site.passes(connections.SILENT_MS)
    assert status(client) is None


@pytest.mark.parametrize("kind", SILENT)
def test_silent_connections_shut_nobody_out(site, kind, caplog):
    silent(site, kind, 14)
    site.passes(connections.CROWDED_SILENT_MS)
    eventually(lambda: status(site.open(GET)) == 200)
    eventually(lambda: "leaves its connections open" in caplog.text)


def test_the_longest_silence_goes_first(site):
    old = silent(site, "nothing", 5)
    site.passes(1_000)
    new = silent(site, "nothing", 9)
    site.passes(connections.CROWDED_SILENT_MS)
    assert [status(each) for each in old] == [None] * 5
    for each in new:
        each.sendall(GET)
    assert [status(each) for each in new] == [200] * 9


def test_slow_work_a_slow_upload_and_a_reused_connection_go_on(site):
    work, upload, reused = (
        site.open(GET.replace(b"/ ", b"/wait ")),
        *map(site.open, (POST % 4, b"")),
    )
    eventually(lambda: "waits" in site.events)
    for byte in (b"1", b"2", b"3", b"4"):
        site.passes(connections.SILENT_MS - 1)
        upload.sendall(byte)
        reused.sendall(GET)
        assert status(reused) == 200
        eventually(lambda byte=byte: byte in site.events)
    site.call(site.finish.set)
    assert (status(work), status(upload)) == (200, 200)


def test_running_requests_are_limited_and_end_with_their_callers(site, caplog):
    clients = [site.open(GET.replace(b"/ ", b"/wait ")) for _ in range(10)]
    eventually(lambda: site.events == ["waits"] * 10)
    assert status(site.open(GET)) == 503
    assert "busy with 10 requests" in caplog.text
    for each in clients[:3]:
        each.close()
    eventually(lambda: site.events.count("stopped") == 3)
    site.call(site.finish.set)
    assert [status(each) for each in clients[3:]] == [200] * 7


def test_a_request_ends_with_its_caller_although_another_is_pipelined(site):
    client = site.open(GET.replace(b"/ ", b"/wait ") + GET)
    eventually(lambda: site.events == ["waits"])
    client.close()
    eventually(lambda: "stopped" in site.events)


@pytest.mark.parametrize("path", [b"/a/../b", b"/a%2F%2e%2E", b"/a#/b"])
def test_a_path_that_a_proxy_reads_otherwise_is_refused(site, path):
    assert status(site.open(GET.replace(b"/ ", path + b" "))) == 400


def test_a_tls_connection_that_is_closed_twice_does_not_stop_the_watch(tmp_path):
    own = issue(authority := make_authority("test"), "site", ["localhost"])
    (tmp_path / "site.pem").write_text(own.key + own.certificate)
    context = ssl.create_default_context(cadata=authority.certificate)

    async def app(scope, receive, send):
        await Response(headers={"connection": "close"})(scope, receive, send)
        raise KeyError  # uvicorn then closes the connection again.

    def get(client):
        client.connect(listener.getsockname())
        client.sendall(GET)
        return status(client)

    async def main():
        tls = server.Tls(str(tmp_path / "site.pem"))
        running = server.HttpServer(server.Service("test"), app, tls)
        held = running.server_state.connections
        async with running.serving(listener):
            with context.wrap_socket(socket.socket(), server_hostname="localhost") as client:
                assert await asyncio.to_thread(get, client) == 200
                assert held.close_silent() == 0
            await eventually_async(lambda: not held)

    with server.listen("127.0.0.1", 0) as listener:
        asyncio.run(main())


@contextmanager
def lines(caplog):
    caplog.clear()
    with caplog.at_level(logging.WARNING, "barnabas.web"):
        yield (found := [])
    found += caplog.messages


def scope_of(path="/", **headers):
    pairs = [(name.encode(), value.encode()) for name, value in headers.items()]
    return {"method": "POST", "path": path, "headers": pairs, "client": ("10.0.0.1", 1)}


def test_refusals_are_logged_at_a_bounded_rate(caplog, monkeypatch):
    log, now = refusals.RefusalLog(), [0]
    monkeypatch.setattr(refusals, "monotonic_ms", lambda: now[0])
    with lines(caplog) as logged:
        for n in range(500):
            log.note(scope_of(), 404, f"There is no topic t{n}.")
            log.note(scope_of(authorization=basic("shop", f"old-{n}")), 401, "Log in.")
    assert len(logged) == 11
    assert "POST '/' from 10.0.0.1 as 'shop' is refused with 401: Log in." in logged
    now[0] = 60_000
    with lines(caplog) as logged:
        log.note(scope_of(), 404, "Again.")
    assert "490 earlier refusals with 404" in logged[0]


def test_a_logged_refusal_is_one_line_without_secrets(caplog):
    log = refusals.RefusalLog()
    with lines(caplog) as logged:
        log.note(scope_of(accept="text/html"), 401, "A browser now asks for the password.")
        log.note(scope_of("/a\nb", authorization=basic("token", "")), 400, "x\ny\x1b" * 999)
    (line,) = logged
    assert (line.isprintable(), "token" in line, len(line) < 1500) == (True, False, True)
