"""Finding a record, repairing it, moving a group past it, and changing its schema, in Chromium."""

import json

import pytest
from selenium.webdriver import Keys

from barnabas.registry.server import RegistryThread
from barnabas.serialization import RegistryClient, Schema
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker
from tests.console.browser import Page
from tests.console.running import console
from tests.support.served import FAST
from tests.support.waiting import eventually

pytestmark = pytest.mark.interop
LONG_NAME = "shop.europe.warehouse.inventory.stock_adjustments.reconciled.v2"
SCHEMA = {"type": "struct", "name": "envelope"}
ORDERS = [
    json.dumps({"schema": SCHEMA, "payload": {"n": n, "to": {"city": ["Zürich", "Rome"][n % 2]}}})
    for n in range(1200)
]
#: As on a long topic: the first call finds one record, and the second ends only at `resume`.
SLOW_SEARCH = """
const send = fetch;
const resumed = new Promise((resolve) => (window.resume = resolve));
window.calls = 0;
window.fetch = async (url, options) => {
  if (!url.pathname.endsWith("/records") || ++calls > 2) return send(url, options);
  const body = JSON.stringify({ ...JSON.parse(options.body), limit: 1 });
  if (calls === 1) return send(url, { ...options, body });
  const text = await (await send(url, { ...options, body })).text();
  setTimeout(await resumed);
  return { ok: true, text: async () => text };
};
"""


@pytest.fixture(scope="module")
def api():
    with Broker(FAST) as broker, RegistryThread() as registry:
        address = broker.bootstrap_servers
        broker.create_topic("orders", 2)
        broker.create_topic("notes")
        broker.create_topic(LONG_NAME)
        broker.create_topic("letters")
        with Producer(bootstrap_servers=address) as producer:
            for order in ORDERS:
                producer.send("orders", order.encode(), partition=0)
            producer.send("notes", b"wrnog", key=b"\xff\0", headers=[("a", b"\xfe"), ("b", None)])
        with Admin(bootstrap_servers=address) as admin:
            admin.alter_consumer_group_offsets("billing", {("orders", 0): 5, ("orders", 1): 0})
        with console(address, "--schema-registry", registry.url) as served:
            served.registry = registry.url
            yield served


@pytest.fixture
def page(driver, api):
    yield Page(driver, api.url)
    driver.get("about:blank")
    assert [each for each in driver.get_log("browser") if each["source"] != "network"] == []


@pytest.mark.release
def test_payloads_are_listed_filtered_and_downloaded(page, api, tmp_path):
    page.open("topics/orders")
    page.shows("Zürich", "tbody")
    page.shows("Kept: 7 days")
    page.picture("payloads")
    assert "envelope" not in page.text("tbody")
    assert api("records", topic="orders", search="envelope")["records"] == []
    assert "Write a filter" in api.error("records", topic="orders", where="n = 1 or")
    for mode in ("&live=on", ""):
        page.open(f"topics/orders?where=n < 0 and to.ctiy = Rome&columns=n,City,zip{mode}")
        page.shows('has the field "to.ctiy". Did you mean "to.city"?', ".warning")
        page.shows('"City". Did you mean "to.city"?', ".warning")
        assert '"n"' not in page.text(".warning")
    page.picture("missing-fields")
    page.open("topics/orders?where=to.city = Zürich and n < 900&columns=n,to.city")
    page.shows("898\tZürich", "tbody")
    page.shows("not searched yet")
    assert not page.all(".warning")
    page.picture("columns")
    saving = {"behavior": "allow", "downloadPath": str(tmp_path)}
    page.driver.execute_cdp_cmd("Browser.setDownloadBehavior", saving)
    page.click("Download")
    page.shows("Saved 450 records.")
    saved = tmp_path / "orders.jsonl"
    lines = eventually(lambda: saved.exists() and saved.read_text()).splitlines()
    assert [json.loads(line)["value"] for line in lines] == ORDERS[:900:2]


