"""Opening the ports, clock, chance, the frame around main, addresses."""

import asyncio
import builtins
import os
import signal
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from barnabas.host import new_event_loop, open_ports, run
from barnabas.host.files.file_region import HostFileRegion
from barnabas.host.net.network import HostNetwork, _address
from barnabas.ports import Ports, Transport
from tests.sim.streams import Recorder, Tidy


def test_open_ports_gives_a_working_executor_and_disk_and_closes_twice() -> None:
    async def main(_stop: asyncio.Event) -> None:
        ports = open_ports(asyncio.get_running_loop(), threads=2)
        doors: Ports = ports
        assert await doors.executor.run(lambda: doors.disk.exists("/")) is True
        ports.close()
        ports.close()

    run(main)


def test_the_clock_sleeps_and_fires_and_cancels_timers() -> None:
    async def main(_stop: asyncio.Event) -> None:
        clock = open_ports(asyncio.get_running_loop()).clock
        fired: list[str] = []
        clock.call_later(1, lambda: fired.append("yes"))
        clock.call_later(1, lambda: fired.append("no")).cancel()
        before = clock.monotonic_ms()
        await clock.sleep(20)
        assert fired == ["yes"]
        assert clock.monotonic_ms() > before
        assert clock.wall_ms() > 1_700_000_000_000

    run(main)


def test_random_gives_bytes_and_bounded_integers() -> None:
    async def main(_stop: asyncio.Event) -> None:
        random = open_ports(asyncio.get_running_loop()).random
        assert len(random.bytes(16)) == 16
        assert random.bytes(16) != random.bytes(16)
        assert {random.below(3) for _ in range(200)} == {0, 1, 2}
        with pytest.raises(ValueError, match="empty range"):
            random.below(0)

    run(main)


def test_the_first_signal_requests_a_stop_and_the_second_interrupts() -> None:
    async def main(stop: asyncio.Event) -> str:
        assert not stop.is_set()
        os.kill(os.getpid(), signal.SIGTERM)
        await stop.wait()
        return "stopped"

    assert run(main) == "stopped"
    assert signal.getsignal(signal.SIGTERM) == signal.SIG_DFL

    async def stubborn(stop: asyncio.Event) -> None:
        os.kill(os.getpid(), signal.SIGINT)
        await stop.wait()
        os.kill(os.getpid(), signal.SIGINT)
        await asyncio.sleep(10)

    with pytest.raises(KeyboardInterrupt):
        run(stubborn)


def test_plain_asyncio_without_uvloop(monkeypatch: pytest.MonkeyPatch) -> None:
    real = builtins.__import__

    def without(name: str, *args: Any, **options: Any) -> Any:
        if name == "uvloop":
            raise ImportError(name)
        return real(name, *args, **options)

    fast = new_event_loop()
    assert type(fast).__module__.startswith("uvloop")
    fast.close()
    monkeypatch.setattr(builtins, "__import__", without)
    loop = new_event_loop()
    assert isinstance(loop, asyncio.SelectorEventLoop)
    loop.close()


def test_socket_addresses_are_normalized_to_host_and_port() -> None:
    assert _address(None) == ("", 0)
    assert _address(("127.0.0.1", 5)) == ("127.0.0.1", 5)
    assert _address(("::ffff:127.0.0.1", 5, 0, 0)) == ("127.0.0.1", 5)
    assert _address(("fe80::1", 5, 0, 2)) == ("fe80::1", 5)


@pytest.mark.parametrize("factory", [new_event_loop, asyncio.new_event_loop])
@pytest.mark.parametrize("host", ["", "127.0.0.1"])
def test_tcp_nodelay_is_set_on_both_ends(
    host: str, factory: Callable[[], asyncio.AbstractEventLoop]
) -> None:
    """TCP_NODELAY on both ends; neither loop needs to be told."""

    async def main() -> None:
        network = Tidy(HostNetwork(asyncio.get_running_loop()))
        far = Recorder()
        listener = await network.listen(host, 0, far.itself)
        near = Recorder()
        await network.connect("127.0.0.1", listener.address[1], near.itself)
        await far.until(lambda me: "made" in me.calls)
        for end in (near, far):
            transport: Any = end.transport
            sock = transport.write.__self__.get_extra_info("socket")
            assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY) != 0
        await network.close()

    with asyncio.Runner(loop_factory=factory) as runner:
        runner.run(main())


