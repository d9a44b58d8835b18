"""Archives two nodes and the offsets of a mirror between them: mirror_data COMMIT

The mirror has copied offsets 2 to 4 of `orders`, which became offsets 0 to 2 of `source.orders`. Its
offset syncs name the id of that copy. The group `readers` has read all of `orders`.
"""

import json
import sys
from contextlib import contextmanager

from barnabas.connect.connectors.mirror_formats import decode_sync
from barnabas.connect.testing import SourceHarness
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker
from tests.connect.workers import read_topic
from tests.stored.archives import NEVER_EXPIRE, new_archive
from tests.stored.clients import client_of, offsets, send
from tests.support.waiting import eventually

ORDERS, COPY, SYNCS = ("orders", 0), ("source.orders", 0), ("mm2-offset-syncs.target.internal", 0)


@contextmanager
def nodes(directory):
    with (
        Broker(NEVER_EXPIRE, directory=directory / "source") as source,
        Broker(NEVER_EXPIRE, directory=directory / "target") as target,
    ):
        yield source, target


def task(connector, source, target):
    config = {
        "source.cluster.bootstrap.servers": source.bootstrap_servers,
        "topics": "orders",
        "sync.topic.acls.enabled": False,
        "sync.group.offsets.enabled": True,
    }
    return SourceHarness(connector, config, worker={"bootstrap.servers": target.bootstrap_servers})


def fill(node, partition, texts):
    with Producer(**client_of(node)) as producer:
        for text in texts:
            send(producer, [partition], text)


def _last_sync(node):
    count = offsets(client_of(node), [SYNCS])[SYNCS]
    syncs = read_topic(node.bootstrap_servers, SYNCS[0], count)
    return syncs and decode_sync(syncs[-1].key, syncs[-1].value)


def write(commit):
    with new_archive(f"mirror-{commit}") as directory, nodes(directory) as (source, target):
        fill(source, ORDERS, "abcde")
        with Admin(**client_of(source)) as admin:
            admin.delete_records({ORDERS: 2})
            admin.alter_consumer_group_offsets("readers", {ORDERS: 5})
        with task("MirrorSource", source, target) as mirror:
            copied = []
            eventually(lambda: copied.extend(mirror.poll()) or len(copied) == 3)
            fill(target, COPY, [record.value.decode() for record in copied])
            (directory / "offsets.json").write_text(json.dumps(mirror.commit()))
            eventually(lambda: not mirror.poll() and _last_sync(source) == (ORDERS, 4, 2))


if __name__ == "__main__":
    write(*sys.argv[1:])
