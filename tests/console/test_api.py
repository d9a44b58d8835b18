"""The console's API and guards, against a real node."""

import base64
import json
import ssl
import subprocess
import unicodedata
import urllib.request
from pathlib import Path

import pytest
from msgspec import msgpack

import barnabas.console
from barnabas import load_properties
from barnabas.host.credentials.certificates import issue, make_authority
from barnabas.streams import KafkaStreams, StreamsBuilder
from barnabas.sync import Consumer, Producer
from barnabas.testing import Broker
from tests.console.running import OPENER, PROGRAM, Console, console
from tests.interop import outside
from tests.interop.fixtures import KEEP_OLD
from tests.interop.kafka import KafkaProcess
from tests.interop.security.secured import login, make_stores, secure
from tests.support.ports import free_port
from tests.support.served import also_on_kafka
from tests.support.topics import create_topic
from tests.support.waiting import eventually

pytestmark = pytest.mark.processes


def fill_numbers(broker):
    broker.create_topic("numbers", 3)
    with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        for n in range(300):
            producer.send("numbers", b'{"n": %d}' % n, partition=n % 5 % 3, timestamp_ms=n + 1)


class Kafka(KafkaProcess):
    """With what the API tests use of `barnabas.testing.Broker`. They write to its open listener."""

    @property
    def bootstrap_servers(self):
        return self.address

    def create_topic(self, name, partitions):
        create_topic(self.address, name, partitions)


@pytest.fixture(scope="module")
def stores(tmp_path_factory):
    outside.JAVA_CLASSES.need()
    folder = tmp_path_factory.mktemp("stores")
    make_stores(folder)
    return folder


def console_with(settings, *options):
    bootstrap = settings.pop("bootstrap.servers")
    return console(bootstrap, *options, *(f"-X{name}={value}" for name, value in settings.items()))


@pytest.fixture(scope="module")
def broker(request, tmp_path_factory):
    """Our node; with the parameter "kafka", Apache Kafka behind TLS and a SASL login."""
    if getattr(request, "param", None) == "kafka":
        stores = request.getfixturevalue("stores")
        settings = KEEP_OLD | {"offsets.topic.num.partitions": 1, "connections.max.reauth.ms": 0}
        node = secure(Kafka(tmp_path_factory.mktemp("kafka")), stores, settings)
    else:
        node = Broker({"offsets.topic.num.partitions": 1, "log.retention.ms": -1})
    with node as running:
        fill_numbers(running)
        yield running


@pytest.fixture(scope="module")
def api(broker, request):
    settings = {"bootstrap.servers": broker.bootstrap_servers}
    if isinstance(broker, Kafka):
        settings = login(broker, request.getfixturevalue("stores"), "PLAIN")
    with console_with(settings, "--sql-memory", "400", "--sql-timeout", "120") as found:
        yield found


def all_pages(api, **request):
    times, cursor = [], None
    while True:
        page = api("records", topic="numbers", cursor=cursor, **request)
        times += [record["timestamp"] - 1 for record in page["records"]]
        if (cursor := page["cursor"]) is None:
            return times


@also_on_kafka("broker")
def test_pages_give_each_record_once(api):
    assert all_pages(api, limit=70) == list(range(299, -1, -1))
    assert all_pages(api, limit=70, **{"from": "@101"}) == list(range(100, 300))
    assert sorted(all_pages(api, limit=4, search='N": 29')) == [29, *range(290, 300)]
    assert "not a position" in api.error("records", topic="numbers", **{"from": "soon"})


def test_a_time_range_has_every_record_despite_out_of_order_timestamps(api, broker):
    broker.create_topic("clocks", 1)
    with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        for hour in (9, 30, 1, 10, 11):
            producer.send("clocks", b"%d" % hour, timestamp_ms=hour * 3_600_000)

    def hours(**request):
        found = api("records", topic="clocks", zone="Asia/Tokyo", **request)["records"]
        return [int(each["value"]["text"]) for each in found]

    assert hours(until="1970-01-01 20:00", **{"from": "1970-01-01 18:00"}) == [9, 10]
    assert hours(until="1970-01-01 11:00:00.000Z") == [10, 1, 9]
    assert hours(until="2") == [30, 9]


