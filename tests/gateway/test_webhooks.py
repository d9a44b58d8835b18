"""A webhook is stored if its sender has signed it, and opens nothing else."""

import asyncio
import hmac
import json
import sys
import time
from base64 import b64encode
from datetime import UTC, datetime
from importlib import import_module
from random import Random
from threading import Event
from urllib.parse import urlencode

import pytest
from click.testing import CliRunner

from barnabas.admin import NewTopic
from barnabas.cli import gateway as cli
from barnabas.gateway import limits, webhooks
from barnabas.gateway.producing import Producers
from barnabas.operations.apply.application import read_application
from barnabas.operations.exits import Failure
from barnabas.security.webhook_signatures import SCHEMES, BadSignature, signing_key, verify
from barnabas.sync import Admin
from barnabas.testing import Broker
from barnabas.web.errors import CannotStart
from tests.gateway.running import gateway, raw_socket, stored
from tests.interop import outside
from tests.support.logins import allow, basic, node
from tests.support.ports import free_port
from tests.support.waiting import PATIENCE_S, eventually

SECRET, OLD = (f"whsec_{b64encode(each * 32).decode()}" for each in (b"n", b"o"))


@pytest.fixture
def hooks(tmp_path, monkeypatch):
    """Reads the entries of a section `webhooks`, in which $ stands for the secret."""
    monkeypatch.setenv("HOOK_SECRET", SECRET)
    (tmp_path / "old.txt").write_text(f"{OLD} \r\n")

    def read(*entries):
        text = "".join(f"\n  {each}" for each in entries).replace("$", "secret: {env: HOOK_SECRET}")
        (path := tmp_path / "barnabas.yaml").write_text(f"webhooks:{text}\n")
        return read_application(str(path)).webhooks

    return read


def github(body, secret=SECRET):
    digest = hmac.digest(secret.encode(), body, "sha256")
    return {"X-Hub-Signature-256": f"sha256={digest.hex()}"}


def slack(body):
    now = int(time.time())
    digest = hmac.digest(SECRET.encode(), b"v0:%d:%b" % (now, body), "sha256")
    return {"X-Slack-Request-Timestamp": str(now), "X-Slack-Signature": f"v0={digest.hex()}"}


def accepts(scheme, secret, headers, body, now_s):
    given = {name.lower().encode(): value.encode("latin-1") for name, value in headers.items()}
    try:
        verify(scheme, [signing_key(scheme, secret)], given, body, now_s)
    except BadSignature:
        return False
    return True


def test_the_example_in_githubs_manual():
    """GitHub has no library for Python."""
    digest = "757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17"
    given = "github", "It's a Secret to Everybody", {"X-Hub-Signature-256": f"sha256={digest}"}
    assert [accepts(*given, each, 0) for each in (b"Hello, World!", b"Hello")] == [True, False]


@pytest.fixture
def signed(monkeypatch):
    """Returns the headers that a maker's own library signs with, or accepts."""
    monkeypatch.setattr(sys, "path", [*sys.path, str(outside.WEBHOOK_SENDERS.need())])

    def sign(scheme, secret, text, time_s):
        if scheme == "stripe":
            signer = import_module("stripe").WebhookSignature
            return {"Stripe-Signature": signer.generate_signature_header(text, secret, time_s)}
        if scheme == "slack":
            signer = import_module("slack_sdk.signature").SignatureVerifier(secret)
            signature = signer.generate_signature(timestamp=str(time_s), body=text)
            return {"X-Slack-Signature": signature, "X-Slack-Request-Timestamp": str(time_s)}
        if scheme == "standard":
            signer = import_module("standardwebhooks").Webhook(secret)
            signature = signer.sign("msg_1", datetime.fromtimestamp(time_s, UTC), text)
            parts = {"signature": signature, "id": "msg_1", "timestamp": str(time_s)}
            return {f"webhook-{name}": value for name, value in parts.items()}
        digest = b64encode(hmac.digest(secret.encode(), text.encode(), "sha256")).decode()
        headers = {"X-Shopify-Hmac-SHA256": digest}
        request = {"method": "POST", "url": "/", "headers": headers, "body": text}
        assert import_module("shopify_app").ShopifyApp("id", secret).verify_webhook_req(request).ok
        return headers

    return sign


