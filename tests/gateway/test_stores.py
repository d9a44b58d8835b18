"""An event store over HTTP: versions as ETags, safe retries, and the gateway's usual guards."""

from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote

import pytest

from barnabas.events import NewEvent
from barnabas.gateway import limits
from barnabas.serialization import Avro, RegistryClient
from barnabas.sync import Admin, EventStore
from tests.gateway.running import LINES, Gateway, gateway, stored
from tests.support.logins import allow, basic, node
from tests.support.node import Shell
from tests.support.ports import free_port
from tests.support.waiting import PATIENCE_S, eventually

PAGE = "https://app.example.com"
BYTES = {"Content-Type": "application/octet-stream"}


@pytest.fixture
def store(broker, topic):
    with EventStore(topic, bootstrap_servers=broker.bootstrap_servers, partitions=2) as opened:
        yield opened


@pytest.fixture
def ann(store):
    return f"/stores/{store.topic}/keys/ann"


def at(version, append_id=None):
    return {"If-Match": f'"{version}"'} | ({"Idempotency-Key": append_id} if append_id else {})


def outcome(answer):
    return answer.status, answer.headers["ETag"]


def values(answer):
    return [each["value"] for each in answer.json["events"]]


def test_an_append_needs_the_version_that_was_read(web, store, ann, caplog):
    new = web.get(ann)
    assert (outcome(new), new.json) == ((200, '"0"'), {"version": 0, "events": []})
    first = web.post(f"{ann}?header=by=me", b'{"n": 1}', {"If-Match": new.headers["ETag"]})
    assert (outcome(first), first.json["version"]) == ((200, '"1"'), 1)
    for stale in (0, 2):
        late = web.post(ann, b"9", at(stale))
        assert (outcome(late), late.json["version"]) == ((412, '"1"'), 1)
    assert outcome(web.post(f"{ann}?split=array", b'[2, "x"]', at(1))) == (200, '"3"')
    assert outcome(web.post(ann, b"4\n5\n", at(3) | LINES)) == (200, '"5"')
    read, history = web.get(ann), store.read("ann")
    assert (outcome(read), values(read)) == ((200, '"5"'), [{"n": 1}, 2, "x", 4, 5])
    assert outcome(web.request("HEAD", ann)) == (200, '"5"')
    assert read.headers["Cache-Control"] == "no-store"
    assert read.json["events"][0] == history[0]._asdict() | {
        "value": {"n": 1},
        "headers": [["by", "me"]],
    }
    assert [each.value for each in history] == [b'{"n": 1}', b"2", b'"x"', b"4", b"5"]
    for query, wanted in {"after=3": [4, 5], "after=1&limit=1": [2], "last=1": [5]}.items():
        part = web.get(f"{ann}?{query}")
        assert (outcome(part), values(part)) == ((200, '"5"'), wanted)
    assert not [each for each in caplog.records if each.name == "barnabas.web"]


@pytest.mark.parametrize(
    ("match", "none_match", "appends", "reads"),
    [
        (None, None, (428, 428), (200, 200)),
        ("*", None, (412, 200), (412, 200)),
        (None, "*", (200, 412), (200, 304)),
        (None, '"0"', (412, 200), (304, 200)),
        (None, '"0", W/"2"', (412, 412), (304, 304)),
        ('"0", "2","7"', None, (200, 200), (200, 200)),
        ('"1", "a,2", "-2"', None, (412, 412), (412, 412)),
        (f'"{"9" * 30}"', None, (412, 412), (412, 412)),
        ('"0", "2"', '"0"', (412, 200), (304, 200)),
        ('"0"', '"2"', (200, 412), (200, 412)),
        ('W/"0"', None, (200, 412), (200, 412)),
        ('"2-gzip"', None, (412, 200), (412, 200)),
        ("0", None, (200, 412), (200, 412)),
        ('*, "0"', None, (400, 400), (400, 400)),
        ("undefined", None, (400, 400), (400, 400)),
    ],
)
def test_conditions_at_the_versions_0_and_2(web, store, ann, match, none_match, appends, reads):
    given = {"If-Match": match, "If-None-Match": none_match}
    headers = {name: value for name, value in given.items() if value}
    store.append("ann2", [b"1", b"2"], expected=0)
    for version, append, read in zip((0, 2), appends, reads, strict=True):
        for method in ("GET", "HEAD"):
            answer = web.request(method, f"{ann}{version}", None, headers)
            assert answer.status == read
            assert read == 400 or answer.headers["ETag"] == f'"{version}"'
        answer = web.post(f"{ann}{version}", b"1", headers)
        assert answer.status == append
        assert store.read(f"ann{version}").version == version + (append == 200)
        assert append in (200, 412) or 'If-Match: "0"' in answer.json["message"]


