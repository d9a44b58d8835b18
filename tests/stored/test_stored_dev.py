"""`barnabas dev` goes on with the file and the `.barnabas/` of a project that a release ran."""

import json
import re
import sys

import pytest

from tests.launch.dev.running import Dev
from tests.stored.archives import unpack
from tests.stored.dev_data import FIRST, SCHEMA, add_orders, rows, start

pytestmark = [
    pytest.mark.processes,
    pytest.mark.slow,
    pytest.mark.skipif(sys.platform != "linux", reason="/proc"),
]


@pytest.mark.parametrize(
    ("release", "unused"),
    [
        ("270050b5", "barnabas-streams"),
        pytest.param("8d03ec8f", ".barnabas/streams-state", marks=pytest.mark.release),
    ],
)
def test_every_part_resumes_without_a_gap_or_a_repeat(release, unused, tmp_path):
    unpack(f"dev-{release}", tmp_path)
    with Dev(tmp_path) as dev:
        registry = start(dev)
        assert json.loads(registry.schema(1).text) == json.loads(SCHEMA)
        add_orders(dev, [4, 5])
        assert dev.stop() == 0
        assert rows(dev) == [*FIRST, 4, 5]
        for word in ("invoice", "counted"):
            assert re.findall(rf"(?m){word} (\d+)$", dev.output) == ["4", "5"]
        # The file has been applied already, and a queue has had one more default since.
        (change,) = re.findall(r"(?m)^dev +\| ([+~-] .*)", dev.output)
        assert re.fullmatch(r"~ queue .*: share.isolation.level read_committed", change)
        assert not (tmp_path / unused).exists(), "the state stays in place"
