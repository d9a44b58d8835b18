"""A secret that is changed or deleted, in the gateway's file or by `apply`, stops working."""

import asyncio
import hmac
from contextlib import contextmanager
from threading import Event

import msgspec
import pytest

from barnabas.gateway import webhook_sources
from barnabas.operations.apply.application import read_application
from barnabas.operations.apply.webhooks import Webhook
from barnabas.sync import Producer
from tests.gateway.running import gateway
from tests.support.logins import node
from tests.support.ports import free_port
from tests.support.waiting import PATIENCE_S

SECRETS = "first", "second", "third"
ENTRY = "webhooks:\n  %s: {scheme: github, topic: t, secret: %s}\n"


@pytest.fixture
def running(broker, tmp_path, topic, monkeypatch):
    """Starts a gateway with a file. It yields a function that lists the secrets that work."""
    monkeypatch.setattr(webhook_sources, "_FRESH_MS", -1)
    monkeypatch.setenv("HOOK", "first")

    @contextmanager
    def start(text):
        (path := tmp_path / "barnabas.yaml").write_text(text)
        options = {"webhooks": read_application(str(path)).webhooks, "webhooks_file": str(path)}
        with gateway(broker.bootstrap_servers, **options) as web:

            def works(secret):
                digest = hmac.digest(secret.encode(), b"{}", "sha256").hex()
                headers = {"X-Hub-Signature-256": f"sha256={digest}"}
                return web.post(f"/webhooks/{topic}", b"{}", headers).status == 200

            yield lambda: list(filter(works, SECRETS))

    return start


@pytest.fixture
def deploy(broker, topic):
    def write(secret, application="shop"):
        hook = secret and Webhook(topic, "t", "github", (secret.encode(),), application=application)
        producer.send("_webhooks", hook and msgspec.json.encode(hook), key=topic.encode()).result()

    with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        yield write


def test_the_file_is_followed(running, tmp_path, topic, caplog):
    path, secret = tmp_path / "barnabas.yaml", tmp_path / "secret"
    text = ENTRY % (topic, "{file: secret}")
    secret.write_text("first")
    with running(text) as working:
        assert working() == ["first"]
        path.write_text(text + "  github: {secret: {env: NOT_SET}}\n")
        secret.write_text("second")
        assert (working(), caplog.text.count("webhook github is left out")) == (["second"], 1)
        path.write_text(text + "[")
        assert (working(), "keep their earlier secrets" in caplog.text) == (["second"], True)
        for without in ("topics: {t: {}}", "# Nothing is left."):
            path.write_text(without)
            assert working() == []
            path.write_text(text)
            assert working() == ["second"]
        secret.unlink()
        assert working() == []


@pytest.mark.parametrize("before", [None, "first", "third"])
def test_a_later_deployment_replaces_the_files_secret(running, deploy, topic, before):
    deploy(before)
    with running("name: shop\n" + ENTRY % (topic, "{env: HOOK}")) as working:
        assert working() == ["first"]
        deploy("second")
        assert working() == ["second"]
        deploy(None)
        assert working() == []


@pytest.mark.parametrize("name", ["", "name: shop\n"], ids=["unnamed", "named"])
def test_another_application_does_not_replace_it(running, deploy, topic, name):
    with running(name + ENTRY % (topic, "{env: HOOK}")) as working:
        assert working() == ["first"]
        deploy("second", "bank")
        assert working() == ["first"]


def test_a_refused_login_is_not_repeated_while_no_request_comes(monkeypatch):
    has_ended, start = Event(), webhook_sources.Sources.start

    async def watched(sources):
        await start(sources)
        has_ended.set()

    monkeypatch.setattr(webhook_sources.Sources, "start", watched)
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-512"}
    login |= {"sasl.username": "nobody", "sasl.password": "wrong"}
    hook = Webhook("github", "t", "github", (b"s",), application="shop")
    with (
        node(free_port(), port := free_port()),
        gateway(f"127.0.0.1:{port}", login, webhooks=[hook]),
    ):
        assert has_ended.wait(PATIENCE_S)


def test_an_overdue_read_delays_only_the_requests_that_need_it(monkeypatch):
    async def run():
        may_end = asyncio.Event()

        async def read():
            await may_end.wait()

        reads, long_ms = webhook_sources._Reads(read), 10**9
        monkeypatch.setattr(webhook_sources, "monotonic_ms", lambda: 0)
        assert await reads.wait(0)
        monkeypatch.setattr(webhook_sources, "monotonic_ms", lambda: long_ms)
        needing = asyncio.create_task(reads.wait(long_ms, is_needed=True))
        assert "in time" in await asyncio.wait_for(reads.wait(long_ms), PATIENCE_S)
        may_end.set()
        assert await needing is None

    asyncio.run(run())