def test_a_repeat_gets_the_first_answer_whatever_its_condition(web, store, ann):
    web.post(ann, b"1", at(0))
    first = web.post(ann, b"2", {"If-Match": "*", "Idempotency-Key": "a"})
    for condition in ({"If-Match": "*"}, at(2), {"If-Match": '"x"'}, {"If-None-Match": "*"}):
        assert web.post(ann, b"2", condition | {"Idempotency-Key": "a"})[:2] == (200, first.body)
    assert store.read("ann").version == 2


def test_what_fetch_sends_is_checked_if_it_begins_as_json(web, ann):
    headers = {"Content-Type": "text/plain;charset=UTF-8", "If-None-Match": '"9"'}
    bodies = {b'{"cents": -2': 400, b" [object Object]": 400, b"text": 200, rb'["\ud83d"]': 200}
    bodies |= {b'[{"a": 1},': 400, b"[INFO] up": 200, b"[2027-01-09] up": 200}
    assert {each: web.post(ann, each, headers).status for each in bodies} == bodies
    assert web.post(ann, rb'"\ud83d"', at(4)).status == 200
    assert len(web.get(ann).json["events"]) == 5


def test_bytes_are_not_taken_for_a_number(web, store, ann):
    store.append("ann", [(23159395).to_bytes(8)], expected=0)
    assert values(web.get(ann)) == [{"base64": "AAAAAAFhYmM="}]
    assert values(web.get(f"{ann}?value_format=long")) == [23159395]


def test_of_writers_who_race_one_wins_each_version(broker, web, store, ann):
    def write(name):
        won = {}
        while (version := web.get(f"{ann}?limit=0").json["version"]) < 30:
            answer = web.post(ann, name, at(version))
            assert answer.status in (200, 412)
            if answer.status == 200:
                won[answer.json["version"]] = name
        return won.items()

    with ThreadPoolExecutor(6) as pool:
        wins = sorted(
            win for each in pool.map(write, [b"%d" % n for n in range(6)]) for win in each
        )
    found = stored(broker.bootstrap_servers, store.topic)
    assert wins == [(version, each.value) for version, each in enumerate(found, 1)]


def test_a_repeat_with_its_id_gets_the_first_answer_from_any_gateway(broker, web, store, ann):
    first = web.post(ann, b"1", at(0, "a"))
    web.post(ann, b"2", at(1))
    with gateway(broker.bootstrap_servers) as other:
        again = other.post(ann, b"1", at(0, "a"))
    assert (outcome(again), again.json) == ((200, '"1"'), first.json)
    assert web.post(ann, b"1", at(0, "b")).status == 412
    reused = web.post(ann, b"7", at(0, "a"))
    assert (reused.status, "Idempotency-Key" in reused.json["message"]) == (422, True)
    assert store.read("ann").version == 2


def test_an_unknown_outcome_names_the_id_that_settles_it(broker, web, store, ann, monkeypatch):
    with gateway(broker.bootstrap_servers) as other, monkeypatch.context() as patch:
        other.get(ann)
        broker.faults.delay("Events", PATIENCE_S)
        patch.setattr(limits, "STORE_MS", 300)
        lost = other.post(ann, b"1", at(0))
    eventually(lambda: store.read("ann"))
    append_id = lost.json["message"].partition("Idempotency-Key: ")[2].split()[0]
    assert (lost.status, outcome(web.post(ann, b"1", at(0, append_id)))) == (503, (200, '"1"'))


def test_a_key_is_taken_exactly(web, store):
    keys = [
        b"a",
        b"a/",
        b"/a",
        b"a/b",
        b"a+b c",
        b"%41",
        b"a\n",
        "é?#".encode(),
        b"\xff",
        b"k" * 255,
    ]
    for key in keys:
        path = f"/stores/{store.topic}/keys/{quote(key, safe='')}"
        assert web.post(path, key, at(0) | BYTES).status == 200
        assert web.get(path).json["version"] == 1
        assert web.get(path.replace("/keys/", "/keys?key=")).json["version"] == 1
    refused = web.post(f"/stores/{store.topic}/keys/..%2Fa", b"1", at(0))
    assert (refused.status, b"keys?key=KEY" in refused.body) == (400, True)
    assert web.post(f"/stores/{store.topic}/keys?key=../a", b"1", at(0)).status == 200
    assert store.read("../a").version == 1
    assert [store.read(key)[0].value for key in keys] == keys