@pytest.mark.parametrize("factory", [new_event_loop, asyncio.new_event_loop])
@pytest.mark.slow
def test_writes_in_the_background_keep_their_order_and_end_with_the_connection(
    factory: Callable[[], asyncio.AbstractEventLoop],
) -> None:
    pieces = [b"first", os.urandom(1 << 20) * 24, b"behind what the kernel did not take"]

    async def main() -> bytes:
        network = Tidy(HostNetwork(asyncio.get_running_loop(), background=True))
        far, near = Recorder(), Recorder()
        listener = await network.listen("127.0.0.1", 0, far.itself)
        try:
            await network.connect("127.0.0.1", listener.address[1], near.itself)
            with patch("os.write", wraps=os.write) as unlocked:
                near.transport.write(pieces[0])
            assert unlocked.called
            near.transport.write(pieces[1])
            await far.until(lambda me: len(me.received) > 1 << 20)  # the kernel has room again
            near.transport.write(pieces[2])
            await far.until(lambda me: len(me.received) == sum(map(len, pieces)))
            near.transport.abort()
            near.transport.write(b"too late")
            await far.until(lambda me: "lost" in me.calls)
        finally:
            await network.close()
        return bytes(far.received)

    with asyncio.Runner(loop_factory=factory) as runner:
        same = runner.run(main()) == b"".join(pieces)
    assert same


def test_the_peer_of_an_abort_with_reset_gets_no_orderly_end() -> None:
    async def main(_stop: asyncio.Event) -> None:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            client = Recorder()
            await HostNetwork(asyncio.get_running_loop()).connect(
                *listener.getsockname(), lambda: client
            )
            with listener.accept()[0] as peer:
                client.transport.abort_with_reset()
                with pytest.raises(ConnectionResetError):
                    await asyncio.to_thread(peer.recv, 1)

    run(main)


def test_nothing_is_written_to_the_descriptor_of_a_cancelled_connect() -> None:
    async def main(_stop: asyncio.Event) -> None:
        network = HostNetwork(asyncio.get_running_loop(), background=True)

        class Cancelling(Recorder):
            def connection_made(self, transport: Transport) -> None:
                super().connection_made(transport)
                connecting.cancel()

        with socket.create_server(("127.0.0.1", 0)) as far:
            near = Cancelling()
            host, port = far.getsockname()
            connecting = asyncio.ensure_future(network.connect(host, port, near.itself))
            await asyncio.wait([connecting])
            assert connecting.cancelled()
            with patch("os.write") as unlocked:
                near.transport.write(b"late")
            assert not unlocked.called

    run(main)


@pytest.mark.parametrize("factory", [new_event_loop, asyncio.new_event_loop])
def test_expect_delays_delivery_until_that_many_bytes_have_arrived(
    factory: Callable[[], asyncio.AbstractEventLoop],
) -> None:
    async def main() -> None:
        network = Tidy(HostNetwork(asyncio.get_running_loop()))
        far = Recorder()
        listener = await network.listen("127.0.0.1", 0, far.itself)
        near = Recorder()
        await network.connect("127.0.0.1", listener.address[1], near.itself)
        near.transport.write(b"a")
        await far.until(lambda me: me.received == b"a")
        far.transport.expect(3)
        for byte in (b"b", b"c"):
            near.transport.write(byte)
            for _ in range(3):  # turns in which the loop would read
                await asyncio.sleep(0)
        early = bytes(far.received)
        near.transport.write(b"d")
        await far.until(lambda me: me.received == b"abcd")
        near.transport.write(b"e")
        near.transport.close()  # the end brings what there is
        await far.until(lambda me: "lost" in me.calls)
        await network.close()
        assert (early, bytes(far.received)) == (b"a", b"abcde")

    with asyncio.Runner(loop_factory=factory) as runner:
        runner.run(main())


@pytest.mark.parametrize("factory", [new_event_loop, asyncio.new_event_loop])
def test_expecting_more_than_the_socket_buffer_still_delivers_data(
    factory: Callable[[], asyncio.AbstractEventLoop],
) -> None:
    async def main() -> None:
        network = Tidy(HostNetwork(asyncio.get_running_loop()))
        far, near = Recorder(), Recorder()
        listener = await network.listen("127.0.0.1", 0, far.itself)
        await network.connect("127.0.0.1", listener.address[1], near.itself)
        await far.until(lambda me: bool(me.calls))
        near.transport.expect(1 << 30)
        far.transport.write(bytes(1 << 20))
        try:
            async with asyncio.timeout(30):
                await near.until(lambda me: bool(me.received))
        finally:  # a loop with open sockets may never end
            await network.close()

    with asyncio.Runner(loop_factory=factory) as runner:
        runner.run(main())


