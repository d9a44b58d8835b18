"""The console does what is on the screen. One node, one worker and headless Chromium."""

import json
import time
from urllib.parse import urlencode

import pytest

from barnabas.host.net.announcements import STREAMS_FOLDER, StreamsFailure, announce_failure
from barnabas.sync import Admin, EventStore, Producer
from barnabas.testing import Broker
from tests.client.share.jobs import Queue, take
from tests.connect.workers import LocalWorker
from tests.console.browser import Page
from tests.console.running import console
from tests.support.ports import free_port
from tests.support.served import FAST
from tests.support.waiting import eventually

pytestmark = pytest.mark.interop

BIG = 2**53


@pytest.fixture(scope="module")
def broker():
    with Broker(FAST) as running:
        running.create_topic("orders", 1)
        with Producer(bootstrap_servers=running.bootstrap_servers) as producer:
            for n in range(60):
                producer.send("orders", b'{"id": "o-%02d", "n": %d, "big": %d}' % (n, n, BIG + n))
        yield running


@pytest.fixture(scope="module")
def worker(broker, tmp_path_factory):
    offsets = {"offset.storage.file.filename": tmp_path_factory.mktemp("connect") / "offsets"}
    with LocalWorker(broker.bootstrap_servers, offsets) as running:
        yield running


@pytest.fixture(scope="module")
def streams_folder(tmp_path_factory):
    return str(tmp_path_factory.mktemp("streams"))


@pytest.fixture(scope="module")
def served(broker, worker, streams_folder):
    options = "--connect", worker.url, "--sql-timeout=90"
    with console(broker.bootstrap_servers, *options, **{STREAMS_FOLDER: streams_folder}) as found:
        yield found


@pytest.fixture
def page(driver, served):
    found = Page(driver, served.url)
    found.width = 1280
    found.look()
    yield found
    driver.get("about:blank")
    assert [each for each in driver.get_log("browser") if each["source"] != "network"] == []


def retype(page, selector, text):
    page.first(selector).clear()
    page.first(selector).send_keys(text)


def downloaded(page, label, path):
    behavior = {"behavior": "allow", "downloadPath": str(path.parent)}
    page.driver.execute_cdp_cmd("Browser.setDownloadBehavior", behavior)
    page.click(label)
    return eventually(lambda: path.exists() and path.read_text("utf-8-sig").splitlines())


def test_actions_use_the_text_on_the_screen(page, tmp_path):
    page.open("topics/orders?" + urlencode({"where": "n >= 0"}))
    page.shows("50 records")
    retype(page, "[name=where]", "n = 3")
    page.click("Search further")
    eventually(lambda: page.column(3) == ["3"])
    retype(page, "[name=where]", "n = 7")
    lines = downloaded(page, "Download", tmp_path / "orders.jsonl")
    assert [json.loads(each)["offset"] for each in lines] == [7]
    page.click("Close")
    eventually(lambda: page.column(3) == ["7"])
    retype(page, "[name=from]", "58")
    page.click("Query with SQL")
    page.shows("2 rows")
    retype(page, "textarea", "select n from orders order by n")
    retype(page, "[name=from]", "57")
    assert "order+by+n" in page.driver.current_url
    assert downloaded(page, "CSV", tmp_path / "query.csv") == ["n", "57", "58", "59"]
    page.shows("3 rows")


@pytest.mark.release
def test_no_typed_line_is_dropped(page, served, broker, worker):
    broker.create_topic("tickets", 1)
    page.open("topics/tickets")
    page.click("Produce")
    page.fill(value="v", headers="#ticket=7\na=1\na=2")
    page.click("Send")
    page.closed()
    (record,) = served("records", topic="tickets")["records"]
    headers = [(name, data["text"]) for name, data in record["headers"]]
    assert headers == [("#ticket", "7"), ("a", "1"), ("a", "2")]
    page.open("connectors")
    page.click("Create connector")
    page.shows("a line that starts with # is a comment", "dialog")
    for text, error in (
        ("topics=a\ntopics=b", "topics is set twice"),
        ('{"topics": "a", "topics": "b"}', "topics is set twice"),
        ("name=other", "have the name other"),
        ('{"config": {}, "initial_state": "STOPPED"}', "remove: initial_state"),
    ):
        page.fill(connector="typed", config="")
        page.fill(config=text)
        page.click("Create")
        page.shows(error, "dialog .error")
    config = {"connector.class": "Collector", "topics": "tickets", "big": BIG + 1, "a": {"n": 1}}
    page.fill(config=json.dumps({"name": "typed", "config": config | {"name": "typed"}}))
    page.click("Validate")
    page.shows("The config is valid", "dialog")
    page.first("dialog textarea").send_keys(" ")
    assert "is valid" not in page.text("dialog")
    page.click("Create")
    page.closed()
    stored = worker.ask("GET", "/connectors/typed/config")[1]
    assert (stored["big"], stored["a"]) == (str(BIG + 1), '{"n":1}')


