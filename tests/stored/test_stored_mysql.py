"""Capture from MySQL and MariaDB resumes at the offsets that f1f78856 stored."""

import json

import pytest

from tests.stored.archives import unpack
from tests.stored.mysql_data import CHANGES, CONFIG, TABLES, Shop, events, server_with

pytestmark = pytest.mark.interop

SNAPSHOT = [f"r{n}" for n in range(1, 7)]
REMAINING = {
    "snapshot": [*SNAPSHOT, "c4", "c5", "c6", *SNAPSHOT],
    "streaming": ["c4", "c5", "c6", *SNAPSHOT],
    "transaction": ["c5", "c6", *SNAPSHOT],
    "incremental": SNAPSHOT[2:],
}
"""The events that follow each offset. An interrupted first snapshot starts over."""


@pytest.mark.parametrize(
    "kind", ["mysql", "mariadb", pytest.param("mysql-no-gtids", marks=pytest.mark.release)]
)
def test_capture_goes_on_from_each_stored_offset(kind, tmp_path):
    unpack(f"{kind}-f1f78856", tmp_path)
    stored = json.loads((tmp_path / "offsets.json").read_text())
    with server_with(kind, tmp_path / "server") as server:
        server.run("SET sql_log_bin = 0", *TABLES, *CHANGES)
        shop = Shop(server)
        for moment, remaining in REMAINING.items():
            with shop.capture(stored[moment], **CONFIG) as source:
                records = shop.read(source)
                assert events(records) == remaining, moment
                if moment == "transaction":
                    end = next(r.value for r in records if r.topic == "shop.transaction")
                    assert (end["status"], end["event_count"]) == ("END", 3)
                if moment == "incremental":
                    shop.run("INSERT INTO t VALUES (7)")
                    assert events(shop.read(source)) == ["c7"]
