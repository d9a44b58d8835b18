"""A mirror goes on from the offsets and the offset syncs that f1f78856 stored."""

import json

from tests.stored.archives import unpack
from tests.stored.clients import client_of, group_offsets
from tests.stored.mirror_data import COPY, ORDERS, fill, nodes, task
from tests.support.waiting import eventually


def test_groups_are_translated_and_only_new_records_are_copied(tmp_path):
    unpack("mirror-f1f78856", tmp_path)
    with nodes(tmp_path) as (source, target):
        with task("MirrorCheckpoint", source, target) as checkpoints:
            eventually(checkpoints.poll)
        assert group_offsets(client_of(target), "readers") == {COPY: 3}
        fill(source, ORDERS, ["new"])
        mirror = task("MirrorSource", source, target)
        mirror.offsets = json.loads((tmp_path / "offsets.json").read_text())
        with mirror:
            assert [record.value for record in eventually(mirror.poll)] == [b"new"]
