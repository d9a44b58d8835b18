"""A node under the limits of its system."""

from __future__ import annotations

import socket
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.node import Node, Shell
from tests.support.waiting import PATIENCE_S, eventually

pytestmark = [pytest.mark.processes, pytest.mark.slow]


def test_connections_do_not_take_the_files_of_the_logs(tmp_path: Path) -> None:
    """However many clients come: a log that cannot open its file fails, and the node with it."""
    node = Node(tmp_path / "data", open_files=160)
    shell = Shell(node.address)
    host, port = node.address.rsplit(":", 1)
    shell("topics", "create", "t")
    with ExitStack() as stack:
        clients = []
        for _ in range(400):
            client = stack.enter_context(socket.create_connection((host, int(port)), PATIENCE_S))
            client.settimeout(PATIENCE_S)
            clients.append(client)
        refused = 0
        for client in clients[40:]:
            refused += client.recv(1) == b""
        assert refused == 360
        # Those that were let in are served, and what they ask for needs files.
        name = b"made-by-metadata"
        body = b"\0\3\0\4\0\0\0\1\xff\xff" + b"\0\0\0\1" + b"\0\x10" + name + b"\1"
        clients[0].sendall(len(body).to_bytes(4, "big") + body)
        assert clients[0].recv(4)
    shell("produce", "t", stdin=b"still here\n")
    assert shell.json("topics", "list")
    assert node.stop() == 0


def test_many_partitions_are_made_with_few_files(tmp_path: Path) -> None:
    node = Node(tmp_path / "data", open_files=256)
    shell = Shell(node.address)
    shell("topics", "create", "wide", "--partitions", "1000")
    for partition in ("0", "999"):
        shell("produce", "wide", "--partition", partition, stdin=b"here\n")
    # They are made in the background; a stop would leave the rest to the next start.
    eventually(lambda: len(list(node.data.glob("wide-*/partition.metadata"))) == 1000)
    assert node.stop() == 0
