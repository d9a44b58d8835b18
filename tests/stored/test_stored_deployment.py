"""The logins, the webhook and the connector that `apply` of 270050b5 deployed go on working."""

import hmac
import re

import pytest

from barnabas import load_properties
from barnabas.sync import Admin, Consumer, Producer
from tests.gateway.running import gateway
from tests.stored.archives import unpack
from tests.stored.deployment_data import SECRET, apply, cluster
from tests.support.waiting import eventually

PUSH = b'{"repository":"shop"}'


def push(web, secret):
    signature = hmac.digest(secret.encode(), PUSH, "sha256").hex()
    return web.post("/webhooks/github", PUSH, {"X-Hub-Signature-256": f"sha256={signature}"}).status


@pytest.mark.slow
def test_every_part_keeps_its_login_and_apply_changes_no_right(tmp_path):
    unpack("deployment-270050b5", tmp_path)
    paths = [tmp_path / f"shop/barnabas-logins/{name}.properties" for name in ("api", "report")]
    with cluster(tmp_path) as (admin, worker):
        address = admin["bootstrap.servers"]
        api, report = (load_properties(each) | {"bootstrap.servers": address} for each in paths)
        with Producer(api) as producer:
            producer.send("orders", b'"tea"').result()
        with gateway(address, admin, cluster_logins=True) as web:
            eventually(lambda: push(web, SECRET) == 200)
            assert push(web, "another secret") == 401
        with Consumer(report) as consumer:
            consumer.assign({("orders", 0): 0, ("pushes", 0): 0})
            found = {event.value: event.key for event in consumer.events(until_end=True)}
        assert found == {b'"tea"': None, PUSH: b"shop"}
        with Admin(admin) as each:
            eventually(lambda: each.list_consumer_group_offsets(["connect-out"])["connect-out"])

        changes = re.findall(r"(?m)^[+~-] (?!file).*", apply(tmp_path, admin, worker))
        limit = f"+ topic pushes: max.message.bytes {26 << 20}"
        assert changes == [limit, "~ webhook github: keep_headers"]
        assert [load_properties(each) for each in paths] == [api, report]
