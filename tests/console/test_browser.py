"""The console in headless Chromium, on three nodes with Connect and a Streams application.

With CONSOLE_SCREENSHOTS=DIRECTORY it saves pictures of each page: light, dark, and on a phone.
"""

import json
import struct
import subprocess
import threading
import time
from dataclasses import replace
from urllib.parse import urlencode

import pytest

from barnabas.cli.records.formats import JsonReader
from barnabas.serialization import Json, RegistryClient, Schema, String
from barnabas.streams import KafkaStreams, StreamsBuilder
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker, Cluster
from tests.cli.placing import CRAWLING, begin_moves
from tests.console.browser import Page
from tests.console.running import OPENER, PROGRAM, console
from tests.support.ports import free_port
from tests.support.waiting import eventually

pytestmark = pytest.mark.interop

MARKUP = "<img src=x onerror=\"document.title='ran'\">"
COUNTRIES = ["DE", "US", "US", "FR", "JP", "US", "DE", "BR"]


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
    return {"connect": free_port(), "streams": free_port()}


@pytest.fixture(scope="module")
def guarded():
    """A second cluster, which has an authorizer."""
    authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    with Broker({"authorizer.class.name": authorizer, "super.users": "User:ANONYMOUS"}) as broker:
        broker.create_topic("only-here", 1)
        yield broker


@pytest.fixture(scope="module")
def served(cluster, guarded, ports, tmp_path_factory):
    file = tmp_path_factory.mktemp("clusters") / "viewer.properties"
    file.write_text(f"bootstrap.servers={guarded.bootstrap_servers}\nconsole.read.only=true\n")
    options = [f"--{name}=localhost:{port}" for name, port in ports.items()]
    options += [f"--cluster=guarded={guarded.bootstrap_servers}", f"--cluster=viewer={file}"]
    with console(cluster.bootstrap_servers, *options, "--name=shop", "--sql-timeout=90") as found:
        yield found


@pytest.fixture
def page(driver, served):
    yield Page(driver, served.url)
    driver.get("about:blank")
    assert [each for each in driver.get_log("browser") if each["source"] != "network"] == []


def test_a_topic_from_creation_to_deletion(page, served):
    page.open("topics")
    page.click("Create topic")
    page.fill(topic="notes", partitions="1", configs="retention.ms=7200000")
    page.click("Create")
    page.shows("No records.")
    page.press("[name=live]")
    page.click("Produce")
    page.fill(key=MARKUP, value='{"big": 9007199254740993, "html": "<b>x</b>"}')
    page.click("Send")
    page.shows(MARKUP, "tbody")
    page.press("tbody tr")
    page.shows('"big": 9007199254740993', ".details")
    assert page.all("main img, main tbody b") == []
    page.picture("record")
    page.open("topics/notes/configuration")
    page.shows("7200000", "tbody tr:first-child")
    page.shows("2 hours", "tbody tr:first-child")
    page.picture("configuration")
    page.open("topics/notes/partitions")
    page.click("Add partitions")
    page.click("Add")
    page.shows("2 partitions", "main h2")
    page.click("Empty")
    page.shows("This deletes up to 1 record.", "dialog")
    page.picture("empty")
    page.click("Delete the records")
    page.shows("Type notes", "dialog")
    served("produce", name="notes", value="after the preview")
    page.fill(topic="notes")
    page.click("Delete the records")
    page.closed()
    assert [r["value"]["text"] for r in served("records", topic="notes")["records"]] == [
        "after the preview"
    ]
    page.click("Delete")
    page.shows("the topic and up to 1 record.", "dialog")
    page.fill(topic="notes")
    page.click("Delete for good")
    page.shows("web.clicks", "tbody")
    eventually(lambda: "notes" not in page.text("tbody"))
    page.picture("topics")


def test_errors_are_shown_as_sentences_and_not_as_codes(page):
    page.open("topics")
    page.click("Create topic")
    page.fill(topic="orders")
    page.click("Create")
    page.shows("A topic of this name exists already.", "dialog")
    assert "_" not in page.text("dialog .error")