def test_values_are_decoded_as_in_a_stream(broker, web, registry, store, ann):
    avro = Avro(RegistryClient(registry), '"string"')
    with EventStore(
        store.topic, bootstrap_servers=broker.bootstrap_servers, serializer=avro
    ) as typed:
        typed.append("ann", ["from Avro"], expected=0)
    others = [b"text", b"\xfe\x00\xff", NewEvent(None, {"h": b"\xff"}), b"0.10000000000000000001"]
    store.append("ann", others, expected=1)
    answer = web.get(ann)
    assert values(answer)[:4] == ["from Avro", "text", {"base64": "/gD/"}, None]
    assert answer.json["events"][3]["headers"] == [["h", {"base64": "/w=="}]]
    assert b"0.10000000000000000001" in answer.body
    assert values(web.get(f"{ann}?after=1&limit=1&value_format=hex")) == [b"text".hex(" ")]


def test_a_history_is_whole_or_refused(web, store, ann, monkeypatch):
    store.append("ann", [b"%d" % n for n in range(2_500)], expected=0)
    assert values(web.get(ann)) == list(range(2_500))
    monkeypatch.setattr(limits, "BODY_BYTES", 100_000)
    refused = web.get(ann)
    assert (refused.status, "after=VERSION&limit=COUNT" in refused.json["message"]) == (413, True)
    parts = [values(web.get(f"{ann}?after={after}&limit=500")) for after in range(0, 2_500, 500)]
    assert [n for part in parts for n in part] == list(range(2_500))
    assert web.metric("body_bytes") == 0


def test_a_wrong_request_stores_nothing(broker, web, store, ann):
    for method, path, body, headers, status, says in (
        ("POST", ann, b"", {}, 400, "no event"),
        ("POST", f"{ann}?split=array", b"[]", {}, 400, "no event"),
        ("POST", ann, b"1\n{\n", LINES, 400, "Line 2"),
        ("POST", ann, b'{"cents": -2', {"Content-Type": "application/json"}, 400, "not JSON"),
        (
            "POST",
            ann,
            b"{a: 5}",
            {"Content-Type": "application/x-www-form-urlencoded"},
            400,
            "JSON",
        ),
        ("POST", ann, b'"\xff"', {}, 400, "application/octet-stream"),
        ("POST", f"{ann}?split=array", b"[1, NaN]", BYTES, 400, "Event 2 is not JSON"),
        ("POST", f"{ann}/", b"1", {}, 400, "%2F"),
        ("POST", f"{ann}?key=bob", b"1", {}, 400, "'key'"),
        ("POST", f"{ann}?header=barnabas.version=7", b"1", {}, 422, "barnabas.version"),
        ("POST", ann, b"1", {"Idempotency-Key": "i" * 256}, 422, "Idempotency-Key"),
        ("POST", ann + "n" * 253, b"1", {}, 400, "255 bytes"),
        ("POST", f"{ann}?split=lines", (b"x" * 999 + b"\n") * 1_100, BYTES, 413, "too large"),
        ("POST", f"{ann}?split=lines", b"1\n" * 95_000, {}, 413, "too large"),
        ("POST", f"{ann}?split=lines{'&header=h=' * 99}", b"1\n" * 2_000, {}, 413, "200,000"),
        ("POST", f"/topics/{store.topic}/raw", b"1", {}, 422, "event store"),
        ("GET", f"{ann}?after=-1", None, {}, 400, "after"),
        ("GET", f"{ann}?afer=1", None, {}, 400, "'afer'"),
        ("GET", f"{ann}?after=1&last=1", None, {}, 400, "last"),
        ("GET", f"{ann}?value_format=xml", None, {}, 400, "xml"),
        ("DELETE", ann, None, {}, 405, "GET and POST /stores/S/keys/K"),
        ("GET", f"/stores/{store.topic}/ann", None, {}, 404, "GET and POST /stores/S/keys/K"),
    ):
        answer = web.request(method, path, body, at(0) | headers)
        assert (answer.status, says in answer.json["message"]) == (status, True), answer.json
    assert stored(broker.bootstrap_servers, store.topic) == []


