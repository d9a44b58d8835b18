"""The search sink goes on in the indices that f1f78856 filled."""

import json

import pytest

from tests.interop.search.server import OpenSearch
from tests.stored.archives import unpack
from tests.stored.search_data import CONFIGS, STORED, TIME, send

pytestmark = [pytest.mark.interop, pytest.mark.release]

PAIRS = [*STORED, ("a", {"z": 4}), ("b", {"z": 5})]


def test_repeated_records_double_nothing_and_new_ones_apply(tmp_path):
    unpack("search-f1f78856", tmp_path)
    with OpenSearch() as server:
        for method, path, body in json.loads((tmp_path / "requests.json").read_text()):
            server.send(method, path, body or None, {"Content-Type": "application/json"})
        indices = ("keys", "upsert", "offsets", "all", "logs-app-stream")
        assert [len(server.documents(each)) for each in indices] == [1, 1, 3, 3, 3]
        for topic in CONFIGS:
            send(server.url, topic, PAIRS)
        assert [server.documents(each) for each in indices] == [
            {"a": {"z": 4}, "b": {"z": 5}},
            {"a": {"x": 1, "y": 3, "z": 4}, "b": {"z": 5}},
            *(
                {f"{name}+0+{n}": value | more for n, (_, value) in enumerate(PAIRS) if value}
                for name, more in (("offsets", {}), ("all", {}), ("stream", {"@timestamp": TIME}))
            ),
        ]