@pytest.mark.parametrize("factory", [new_event_loop, asyncio.new_event_loop])
def test_file_regions_and_other_writes_are_sent_in_order(
    factory: Callable[[], asyncio.AbstractEventLoop], tmp_path: Path
) -> None:
    """More than a socket takes at once: the rest follows, and what is written behind it."""
    data = os.urandom(9 << 20)
    path = tmp_path / "file"
    path.write_bytes(b"before" + data + b"after")

    def span(size: int) -> HostFileRegion:
        with path.open("rb") as file:
            return HostFileRegion(file.fileno(), size, 6)

    async def main() -> None:
        network = Tidy(HostNetwork(asyncio.get_running_loop()))
        far = Recorder(buffer_size=1 << 20)
        listener = await network.listen("127.0.0.1", 0, far.itself)
        near = Recorder()
        await network.connect("127.0.0.1", listener.address[1], near.itself)
        near.transport.write(b"one")
        near.transport.sendfile(span(len(data)))
        near.transport.sendfile(span(3))
        near.transport.write(b"two")
        expected = b"one" + data + data[:3] + b"two"
        await far.until(lambda me: len(me.received) >= len(expected))
        assert far.received == expected
        near.transport.sendfile(span(len(data) + 6))  # one byte more than the file has
        await near.until(lambda me: "lost" in me.calls)
        near.transport.sendfile(span(3))
        await network.close()

    with asyncio.Runner(loop_factory=factory) as runner:
        runner.run(main())


@pytest.mark.parametrize("factory", [new_event_loop, asyncio.new_event_loop])
def test_a_file_region_does_not_overtake_buffered_writes(
    factory: Callable[[], asyncio.AbstractEventLoop], tmp_path: Path
) -> None:
    """The transport holds older bytes, though the socket has room again."""
    path = tmp_path / "file"
    path.write_bytes(b"file")
    waits = os.urandom(1 << 20) * 16

    def rest(far: socket.socket) -> bytes:
        with far.makefile("rb") as stream:
            return stream.read()

    async def main() -> None:
        loop = asyncio.get_running_loop()
        network = Tidy(HostNetwork(loop))
        with socket.create_server(("127.0.0.1", 0)) as server:
            near = Recorder()
            await network.connect("127.0.0.1", server.getsockname()[1], near.itself)
            far, _ = server.accept()
        with far, path.open("rb") as file:
            near.transport.write(waits)
            await asyncio.sleep(0)
            assert near.transport.get_write_buffer_size() > 0
            received = b"".join(far.recv(1 << 20) for _ in range(4))
            near.transport.sendfile(HostFileRegion(file.fileno(), 4, 0))
            near.transport.close()
            received += await loop.run_in_executor(None, rest, far)
        assert received == waits + b"file"
        await network.close()

    with asyncio.Runner(loop_factory=factory) as runner:
        runner.run(main())


def test_ipv6_and_dual_stack_listeners_accept_connections() -> None:
    async def main(_stop: asyncio.Event) -> None:
        network = Tidy(HostNetwork(asyncio.get_running_loop()))
        asked = [
            ("::1", "::1"),
            *((host, to) for host in ("", "::") for to in ("::1", "127.0.0.1")),
        ]
        for host, dialled in asked:
            far = Recorder()
            listener = await network.listen(host, 0, far.itself)
            near = Recorder()
            await network.connect(dialled, listener.address[1], near.itself)
            await far.until(lambda me: "made" in me.calls)
            assert near.transport.peer == (dialled, listener.address[1])
            assert far.transport.peer == near.transport.local
        await network.close()

    run(main)


def test_listening_on_a_host_name_prefers_ipv4() -> None:
    async def main(_stop: asyncio.Event) -> None:
        network = HostNetwork(asyncio.get_running_loop())
        listener = await network.listen("localhost", 0, Recorder)
        assert listener.address[0] == "127.0.0.1"
        listener.close()

    run(main)


@pytest.mark.parametrize("make_loop", [new_event_loop, asyncio.new_event_loop])
@pytest.mark.parametrize("host", ["a..b", "x" * 64 + ".org"])
def test_an_invalid_host_name_raises_gaierror(
    make_loop: Callable[[], asyncio.AbstractEventLoop], host: str
) -> None:
    async def main() -> None:
        network = HostNetwork(asyncio.get_running_loop())
        with pytest.raises(socket.gaierror):
            await network.listen(host, 0, Recorder)
        with pytest.raises(socket.gaierror):
            await network.connect(host, 1, Recorder)

    with asyncio.Runner(loop_factory=make_loop) as runner:
        runner.run(main())


def test_python_adds_no_frame_per_read_or_write() -> None:
    async def main(_stop: asyncio.Event) -> None:
        network = Tidy(HostNetwork(asyncio.get_running_loop()))
        listener = await network.listen("127.0.0.1", 0, Recorder)
        near = Recorder()
        await network.connect("127.0.0.1", listener.address[1], near.itself)
        bound: Any = near.transport.write
        adapter: Any = bound.__self__.get_protocol()
        assert "Transport" in type(bound.__self__).__name__
        assert adapter.get_buffer == near.get_buffer
        assert adapter.buffer_updated == near.buffer_updated
        await network.close()

    run(main)
