"""The four use cases, as `make demo` runs them. Each compares its own results with the source."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.interop
ROOT = Path(__file__).parents[3]
DATA = Path(os.environ.get("BARNABAS_EXAMPLE_DATA", ROOT.parent / "shared" / "data"))


def demo(name, *arguments):
    command = [sys.executable, "-m", f"examples.{name}", *map(str, arguments)]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    ("name", "file", "says"),
    [
        ("log_aggregation", "trainticket-logs.jsonl.xz", "Search by trace id"),
        ("event_sourcing", "online-retail.csv.xz", "2 counts of refusals"),
        ("stream_processing", None, "aircraft days"),
        ("analytics", None, "event to console, before the kill"),
    ],
)
def test_a_use_case_survives_a_kill(name, file, says):
    given = ("--input", DATA / file) if file and (DATA / file).exists() else ()
    done = demo(name, "--limit", 20_000, *given)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "kill -9" in done.stdout
    assert "All results hold" in done.stdout
    if given or not file:
        assert says in done.stdout


@pytest.mark.soak
@pytest.mark.parametrize(
    ("name", "file"),
    [
        ("log_aggregation", "trainticket-logs.jsonl.xz"),
        ("log_aggregation", "boutique-logs.jsonl.xz"),
        ("event_sourcing", "online-retail.csv.xz"),
    ],
)
def test_a_whole_file_of_real_data(name, file):
    if not (DATA / file).exists():
        pytest.skip(f"{DATA / file} is absent; BARNABAS_EXAMPLE_DATA names its folder")
    done = demo(name, "--input", DATA / file)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "All results hold" in done.stdout


def test_a_file_with_other_columns_is_refused(tmp_path):
    (tmp_path / "orders.csv").write_text("a;b\n1;2\n")
    done = demo("event_sourcing", "--input", tmp_path / "orders.csv")
    assert done.returncode == 1
    assert done.stderr.endswith("has no column 'CustomerID'\n")