def test_tables_sort_and_stay_sorted(page):
    page.open("topics")
    page.shows("web.clicks", "tbody")
    page.click("Partitions")
    assert page.column(3) == sorted(page.column(3), key=int, reverse=True)
    page.click("Name")
    page.click("Name")
    before = page.text("tbody")
    eventually(lambda: page.text("tbody") != before)
    assert page.column(1) == sorted(page.column(1), reverse=True)


@pytest.mark.release
def test_a_config_change_that_deletes_records_needs_confirmation(page, served, cluster):
    served("create_topic", name="ledger", partitions=1, configs={"retention.ms": "-1"})
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for days in (400, 30, 0):
            producer.send("ledger", b"entry", timestamp_ms=int(time.time() - days * 86_400) * 1000)
    page.open("topics/ledger/configuration")
    page.click("Reset")
    page.shows("for 7 days. That deletes up to 2 records now, of 3 records.", "dialog")
    page.picture("loss")
    page.click("Cancel")
    assert served("topic_configs", name="ledger")[0]["value"] == "-1"
    page.press("tbody tr:first-child button", -1)
    page.fill(value="90 days")
    page.picture("edit-config")
    page.click("Save")
    page.shows("up to 1 record now", "dialog")
    page.click("Change and delete")
    page.shows("7776000000", "tbody tr:first-child")


@pytest.mark.release
def test_a_brokers_config_is_changed_and_reset(page):
    page.open("")
    page.press("a[href='#/brokers/2']")
    page.click("Edit", row="log.segment.bytes")
    page.fill(value="512 MiB")
    page.click("Save")
    page.shows("536870912", "tbody")
    page.shows("Set for all brokers", "tbody")
    page.picture("broker")
    page.click("Reset", row="log.segment.bytes")
    page.click("Reset to the default")
    eventually(lambda: "536870912" not in page.text("tbody"))


@pytest.mark.release
def test_a_record_is_decoded_copied_and_downloaded(page, cluster, tmp_path):
    value = struct.pack(">q", 2**53 + 129)
    cluster.create_topic("counts", 1, configs={"retention.ms": "-1"})
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send("counts", value, key=b"k", timestamp_ms=2000, headers={"h": b"v"})
    downloads = {"behavior": "allow", "downloadPath": str(tmp_path)}
    page.driver.execute_cdp_cmd("Browser.setDownloadBehavior", downloads)
    page.open("topics/counts")
    page.shows("9007199254741121", "tbody")
    page.press("tbody tr")
    page.click("Copy value")
    eventually(lambda: page.clipboard() == "9007199254741121")
    page.picture("long")
    page.click("Copy key")
    eventually(lambda: page.clipboard() == "k")
    for label in ("Copy record", "Download record", "Download value"):
        page.click(label)
    files = tmp_path / "counts-0-0.json", tmp_path / "counts-0-0.value"
    eventually(lambda: all(each.exists() and each.stat().st_size for each in files))
    assert list(JsonReader(())([files[0].read_bytes()])) == [(b"k", value, (("h", b"v"),), 2000, 0)]
    assert (page.clipboard(), files[1].read_bytes()) == (files[0].read_text(), value)
    page.choose("[name=value_format]", "hex")
    page.shows(value.hex(" "), "tbody")
    page.choose("[name=value_format]", "integer")
    page.shows("cannot be read as integer")
    figures = {"q": "select value, 0.123456789012345678901 from counts", "view": "number"}
    page.open("sql?" + urlencode(figures | {"value_format": "long"}))
    page.shows("9,007,199,254,741,121\n0.123456789012345678901", ".stat b")
    page.click("CSV")
    csv = tmp_path / "query.csv"
    eventually(lambda: csv.exists() and "9007199254741121," in csv.read_text())


