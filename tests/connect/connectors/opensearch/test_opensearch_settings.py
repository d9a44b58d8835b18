"""Configs, addresses, TLS, logins, and servers that answer wrongly."""

import re
import threading
from base64 import b64encode

import pytest

from barnabas.connect import ConfigError, ConnectError, Record, RetriableError
from barnabas.connect.connectors.opensearch.settings import addresses
from barnabas.connect.runtime.secrets import Secrets, without_url_passwords
from barnabas.host.credentials.certificates import issue, make_authority
from barnabas.security.settings import TlsSettings
from tests.connect.connectors.opensearch.fronts import BUSY, elasticsearch, front
from tests.connect.connectors.opensearch.posted import REFUSED
from tests.connect.connectors.opensearch.sinks import (
    AIVEN,
    AS_STREAM,
    CONFLUENT,
    PLAIN_JSON,
    UPSERT,
    harness,
    write,
)
from tests.connect.workers import LocalWorker, produce
from tests.support.ports import free_port

URL = "http://127.0.0.1:1"
API_KEY = "connection.api.key"
ONE = [Record("t", {"n": 1}, "k")]
WRITTEN = 200, {"items": [{"index": {"status": 201}}]}


def answering(bulk=lambda: WRITTEN, version="9.1.0", seen=None):
    def respond(_method, path, _body, headers):
        if seen is not None:
            seen.append((path, headers))
        return bulk() if "/_bulk" in path else (200, {"version": {"number": version}})

    return respond


@pytest.mark.parametrize(
    ("kind", "config", "setting"),
    [
        (CONFLUENT, {"connection.url": "ftp://host"}, "connection.url"),
        (CONFLUENT, {"elastic.security.protocol": "SSL"}, "connection.url"),
        (CONFLUENT, {"data.stream.type": "logs"}, "data.stream.dataset"),
        (CONFLUENT, AS_STREAM[CONFLUENT] | UPSERT[CONFLUENT], "write.method"),
        (CONFLUENT, {"external.resource.usage": "index"}, "topic.to.external.resource.mapping"),
        (CONFLUENT, {"kerberos.user.principal": "me"}, "kerberos.user.principal"),
        (CONFLUENT, {"connection.password": "secret"}, "connection.username"),
        (
            AIVEN,
            AS_STREAM[AIVEN] | {"behavior.on.null.values": "delete"},
            "behavior.on.null.values",
        ),
        (CONFLUENT, {API_KEY: "id:key"}, API_KEY),
        (CONFLUENT, {API_KEY: "a2V5\nX-Other: 1"}, API_KEY),
        (AIVEN, {API_KEY: "a2V5", "connection.username": "me"}, API_KEY),
        (AIVEN, {API_KEY: "a2V5", "connection.url": "http://me:pw@127.0.0.1:1"}, API_KEY),
        (AIVEN, {"topic.index.map": "a:b,a:c"}, "topic.index.map"),
        (AIVEN, {"routing.type": "key"}, "routing.type"),
        *((AIVEN, config, setting) for setting, config in REFUSED.items()),
    ],
)
def test_a_config_that_cannot_work_is_refused_by_its_setting(kind, config, setting):
    with pytest.raises(ConfigError) as caught:
        harness(URL, "t", config, kind)
    assert setting in dict(caught.value.problems)


@pytest.mark.parametrize("start", ["", "a:9200,", "https://"])
@pytest.mark.parametrize("password", ["Zqxj", "Zqxj@Wvkz,Jqzx", "12/Wvkz,Jqzx", "Zqxj#Wvkz"])
def test_no_part_of_a_password_in_a_url_is_shown_or_taken_for_a_host(start, password):
    url, secrets = f"{start}ada:{password}@b:9200", Secrets({})
    secrets.resolve({"connection.url": url})
    shown = [secrets.redact(f"can't reach {url} now"), without_url_passwords(url)]
    try:
        shown += [each.url for each in addresses(url.split(","))]
    except ValueError as error:
        shown.append(str(error))
    assert not re.search("Zqxj|Wvkz|Jqzx", str(shown))


def test_urls_are_read_as_java_reads_them():
    assert addresses(["a:9200", "https://u:p%2F@ss@[::1]:9/es/"]) == [
        ("https://a:9200", None),
        ("https://[::1]:9/es", ("u", "p/@ss")),
    ]
    with pytest.raises(ConfigError) as caught:
        harness("http://user:hun,ter2@host", "t")
    assert "hun" not in str(caught.value)