@pytest.mark.release
def test_a_pasted_id_is_found_and_stores_are_marked(page, broker):
    page.open("topics/orders")
    page.first("[name=search]").send_keys("o-17 \n")
    eventually(lambda: page.column(3) == ["17"])
    with EventStore("accounts", bootstrap_servers=broker.bootstrap_servers) as store:
        store.append("ann", [b"1", b"2"], expected=0)
        store.append("bob ", [b"1"], expected=0)
    for key, version in (("ann ", 2), ("bob ", 1)):
        page.open("topics/accounts/history")
        page.first("[name=key]").send_keys(key)
        page.choose("[name=value_format]", "text")
        page.shows(f"at version {version}.")
    page.open("topics")
    page.shows("accounts Event store", "tbody")
    assert "orders" in page.column(1)
    page.first("[type=search]").send_keys("accounts ")
    eventually(lambda: page.column(1) == ["accounts Event store"])
    page.first("[type=search]").clear()
    page.picture("stores")


@pytest.mark.release
def test_a_count_from_offsets_is_an_upper_bound(page, broker):
    broker.create_topic("paid", 1)
    with Producer(bootstrap_servers=broker.bootstrap_servers, transactional_id="t") as producer:
        producer.init_transactions()
        for _ in range(5):
            producer.begin_transaction()
            producer.send("paid", b"1")
            producer.commit_transaction()
    page.open("topics/paid")
    page.shows("Records: 10")
    page.click("Delete")
    page.shows("the topic and up to 10 records", "dialog")
    page.click("Cancel")
    page.click("Empty")
    page.shows("deletes up to 10 records", "dialog")
    page.picture("empty")
    page.fill(topic="paid ")
    page.click("Delete the records")
    page.shows("Emptied paid.")


@pytest.mark.release
def test_a_dead_letter_shows_its_reason_first_and_keeps_its_value_open(page, broker):
    message = "the card of customer 4711 was declined by its bank, which gave no further reason"
    reason = {
        "__dlq.errors.topic": b"orders",
        "__dlq.errors.partition": b"0",
        "__dlq.errors.offset": b"17",
        "__dlq.errors.exception.class.name": b"shop.payments.gateways.errors.CardDeclined",
        "__dlq.errors.exception.message": message.encode(),
    }
    broker.create_topic("orders.dlq", 1)
    with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        producer.send("orders.dlq", b'{"id": "o-17", "amount": 120380.00}', headers=reason)
    page.open("dead-letters/orders.dlq")
    page.shows("o-17", "tbody")
    assert page.column(1) == [message, "CardDeclined"]
    is_whole = "e => e.scrollWidth <= e.clientWidth && e.scrollHeight <= e.clientHeight"
    script = f"return [...document.querySelectorAll('.table, td, td div')].every({is_whole})"
    assert page.driver.execute_script(script)
    page.picture("dead-letters")
    page.press("td.wide")
    page.press("dialog .json-literal")
    assert page.all("dialog [aria-expanded=false]") == []
    page.shows('"amount": 120380.00', "dialog")
    page.picture("dead-letter")


def test_a_connector_in_trouble_is_not_shown_as_running(page, worker):
    worker.create("misspelt", {"connector.class": "Collector", "topics": "ordres"})
    url = f"jdbc:postgresql://127.0.0.1:{free_port()}/shop"
    worker.create(
        "down", {"connector.class": "JdbcSink", "connection.url": url, "topics": "orders"}
    )
    for name, state, reason in (
        ("misspelt", "waiting", "'ordres' does not exist. Did you mean 'orders'?"),
        ("down", "restarting", "the database is not available"),
    ):
        page.open(f"connectors/{name}")
        page.shows(f"1 of 1 tasks {state}", ".badge")
        page.shows(reason, ".warning")
        assert "RUNNING" not in page.text("main")
    page.open("connectors")
    page.shows("1 of 1 tasks waiting")
    page.picture("connectors")
    for name in ("misspelt", "down"):
        worker.ask("DELETE", f"/connectors/{name}")