@pytest.mark.release
def test_a_shown_time_can_be_typed_back(page, cluster):
    cluster.create_topic("times", 1, configs={"retention.ms": "-1"})
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for n in range(3):
            producer.send("times", b"%d" % n, timestamp_ms=4 * 10**11 + n)
    page.open("topics/times")
    page.shows("1982-09-04 12:36:40.001-02:30", "tbody")
    shown = page.column(1)[1]
    for typed in (shown, shown.removesuffix("-02:30")):
        page.open("topics/times?" + urlencode({"from": typed}))
        page.shows("oldest first")
        assert page.column(5) == ["1", "2"]


@pytest.mark.release
def test_acls_and_users_on_another_cluster(page, guarded):
    page.open("access")
    page.shows("The cluster has no authorizer")
    page.choose("#clusters select", "guarded")
    page.shows("1 of 1")
    page.press("nav a[href='#/access']")
    page.click("Add ACL")
    page.fill(principal="alice", resource="shop.")
    page.choose("dialog [name=pattern_type]", "prefixed")
    for operation in ("read", "write"):
        page.press(f"dialog [name={operation}]")
    page.picture("add-acl")
    page.click("Add")
    page.shows("write", "tbody")
    page.picture("acls")
    page.click("Delete", row="write")
    page.click("Delete for good")
    eventually(lambda: page.column(3) == ["read"])
    page.press(".tabs a", 1)
    page.click("Add user")
    page.fill(user="alice", password="one", again="one")
    page.click("Save")
    page.shows("SCRAM-SHA-512", "tbody")
    page.picture("users")
    page.click("Change password")
    page.fill(password="two", again="two")
    page.click("Save")
    page.closed()
    with Admin(bootstrap_servers=guarded.bootstrap_servers) as admin:
        assert list(map(str, admin.describe_acls())) == [
            "allow User:alice to read prefixed topic 'shop.'"
        ]
        admin.create_acls([replace(admin.describe_acls()[0], principal="User:alice ")])
    page.click("Delete")
    page.click("Delete for good")
    page.shows("No SCRAM users.")
    page.press(".tabs a")
    page.shows('"User:alice "', "tbody")
    page.choose("#clusters select", "viewer")
    page.shows("Read-only", "footer")


@pytest.mark.release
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


@pytest.mark.release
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
    page.open("topics/payments/groups")
    page.shows("billing", "main tbody")
    page.picture("topic-groups")
    page.open("groups/billing")
    page.click("Delete")
    page.shows("offsets for 7 partitions", "dialog")
    page.click("Delete for good")
    page.shows("Groups", "h1")
    eventually(lambda: "billing" not in [group["name"] for group in served("groups")])


@pytest.mark.release
def test_dead_letters_are_sent_back_to_their_topic(page, cluster):
    cluster.create_topic("rejects", 1)
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        reason = {"__dlq.errors.topic": b"out", "__dlq.errors.exception.message": MARKUP.encode()}
        reason["__dlq.errors.exception.class.name"] = b"ValueError"
        for value in (b"once more", b"try again"):
            producer.send("rejects", value, headers=reason)
    page.open("dead-letters")
    page.shows("rejects", "tbody")
    page.picture("dead-letter-topics")
    page.press("tbody a")
    page.shows(MARKUP, "tbody")
    assert page.column(2)[::2] == ["out", "out"]
    page.picture("dead-letters")
    page.click("Re-drive")
    eventually(lambda: page.column(2)[::2] == ["out"])
    page.click("Re-drive all")
    page.click("Send them back")
    page.shows("No dead letters are waiting.")
    page.open("topics/out?search=again")
    page.shows("try again", "tbody")


@pytest.mark.release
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