def test_the_login_is_utf_8_and_a_wrong_one_fails_for_good():
    seen, login = [], {"connection.username": "jö", "connection.password": "p€:@"}
    with front(answering(seen=seen)) as url:
        write(url, "t", ONE, login)
    expected = "Basic " + b64encode("jö:p€:@".encode()).decode()
    assert {headers["Authorization"] for _, headers in seen} == {expected}
    with front(lambda *_: (401, b"")) as url, pytest.raises(ConnectError, match="login") as caught:
        write(url.replace("//", "//me:hunter2@"), "t", ONE)
    assert (type(caught.value), "hunter2" in str(caught.value)) == (ConnectError, False)


@pytest.mark.parametrize("kind", [CONFLUENT, AIVEN])
def test_an_api_key_is_sent_and_never_shown(kind, fresh_kafka, caplog):
    key, seen = "WnF4ajpXdmt6Cg==", []
    produce(fresh_kafka.bootstrap_servers, "t", [b"{}"], keys=[b"k"])
    with (
        front(answering(lambda: (403, f"{key} may not write".encode()), seen=seen)) as url,
        LocalWorker(fresh_kafka.bootstrap_servers, {}) as worker,
    ):
        config = PLAIN_JSON | {"connector.class": kind, "connection.url": url, "topics": "t"}
        worker.create("t", config | {API_KEY: f"{key}\n"})
        [task] = worker.wait_for("t", "FAILED")
        path = f"/connector-plugins/{kind}/config/validate"
        checked = worker.ask("PUT", path, config | {"name": "t", API_KEY: f"{key}:"})
    assert {headers["Authorization"] for _, headers in seen} == {f"ApiKey {key}"}
    assert ("may not write" in task["trace"], "encoded key" in str(checked)) == (True, True)
    assert key not in f"{task} {checked} {caplog.text}"


@pytest.mark.interop
@pytest.mark.release
def test_elasticsearch_takes_an_api_key_and_a_password():
    rights = {"indices": [{"names": ["t"], "privileges": ["all"]}]}
    with elasticsearch(8, password="secret") as server:
        body = {"name": "sink", "role_descriptors": {"sink": rights}}
        key = server.ask("POST", "/_security/api_key", body)["encoded"]
        write(server.url, "t", ONE, {API_KEY: key})
        write(server.url, "t", [Record("t", {"m": 2}, "k")], {API_KEY: key} | UPSERT[CONFLUENT])
        assert server.documents("t") == {"k": {"n": 1, "m": 2}}
        with pytest.raises(ConnectError, match="security_exception"):
            write(server.url, "other", [Record("other", {}, "k")], {API_KEY: key})
        with pytest.raises(ConnectError, match=f"Check {API_KEY}"):
            write(server.url, "t", ONE, {API_KEY: b64encode(b"no:such").decode()})
        login = {"connection.username": "admin", "connection.password": "secret"}
        assert write(server.url, "other", [Record("other", {}, "k")], login) == []


def test_a_server_that_refuses_to_be_asked_for_vectors_is_asked_once_for_each_index():
    """After an upgrade, an index that is made again leaves its vectors out."""
    reads, uuid = [], "old"

    def respond(_method, path, *_):
        if path.startswith("/_mget"):
            reads.append("vectors" in path)
            return (400, b"") if reads[-1] and uuid == "old" else (200, {"docs": [{}]})
        if path.startswith("/t?"):
            return 200, {"t": {"settings": {"index": {"uuid": uuid}}}}
        return WRITTEN if "/_bulk" in path else (200, {"version": {"number": "7.17.0"}})

    with front(respond) as url, harness(url, "t", UPSERT[CONFLUENT] | {"batch.size": 1}) as sink:
        sink.put(ONE * 2)
        uuid = "new"
        sink.put(ONE)
    assert reads == [True, False, False, True]