@pytest.mark.release
def test_creating_and_configuring_take_the_same_units(page, served):
    def configs():
        found = served("topic_configs", name="kept")
        return {each["name"]: each["value"] for each in found if not each["default"]}

    page.open("topics")
    page.click("Create topic")
    page.fill(topic="kept", configs="retention.ms=7 fortnights")
    page.click("Create")
    page.shows("retention.ms cannot be '7 fortnights'", "dialog .error")
    page.picture("create")
    page.fill(configs="retention.ms=7 days\nretention.bytes=512 MiB")
    page.click("Create")
    page.closed()
    assert configs() == {"retention.ms": "604800000", "retention.bytes": "536870912"}
    page.open("topics/kept/configuration")
    for row, typed, meaning in ((2, "2 weeks", "14 days"), (1, "1 GB", "1,000,000,000 bytes")):
        page.press(f"tbody tr:nth-child({row}) button", -1)
        page.fill(value=typed)
        page.shows(meaning, "dialog form > span")
        page.click("Save")
        page.closed()
    assert configs() == {"retention.ms": "1209600000", "retention.bytes": "1000000000"}


@pytest.mark.release
def test_numbers_keep_their_digits(page):
    rows = f"(1, 120380.00), (2, {BIG}.02), (3, {BIG}.01)"
    query = f"select n, amount::decimal(20, 2) from (values {rows}) t(n, amount)"
    figure = "select 120380.00, 0.00000000"
    views = (query, "table"), (query, "line"), (query, "bar"), (figure, "number")
    page.open("sql?" + urlencode([pair for q, v in views for pair in (("q", q), ("view", v))]))
    page.shows("120,380.00\n0.00000000", ".stat b")
    page.shows("120,380.00", ".bars")
    assert page.first(".dot title").get_attribute("textContent").endswith(": 120,380.00")
    page.shows("120380.00", "tbody")
    for order in ("231", "132"):
        page.press("th button", 1)
        assert page.column(1) == list(order)
    page.open("topics/orders?" + urlencode({"columns": "big", "where": "n < 2"}))
    page.shows(str(BIG + 1), "tbody")
    page.click("big")
    assert page.column(5) == [str(BIG), str(BIG + 1)]


def test_a_queue_shows_its_jobs_and_retries_one_for_its_group_alone(page, broker):
    broker.create_topic("dlq.jobs", configs={"errors.deadletterqueue.group.enable": "true"})
    configs = {
        "errors.deadletterqueue.topic.name": "dlq.jobs",
        "barnabas.share.dead.letter.whole.record": "true",
    }
    queue, late = Queue(broker, 3, configs), Queue(broker)
    with Producer(bootstrap_servers=queue.address) as producer:
        producer.send(late.name, b"old", timestamp_ms=int(time.time() - 2 * 3600) * 1000)
    with late.consumer() as consumer:
        take(consumer, 1)
        page.open(f"groups/{late.name}")
        page.shows(f"{late.name}\t0\t1\t0\t1\t2 hours", "tbody")
    with queue.consumer() as consumer:
        consumer.reject(take(consumer, 1)[0])
        page.open("dead-letters/dlq.jobs")
        page.shows("Retry Re-drive", "tbody")
    page.picture("queue-dead-letters")
    page.click("Retry")
    page.shows("No dead letters are waiting.")
    with Admin(bootstrap_servers=queue.address) as admin:
        assert admin.list_offsets({(queue.name, 0): -1})[queue.name, 0].offset == 3
    page.open(f"groups/{queue.name}")
    page.shows(f"{queue.name}\t3\t0\t0\t3\t", "tbody")
    page.picture("queue")


@pytest.mark.release
def test_only_a_queue_gets_a_stores_dead_letter_back(page, broker):
    EventStore("ledger", bootstrap_servers=broker.bootstrap_servers).close()
    broker.create_topic("ledger.dlq", 1)
    with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        producer.send("ledger.dlq", b"entry", headers={"__dlq.errors.topic": b"ledger"})
    page.open("dead-letters/ledger.dlq")
    page.shows("an event store takes none back", ".warning")
    assert page.all("main .write") == []


@pytest.mark.release
def test_a_change_to_a_connector_of_a_file_is_refused(page, worker, monkeypatch):
    config = {"connector.class": "Collector", "topics": "ordres"}
    worker.create("owned", config)
    monkeypatch.setitem(worker.config.owners, "owned", "barnabas.yaml")
    page.open("connectors/owned")
    page.click("Config")
    page.fill(config=json.dumps(config | {"topics": "orders"}))
    page.click("Save")
    page.shows("managed by barnabas.yaml", "dialog .error")
    page.click("Cancel")
    page.click("Delete")
    page.click("Delete for good")
    page.shows("managed by barnabas.yaml", "dialog .error")
    assert page.text("#toasts div") == ""


def test_a_failed_streams_application_is_shown(page, streams_folder):
    announce_failure(streams_folder, "views", StreamsFailure("views", "KeyError: <b>id</b>"))
    page.open("streams")
    page.shows("views\nFAILED\nKeyError: <b>id</b>", "main")
    page.picture("failed-streams")
