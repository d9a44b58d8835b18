"""A clean stop while clients wait for events."""

from contextlib import ExitStack
from pathlib import Path

import pytest

from barnabas.operations.exits import Exit
from tests.server.hostile.floods import fetch
from tests.server.hostile.target import NAMED_VERSION, PROBE, Client, request
from tests.support.node import Node, Shell

pytestmark = pytest.mark.processes

WAITING = 50
FOREVER_MS = 2**31 - 1


def test_a_clean_stop_waits_for_no_fetch(tmp_path: Path) -> None:
    node = Node(tmp_path / "data")
    Shell(node.address)("topics", "create", "quiet")
    host, _, port = node.address.rpartition(":")
    wait = request(fetch("quiet", 0, max_wait_ms=FOREVER_MS, min_bytes=1), NAMED_VERSION)
    with ExitStack() as stack:
        clients = [stack.enter_context(Client((host, int(port)))) for _ in range(WAITING)]
        for client in clients:
            client.send(wait)
        with Client((host, int(port))) as late:  # who is answered now came behind them
            assert late.outcome(PROBE) is not None
        assert node.stop() == Exit.OK
        assert all(client.closed_by_node() for client in clients)
    assert (tmp_path / "data" / ".kafka_cleanshutdown").exists()
