"""A node that has every kind of metric to report."""

import re
from contextlib import contextmanager

from barnabas.host.credentials.certificates import issue, make_authority
from barnabas.sync import Admin, Producer, ShareConsumer
from barnabas.testing import Broker
from tests.backup.support import SMALL
from tests.metrics.scraping import get
from tests.support.waiting import eventually

ON = {"barnabas.metrics.listener": "127.0.0.1:0"}


def scrape(broker):
    status, _, text = get(f"http://127.0.0.1:{broker._node.monitor_address[1]}/metrics")
    assert status == 200, text
    return text


def series(text):
    """The name and the labels of each sample."""
    for name, labels in re.findall(r"(?m)^(\w+)(?:\{(.*)\})? \S+$", text):
        yield name, dict(re.findall(r'(\w+)="((?:[^"\\]|\\.)*)"', labels))


def with_tls(store, identity):
    """Settings for a second listener, SSL, whose key store is the file `store`."""
    store.write_text(identity.key + identity.certificate)
    return {
        "listeners": "PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT",
        "ssl.keystore.location": str(store),
    }


@contextmanager
def busy_node(folder):
    """Its address, and a scrape with TLS, tiers, groups, a rejected job, an old one and a transaction."""
    settings = SMALL | ON | with_tls(folder / "node.pem", issue(make_authority("ca"), "node"))
    settings["remote.log.storage.system.enable"] = True
    settings["remote.log.manager.task.interval.ms"] = 50
    settings["barnabas.remote.url"] = (folder / "tier").as_uri()
    settings |= {"log.retention.check.interval.ms": 200, "log.initial.task.delay.ms": 0}
    wanted = ("remotecopylagbytes{", "barnabas_queue_held_bytes{")
    with Broker(settings) as broker:
        address = broker.bootstrap_servers
        broker.create_topic("t", configs={"remote.storage.enable": "true"})
        broker.create_topic("old", configs={"retention.ms": "1"})
        with Admin(bootstrap_servers=address) as admin:
            admin.create_queue("old")
            admin.alter_consumer_group_offsets('a "group"\\\n', {("t", 0): 0})
            admin.alter_share_group_offsets('a "queue"', {("t", 0): 0})
        with Producer(bootstrap_servers=address) as producer:
            producer.send("t", b"job")
            producer.send("old", b"job")
        options = {"transactional_id": "x", "transaction_timeout_ms": 600_000}
        with Producer(bootstrap_servers=address, **options) as producer:
            producer.init_transactions()
            with producer.transaction():
                producer.send("t", b"x").result()
                with ShareConsumer("t", bootstrap_servers=address, group_id='a "queue"') as queue:
                    queue.reject(eventually(queue.get_many)[0])
                text = eventually(lambda: all(map((t := scrape(broker)).count, wanted)) and t)
        yield address, text
