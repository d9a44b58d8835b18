"""Archives a node and the folder that has its older segments: tiers_data COMMIT

The topic "tiered" has two leader epochs, transactions and a deleted beginning in the store. "local"
has the same records in several segments on the disk, which its manifest lists. `contents.json` has
the acknowledged `records` and the `local start` of the tiered topic.
"""

import json
import sys

from barnabas.admin import OffsetSpec
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker
from tests.stored.archives import NEVER_EXPIRE, new_archive
from tests.stored.clients import TIME_MS, client_of, offsets, send
from tests.support.waiting import eventually

TIERED, LOCAL = BOTH = [("tiered", 0), ("local", 0)]
LOG_START = 2


def tiering_node(directory):
    """A broker on the folders of the archive."""
    config = {
        **NEVER_EXPIRE,
        "remote.log.storage.system.enable": True,
        "barnabas.remote.url": f"file://{directory}/store",
        "remote.log.manager.task.interval.ms": 50,
        "log.retention.check.interval.ms": 50,
        "log.initial.task.delay.ms": 0,
        "log.segment.delete.delay.ms": 0,
        "log.roll.ms": 10**15,
    }
    return Broker(config, directory=directory / "node")


def local_start(client):
    """The first offset of the tiered topic that is on the node's disk."""
    return offsets(client, [TIERED], OffsetSpec.EARLIEST_LOCAL)[TIERED]


def fill(client, turn):
    """Write several segments. Returns the acknowledged rows."""
    records = []
    with Producer(**client) as producer:
        for n in range(20):
            records += send(producer, BOTH, f"größe {turn} {n}", TIME_MS + 100 * turn + n)
    return records


def _transact(client):
    records = []
    with Producer(**client, transactional_id="payer") as producer:
        producer.init_transactions()
        for name in ("aborted", "committed"):
            producer.begin_transaction()
            for _ in range(12):  # more than a segment
                records += send(producer, BOTH, name)
            producer.abort_transaction() if name == "aborted" else producer.commit_transaction()
    return records


def write(commit):
    with new_archive(f"tiers-{commit}") as directory, tiering_node(directory) as node:
        client, small = client_of(node), {"internal.segment.bytes": 1024}
        tiered = {"remote.storage.enable": True, "local.retention.bytes": 1}
        node.create_topic("tiered", configs=small | tiered)
        node.create_topic("local", configs=small)
        records = fill(client, 0)
        node.restart()
        records += _transact(client) + fill(client, 1)
        with Admin(**client) as admin:
            admin.delete_records(dict.fromkeys(BOTH, LOG_START))
        eventually(lambda: len(list(directory.glob("node/tiered-0/*.log*"))) == 1)
        kept = [row for row in records if row.offset >= LOG_START]
        contents = {"records": kept, "local start": local_start(client)}
        (directory / "contents.json").write_text(json.dumps(contents))


if __name__ == "__main__":
    write(*sys.argv[1:])
