"""Archives a cluster whose compacted follower is behind: follower_data COMMIT

Broker 2 was stopped with the `FIRST` records, whose timestamps are years old. Only its file
`barnabas.in-sync` says that it was in the ISR until `written_ms`. Broker 1 has since compacted later
records, so what broker 2 has yet to fetch has gaps.

`contents.json` has `written_ms`, and the `records` that broker 1 has left.
"""

import json
import sys
import time

from barnabas.admin import NewTopic
from barnabas.sync import Admin, Producer
from barnabas.testing import Cluster
from tests.stored.archives import NEVER_EXPIRE, new_archive
from tests.stored.clients import TIME_MS, client_of, read
from tests.support.waiting import eventually

PRICES = [("prices", 0)]
FIRST = ["tea", "milk"]
COMPACTED = {
    "cleanup.policy": "compact",
    "min.cleanable.dirty.ratio": "0",
    "min.insync.replicas": "1",
    "segment.ms": "1000",
}


def send(client, keys, hour):
    """Each hour's records begin a new segment."""
    with Producer(**client) as producer:
        for key in keys:
            when = TIME_MS + hour * 3_600_000
            producer.send("prices", b"%d" % hour, key=key.encode(), timestamp_ms=when).result()


def write(commit):
    config = NEVER_EXPIRE | {"replica.lag.time.max.ms": 4_000, "log.cleaner.backoff.ms": 100}
    with (
        new_archive(f"follower-{commit}") as directory,
        Cluster(2, config, directory=directory, controllers=1) as cluster,
    ):
        client = client_of(cluster.node(1))
        with Admin(**client) as admin:
            admin.create_topics([NewTopic("prices", assignments={0: [1, 2]}, configs=COMPACTED)])
        send(client, FIRST, hour=0)
        noted = directory / "node-2/barnabas.in-sync"
        eventually(lambda: "prices" in noted.read_text(), ignoring=OSError)
        cluster.stop(2)
        for hour in (1, 2, 3):
            send(client, ["coffee"], hour)
        eventually(lambda: len(read(client, PRICES)) == len(FIRST) + 2)
        contents = {"written_ms": time.time_ns() // 1_000_000, "records": read(client, PRICES)}
        (directory / "contents.json").write_text(json.dumps(contents))


if __name__ == "__main__":
    write(*sys.argv[1:])