@pytest.mark.slow
def test_only_an_existing_store_is_served(broker, web, topic):
    path, address = f"/stores/{topic}/keys/ann", broker.bootstrap_servers
    missing = web.post(path, b"1", at(0))
    assert (missing.status, "event_stores" in missing.json["message"]) == (404, True)
    with Admin(bootstrap_servers=address) as admin:
        assert topic not in admin.list_topics()
        for partitions in (1, 3):
            EventStore(topic, bootstrap_servers=address, partitions=partitions).close()
            with ThreadPoolExecutor(4) as pool:
                assert set(pool.map(lambda _: outcome(web.get(path)), range(4))) == {(200, '"0"')}
            assert outcome(web.post(path, b"1", at(0))) == (200, '"1"')
            admin.delete_topics([topic])
    broker.create_topic(topic)
    plain = web.post(path, b"1", at(0))
    assert (plain.status, "not an event store" in plain.json["message"]) == (422, True)


def test_a_listed_page_may_see_the_etag(broker, ann):
    asked = {"Access-Control-Request-Headers": "idempotency-key,if-match"}
    with gateway(broker.bootstrap_servers, origins=[PAGE], local_readers=True) as web:
        page, local = (Gateway(web.url, {"Origin": each}) for each in (PAGE, "http://localhost:1"))
        allowed = page.request("OPTIONS", ann, None, asked).headers["Access-Control-Allow-Headers"]
        assert allowed == "idempotency-key,if-match"
        for answer in (page.get(ann), page.post(ann, b"1", at(0)), page.post(ann, b"1", at(0))):
            assert answer.headers["Access-Control-Allow-Origin"] == PAGE
            assert answer.headers["Access-Control-Expose-Headers"] == "ETag"
        assert (local.post(ann, b"1", at(1)).status, outcome(local.get(ann))) == (403, (200, '"1"'))
        assert web.get(ann, {"Origin": "https://other.example"}).status == 403


@pytest.mark.slow
def test_each_caller_has_the_rights_of_its_own_login():
    plain, sasl, path = free_port(), free_port(), "/stores/s/keys/ann"
    settings = {"security.protocol": "SASL_PLAINTEXT"}
    with (
        node(plain, sasl),
        Admin(bootstrap_servers=f"127.0.0.1:{plain}") as admin,
        EventStore("s", bootstrap_servers=f"127.0.0.1:{plain}") as store,
        gateway(f"127.0.0.1:{sasl}", settings, cluster_logins=True) as web,
    ):
        users = {"both": ["READ", "WRITE"], "reader": ["READ"], "writer": ["WRITE"], "nobody": []}
        admin.alter_user_scram_credentials(dict.fromkeys(users, "secret"))
        for user, rights in list(users.items())[:3]:
            allow(admin, user, "TOPIC", "s", *rights)
        callers = {user: Gateway(web.url, {"Authorization": basic(user)}) for user in users}
        seen = {
            user: (
                each.get(path).status,
                each.post(path, user, at(store.read("ann").version) | BYTES).status,
            )
            for user, each in (callers | {"anonymous": web}).items()
        }
        assert seen == {
            "both": (200, 200),
            "reader": (200, 403),
            "writer": (403, 200),
            "nobody": (403, 403),
            "anonymous": (401, 401),
        }
        assert callers["writer"].post(path, b"1", at(0, "a")).status == 412
        for _ in range(2):
            answer = callers["writer"].post(path, b"3", {"If-Match": "*", "Idempotency-Key": "a"})
            assert outcome(answer) == (200, '"3"')
        assert [each.value for each in store.read("ann")] == [b"both", b"writer", b"3"]


@pytest.mark.slow
@pytest.mark.processes
def test_the_advice_for_a_missing_store_works(broker, web, tmp_path):
    path, file = "/stores/declared/keys/ann", tmp_path / "barnabas.yaml"
    assert "event_stores in barnabas.yaml" in web.get(path).json["message"]
    file.write_text("event_stores: {declared: {partitions: 1}}")
    Shell(broker.bootstrap_servers)("apply", str(file))
    assert web.post(path, b"1", at(0)).status == 200
