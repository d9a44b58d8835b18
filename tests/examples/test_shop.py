"""The application under examples/shop: its own tests, and a run by `barnabas dev`."""

import json
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing
from urllib.request import Request, urlopen

import pytest

from barnabas.host.subprocesses.children import free_ports
from tests.launch.dev.running import Dev
from tests.support.paths import REPOSITORY
from tests.support.waiting import eventually

pytestmark = [pytest.mark.processes, pytest.mark.slow]

SHOP = REPOSITORY / "examples" / "shop"


def test_its_own_tests_pass():
    command = [sys.executable, "-m", "pytest", "-q"]
    done = subprocess.run(
        command, cwd=SHOP, capture_output=True, text=True, timeout=240, check=False
    )
    assert "2 passed" in done.stdout, done.stdout + done.stderr


@pytest.mark.skipif(sys.platform != "linux", reason="the test finds processes in /proc")
@pytest.mark.parametrize("options", [[], ["--secure"]], ids=["plain", "secure"])
@pytest.mark.in_ci("plain")
def test_one_command_runs_it(tmp_path, options):
    shutil.copytree(SHOP, tmp_path / "shop", ignore=shutil.ignore_patterns(".barnabas", "*.db*"))
    [port] = free_ports(1)
    order = json.dumps({"shop": "harbour", "email": "kim@example.org", "amount": 19.99}).encode()

    def rows():
        with closing(sqlite3.connect(tmp_path / "shop" / "shop.db")) as database:
            return database.execute("select shop, orders, amount from revenue").fetchall()

    with Dev(tmp_path) as dev:
        dev.start("shop/barnabas.yaml", *options, PORT=str(port))
        dev.shows("Uvicorn running")
        headers = {"Content-Type": "application/json"}
        urlopen(Request(f"http://127.0.0.1:{port}/orders", order, headers)).close()
        dev.shows(r"^invoices \| Invoice \w+ for 19.99 goes to kim@example.org$")
        assert eventually(rows, ignoring=sqlite3.OperationalError) == [("harbour", 1, 19.99)]
        assert [each["application_id"] for each in dev.console("streams")["instances"]] == [
            "revenue"
        ]
        assert "revenue-to-sqlite" in json.dumps(dev.console("connectors"))
        assert dev.stop() == 0
        assert not dev.processes()
        assert "was refused" not in dev.output