@pytest.mark.release
def test_records_are_paginated_and_a_long_table_shows_more_rows(page, cluster):
    cluster.create_topic("long", 1)
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for n in range(520):
            producer.send("long", b'{"n": %d}' % n)
    page.open("topics/long?from=400")
    for label, first in (("", 400), ("Next", 450), ("Next", 500), ("Back", 450)):
        if label:
            page.click(label)
        offsets = [str(n) for n in range(first, min(first + 50, 520))]
        eventually(lambda offsets=offsets: page.column(3) == offsets)
        assert ("Next" in page.text("main button")) == (first < 500)
    page.click("Query with SQL")
    page.shows("100 rows")
    page.open("sql?" + urlencode({"q": "select n from long order by n"}))
    page.shows("The first 500 of 520 rows.")
    page.click("Show more")
    assert page.column(1) == [str(n) for n in range(520)]


@pytest.mark.release
def test_sql_panels_are_added_edited_and_removed(page):
    page.open("sql")
    page.first("textarea").send_keys("select 6 * 7 as answer")
    page.first("[aria-label=Title]").send_keys("First")
    page.click("Run")
    page.shows("42", "tbody")
    page.shows("web.clicks", ".catalog")
    page.click("Hide query")
    assert page.all("textarea") == []
    assert not page.first(".catalog").is_displayed()
    page.click("Add panel")
    page.first("textarea").send_keys("select 1234 as other")
    page.choose("[aria-label=View]", "number")
    page.shows("1,234", ".stat b")
    page.driver.refresh()
    page.shows("1,234", ".stat b")
    page.click("Remove")
    assert (page.text("main h2"), "other" in page.driver.current_url) == ("First", False)
    page.click("Edit")
    assert page.first("textarea").get_attribute("value") == "select 6 * 7 as answer"


def fail_a_task(page, folder):
    page.click("Create connector")
    config = f"connector.class=FileStreamSink\nfile={folder}/out.txt\ntopics=orders"
    page.fill(connector="broken", config=config + "\nvalue.converter=LongConverter")
    page.click("Create")
    page.press("a[href='#/connectors/broken']")
    page.shows("Bad records\n1", ".stats")
    page.shows("Lag\n≤ ", ".stats")
    page.shows("orders", "tbody a")
    page.picture("failed-sink")
    page.click("Show error")
    page.shows("Task 0 of broken", "dialog")
    page.shows("orders", "dialog pre")
    page.picture("task-error")


def edit_connector(page, port):
    page.click("Config")
    text = eventually(lambda: page.all("dialog textarea"))[0].get_attribute("value")
    assert json.loads(text)["db.password"] == "[hidden]"
    page.fill(config=json.dumps(json.loads(text) | {"tasks.max": "many"}, indent=1))
    page.click("Validate")
    page.shows("tasks.max:", "dialog .error")
    page.picture("connector-config")
    page.fill(config=json.dumps(json.loads(text) | {"note": 2**63 - 1}))
    page.click("Save")
    page.closed()
    with OPENER.open(
        f"http://localhost:{port}/connectors/lines/config?secrets=true", timeout=60
    ) as response:
        stored = json.load(response)
    assert (stored["db.password"], stored["note"]) == ("hunter2hunter2", str(2**63 - 1))


@pytest.mark.release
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
            config += "\ndb.password=hunter2hunter2"
            page.fill(connector="lines", config=config)
            page.click("Create")
            page.shows("RUNNING", "main tbody")
            page.press("main h2 a")
            page.shows("Records\n1\n", ".stats")
            page.shows("out", "tbody a")
            assert "Lag" not in page.text("main")
            page.picture("source")
            page.click("Restart")
            page.shows("restart requested")
            page.picture("connectors")
            page.click("Pause")
            page.shows("PAUSED", "main tbody")
            edit_connector(page, ports["connect"])
            for label, state in (
                ("Resume", "RUNNING"),
                ("Restart task", "RUNNING"),
                ("Stop", "STOPPED"),
            ):
                page.click(label)
                page.shows(state, "main .badge")
            page.click("Delete")
            page.click("Delete for good")
            page.shows("No connectors.")
            fail_a_task(page, tmp_path)
        finally:
            worker.terminate()


@pytest.mark.release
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
        words = " ".join(each.text for each in page.all(".graph text"))
        assert all(each in words for each in ("per-country", "group_by lambda at test_browser.py"))
        eventually(lambda: not page.text(".card .end").startswith(("0/s", "–")))
        page.picture("streams")


