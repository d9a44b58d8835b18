"""A secured node with a Connect worker, and an application's folder from which to deploy to it."""

from contextlib import contextmanager

import yaml

from barnabas import load_properties
from barnabas.server.config.listener_security import STANDARD_AUTHORIZER
from barnabas.testing import Broker
from tests.connect.workers import LocalWorker, distributed
from tests.interop.security.secured import MODULES, PASSWORD, plain_jaas
from tests.server.security.secured import client, node
from tests.support.served import FAST, kafka_alone

UNCHANGED = (0, "Nothing to change.\n")
SECURED = {
    "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "inter.broker.listener.name": "PLAINTEXT",
    "sasl.mechanism.inter.broker.protocol": "PLAIN",
    "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-512",
    "listener.name.plaintext.plain.sasl.jaas.config": plain_jaas(),
    "listener.name.plaintext.scram-sha-512.sasl.jaas.config": f"{MODULES}scram.ScramLoginModule required;",
    "connection.failed.authentication.delay.ms": "0",
    "authorizer.class.name": STANDARD_AUTHORIZER,
    "super.users": "User:admin;User:ANONYMOUS",
}


@contextmanager
def secured():
    """Yields the administrator's settings."""
    small = {f"{each}.num.partitions": 1 for each in ("offsets.topic", "transaction.state.log")}
    acls = {"authorizer.class.name": STANDARD_AUTHORIZER, "super.users": "User:admin;User:peer"}
    with Broker(node("SASL_SSL") | FAST | small | acls) as broker:
        yield client(broker)


@contextmanager
def with_scram(server, folder):
    """Yields the administrator's settings for "barnabas" or "kafka", with SCRAM and ACLs."""
    broker = Broker(SECURED) if server == "barnabas" else kafka_alone(folder / "kafka")
    if server == "kafka":
        # Kafka takes long to create the 50 partitions of each.
        internal = ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic")
        broker.settings |= SECURED | {f"{each}.num.partitions": "1" for each in internal}
    with broker:
        yield {
            "bootstrap.servers": broker.bootstrap_servers,
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "PLAIN",
            "sasl.username": "admin",
            "sasl.password": PASSWORD,
            "default.api.timeout.ms": 120_000,
        }


def worker_on(admin):
    return LocalWorker(admin["bootstrap.servers"], admin | distributed("connect-cluster"))


class Checkout:
    """One machine's copy of an application."""

    def __init__(self, folder, barnabas, admin, *options):
        self.folder, self._barnabas, self._admin, self._options = folder, barnabas, admin, options
        folder.mkdir(exist_ok=True)

    def apply(self, document, *options):
        text = document if isinstance(document, str) else yaml.dump(document)
        (path := self.folder / "barnabas.yaml").write_text(text, "utf-8")
        result = self._barnabas(self._admin, "apply", str(path), *self._options, *options)
        assert "hunter" not in result.out + result.err
        return result

    def deploy(self, document, *options):
        result = self.apply(document, *options)
        assert result.code == 0, result
        return result

    def path(self, program):
        return self.folder / "barnabas-logins" / f"{program}.properties"

    def settings(self, program):
        return load_properties(self.path(program))