def test_search_finds_json_as_it_is_shown_and_the_registry_is_no_user_topic(api, broker):
    broker.create_topic("_schemas")
    with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        producer.send_many("compact", [b'{"id":1,"tags":["a b"]}', b'{"id" : 1, "tags":["ab"]}'])

    def found(text):
        return sorted(r["offset"] for r in api("records", topic="compact", search=text)["records"])

    assert found('  "id": 1,') == [0, 1]
    assert found('"tags": [\n    "a b"\n  ]') == [0]
    eventually(lambda: any(t["name"] == "_schemas" and t["internal"] for t in api("topics")))


def test_search_finds_text_in_any_spelling(api, broker):
    text = 'Mü/nchen "😀"'
    inner = json.dumps({"city": text})
    decomposed = unicodedata.normalize("NFD", text)
    spellings = [text, decomposed, inner, inner.replace("/", "\\/"), json.dumps({"in": inner})]
    broker.create_topic("cities", 1)
    with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        for value in (*map(str.encode, spellings), msgpack.encode([text]), b"Munchen"):
            producer.send("cities", value)
        producer.send("cities", None, headers={"city": inner.encode()})
    found = api("records", topic="cities", search=text.upper())["records"]
    assert [each["offset"] for each in found] == [7, 5, 4, 3, 2, 1, 0]


@also_on_kafka("broker")
def test_a_partition_without_a_commit_counts_as_lag(api, broker):
    options = {"group_id": "stuck", "enable_auto_commit": False, "auto_offset_reset": "earliest"}
    with Consumer("numbers", bootstrap_servers=broker.bootstrap_servers, **options) as consumer:
        eventually(consumer.get_many)
        consumer.commit({("numbers", 0): 120})
        expected = {"lag": 180, "bound": "at most"}
        eventually(lambda: api("group", name="stuck")["total"] == expected)
        assert [row["offset"] for row in api("group", name="stuck")["offsets"]] == [120, None, None]
        eventually(lambda: ("stuck", 180) in [(g["name"], g["lag"]) for g in api("groups")])


@also_on_kafka("broker")
@pytest.mark.depends_on_broker
def test_a_topic_is_created_configured_written_tailed_and_deleted(api):
    api("create_topic", name="life", partitions=1, configs={"retention.ms": "99000"})
    api("configure_topic", name="life", configs={"retention.ms": None, "retention.bytes": "5"})
    eventually(lambda: api("topic_configs", name="life")[0]["name"] == "retention.bytes")
    api("produce", name="life", value="old")
    ends = api("records", topic="life")["ends"]
    api("produce", name="life", value="\0é", key="k", headers=[["h", "v"]])
    (record,) = api("records", topic="life", after=ends)["records"]
    assert (record["key"]["text"], record["value"]["text"]) == ("k", "00 c3 a9")
    assert api.error("create_topic", name="life").startswith("life: A topic of this name exists")
    api("delete_topic", name="life")
    eventually(lambda: "life" not in [topic["name"] for topic in api("topics")])


@also_on_kafka("broker")
@pytest.mark.depends_on_broker
def test_offsets_are_previewed_then_reset(api, broker):
    rows = api("preview_reset", name="g", topic="numbers", to="-10")
    assert [row["end"] - row["new"] for row in rows] == [10, 10, 10]
    offsets = [[row["topic"], row["partition"], row["new"]] for row in rows]
    api("reset_offsets", name="g", offsets=offsets)
    eventually(lambda: [g["lag"] for g in api("groups") if g["name"] == "g"] == [30])
    options = {"bootstrap_servers": broker.bootstrap_servers, "group_id": "g"}
    with Consumer("numbers", **options) as consumer:
        eventually(consumer.get_many)
        assert len(api("group", name="g")["members"]) == 1
        assert "has members" in api.error("reset_offsets", name="g", offsets=offsets)