@pytest.mark.release
def test_a_record_shows_values_and_folds_and_is_copied_as_stored(page, api):
    amount = {"field": "amount", "type": "bytes", "name": "org.apache.kafka.connect.data.Decimal"}
    day = {"field": "day", "type": "int32", "name": "io.debezium.time.Date"}
    after = {"field": "after", "type": "struct"}
    after["fields"] = [amount | {"parameters": {"scale": "2"}}, day]
    row = {"after": {"amount": "BOI=", "day": 20458}, "tags": ["<b>", {"n": 1}], "op": "c"}
    value = json.dumps({"schema": {"type": "struct", "fields": [after]}, "payload": row})
    api("create_topic", name="captured", partitions=1)
    api("produce", name="captured", key="a", value=value)
    api("produce", name="captured", key="b", value='{"n": 20458}')
    page.open("topics/captured")
    page.shows('"amount":12.50,"day":"2026-01-05"', "tbody")
    page.press("tbody tr", 1)
    page.shows('"amount": 12.50', ".details")
    assert "BOI=" not in page.text()
    page.press(".fold", 1)
    page.press(".stored summary")
    page.press("tbody tr")  # This draws the table again.
    page.shows('"n": 20458', ".details")
    page.shows('"amount": "BOI="', ".stored")
    assert '"amount": 12.50' not in page.text(".details")
    page.picture("folded")
    page.press(".fold[aria-expanded=false]")
    page.shows('"amount": 12.50', ".details")
    page.click("Copy value")
    eventually(lambda: page.clipboard() == value)
    page.open("topics/captured?where=_key = a or n > 2026-01-01&columns=after.amount,after.day")
    page.shows("12.50\t2026-01-05", "tbody")
    page.shows('"n", which has values such as 20458', ".warning")
    page.picture("uncompared")


def test_a_record_names_the_version_that_wrote_it(page, api):
    api("create_topic", name="versioned", partitions=1)
    fields = [{"name": name, "type": "int", "default": 0} for name in "ab"]
    for number in (1, 2):
        schema = json.dumps({"type": "record", "name": "R", "fields": fields[:number]})
        RegistryClient(api.registry).register("versioned-value", Schema(schema, "AVRO"))
        written = {"schema": f"versioned-value:{number}"}
        api("produce", name="versioned", value='{"a": 1}', value_schema=written)
    page.open("topics/versioned")
    page.press("tbody tr", 1)
    page.shows("versioned-value version 1, schema id", ".details")
    labels = [each.get_attribute("data-format") for each in page.all(".format")]
    assert labels == ["avro v2", "avro v1"]
    page.picture("versions")


def test_a_search_shows_progress_stops_and_resumes(page):
    page.open("topics/orders?columns=n")
    page.shows("1199", "tbody")
    page.driver.execute_script(SLOW_SEARCH)
    page.first("[name=search]").send_keys("Rome" + Keys.ENTER)
    page.first("main progress")
    eventually(lambda: page.driver.execute_script("return calls") == 2)
    page.picture("searching")
    page.click("Stop")
    page.shows("Search further")
    page.driver.execute_async_script("resume(arguments[0])")
    assert "1,198 records not searched yet" in page.text()
    assert (page.column(5), page.all("main progress")) == (["1199"], [])
    page.click("Search further")
    page.shows("50 records")
    assert page.column(5) == [str(n) for n in range(1197, 1097, -2)]
    assert page.driver.execute_script("return calls") == 3


def test_long_names_are_not_cut(page):
    cut = """return [...document.querySelectorAll('.map-row > a')].map(
        (e) => e.scrollWidth > e.clientWidth || e.scrollHeight > e.clientHeight + 1)"""
    page.open("")
    page.shows("reconciled.v2", ".map-row > a")
    assert set(page.driver.execute_script(cut)) == {False}
    page.picture("long-names")


def test_a_record_takes_one_line_and_opens_in_place(page, api):
    value = "word, " * 400 + "\nthe end"
    api("produce", name=LONG_NAME, key="k" * 80, value=value, headers=[["<i>", "<b>x</b>"]])
    api("produce", name=LONG_NAME, key="gone", value=None)
    page.open(f"topics/{LONG_NAME}")
    page.shows("word", "tbody")
    assert max(row.size["height"] for row in page.all("tbody tr")) < 30
    page.press("tbody tr", 1)
    page.shows(value, "tr:nth-child(3).details")
    page.shows("Header <i> (text, 8 B)\n<b>x</b>", ".details")
    page.first("tbody tr").send_keys(Keys.ENTER)
    page.shows("Value\nnull", "tr:nth-child(2).details")
    page.click("Offset")
    page.click("Offset")
    page.shows(value, "tr:nth-child(2).details")
    page.picture("open-records")
    page.press("tbody tr")
    assert (len(page.all(".details")), "the end" in page.text()) == (1, False)