@pytest.mark.interop
@pytest.mark.parametrize("scheme", sorted(SCHEMES.keys() - {"github"}))
def test_what_the_makers_sign_passes_and_no_change_of_it(signed, scheme, seed):
    draw = Random(seed)
    for _ in range(100):
        secret = f"whsec_{b64encode(draw.randbytes(draw.randrange(24, 65))).decode()}"
        text = "".join(draw.choices('{}"a.:, é\r\n😀', k=draw.randrange(1, 99)))
        body, now = text.encode(), draw.randrange(10**9, 2 * 10**9)
        headers = signed(scheme, secret, text, now)
        for late in (-301, -300, 0, 300, 301):
            is_valid = abs(late) <= 300 or scheme == "shopify"
            assert accepts(scheme, secret, headers, body, now + late) == is_valid
        assert not accepts(scheme, secret, headers, body + b" ", now)
        assert not accepts(scheme, SECRET, headers, body, now)
        for name, value in headers.items():
            at = draw.randrange(len(value))
            other = draw.choice([each for each in "0é,=" if each != value[at]])
            for changed in ("", value[:at], value[:at] + other + value[at + 1 :]):
                assert not accepts(scheme, secret, headers | {name: changed}, body, now)


@pytest.mark.interop
def test_each_scheme_is_stored_also_while_its_secret_rotates(broker, hooks, signed, topic):
    text, now = '{"a":  1.10}\n', int(time.time())
    new, old = (
        {s: signed(s, key, text, now) for s in ("stripe", "standard")} for key in (SECRET, OLD)
    )
    stripe = [each["stripe"]["Stripe-Signature"] for each in (old, new)]
    both = " ".join(each["standard"]["webhook-signature"] for each in (old, new))
    requests = [
        ("stripe", {"Stripe-Signature": f"{stripe[0]},{stripe[1].partition(',')[2]},v0=00"}),
        ("standard", new["standard"] | {"webhook-signature": f"v1a,AA== {both}"}),
        ("standard", {k.replace("webhook", "svix"): v for k, v in new["standard"].items()}),
        ("slack", signed("slack", SECRET, text, now)),
        ("shopify", signed("shopify", SECRET, text, now)),
        ("shopify", signed("shopify", OLD, text, now)),
    ]
    entries = [f"{name}: {{topic: {topic}, $}}" for name in ("stripe", "standard", "slack")]
    entries.append(
        f"shopify: {{topic: {topic}, secret: [{{env: HOOK_SECRET}}, {{file: old.txt}}]}}"
    )
    with gateway(broker.bootstrap_servers, webhooks=hooks(*entries)) as web:
        for name, headers in requests:
            assert web.post(f"/webhooks/{name}", text, headers).status == 200
        assert web.post("/webhooks/stripe", text, old["stripe"]).status == 401
    records = stored(broker.bootstrap_servers, topic)
    assert [each.value for each in records] == [text.encode()] * len(requests)


def test_a_signature_stores_the_request_and_opens_nothing_else(broker, hooks, topic):
    body, path = b'{"a":\r\n "\xff"}', "/webhooks/github"
    kept = {"X-GitHub-Event": "push", "Origin": "https://github.example"}
    sent = kept | {"Host": "tunnel.example", "Authorization": basic("a"), "Cookie": "a=b"}
    sent |= github(body) | {"X-Hub-Signature": "sha1=00", "X-Shopify-Hmac-Sha256": "AA=="}
    entry = f"github: {{topic: {topic}, key: {{header: X-GitHub-Event}}, keep_headers: '*', $}}"
    for passwords in ({}, {"ada": "secret"}):
        with gateway(broker.bootstrap_servers, webhooks=hooks(entry), passwords=passwords) as web:
            assert web.post(f"{path}?key=k&partition=9", body, sent).json["records"] == 1
            other = web.post(f"/topics/{topic}/raw", body, github(body) | {"Host": sent["Host"]})
            assert other.status == (401 if passwords else 403)
            assert web.post("/webhooks/other", body, sent).status == 404
            for wrong in ({"Authorization": basic("ada")}, github(body, OLD), github(b"")):
                answer = web.post(path, body, wrong)
                assert answer.status == 401
                assert sent["X-Hub-Signature-256"][7:] not in answer.json["message"]
    found = [(e.key, e.value, dict(e.headers)) for e in stored(broker.bootstrap_servers, topic)]
    assert found == [(b"push", body, {k.lower(): v.encode() for k, v in kept.items()})] * 2


