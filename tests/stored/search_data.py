"""Archives the requests with which the search sink fills an index: search_data COMMIT

The sink's state is its documents' ids and versions. The requests rebuild it in any server.
"""

import json
import sys

from barnabas.connect import Record
from tests.connect.connectors.opensearch.fronts import forward, front
from tests.connect.connectors.opensearch.sinks import AS_STREAM, CONFLUENT, UPSERT, write
from tests.interop.search.server import OpenSearch
from tests.stored.archives import new_archive

DELETE = {"behavior.on.null.values": "delete"}
NO_KEY = {"key.ignore": "true", "behavior.on.null.values": "ignore"}
ROUTER = {
    "transforms": "r",
    "transforms.r.type": "RegexRouter",
    "transforms.r.regex": ".*",
    "transforms.r.replacement": "all",
}
CONFIGS = {
    "keys": DELETE,
    "upsert": DELETE | UPSERT[CONFLUENT],
    "offsets": NO_KEY,
    "routed": NO_KEY | ROUTER,
    "stream": NO_KEY | AS_STREAM[CONFLUENT],
}
"""By topic."""
STORED = [("a", {"x": 1}), ("b", {"x": 2}), ("a", {"y": 3}), ("b", None)]
TIME = 1_767_268_800_000


def send(url, topic, pairs):
    """Write the topic from its first offset, as a task does that had committed nothing."""
    records = [Record(topic, value, key, timestamp=TIME) for key, value in pairs]
    assert write(url, topic, records, CONFIGS[topic]) == []


def main(commit):
    requests = []

    def record(method, path, body, headers):
        if method == "PUT" or path.startswith("/_bulk"):
            requests.append([method, path, body.decode()])
        return forward(server, method, path, body, headers)

    with OpenSearch() as server, front(record) as url, new_archive(f"search-{commit}") as folder:
        for topic in CONFIGS:
            send(url, topic, STORED)
        (folder / "requests.json").write_text(json.dumps(requests))


if __name__ == "__main__":
    main(*sys.argv[1:])