@also_on_kafka("broker")
def test_dead_letters_are_sent_back_once(api, broker):
    broker.create_topic("jobs", 1)
    with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        for value in (b"a", b"b"):
            producer.send("jobs.dlq", value, headers={"__dlq.errors.topic": b"jobs"})
    assert api("redrive", name="jobs.dlq", records=[[0, 1]]) == {"sent": 1}
    assert [each["offset"] for each in api("dead_letters", name="jobs.dlq")["letters"]] == [0]
    assert api("redrive", name="jobs.dlq", records=None) == {"sent": 1}
    assert [r["value"]["text"] for r in api("records", topic="jobs")["records"]] == ["a", "b"]


@pytest.mark.release
@pytest.mark.slow
@also_on_kafka("broker")
def test_sql_is_confined(api, tmp_path):
    found = api("sql", sql="select sum(n), 9007199254740993, 'nan'::double from numbers")
    assert found["rows"] == [[44850, "9007199254740993", "nan"]]
    long = "0.12345678901234567891"
    assert api("sql", sql=f"select {long}, 0.5")["rows"] == [[long, "0.5"]]
    assert api("sql", sql="select '=A1' as \"@x\"", csv=True)["csv"] == "'@x\r\n'=A1\r\n"
    (tmp_path / "own.txt").write_text("private")
    assert "Permission" in api.error("sql", sql=f"from read_text('{tmp_path}/own.txt')")
    assert "memory" in api.error("sql", sql="select repeat('x', 900000000)").lower()


@pytest.mark.parametrize(
    "headers",
    [
        {"Origin": "http://other.example"},
        {"Origin": "null"},
        {"Sec-Fetch-Site": "same-site"},
        {"X-Requested-With": ""},
        {"Host": "other.example", "Origin": "http://other.example"},
    ],
)
def test_requests_from_other_web_pages_are_refused(api, headers):
    assert api.request("topics", headers=headers)[0] == 403


@pytest.mark.release
@pytest.mark.slow
def test_login_read_only_time_limit_and_a_lost_cluster():
    login = {"Authorization": f"Basic {base64.b64encode(b'ada:secret').decode()}"}
    options = ["--login", "ada:secret", "--read-only", "--sql-timeout", "1"]
    with Broker() as broker, console(broker.bootstrap_servers, *options) as api:
        assert api.request("topics")[0] == 401
        assert api.request("topics", headers={"Authorization": "Basic YTpi"})[0] == 401
        assert api.request("topics", headers=login) == (200, [])
        writes = "create_topic configure_topic delete_topic produce reset_offsets redrive"
        writes += " add_partitions purge_topic configure_broker delete_group create_acls delete_acl"
        writes += " set_level set_user delete_user validate_connector configure_connector"
        writes += " register_schema delete_schema"
        for name in [*writes.split(), "create_connector", "control_connector"]:
            assert api.request(name, {"name": "x"}, login)[1] == {
                "error": "The console is read-only."
            }
        endless = {"sql": "select sum(hash(range)) from range(1000000000000)"}
        assert "stopped after 1 s" in api.request("sql", endless, login)[1]["error"]
        broker.stop()
        error = eventually(lambda: api.request("status", headers=login)[1]["error"])
        assert "cannot be reached" in error