def test_only_the_senders_headers_are_stored_by_default(broker, hooks, topic):
    kept = {"x-github-event": "push", "content-type": "application/json", "user-agent": "Hookshot"}
    sent = kept | github(b"{}") | {"X-From-Our-Proxy": "a secret", "X-Forwarded-For": "192.0.2.1"}
    with gateway(broker.bootstrap_servers, webhooks=hooks(f"github: {{topic: {topic}, $}}")) as web:
        assert web.post("/webhooks/github", b"{}", sent).status == 200
    (found,) = stored(broker.bootstrap_servers, topic)
    assert {name: value.decode() for name, value in found.headers} == kept


def test_the_key_is_a_field_of_json_or_of_a_form(broker, hooks, topic, caplog):
    nested = '{"a": [0, {"id": %s}]}'
    keys = {
        nested % '"é"': "é".encode(),
        nested % "820982911946154508123": b"820982911946154508123",
        urlencode({"payload": nested % "1.10"}): b"1.10",
        nested % "null": None,
        nested % "{}": None,
        '{"a": []}': None,
        "[" * 10**5: None,
        "": None,
    }
    entry = f"a: {{scheme: github, topic: {topic}, key: {{field: a.1.id}}, $}}"
    with gateway(broker.bootstrap_servers, webhooks=hooks(entry)) as web:
        for body in map(str.encode, keys):
            assert web.post("/webhooks/a", body, github(body)).status == 200
    assert [each.key for each in stored(broker.bootstrap_servers, topic)] == list(keys.values())
    assert caplog.text.count("no text or number in the field a.1.id") == 1


def test_githubs_form_is_stored_as_its_json(broker, hooks, topic, seed):
    draw, form = Random(seed), {"Content-Type": "application/x-www-form-urlencoded"}
    texts = ["".join(draw.choices("a +%=&_\r\n\té😀3D", k=draw.randrange(99))) for _ in range(20)]
    events = [json.dumps({"a": each}, ensure_ascii=False, indent=1).encode() for each in texts]
    with gateway(broker.bootstrap_servers, webhooks=hooks(f"github: {{topic: {topic}, $}}")) as web:
        for body in (urlencode({"payload": each}).encode() for each in events):
            assert web.post("/webhooks/github", body, github(body) | form).status == 200
    found = [(e.value, list(e.headers)) for e in stored(broker.bootstrap_servers, topic)]
    assert found == [(each, [("content-type", b"application/json")]) for each in events]


