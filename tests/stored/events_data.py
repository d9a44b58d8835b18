"""Archives a node with an event store, once killed and once stopped: events_data COMMIT

The topic had a record before it became a store, so that one is a stray. The index has one file, with
the first events of each key. The last event of each of the `HISTORIES` was only in its memory.

`killed` is the directory after `kill -9`, and `stopped` the same after a start and a clean stop.
"""

import shutil
import signal
import sys

from barnabas.admin import NewTopic
from barnabas.sync import Admin, EventStore, Producer
from barnabas.wire.events import CONFIG, KEEP
from tests.stored.archives import new_archive
from tests.stored.clients import barnabas
from tests.support.node import Node
from tests.support.waiting import eventually

HISTORIES = {f"key-{n}": [b"%d.%d" % (n, version) for version in range(n + 2)] for n in range(4)}
LONG, LONG_EVENTS = "long", 8_200
"""A key with so many events that the index writes a file, and their number."""


def write(commit):
    with new_archive(f"events-{commit}") as directory:
        node = Node(data := directory / "stopped")
        client = {"bootstrap_servers": node.address}
        try:
            with Admin(**client) as admin, Producer(**client) as producer:
                admin.create_topics([NewTopic("accounts", 1, configs=KEEP)])
                producer.send("accounts", b"stray", key=b"key-0").result()
            barnabas(
                "topics", "alter", "accounts", f"--set={CONFIG}=1", "--yes", "-b", node.address
            )
            with EventStore("accounts", **client) as store:
                for key, values in HISTORIES.items():
                    store.append(key, values[:-1], expected=0)
                for version in range(0, LONG_EVENTS, 820):
                    store.append(LONG, [b"x"] * 820, expected=version)
                eventually(lambda: list(data.glob("accounts-0/barnabas-keys-*[0-9]")))
                for key, values in HISTORIES.items():
                    store.append(key, values[-1:], expected=len(values) - 1)
        finally:
            node.end(signal.SIGKILL)
        shutil.copytree(data, directory / "killed")
        assert Node(data).stop() == 0
        node.log.unlink()


if __name__ == "__main__":
    write(*sys.argv[1:])
