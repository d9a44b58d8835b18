"""The four use cases, as `make demo` runs them. Each compares its own results with the source."""

import json
import subprocess
import sys
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest

from barnabas.testing import Broker
from tests.console.browser import Page, chromium
from tests.gateway.running import gateway
from tests.support.paths import REPOSITORY

pytestmark = pytest.mark.interop


def demo(name, *arguments):
    command = [sys.executable, "-m", f"examples.{name}", *map(str, arguments)]
    return subprocess.run(command, cwd=REPOSITORY, capture_output=True, text=True, check=False)


@pytest.mark.release
@pytest.mark.parametrize(
    ("name", "says"),
    [
        ("log_aggregation", "Search by text"),
        ("event_sourcing", "counts of answers"),
        ("stream_processing", "aircraft days"),
        ("analytics", "event to console, before the kill"),
    ],
)
def test_a_use_case_survives_a_kill(name, says):
    done = demo(name, "--limit", 4_000 if name == "event_sourcing" else 20_000)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "kill -9" in done.stdout
    assert "All results hold" in done.stdout
    assert says in done.stdout


def test_the_chart_of_analytics_moves_as_results_are_written():
    files = partial(SimpleHTTPRequestHandler, directory=REPOSITORY / "examples" / "analytics")
    with ThreadingHTTPServer(("127.0.0.1", 0), files) as site, Broker() as broker:
        Thread(target=site.serve_forever, daemon=True).start()
        origin = f"http://127.0.0.1:{site.server_port}"
        broker.create_topic("figures")
        with gateway(broker.bootstrap_servers, origins=[origin]) as web, chromium() as browser:
            browser.get(f"{origin}/live.html?gateway={web.url}")
            for dest, start, flights, first in (
                ("ORD", 0, 2, "ORD\t6.0 min\t2"),
                ("<b>", 0, 3, "<b>\t4.0 min\t3"),
                ("ORD", 0, 4, "ORD\t3.0 min\t4"),
                ("<b>", 5, 3, "<b>\t4.0 min\t6"),
            ):
                row = {"dest": dest, "flights": flights, "minutes": 12}
                web.post(f"/topics/figures/raw?key={dest}@{start}", json.dumps(row))
                Page(browser, "").shows(first, "tbody tr:first-child")
        site.shutdown()


def test_a_file_with_other_columns_is_refused(tmp_path):
    (tmp_path / "orders.csv").write_text("a;b\n1;2\n")
    done = demo("event_sourcing", "--input", tmp_path / "orders.csv")
    assert done.returncode == 1
    assert done.stderr.endswith("has no column 'CustomerID'\n")
