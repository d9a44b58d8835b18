"""The console in headless Chromium, on three nodes with Connect and a Streams application.

With CONSOLE_SCREENSHOTS=DIRECTORY it saves a picture of each page.
"""

import json
import os
import shutil
import subprocess
import threading
from contextlib import suppress
from urllib.parse import urlencode

import pytest
from selenium import webdriver
from selenium.common.exceptions import WebDriverException

from barnabas.host.children import free_ports
from barnabas.serialization import Json, String
from barnabas.streams import KafkaStreams, StreamsBuilder
from barnabas.sync import Producer
from barnabas.testing import Cluster
from tests.console.running import PROGRAM, console, eventually
from tests.interop.conftest import absent

pytestmark = pytest.mark.interop

FLAGS = (
    "--headless --disable-gpu --disable-quic --no-first-run --disable-background-networking "
    "--disable-component-update --disable-sync --disable-dev-shm-usage --no-proxy-server "
    "--window-size=1360,1100"
)
MARKUP = "<img src=x onerror=\"document.title='ran'\">"
COUNTRIES = ["DE", "US", "US", "FR", "JP", "US", "DE", "BR"]


class Page:
    def __init__(self, driver, url):
        self.driver, self.url = driver, url

    def open(self, address):
        self.driver.get("about:blank")
        self.driver.get(f"{self.url}#/{address}")

    def all(self, selector):
        return self.driver.find_elements("css selector", selector)

    def text(self, selector="body"):
        script = "return [...document.querySelectorAll(arguments[0])].map(e => e.innerText)"
        return "\n".join(self.driver.execute_script(script, selector))

    def shows(self, text, selector="body"):
        with suppress(AssertionError):
            eventually(lambda: text in self.text(selector))
            return
        pytest.fail(f"{text!r} is not in {selector} of:\n{self.text()}")

    def click(self, label):
        def clicked():
            with suppress(WebDriverException, IndexError):
                self.driver.find_elements("xpath", f"//button[.='{label}']")[-1].click()
                return True

        eventually(clicked)

    def fill(self, **values):
        for name, value in values.items():
            control = eventually(lambda name=name: self.all(f"dialog [name={name}]"))[-1]
            control.clear()
            control.send_keys(value)

    def picture(self, name):
        if directory := os.environ.get("CONSOLE_SCREENSHOTS"):
            self.driver.save_screenshot(f"{directory}/{name}.png")


@pytest.fixture(scope="module")
def driver():
    if not (shutil.which("chromium") and shutil.which("chromedriver")):
        absent("Chromium and chromedriver")
    options = webdriver.ChromeOptions()
    options.binary_location = shutil.which("chromium")
    for flag in FLAGS.split() + ["--no-sandbox"] * (os.geteuid() == 0):
        options.add_argument(flag)
    options.set_capability("goog:loggingPrefs", {"browser": "SEVERE"})
    with webdriver.Chrome(options, webdriver.ChromeService(shutil.which("chromedriver"))) as found:
        yield found


@pytest.fixture(scope="module")
def cluster():
    stop = threading.Event()

    def traffic(producer):
        n = 0
        while not stop.wait(0.25):
            for topic, count in (("orders", 20), ("payments", 8), ("web.clicks", 40)):
                n += 1
                order = {"id": n, "country": COUNTRIES[n % 8], "amount": n * 37 % 200}
                for _ in range(count + n % 7):
                    producer.send(topic, json.dumps(order).encode(), key=b"customer-%d" % (n % 50))

    with Cluster(3, {"offsets.topic.num.partitions": 3}) as running:
        for topic, partitions in (("orders", 9), ("payments", 6), ("web.clicks", 9), ("out", 1)):
            running.create_topic(topic, partitions)
        with Producer(bootstrap_servers=running.bootstrap_servers) as producer:
            thread = threading.Thread(target=traffic, args=(producer,))
            thread.start()
            yield running
            stop.set()
            thread.join()


@pytest.fixture(scope="module")
def ports():
    return dict(zip(("connect", "streams"), free_ports(2), strict=True))


@pytest.fixture(scope="module")
def served(cluster, ports):
    options = [f"--{name}=localhost:{port}" for name, port in ports.items()]
    with console(cluster.bootstrap_servers, *options, "--sql-timeout=90") as found:
        yield found


@pytest.fixture
def page(driver, served):
    yield Page(driver, served.url)
    driver.get("about:blank")
    assert [each for each in driver.get_log("browser") if each["source"] != "network"] == []


def test_a_topic_from_creation_to_deletion(page):
    page.open("topics")
    page.click("Create topic")
    page.fill(topic="notes", partitions="1", configs="retention.ms=7200000")
    page.click("Create")
    page.shows("No records.")
    page.all("[name=live]")[0].click()
    page.click("Produce")
    page.fill(key=MARKUP, value='{"big": 9007199254740993, "html": "<b>x</b>"}')
    page.click("Send")
    page.shows(MARKUP, "tbody")
    page.all("tbody tr")[0].click()
    page.shows('"big": 9007199254740993', "dialog")
    assert page.all("main img, main tbody b, dialog img, dialog b") == []
    page.picture("record")
    page.open("topics/notes/configuration")
    page.shows("7200000", "tbody tr:first-child")
    page.picture("configuration")
    page.click("Delete")
    page.fill(topic="notes")
    page.click("Delete for good")
    page.shows("web.clicks", "tbody")
    eventually(lambda: "notes" not in page.text("tbody"))
    page.picture("topics")


