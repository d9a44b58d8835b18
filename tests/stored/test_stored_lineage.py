"""A node keeps the restores, the rollbacks and the position in the metadata that c7c208be stored."""

import json
import shutil

import pytest

from barnabas.client.lineage import locate_blocking
from barnabas.sync import Admin
from barnabas.testing import Broker
from barnabas.wire.lineage import Kinship, Position
from tests.stored.archives import NEVER_EXPIRE, unpack
from tests.stored.clients import client_of, read
from tests.stored.lineage_data import ORDERS, departures


@pytest.mark.parametrize("moved", [False, True], ids=["in place", "moved"])
def test_stored_restores_and_rollbacks_are_kept_and_classify_old_positions(moved, tmp_path):
    unpack("lineage-c7c208be", tmp_path, moved=moved)
    stored = json.loads((tmp_path / "contents.json").read_text())
    with (
        Broker(NEVER_EXPIRE, directory=tmp_path / "node") as node,
        Admin(**client_of(node)) as admin,
    ):
        values = [row.value for row in read(client_of(node), ORDERS)]
        assert values == ["a", "b", "c", "restored", "rolled back"]
        found = departures(node)
        assert found["restores"] == stored["restores"]
        assert found["rollbacks"][:1] == stored["rollbacks"]
        assert len(found["rollbacks"]) == 1 + moved
        verdicts = [
            locate_blocking(admin, "orders", Position(stored["original"], 0, offset))[:2]
            for offset in (3, 5)
        ]
    assert verdicts == [(Kinship.OURS, 3), (Kinship.AHEAD, 3)]


def test_the_stored_position_reveals_older_metadata(tmp_path):
    unpack("lineage-c7c208be", tmp_path)
    metadata = tmp_path / "node" / "__cluster_metadata-0"
    shutil.rmtree(metadata)
    (tmp_path / "old-metadata").rename(metadata)
    with pytest.raises(Exception, match="metadata went back in time"):
        Broker(NEVER_EXPIRE, directory=tmp_path / "node").start()