@pytest.mark.slow
def test_the_page_is_served_over_tls(broker, tmp_path):
    authority = make_authority("test")
    site = issue(authority, "console", ["localhost"])
    (tmp_path / "site.pem").write_text(site.certificate)
    (tmp_path / "site.key").write_text(site.key)
    trust = urllib.request.HTTPSHandler(
        context=ssl.create_default_context(cadata=authority.certificate)
    )
    files = "--tls", str(tmp_path / "site.pem"), "--tls-key", str(tmp_path / "site.key")
    with console(broker.bootstrap_servers, *files, "--login", "ada:secret") as api:
        assert api.url.startswith("https://")
        api.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), trust)
        assert api.request("topics")[0] == 401
        login = {"Authorization": f"Basic {base64.b64encode(b'ada:secret').decode()}"}
        status, topics = api.request("topics", headers={"Origin": api.url.rstrip("/"), **login})
        assert status == 200
        assert "numbers" in [topic["name"] for topic in topics]


@pytest.mark.slow
def test_streams_is_reached_over_tls_with_a_login(broker, tmp_path):
    authority = make_authority("test")
    site = issue(authority, "streams", ["localhost"])
    (tmp_path / "site.pem").write_text(site.key + site.certificate)
    (tmp_path / "ca.pem").write_text(authority.certificate)
    (tmp_path / "logins").write_text("ada: secret\n")
    builder, port = StreamsBuilder(), free_port()
    builder.stream("numbers").foreach(lambda *_: None)
    settings = {
        "bootstrap.servers": broker.bootstrap_servers,
        "application.id": "secured",
        "state.dir": str(tmp_path),
        "http.listener": f"localhost:{port}",
        "http.auth.file": str(tmp_path / "logins"),
        "http.ssl.keystore.location": str(tmp_path / "site.pem"),
    }
    urls = [f"--streams=https://ada:{word}@localhost:{port}" for word in ("secret", "wrong")]
    with (
        KafkaStreams(builder.build(), settings),
        console(broker.bootstrap_servers, *urls, "--ca-file", str(tmp_path / "ca.pem")) as api,
    ):
        eventually(lambda: api("streams")["instances"][0].get("application_id") == "secured")
        assert "refuses the login" in api("streams")["instances"][1]["error"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "options",
    [
        "-Xsecurity.protocol=SASL_PLAINTEXT -Xsasl.mechanism=PLAIN -Xsasl.username=a -Xsasl.password=b",
        "--connect=http://ada:secret@127.0.0.1:1",
    ],
    ids=["cluster", "worker"],
)
def test_credentials_are_not_open_to_every_account(options):
    with Broker() as broker, console(broker.bootstrap_servers, *options.split()) as api:
        assert api.request("status", headers={"Authorization": ""})[0] == 401
        assert api.request("status")[0] == 200


@pytest.mark.slow
def test_a_non_loopback_address_needs_a_login(broker):
    command = [*PROGRAM, "console", "-b", broker.bootstrap_servers, "--host", "0.0.0.0"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120)
    assert done.returncode == 7
    assert "needs a login" in done.stderr


@pytest.mark.release
@pytest.mark.slow
@pytest.mark.parametrize("command", ["start --secure", "cluster up --nodes 1"])
def test_nodes_start_and_stop_a_console(command, tmp_path):
    options = ["--data", str(tmp_path), "--port", "0", "--console", "--console-port", "0"]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    with subprocess.Popen([*PROGRAM, *command.split(), *options], **pipes) as node:
        try:
            line = next(line for line in node.stdout if line.startswith("Console: "))
            api = Console(line.split()[1])
            login = {}
            if "--secure" in command:
                assert api.request("cluster")[0] == 401
                password = load_properties(tmp_path / "security.properties")["admin.password"]
                encoded = base64.b64encode(f"admin:{password}".encode()).decode()
                login["Authorization"] = f"Basic {encoded}"

            def brokers():
                return api.request("cluster", headers=login)[1].get("brokers", ())

            eventually(lambda: [each["up"] for each in brokers()] == [True])
        finally:
            node.terminate()
            node.communicate()
    with pytest.raises(OSError, match="refused"):
        api("status")


def test_every_file_of_the_page_is_served(api):
    static = Path(barnabas.console.__file__).with_name("static")
    for file in static.rglob("*.*"):
        with OPENER.open(f"{api.url}{file.relative_to(static)}", timeout=120) as response:
            assert response.read() == file.read_bytes()