@pytest.mark.slow
@pytest.mark.parametrize("size", [3_000_000, pytest.param(25 << 20, marks=pytest.mark.release)])
def test_a_large_event_lifts_the_topics_limit_unless_it_has_its_own(broker, hooks, topic, size):
    event = b'{"a":"%b"}' % Random(0).randbytes(size * 2 // 5).hex().encode().ljust(size - 8, b",")
    form, limited = urlencode({"payload": event}).encode(), f"{topic}-limited"
    entries = f"a: {{scheme: github, topic: {topic}, $}}", f"github: {{topic: {limited}, $}}"
    with (
        Admin(bootstrap_servers=broker.bootstrap_servers) as admin,
        gateway(broker.bootstrap_servers, webhooks=hooks(*entries)) as web,
    ):
        admin.create_topics([NewTopic(limited, 1, 1, {"max.message.bytes": "100000"})])
        assert web.post("/webhooks/a", form, github(form)).status == 200
        refused = web.post("/webhooks/github", event, github(event))
        assert (refused.status, "max.message.bytes" in refused.json["message"]) == (413, True)
        assert web.metric("body_bytes") == 0
    assert [each.value == event for each in stored(broker.bootstrap_servers, topic)] == [True]


def test_a_large_event_does_not_lift_the_brokers_limit(hooks):
    event = Random(0).randbytes(20_000)
    with (
        Broker({"message.max.bytes": 10_000}) as broker,
        gateway(broker.bootstrap_servers, webhooks=hooks("github: {$}")) as web,
    ):
        assert web.post("/webhooks/github", event, github(event)).status == 413


def test_a_sender_is_answered_in_time_and_its_event_is_still_stored(
    broker, hooks, topic, monkeypatch
):
    monkeypatch.setattr(webhooks, "_MARGIN_MS", 0)
    monkeypatch.setitem(limits.HASTY_SENDERS_MS, b"x-slack-signature", 0)
    may_go_on, store = Event(), Producers.store

    async def slow(*arguments):
        await asyncio.to_thread(may_go_on.wait, PATIENCE_S)
        return await store(*arguments)

    monkeypatch.setattr(Producers, "store", slow)
    with gateway(broker.bootstrap_servers, webhooks=hooks(f"slack: {{topic: {topic}, $}}")) as web:
        assert web.post("/webhooks/slack", b"{}", slack(b"{}")).status == 503
        may_go_on.set()
        eventually(lambda: web.metric("records_stored_total") == 1)


def test_the_topic_of_the_secrets_is_not_served(web):
    for path in ("_webhooks/events", "a,_webhooks/events", "east.%5Fwebhooks/events"):
        assert web.get(f"/topics/{path}").status == 403
    for path in ("_webhooks/raw", "_webhooks", "_webhooks/partitions/0"):
        assert web.post(f"/topics/{path}", b"{}").status == 403


def test_a_webhook_names_its_headers_but_no_credential(broker, hooks, topic):
    entry = f"github: {{topic: {topic}, key: {{header: X-Session}}, keep_headers: [x-github-*], $}}"
    sent = github(b"") | {"X-Session": "42", "X-GitHub-Event": "push", "X-From-Proxy": "s"}
    with gateway(broker.bootstrap_servers, webhooks=hooks(entry)) as web:
        assert web.post("/webhooks/github", b"", sent).status == 200
    (found,) = stored(broker.bootstrap_servers, topic)
    assert (found.key, list(found.headers)) == (b"42", [("x-github-event", b"push")])
    for each in ("key: {header: Cookie}", "keep_headers: authorization"):
        with (
            pytest.raises(CannotStart, match="is a credential"),
            gateway(broker.bootstrap_servers, webhooks=hooks(f"github: {{{each}, $}}")),
        ):
            pass


def test_slacks_checks_are_answered_and_not_stored(broker, hooks, topic):
    challenge = json.dumps({"type": "url_verification", "challenge": "3eZb"}).encode()
    command, path = b"command=%2Fask&team_id=T+1&text=ssl_check%3D1", "/webhooks/slack"
    entry = f"slack: {{topic: {topic}, key: {{field: team_id}}, $}}"
    with gateway(broker.bootstrap_servers, webhooks=hooks(entry)) as web:
        assert web.post(path, challenge, slack(challenge))[:2] == (200, b"3eZb")
        assert [web.post(path, each).status for each in (challenge, command)] == [401, 401]
        assert web.post(path, b"ssl_check=1&token=t")[:2] == (200, b"")
        assert web.post(path, command, slack(command))[:2] == (200, b"")
    assert [(e.key, e.value) for e in stored(broker.bootstrap_servers, topic)] == [
        (b"T 1", command)
    ]


def test_stalled_uploads_leave_memory_for_small_events_and_other_routes(
    broker, hooks, topic, monkeypatch
):
    monkeypatch.setattr(limits, "ALL_BODIES_BYTES", 256_000)
    head = "POST /webhooks/github HTTP/1.1\r\nHost: a\r\nContent-Length: 200000\r\n\r\n"
    with (
        gateway(broker.bootstrap_servers, webhooks=hooks("github: {$}")) as web,
        raw_socket(web.port, head + "x" * 110_000),
    ):
        eventually(lambda: web.metric("body_bytes") == 110_000)
        for body, status in ((b"x" * 9_000, 503), (b"x" * 400, 200)):
            assert web.post("/webhooks/github", body, github(body)).status == status
        assert web.post(f"/topics/{topic}/raw", b"x" * 9_000).status == 200


@pytest.mark.slow
def test_on_a_secured_cluster_each_webhook_has_its_own_rights(hooks, monkeypatch, caplog):
    monkeypatch.setenv("PASSWORD", "secret")
    plain, sasl = free_port(), free_port()
    # As after `start --secure`, the gateway's own login has another mechanism than the users.
    root = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
    root |= {"sasl.username": "root", "sasl.password": "secret"}
    entries = [
        f"{name}: {{scheme: github, topic: {topic}, user: hook, password: {{env: {variable}}}, $}}"
        for name, topic, variable in (
            ("a", "t", "PASSWORD"),
            ("b", "u", "PASSWORD"),
            ("c", "t", "HOOK_SECRET"),
        )
    ]
    with node(plain, sasl) as broker, Admin(bootstrap_servers=f"127.0.0.1:{plain}") as admin:
        admin.alter_user_scram_credentials(dict.fromkeys(("root", "hook"), "secret"))
        for topic in "tu":
            broker.create_topic(topic, 1)
        allow(admin, "hook", "TOPIC", "t", "WRITE")
        address, given = f"127.0.0.1:{sasl}", {"cluster_logins": True}
        with (
            pytest.raises(CannotStart, match="Give it a `user` and a `password`"),
            gateway(address, root, webhooks=hooks("github: {$}"), **given),
        ):
            pass
        with gateway(address, root, webhooks=hooks(*entries), **given) as web:
            answers = [web.post(f"/webhooks/{name}", b"1", github(b"1")) for name in "abc"]
            assert [each.status for each in answers] == [200, 403, 503]
            assert web.post("/topics/t/raw", b"1", github(b"1")).status == 401
        assert [len(stored(f"127.0.0.1:{plain}", each)) for each in "tu"] == [1, 0]
    assert SECRET[6:] not in f"{caplog.text}{answers}{hooks(*entries)}"


@pytest.mark.parametrize(
    ("entry", "says"),
    [
        ("github:", "needs a secret"),
        ("github: {secret: []}", "needs a secret"),
        ("github: {secret: hunter2}", "expected {env: VARIABLE}"),
        ("github: {secret:hunter2}", "needs a colon and a space"),
        ("github: {secret: {env: hunter2}}", "empty or missing"),
        ("github: hunter2", "expected entries"),
        ("shop: {$}", "needs a scheme: github"),
        ("shop: {scheme: hunter2, $}", "needs a scheme: github"),
        ("standard: {secret: {env: ODD}}", "whsec_ and then base64"),
        ("standard: {secret: {env: BARE}}", "the secret is empty"),
        ("github: {topic: a b, $}", "name and topic"),
        ("github: {key: id, $}", "{field: PATH} or {header: NAME}"),
        ("github: {key: {field: a, header: b}, $}", "{field: PATH} or {header: NAME}"),
        ("github: {keep_headers: [X-Hub-Signature-256], $}", "can't store a signature"),
        ("shopify: {key: {header: X-Shopify-Hmac-Sha256}, $}", "can't store a signature"),
        ("github: {user: a, $}", "a user and a password"),
        ("github: {user: a, password: hunter2, $}", "expected {env: VARIABLE}"),
        ("github: {user: a, password: {env: ODD}, mechanism: hunter2, $}", "SCRAM-SHA-256"),
        ("github: {topics: a, $}", "Did you mean topic?"),
    ],
)
def test_a_mistake_names_its_line_and_no_secret(hooks, monkeypatch, entry, says):
    monkeypatch.setenv("ODD", "hunter2!")
    monkeypatch.setenv("BARE", "whsec_")
    with pytest.raises(Failure, match="line 2") as raised:
        hooks(entry)
    assert (says in str(raised.value), "hunter2" in str(raised.value)) == (True, False)


def test_a_file_without_webhooks_stops_the_command(tmp_path):
    (path := tmp_path / "barnabas.yaml").write_text("topics: {a: {}}\n")
    result = CliRunner().invoke(cli.command, [f"--webhooks={path}"])
    assert "lists nothing under `webhooks`" in f"{result.output}{result.exception}"
