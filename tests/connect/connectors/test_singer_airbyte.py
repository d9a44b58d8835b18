"""tap-jsonl, target-csv and source-faker."""

import csv
import json
from pathlib import Path

import pytest

from barnabas.connect.testing import SinkHarness, SourceHarness
from tests.connect.connectors.programs import run_once
from tests.interop import outside
from tests.interop.connectors.installed import command

pytestmark = pytest.mark.interop


def bookmarked(tap):
    """Commit, and return the names of the files in the stored state."""
    ((_, offset),) = tap.commit()
    partitions = json.loads(offset["state"])["bookmarks"]["users"]["partitions"]
    return sorted(Path(each["context"]["_sdc_filename"]).name for each in partitions)


def test_from_tap_jsonl_to_target_csv(tmp_path):
    (tmp_path / "a.jsonl").write_text('{"id": 1, "code": "007"}\n{"id": 2, "code": "Köln, DE"}\n')
    worker = {
        "commands.tap": command(outside.SINGER_TAP, "tap-jsonl"),
        "commands.csv": command(outside.SINGER_TARGET, "target-csv"),
    }
    own = {"path": f"{tmp_path}/*.jsonl", "stream_name": "users", "primary_keys": ["id"]}
    with SourceHarness(
        "SingerSource", {"command": "tap", "command.config": json.dumps(own)}, worker=worker
    ) as tap:
        records = run_once(tap)
        assert [(r.topic, r.key) for r in records] == [("users", {"id": 1}), ("users", {"id": 2})]
        assert bookmarked(tap) == ["a.jsonl"]
        # tap-jsonl 0.3.1 reads old files again whatever its state says, but keeps their bookmarks.
        (tmp_path / "a.jsonl").unlink()
        (tmp_path / "b.jsonl").write_text('{"id": 3, "code": "new"}\n')
        tap.restart()
        assert [record.value["id"] for record in run_once(tap)] == [3]
        assert bookmarked(tap) == ["a.jsonl", "b.jsonl"]
    own = {"output_path": str(tmp_path / "out")}
    with SinkHarness(
        "SingerSink", {"command": "csv", "command.config": json.dumps(own)}, worker=worker
    ) as target:
        target.put(records)
        assert target.commit() == {("users", 0): 2}
    with (tmp_path / "out" / "users.csv").open(encoding="utf-8") as file:
        assert [row["code"] for row in csv.DictReader(file)] == ["007", "Köln, DE"]


@pytest.mark.release
def test_source_faker_resumes_from_its_state():
    own = {"count": 20, "seed": 1, "parallelism": 1, "always_updated": False}
    config = {"command": "faker", "command.config": json.dumps(own), "streams": "users"}
    python = outside.OLDER_PYTHON.need() / "bin/python"
    worker = {"commands.faker": command(outside.AIRBYTE, "source-faker", python)}
    with SourceHarness("AirbyteSource", config, worker=worker) as source:
        records = run_once(source)
        assert [(r.topic, r.key) for r in records] == [("users", {"id": n}) for n in range(1, 21)]
        assert source.commit()[0][0]["stream"] == "users"
        source.restart()
        assert run_once(source) == []
        assert source.reported == []