@pytest.mark.parametrize(("start", "sign"), [("", 1), ("beginning", -1)])
def test_search_results_stay_in_time_order_with_a_busy_partition(api, broker, start, sign):
    topic = f"busy{sign}"
    broker.create_topic(topic, 2)
    rows = [(n, 0, b"hit") for n in range(9)] + [(10, 1, b"hit")]
    rows += [(n, 1, b"other") for n in range(11, 99)]
    with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        for n, partition, value in rows[::sign]:
            producer.send(topic, value, partition=partition, timestamp_ms=1000 + sign * n)
    page = api("records", topic=topic, search="hit", limit=3, **{"from": start})
    assert [sign * (each["timestamp"] - 1000) for each in page["records"]] == [10, 8, 7]


def test_offsets_of_a_deleted_topic_do_not_apply_to_its_successor(api, broker):
    def create(value):
        broker.create_topic("twice", 1)
        api("produce", name="twice", value=value)

    create("old")
    tail, preview = api("records", topic="twice"), api("preview_purge", name="twice")
    count = api("count_records", name="twice")
    broker.delete_topic("twice")
    create("new")
    assert "created again" in api.error("purge_topic", name="twice", **preview)
    assert "created again" in api.error("delete_topic", name="twice", **count)
    page = api("records", topic="twice", after=tail["ends"], topic_id=tail["topic_id"])
    assert [each["value"]["text"] for each in page["records"]] == ["new"]


@pytest.mark.release
@pytest.mark.interop
@pytest.mark.parametrize("broker", ["kafka"], indirect=True)
def test_the_cluster_page_has_the_broker_the_quorum_and_sizes(api):
    cluster = eventually(lambda: (now := api("cluster"))["quorum"] and now["size"] and now)
    assert [(each["id"], each["up"]) for each in cluster["brokers"]] == [(1, True)]
    assert cluster["quorum"]["leader"] == 1
    assert len(api("topic", name="numbers")["partitions"]) == 3


@pytest.mark.interop
@pytest.mark.parametrize("broker", ["kafka"], indirect=True)
@pytest.mark.depends_on_broker
def test_a_reset_config_falls_back_to_the_brokers_value(api):
    api("create_topic", name="kept", partitions=1, configs={"cleanup.policy": "compact"})
    eventually(lambda: api.request("topic_configs", {"name": "kept"})[0] == 200)
    change = {"cleanup.policy": None, "retention.ms": "3600000"}
    (loss,) = api("preview_configs", name="kept", configs=change)
    assert loss.startswith("kept will keep records for 1 hour.")
    losses = api("preview_configs", kind="broker", name="1", configs={"log.retention.ms": "1000"})
    assert (
        "numbers will keep records for 1 second. That deletes up to 300 records now, of 300 records."
        in losses
    )


@pytest.mark.interop
@pytest.mark.parametrize("broker", ["kafka"], indirect=True)
@pytest.mark.depends_on_broker
def test_a_refused_login_is_reported_in_the_status(broker, stores):
    with console_with(login(broker, stores, "PLAIN", user="nobody")) as refused:
        assert "Invalid username or password" in eventually(lambda: refused("status")["error"])


@pytest.mark.interop
@pytest.mark.release
@pytest.mark.parametrize("broker", ["kafka"], indirect=True)
def test_the_users_of_apache_kafka_log_in(broker, stores):
    with console_with(login(broker, stores, "PLAIN"), "--cluster-logins") as api:
        for user, status in [("admin", 200), ("alice", 403), ("nobody", 401)]:
            encoded = base64.b64encode(f"{user}:admin-secret".encode()).decode()
            for name in ("records", "streams"):
                found = api.request(
                    name, {"topic": "numbers"}, {"Authorization": f"Basic {encoded}"}
                )
                assert found[0] == status, found