def test_a_live_tail_pauses_while_a_record_is_open(page, api):
    api("create_topic", name="tail", partitions=1)
    api("produce", name="tail", value="earlier")
    page.open("topics/tail?live=on")
    page.press("tbody tr")
    page.shows("Paused")
    api("produce", name="tail", value="later")
    page.shows("Records: 2")
    assert "later" not in page.text("tbody")
    page.press("tbody tr")
    eventually(lambda: page.column(5) == ["later", "earlier"])


@pytest.mark.release
def test_the_sql_page_reads_the_columns_of_a_topic_when_it_is_opened(page):
    queries = (
        "return performance.getEntriesByType('resource').filter(e => /sql$/.test(e.name)).length"
    )
    page.open("sql")
    page.shows("orders", ".catalog")
    assert "__consumer_offsets" not in page.text(".catalog")
    assert page.driver.execute_script(queries) == 0
    page.press("//summary[.='orders']", by="xpath")
    page.shows("to\nSTRUCT(city VARCHAR)", ".catalog")
    assert page.driver.execute_script(queries) == 1
    page.picture("sql-topics")
    page.first("[aria-label='Filter topics']").send_keys("NOTES")
    eventually(lambda: page.text("summary") == "notes")
    page.press("summary")
    page.shows("1 record without fields", ".catalog")
    page.choose("[name=value_format]", "text")
    page.shows("value\nVARCHAR", ".catalog")


def test_latin_1_can_be_chosen(page):
    page.open("topics/notes")
    page.choose("[name=key_format]", "latin-1")
    page.shows("ÿ", "tbody")


def test_a_query_over_only_the_last_records_shows_a_notice(page):
    page.open("topics/notes")
    page.click("Query with SQL")
    page.shows("This covers only the last 1,000 records.")
    page.shows("wrnog", "tbody")


def test_an_edited_record_keeps_its_other_bytes_and_enter_sends_nothing(page, api):
    page.open("topics/notes")
    page.press("tbody tr")
    page.click("Edit and send again")
    page.fill(partition="0" + Keys.ENTER, value="right")
    page.picture("send-again")
    page.click("Send")
    page.shows("at offset 1.")
    old, new = (api("record", topic="notes", partition=0, offset=n)["stored"] for n in (0, 1))
    assert new == old | {"value": "cmlnaHQ="}


def test_an_edit_keeps_the_order_of_headers_and_the_line_ends(page, api):
    api("produce", name="letters", value="a\r\nb", headers=[["x", "1"], ["y", "2"]])
    page.open("topics/letters")
    page.press("tbody tr")
    page.click("Edit and send again")
    page.fill(value="a\nc", headers="x=é\ny=2")
    page.click("Send")
    page.shows("at offset 1.")
    new = api("record", topic="letters", partition=0, offset=1)["stored"]
    assert (new["value"], new["headers"]) == ("YQ0KYw==", [["x", "w6k="], ["y", "Mg=="]])


def test_one_partition_is_reset(page, api):
    page.open("groups/billing")
    page.click("Reset offsets")
    page.fill(to="end", partition="1")
    page.click("Preview")
    page.click("Commit these offsets")
    page.shows("The offsets are reset.")
    assert [each["offset"] for each in api("group", name="billing")["offsets"]] == [5, 0]


def test_a_schema_is_registered_checked_and_deleted(page, api):
    page.open("schemas")
    page.click("Register schema")
    page.fill(subject="sizes", schema='"int"')
    page.click("Register")
    page.shows('"int"', "pre.schema")
    page.click("New version")
    page.fill(schema='"string"')
    page.click("Check")
    page.first("dialog .error")
    page.picture("register-schema")
    page.fill(schema='"long"')
    page.click("Check")
    page.shows("Compatible", "dialog")
    page.click("Register")
    page.shows('"long"', "pre.schema")
    page.click("Delete")
    page.click("Delete schema")
    page.shows('"int"', "pre.schema")
    assert api("subject", name="sizes")["versions"] == [1]