@pytest.mark.release
def test_a_failover_is_shown(page, cluster, served):
    served("create_topic", name="logs", partitions=3, replicas=1)
    for partition in range(3):
        served("produce", name="logs", value='{"n": 1}', partition=partition)
    page.open("")
    page.shows("3 of 3")
    page.picture("healthy")
    victim = next(node for node in cluster.running if node != cluster.controller)
    eventually(lambda: str(victim) in page.text(".map-row .leader"))
    cluster.stop(victim)
    try:
        page.shows("2 of 3")
        eventually(lambda: str(victim) not in page.text(".map-row .leader"))
        page.shows(str(victim), ".map-row .behind")
        page.shows(f"leader {victim} →")
        page.picture("cluster")
        page.open("topics/logs")
        page.shows("is offline. Records there are not shown.")
        assert len(page.all("tbody tr")) == 2
        page.picture("offline")
        page.open("topics")
        page.shows("≥ 2", "tbody")
        page.open("sql?" + urlencode({"q": "select sum(n) from logs"}))
        page.shows("is offline, so its records are missing")
        assert page.column(1) == ["2"]
        page.open("")
        page.shows("follower, not fetching")
    finally:
        cluster.start(victim)
    page.shows("3 of 3")


@pytest.mark.release
def test_an_unreachable_cluster_is_reported(driver):
    with Cluster(1) as gone, console(gone.bootstrap_servers, "--read-only") as served:
        page = Page(driver, served.url)
        page.open("topics")
        page.shows("Read-only")
        assert "Create topic" not in page.text()
        gone.stop(1)
        page.shows("The cluster cannot be reached", "#banner")
        page.picture("unreachable")
        driver.get("about:blank")


def test_schema_pages_are_shown_with_markup_escaped(driver, schema_registry):
    registry, fields = RegistryClient(schema_registry.url), [{"name": "id", "type": "long"}]
    for more in ([], [{"name": "note", "type": "string", "default": "", "doc": MARKUP}]):
        schema = json.dumps({"type": "record", "name": "Order", "fields": fields + more})
        for subject in ("orders-value", MARKUP):
            registry.register(subject, Schema(schema, "AVRO"))
    options = ("--schema-registry", schema_registry.url)
    with Broker() as broker, console(broker.bootstrap_servers, *options) as api:
        broker.create_topic("orders")
        page = Page(driver, api.url)
        page.open("schemas")
        page.shows(MARKUP, "main a")
        page.picture("schemas")
        page.press("main tbody a")
        page.shows("<img src=x", ".diff .added")
        page.click("Set level")
        page.choose("dialog select", "FULL_TRANSITIVE")
        page.click("Save")
        page.shows("FULL_TRANSITIVE", ".stats")
        page.picture("subject")
        assert not page.all("main img")
        page.choose("select[aria-label=Version]", "1")
        eventually(lambda: page.all("pre.schema") and "note" not in page.text("main"))
        page.open("topics/orders")
        page.click("Produce")
        page.fill(value='{"id": 1.5}')
        page.click("Send")
        page.shows("id is 1.5, not long", "dialog")
        page.picture("produce-with-schema")
        page.fill(value='{"id": 9007199254740993}')
        page.click("Send")
        page.shows('{"id":9007199254740993,"note":""}', "main")
        page.driver.get("about:blank")
    assert [each for each in driver.get_log("browser") if each["source"] != "network"] == []


@pytest.mark.release
def test_the_cluster_page_shows_what_the_balancer_moves(driver):
    with Cluster(3, CRAWLING, controllers=1) as moving:
        begin_moves(moving)
        with console(moving.bootstrap_servers) as served:
            page = Page(driver, served.url)
            page.open("")
            page.shows("broker 3 joined")
            page.shows("B of ")
            page.picture("balancer")
            assert served("cluster")["under_replicated"] == 0
            driver.get("about:blank")