@pytest.mark.parametrize(
    ("kind", "prefix"), [(CONFLUENT, "elastic.https.ssl."), (AIVEN, "connection.ssl.")]
)
def test_tls_checks_the_ca_and_the_hostname_and_presents_a_client_certificate(
    kind, prefix, tmp_path
):
    ca = make_authority("ca")
    own, theirs = issue(ca, "sink"), issue(ca, "server", ["search.invalid"])
    (tmp_path / "ca").write_text(ca.certificate)
    (tmp_path / "own").write_text(own.certificate + own.key)
    tls = TlsSettings(
        key_pem=theirs.key, certificate_pem=theirs.certificate, truststore_pem=ca.certificate
    )
    config = {"max.retries": 0}
    with front(answering(), tls, "required") as url:
        for message, name, value in [
            (f"{prefix}truststore.location", "truststore.location", tmp_path / "ca"),
            ("mismatch", "endpoint.identification.algorithm", ""),
            ("can't be reached", "keystore.location", tmp_path / "own"),
        ]:
            with pytest.raises(ConnectError, match=message):
                write(url, "t", ONE, config, kind)
            config[prefix + name] = value
        assert write(url, "t", ONE, config, kind) == []
        with pytest.raises(RetriableError, match="with https"):
            write(url.replace("https", "http"), "t", ONE, {}, kind)
    with front(answering(), tls) as url, pytest.warns(Warning, match="Unverified"):
        assert write(url, "t", ONE, {"connection.trust.all.certificates": True}, AIVEN) == []


def test_a_dead_server_is_passed_over_and_a_proxy_gets_its_login():
    seen = []
    with front(answering(seen=seen)) as url:
        write(f"http://127.0.0.1:{free_port()},{url}/es/", "t", ONE)
        assert seen[-1][0].startswith("/es/_bulk")
        proxy = {"proxy.host": "127.0.0.1", "proxy.port": url.rpartition(":")[2]}
        write(URL, "t", ONE, proxy | {"proxy.username": "a", "proxy.password": "b"})
    assert seen[-1][0].startswith(f"{URL}/_bulk")
    assert seen[-1][1]["Proxy-Authorization"] == "Basic YTpi"


def test_a_busy_server_gets_longer_pauses_and_the_records_stay():
    answers, waits = [(429, BUSY)] * 5 + [WRITTEN], []
    config = {"max.retries": 3, "retry.backoff.ms": 1000}
    with front(answering(lambda: answers.pop(0))) as url, harness(url, "t", config) as sink:
        sink.task.context.wait = waits.append
        sink.put(ONE)
        with pytest.raises(RetriableError, match="429"):
            sink.commit()
        assert (sink.commit(), answers) == ({("t", 0): 1}, [])
    assert waits == pytest.approx([1, 2, 4, 1], rel=0.21)


def test_a_slow_server_gets_more_time():
    slow = answering(lambda: threading.Event().wait(0.2) or WRITTEN)
    with front(slow) as url, harness(url, "t", {"max.retries": 12}) as sink:
        sink.task._client._read_s = 0.06
        sink.put(ONE)
        assert sink.commit() == {("t", 0): 1}


def item(status, kind, reason="why"):
    return 200, {
        "items": [{"index": {"status": status, "error": {"type": kind, "reason": reason}}}]
    }


@pytest.mark.parametrize(
    ("respond", "message"),
    [
        (answering(version="6.8.23"), "too old"),
        (lambda *_: (200, b"<html>"), "neither OpenSearch nor"),
        (lambda *_: (302, b""), "302"),
        (answering(lambda: (200, {"items": []})), "does not list"),
        (answering(lambda: (400, b"Bad Request")), "refuses a bulk request"),
        (answering(lambda: item(403, "security_exception")), "403 security_exception"),
    ],
)
def test_errors_not_caused_by_a_document_are_never_skipped(respond, message):
    with front(respond) as url, pytest.raises(ConnectError, match=message):
        write(url, "t", ONE, {"behavior.on.malformed.documents": "ignore"})


def test_the_error_of_elasticsearch_8_for_a_refused_document_is_known():
    with front(answering(lambda: item(400, "document_parsing_exception"))) as url:
        assert write(url, "t", ONE) == [
            (0, "t refuses the document: 400 document_parsing_exception: why")
        ]


@pytest.mark.parametrize(("asked", "stops"), [({}, True), ({"output.form": "java"}, False)])
def test_aivens_class_skips_a_tombstone_only_if_asked(asked, stops):
    with front(answering()) as url:
        reported = write(url, "t", [Record("t", None, "k")], asked, AIVEN)
    assert ["behavior.on.null.values" in text for _, text in reported] == [True] * stops
