"""Topics in page-cache mode, beside work of the same node that syncs."""

import os
import threading
import time
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

from barnabas.admin import NewTopic
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker
from tests.compare.processes import SMALL

PAGE_CACHE = {"barnabas.ack.mode": "page-cache"}
SYNC_S = 0.3


def beside_a_synced_topic(seen, _chance):
    """The journal should have only the synced topic's few bytes."""
    with (
        TemporaryDirectory() as folder,
        Broker(SMALL, directory=folder) as broker,
        Admin(bootstrap_servers=broker.bootstrap_servers) as admin,
        Producer(bootstrap_servers=broker.bootstrap_servers, linger_ms=0) as producer,
    ):
        admin.create_topics([NewTopic("bulk", 1, 1, configs=PAGE_CACHE), NewTopic("synced", 1, 1)])
        for _ in range(300):
            producer.send("synced", bytes(200)).result()
            last = producer.send("bulk", os.urandom(20_000)).result()
        size = sum(each.stat().st_size for each in Path(folder).rglob("*.journal"))
    seen.count("MB in the journal", size >> 20, noise=1)
    seen.checked("records", last.offset + 1, right=300)


def beside_slow_syncs(seen, _chance):
    """New topics keep all of the node's threads waiting for the disk."""
    sync, waits = os.fsync, []

    def slow(fd):
        time.sleep(SYNC_S)
        sync(fd)

    with (
        TemporaryDirectory() as folder,
        Broker(SMALL | PAGE_CACHE, directory=folder) as broker,
        Admin(bootstrap_servers=broker.bootstrap_servers) as admin,
        Producer(bootstrap_servers=broker.bootstrap_servers, linger_ms=2) as producer,
    ):

        def send():
            began = time.monotonic()
            for each in [producer.send("busy", os.urandom(20_000), partition=n) for n in range(4)]:
                each.result()
            return time.monotonic() - began

        broker.create_topic("busy", 4)
        send()
        topics = [NewTopic(f"new{number}", 8, 1) for number in range(8)]
        with patch("os.fsync", slow), patch("os.fdatasync", slow, create=True):
            creating = threading.Thread(target=admin.create_topics, args=[topics])
            creating.start()
            while len(waits) < 100:
                waits.append(send())
                time.sleep(0.02)
            creating.join()
        seen.checked("topics", len(admin.list_topics()), right=9)
    seen.count("waits for a sync", sum(each > SYNC_S / 2 for each in waits), noise=1)