def test_search_and_live_tail(page):
    page.open("topics/orders?search=%22BR%22")
    page.shows('"BR"', "tbody")
    assert '"US"' not in page.text("tbody")
    page.open("topics/orders?live=on")
    first = eventually(lambda: page.text("tbody tr:first-child"))
    eventually(lambda: page.text("tbody tr:first-child") != first)
    page.picture("records")
    page.open("topics/orders/partitions")
    eventually(lambda: len(page.all("main tbody tr")) == 9)
    page.picture("partitions")


def test_a_reset_has_a_preview(page, served):
    served("reset_offsets", name="billing", offsets=[["orders", 0, 0]])
    page.open("groups/billing")
    eventually(lambda: page.all(".chart .line"))
    page.click("Reset offsets")
    page.fill(to="beginning", topic="payments")
    page.click("Preview")
    page.shows("New offset", "dialog")
    page.picture("reset")
    assert len(served("group", name="billing")["offsets"]) == 1
    page.click("Commit these offsets")
    page.shows("payments", "main tbody")
    page.picture("group")
    page.open("groups")
    page.shows("billing", "main tbody")
    page.picture("groups")


def test_dead_letters_go_back(page, cluster):
    cluster.create_topic("out.dlq", 1)
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        reason = {"__dlq.errors.topic": b"out", "__dlq.errors.exception.message": MARKUP.encode()}
        producer.send("out.dlq", b"try again", headers=reason)
    page.open("dead-letters/out.dlq")
    page.shows(MARKUP, "tbody")
    assert page.text("tbody td:nth-child(2)") == "out"
    page.picture("dead-letters")
    page.click("Re-drive")
    page.shows("No dead letters are waiting.")
    page.open("topics/out?search=again")
    page.shows("try again", "tbody")


def test_a_bookmarked_dashboard_refreshes(page):
    per_second = (
        "select date_trunc('second', _timestamp), country, count(*) from orders group by all"
    )
    panels = [
        ("select count(*) as orders, sum(amount) as revenue from orders", "number", "Totals"),
        (per_second, "line", "Orders per second"),
        ("select country, sum(amount) from orders group by 1 order by 2 desc", "bar", "Revenue"),
        ("select id, country, amount from orders order by id desc limit 4", "table", ""),
    ]
    fields = [pair for each in panels for pair in zip(("q", "view", "title"), each, strict=True)]
    page.open("sql?" + urlencode([*fields, ("from", "-5m"), ("refresh", "2")]))
    first = eventually(lambda: page.text(".stat b"))
    eventually(lambda: page.text(".stat b") != first)
    eventually(lambda: page.all(".chart .line") and page.all(".bars rect") and page.all("tbody tr"))
    page.picture("sql")


def test_connectors_are_created_paused_and_restarted(page, cluster, ports, tmp_path):
    (tmp_path / "in.txt").write_text("a line\n")
    settings = {
        "bootstrap.servers": cluster.bootstrap_servers,
        "listeners": f"http://localhost:{ports['connect']}",
        "group.id": "connect",
        "offset.storage.partitions": 1,
        "status.storage.partitions": 1,
        **{f"{kind}.storage.topic": f"connect-{kind}" for kind in ("config", "offset", "status")},
    }
    command = [*PROGRAM, "connect", "start", *(f"--set={k}={v}" for k, v in settings.items())]
    with subprocess.Popen(command, cwd=tmp_path) as worker:
        try:
            page.open("connectors")
            page.shows("No connectors.")
            page.click("Create connector")
            config = f"connector.class=FileStreamSource\nfile={tmp_path}/in.txt\ntopic=out"
            page.fill(connector="lines", config=config)
            page.click("Create")
            page.shows("RUNNING", "main tbody")
            page.click("Restart")
            page.shows("restart requested")
            page.picture("connectors")
            page.click("Pause")
            page.shows("PAUSED", "main tbody")
        finally:
            worker.terminate()


def test_a_topology_has_rates(page, cluster, ports, tmp_path):
    builder = StreamsBuilder()
    orders = builder.stream("payments", key=String(), value=Json())
    orders.filter(lambda _, order: order["amount"] > 190).to("out")
    orders.group_by(lambda _, order: order["country"], key=String()).count(store="per-country")
    with KafkaStreams(
        builder.build(),
        application_id="shop",
        bootstrap_servers=cluster.bootstrap_servers,
        state_dir=str(tmp_path),
        http_listener=f"localhost:{ports['streams']}",
    ):
        page.open("streams")
        page.shows("Sub-topology 1")
        assert any("per-country" in each.text for each in page.all(".graph text"))
        eventually(lambda: not page.text(".card .end").startswith("0/s"))
        page.picture("streams")


def test_a_failover_is_seen(page, cluster):
    page.open("")
    page.shows("3 of 3")
    victim = next(node for node in cluster.running if node != cluster.controller)
    eventually(lambda: str(victim) in page.text(".map-row .leader"))
    cluster.stop(victim)
    try:
        page.shows("2 of 3")
        eventually(lambda: str(victim) not in page.text(".map-row .leader"))
        page.shows(str(victim), ".map-row .behind")
        page.shows(f"leader {victim} →")
        page.picture("cluster")
    finally:
        cluster.start(victim)
    page.shows("3 of 3")


def test_an_unreachable_cluster_is_said(driver):
    with Cluster(1) as gone, console(gone.bootstrap_servers, "--read-only") as served:
        page = Page(driver, served.url)
        page.open("topics")
        page.shows("Read-only")
        assert "Create topic" not in page.text()
        gone.stop(1)
        page.shows("The cluster cannot be reached", "#banner")
        page.picture("unreachable")
        driver.get("about:blank")
