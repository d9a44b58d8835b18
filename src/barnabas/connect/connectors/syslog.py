"""A source that receives syslog messages over UDP and TCP.

Syslog has no acknowledgements and can't replay messages, so the source has no offsets. Messages
that are not yet in Kafka when the task crashes are lost.
"""

import errno
import selectors
import socket
from datetime import UTC, datetime
from typing import Any, Final

from barnabas.connect.config import Refused, Setting, Unused
from barnabas.connect.connector import Polled, TopicSource
from barnabas.connect.connectors.csv_types import time_zone
from barnabas.connect.connectors.syslog_format import SCHEMA, Framer, parse
from barnabas.connect.errors import ConnectError, RetriableError
from barnabas.connect.records import Batch
from barnabas.connect.schema import Schema
from barnabas.host.net.binding import bind_server

POLL_MESSAGES: Final = 2000
READ_BYTES: Final = 1 << 16
UDP_BUFFER_BYTES: Final = 8 << 20


class SyslogSource(TopicSource):
    """Receives syslog messages over UDP and TCP, and writes one record for each.

    The key is the host name in the message, or else the sender's address. The value has `format`,
    `facility`, `severity`, `timestamp`, `hostname`, `app_name`, `proc_id`, `msg_id`,
    `structured_data`, `message`, `remote_address` and `truncated`. A message in an unknown format
    is kept complete in `message`. Over TCP, messages may be framed by octet counting or by line
    ends.

    A time without a year gets the year that puts it closest to the present. A time more precise
    than microseconds is also kept as text, in the element `__barnabas` of `structured_data`. The
    values of a repeated parameter are joined with commas.
    """

    settings = (
        Setting("topic", doc="The topic to write to."),
        Setting(
            "syslog.listener",
            "list",
            ("UDP", "TCP"),
            "The protocols to listen on.",
            choices=("UDP", "TCP"),
        ),
        Setting(
            "syslog.listen.address",
            default="127.0.0.1",
            doc="The address to listen on. Use 0.0.0.0 for all interfaces.",
        ),
        Setting("syslog.port", "int", 5514, "The port to listen on.", minimum=1, maximum=65535),
        Setting(
            "timezone",
            default="UTC",
            doc="The time zone of timestamps that don't state one.",
            check=time_zone,
        ),
        Setting(
            "max.message.bytes",
            "int",
            1 << 16,
            "Messages longer than this are truncated.",
            minimum=480,
        ),
        Setting(
            "max.connections",
            "int",
            1000,
            "The most TCP connections at a time. Further ones are refused.",
            minimum=1,
        ),
    )
    unused = (
        Unused("syslog.queue.* syslog.write.timeout.ms syslog.reverse.dns.cache.ms confluent.*"),
    )
    refused = (
        Refused(
            "syslog.ssl.*",
            "There is no TLS; let rsyslog receive the messages and pass them on.",
            unless=["false"],
        ),
        Refused("syslog.reverse.dns.remote.ip syslog.include.raw.message", unless=["false"]),
    )

    def start(self) -> None:
        """Open the listening sockets."""
        self._selector = selectors.DefaultSelector()
        self._zone = time_zone(self.config["timezone"])
        self._connections = 0
        host, port = self.config["syslog.listen.address"], self.config["syslog.port"]
        for protocol in dict.fromkeys(self.config["syslog.listener"]):
            try:
                self._listen(protocol, host, port)
            except OSError as error:
                kind = RetriableError if error.errno == errno.EADDRINUSE else ConnectError
                raise kind(
                    f"can't listen on {host}:{port} ({protocol}): {error.strerror}; "
                    "check syslog.listen.address and syslog.port"
                ) from None

    def _listen(self, protocol: str, host: str, port: int) -> None:
        kind = socket.SOCK_DGRAM if protocol == "UDP" else socket.SOCK_STREAM
        family, *_, address = socket.getaddrinfo(host, port, type=kind)[0]
        listener = socket.socket(family, kind)
        self._selector.register(listener, selectors.EVENT_READ, protocol)
        listener.setblocking(False)
        if protocol == "UDP":
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, UDP_BUFFER_BYTES)
            listener.bind(address)
        else:
            bind_server(listener, address)
            listener.listen(1024)

    def poll(self) -> Polled:
        """Return the messages that have arrived. TCP senders wait between polls."""
        received: list[tuple[bytes, bool, str]] = []
        for key, _ in self._selector.select(0.1):
            sock: Any = key.fileobj
            if key.data == "UDP":
                received += self._datagrams(sock)
            elif key.data == "TCP":
                self._accept(sock)
            else:
                received += self._read(sock, *key.data)
        now = datetime.now(UTC)
        values = [
            parse(data, now, self._zone) | {"remote_address": peer, "truncated": truncated}
            for data, truncated, peer in received
        ]
        if not values:
            return None
        return Batch(
            self.config["topic"],
            values,
            keys=[value["hostname"] or value["remote_address"] for value in values],
            value_schema=SCHEMA,
            key_schema=Schema.STRING,
        )

    def _datagrams(self, sock: socket.socket) -> list[tuple[bytes, bool, str]]:
        received, limit = [], self.config["max.message.bytes"]
        for _ in range(POLL_MESSAGES):
            try:
                data, peer = sock.recvfrom(READ_BYTES)
            except BlockingIOError:
                break
            if data.strip():
                received.append((data[:limit], len(data) > limit, peer[0]))
        return received

    def _accept(self, listener: socket.socket) -> None:
        try:
            connection, peer = listener.accept()
        except OSError:
            return
        if self._connections >= self.config["max.connections"]:
            self.context.log.warning("%s was refused: max.connections is reached", peer[0])
            connection.close()
            return
        self._connections += 1
        connection.setblocking(False)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        framer = Framer(self.config["max.message.bytes"])
        self._selector.register(connection, selectors.EVENT_READ, (framer, peer[0]))

    def _read(self, sock: socket.socket, framer: Framer, peer: str) -> list[Any]:
        try:
            data = sock.recv(READ_BYTES)
        except BlockingIOError:
            return []
        except OSError:
            data = b""
        if not data:
            self._connections -= 1
            self._selector.unregister(sock)
            sock.close()
        return [(*message, peer) for message in framer.feed(data)]

    def stop(self) -> None:
        """Close all sockets."""
        sockets: list[Any] = [key.fileobj for key in self._selector.get_map().values()]
        self._selector.close()
        for sock in sockets:
            sock.close()
