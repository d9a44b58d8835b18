"""The examples of docs/testing.md that need nothing else run as they stand."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from barnabas.sync import Admin, Producer
from tests.support.paths import REPOSITORY

PAGE = REPOSITORY / "docs" / "testing.md"
EXAMPLES = re.findall(r"^```python\n(.*?)^```$", PAGE.read_text("utf-8"), re.MULTILINE | re.DOTALL)
WHOLE = [each for each in EXAMPLES if "with Broker(" in each]


@pytest.mark.parametrize("code", WHOLE)
def test_an_example_runs(code: str) -> None:
    exec(compile(code, str(PAGE), "exec"), {})


@pytest.mark.slow
@pytest.mark.processes
@pytest.mark.parametrize(
    ("test", "sent", "outcome"),
    [("orders", "100", "1 passed"), ("orders", "99", "1 failed"), ("sink", "100", "1 passed")],
)
def test_the_pages_tests_pass_and_notice_a_bug(
    tmp_path: Path, test: str, sent: str, outcome: str
) -> None:
    if test == "sink":
        pytest.importorskip("sqlalchemy")
    for code in EXAMPLES:
        if named := re.match(r"# (\w+\.py)\n", code):
            (tmp_path / named[1]).write_text(code.replace('100")', f'{sent}")'), "utf-8")
    command = [sys.executable, "-m", "pytest", "-q", f"test_{test}.py"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert outcome in done.stdout, done.stdout


class TestTheShop:
    @pytest.fixture
    def kafka_application_file(self) -> Path:
        return REPOSITORY / "examples" / "shop" / "barnabas.yaml"

    def test_the_example_that_takes_the_file_runs(self, kafka_application: object) -> None:
        [code] = (each for each in EXAMPLES if "(kafka_application)" in each)
        exec(code, names := {"Admin": Admin, "Producer": Producer})
        names["test_an_order_waits_for_its_invoice"](kafka_application)


def test_there_is_an_example_of_each_kind() -> None:
    for told in ("with Broker() as", "broker.faults", 'clock="virtual"'):
        assert any(told in each for each in WHOLE)
