"""Which address each entry point dials, and as whom, when several sources name a cluster.

Each source has its own user, and its own port in front of one broker that refuses them all.
BARNABAS_CLIENT_CONFIG is always set, so nothing dials the default address.
"""

import os
import re
import runpy
import select
import socket
import threading
from contextlib import ExitStack, suppress
from itertools import combinations
from pathlib import Path
from socketserver import BaseRequestHandler, ThreadingTCPServer
from unittest.mock import patch

from barnabas import AdminError, CannotConnect
from barnabas.cli.main import run
from barnabas.sql import Session
from barnabas.streams import StreamsError
from barnabas.sync import Admin, Consumer, EventStore, Producer, ShareConsumer
from barnabas.testing import Broker

SOURCES = ("-b", "-X", "--command-config", "own", "COMMAND_CONFIG", "BOOTSTRAP")
NODE = {
    "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "sasl.enabled.mechanisms": "PLAIN",
    "listener.name.plaintext.plain.sasl.jaas.config": 'PlainLoginModule required user_a="b";',
    "connection.failed.authentication.delay.ms": 0,
}
PROGRAM = """
from barnabas import load_properties
from barnabas.streams import KafkaStreams, StreamsBuilder
builder = StreamsBuilder()
builder.stream("in").to("out")
app = KafkaStreams(builder.build(), load_properties("own"), application_id="a")
"""
CLIENTS = {
    "Admin": lambda own: Admin(own),
    "Producer": lambda own: Producer(own),
    "Consumer": lambda own: Consumer("t", own),
    "ShareConsumer": lambda own: ShareConsumer("t", own, group_id="g"),
    "EventStore": lambda own: EventStore("t", own),
    "Session": lambda own: Session(own),
    "python app.py": lambda _: runpy.run_path("app.py")["app"].check(),
}
COMMANDS = {
    "topics": ["topics", "list"],
    "streams": ["streams", "check", "app.py"],
    "connect": ["connect", "run", "--no-rest", "--config", "own", "sink.properties"],
}


def _port(stack, source, broker, dialled):
    """Forward a port to the broker. `dialled` gets the source, and the user of each login."""

    class Forward(BaseRequestHandler):
        def handle(self):
            dialled.add(source)
            with socket.create_connection(broker) as node, suppress(OSError):
                peers = {node: self.request, self.request: node}
                while data := (ready := select.select(peers, (), ())[0][0]).recv(65536):
                    users = re.findall(rb"\0(\S+?)\0secret", data[-40:])
                    dialled.update(f"as {user.split(b'\0')[-1].decode()}" for user in users)
                    peers[ready].sendall(data)

    server = stack.enter_context(ThreadingTCPServer(("127.0.0.1", 0), Forward))
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
    stack.callback(server.shutdown)
    return f"127.0.0.1:{server.server_address[1]}"


def _settings(source, address):
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
    return {
        "bootstrap.servers": address,
        **login,
        "sasl.username": source,
        "sasl.password": "secret",
    }


def _write(name, settings):
    Path(name).write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return name


def sources_of_addresses(seen):
    Path("app.py").write_text(PROGRAM)
    _write("sink.properties", {"name": "s", "connector.class": "FileStreamSink", "topics": "t"})
    dialled = set()
    with Broker(NODE) as broker, ExitStack() as stack:
        node = "127.0.0.1", int(broker.bootstrap_servers.rpartition(":")[2])
        at = {each: _port(stack, each, node, dialled) for each in (*SOURCES, "CLIENT_CONFIG")}
        of = {source: _settings(source, address) for source, address in at.items()}
        variables = {
            "COMMAND_CONFIG": _write("variable", of["COMMAND_CONFIG"]),
            "BOOTSTRAP": at["BOOTSTRAP"],
            "CLIENT_CONFIG": _write("file", of["CLIENT_CONFIG"]),
        }
        options = {
            "-b": ["-b", at["-b"]],
            "-X": [f"-X{name}={value}" for name, value in of["-X"].items()],
            "--command-config": ["--command-config", _write("option", of["--command-config"])],
        }
        for given in (each for size in range(3) for each in combinations(SOURCES, size)):
            own = of["own"] if "own" in given else {}
            _write("own", own or {"client.id": "own"})
            words = [word for each in given for word in options.get(each, ())]
            names = variables.keys() & {*given, "CLIENT_CONFIG"}
            with patch.dict(os.environ, {f"BARNABAS_{each}": variables[each] for each in names}):
                for name in (*COMMANDS, *(() if words else CLIENTS)):
                    dialled.clear()
                    if name in COMMANDS:
                        run([*COMMANDS[name], *words])
                    else:
                        with suppress(CannotConnect, AdminError, StreamsError):
                            CLIENTS[name](own).close()
                    seen.result(f"{name} with {', '.join(given) or 'the file'}", sorted(dialled))
