"""Archives a node that was restored from a backup and then rolled back: lineage_data COMMIT

The original had five records in `orders`, and the backup three of them. `contents.json` has the
`original` id of the topic, and the `restores` and `rollbacks` as the release read them.
`old-metadata` is the node's metadata log from before its last run.
"""

import asyncio
import json
import shutil
import sys

import msgspec

from barnabas import Admin
from barnabas.client.lineage import read_lineage, read_rollbacks
from barnabas.sync import Producer
from barnabas.testing import Broker
from tests.stored.archives import NEVER_EXPIRE, new_archive
from tests.stored.clients import barnabas, client_of, send

ORDERS = [("orders", 0)]


def departures(node):
    """The restores and rollbacks that a client learns from the node, as JSON."""

    async def read():
        async with Admin(**client_of(node)) as admin:
            restores = sorted(await read_lineage(admin), key=lambda each: each.history)
            return {"restores": restores, "rollbacks": await read_rollbacks(admin)}

    return json.loads(msgspec.json.encode(asyncio.run(read())))


def _send(node, *texts):
    with Producer(**client_of(node)) as producer:
        for text in texts:
            send(producer, ORDERS, text)


def write(commit):
    with new_archive(f"lineage-{commit}") as directory:
        backups, restored, data = (directory / name for name in ("backups", "restored", "node"))
        with Broker(NEVER_EXPIRE) as node:
            node.create_topic("orders")
            _send(node, "a", "b", "c")
            barnabas("backup", "create", backups, "-b", node.bootstrap_servers)
            _send(node, "lost", "lost")
        barnabas("backup", "restore", backups, "--data", restored)
        with Broker(NEVER_EXPIRE, directory=restored) as node:
            _send(node, "restored")
        shutil.copytree(restored, data)  # other files, which the node takes for an old copy
        shutil.copytree(restored / "__cluster_metadata-0", directory / "old-metadata")
        shutil.rmtree(restored)
        shutil.rmtree(backups)
        with Broker(NEVER_EXPIRE, directory=data) as node:
            _send(node, "rolled back")
            contents = departures(node)
        (original,) = [
            each["parent"] for each in contents["restores"] if each["points"] == [[3, 3]]
        ]
        assert len(contents["rollbacks"]) == 1
        (directory / "contents.json").write_text(json.dumps({"original": original, **contents}))


if __name__ == "__main__":
    write(*sys.argv[1:])
