"""Archives a node, and the id of an event of the gateway's stream from it: cursor_data COMMIT

The stream had two topics. `contents.json` has its `cursor`, and the `rows` that came after that.
"""

import json
import sys

from barnabas.sync import Producer
from barnabas.testing import Broker
from tests.gateway.running import gateway
from tests.stored.archives import NEVER_EXPIRE, new_archive
from tests.stored.clients import client_of, send

PARTITIONS = [("orders", 0), ("orders", 1), ("payments", 0)]
ROUTE = "/topics/orders,payments/events"


def write(commit):
    with new_archive(f"cursor-{commit}") as directory:
        with (
            Broker(NEVER_EXPIRE, directory=directory / "nodes") as node,
            Producer(**client_of(node)) as producer,
            gateway(node.bootstrap_servers) as http,
        ):
            node.create_topic("orders", 2)
            node.create_topic("payments")
            # Each partition is at another offset, so that no two can be mixed up.
            seen = [row for n in range(3) for row in send(producer, PARTITIONS[n:], "seen")]
            with http.events(f"{ROUTE}?from=beginning") as events:
                events.take(len(seen))
            contents = {"cursor": events.last_id, "rows": send(producer, PARTITIONS, "unseen")}
        (directory / "contents.json").write_text(json.dumps(contents))


if __name__ == "__main__":
    write(*sys.argv[1:])
