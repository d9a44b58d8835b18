"""A node reads the remote segments and the segment manifests of 7db2bed1, and goes on tiering."""

import json

import pytest

from barnabas.admin import OffsetSpec
from barnabas.sync import Admin
from tests.stored.archives import unpack
from tests.stored.clients import TIME_MS, client_of, offsets, read, rows
from tests.stored.tiers_data import BOTH, LOG_START, TIERED, fill, local_start, tiering_node
from tests.support.waiting import eventually


@pytest.fixture
def stored(tmp_path):
    unpack("tiers-7db2bed1", tmp_path)
    return json.loads((tmp_path / "contents.json").read_text())


def test_both_tiers_are_read_and_tiering_continues(stored, tmp_path):
    records = stored["records"]
    (segment,) = tmp_path.glob("node/tiered-0/*.log")
    assert int(segment.stem) == stored["local start"] > 50
    with tiering_node(tmp_path) as node:
        client = client_of(node)
        assert read(client, BOTH) == rows(records)
        assert read(client, BOTH, committed=True) == rows(records, ["aborted"])
        assert local_start(client) == stored["local start"]
        assert offsets(client, BOTH, OffsetSpec.EARLIEST) == dict.fromkeys(BOTH, LOG_START)
        assert offsets(client, BOTH, TIME_MS + 13) == dict.fromkeys(BOTH, 13)
        new = fill(client, 2)
        eventually(lambda: local_start(client) > new[0].offset)
        node.restart()
        assert read(client, BOTH, committed=True) == rows(records + new, ["aborted"])


def test_the_stored_objects_are_deleted_with_their_records(stored, tmp_path):
    objects = list(tmp_path.glob("store/**/*.log"))
    assert len(objects) > 5
    with tiering_node(tmp_path) as node, Admin(**client_of(node)) as admin:
        admin.delete_records({TIERED: stored["local start"]})
        eventually(lambda: not any(path.exists() for path in objects))


@pytest.mark.usefixtures("stored")
@pytest.mark.parametrize("has_manifest", [True, False])
def test_only_the_manifest_reveals_a_lost_first_segment(has_manifest, tmp_path, caplog):
    folder = tmp_path / "node" / "local-0"
    lost = min(folder.glob("*.log"))
    for path in folder.glob(f"{lost.stem}.*"):
        path.unlink()
    if not has_manifest:
        (folder / "barnabas-segments.deleted").unlink()
    with tiering_node(tmp_path) as node:
        offsets(client_of(node), BOTH)
        eventually(lambda: not has_manifest or "local-0 is damaged" in caplog.text)
    assert ("local-0 is damaged" in caplog.text) is has_manifest
