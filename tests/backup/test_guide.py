"""The commands of docs/backup.md work as they are written."""

import re
import shlex

from barnabas.sync import Producer
from barnabas.testing import Broker
from tests.backup.support import barnabas, read
from tests.support.paths import REPOSITORY

PAGE = REPOSITORY / "docs" / "backup.md"


def test_the_guides_commands_restore_a_topic_and_a_node(tmp_path, monkeypatch):
    *commands, start = map(
        shlex.split, re.findall(r"(?m)^\$ barnabas (.*)", PAGE.read_text("utf-8"))
    )
    monkeypatch.chdir(tmp_path)
    with Broker() as broker:
        address = broker.bootstrap_servers
        monkeypatch.setenv("BARNABAS_BOOTSTRAP", address)
        broker.create_topic("orders")
        with Producer(bootstrap_servers=address) as producer:
            producer.send("orders", b"one")
        before = read(address, "orders")
        for arguments in commands:
            barnabas(*arguments)
        assert read(address, "orders") == read(address, "orders-old") == before != [[]]
    assert start[:2] == ["start", "--data"]
    with Broker(directory=start[2]) as node:
        assert read(node.bootstrap_servers, "orders") == before
