"""A running program takes a new login from its file, and nothing else."""

import os
from base64 import b64encode

import pytest

from barnabas import AuthenticationFailed, sync
from barnabas.admin import ScramMechanism
from barnabas.client import connection
from barnabas.client.admin.settings import admin_settings
from barnabas.host.credentials.certificates import make_authority
from barnabas.host.credentials.environment import completed, current_security, followed
from barnabas.operations.apply.logins import client_file
from barnabas.properties import dump
from barnabas.serialization.registry import requests
from barnabas.serialization.registry.client import RegistryClient
from barnabas.serialization.registry.schemas import RegistryError
from barnabas.serialization.registry.settings import registry_from_settings
from barnabas.testing import Broker
from barnabas.web.logins import Login
from tests.server.security.secured import CA, client, node
from tests.support.waiting import PATIENCE_S

ADMIN = {
    "bootstrap.servers": "a:1,b:2",
    "security.protocol": "SASL_SSL",
    "sasl.mechanism": "SCRAM-SHA-512",
    "sasl.username": "admin",
    "sasl.password": "-",
    "ssl.ca.pem": CA.certificate,
    "schema.registry.url": "http://127.0.0.1:9",
}
OLD, NEW = (
    {name: value.strip() for name, value in client_file(ADMIN, *login).items()}
    for login in (("ann", "old"), ("ann2", "new"))
)


@pytest.fixture
def path(tmp_path, monkeypatch):
    monkeypatch.setenv("BARNABAS_CLIENT_CONFIG", str(path := tmp_path / "client.properties"))
    path.write_text(dump(OLD))
    return path


def security_of(settings):
    return admin_settings(settings, {}).client.security


def password(settings):
    return current_security(security_of(settings)).sasl.password


def test_no_part_of_a_half_written_file_is_used(path):
    settings, text = completed({}), dump(NEW)
    security, held = security_of(settings), followed(settings)
    for length in range(0, len(text), 3):
        path.write_text(text[:length])
        assert current_security(security) in (security_of(OLD), security_of(NEW)), length
    path.write_text(text)
    assert password(settings) == "new"
    path.unlink()
    assert password(settings) == password(completed({})) == "new"
    assert held.layer.settings == NEW


def test_a_link_is_followed_to_its_new_file_from_any_directory(path, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("BARNABAS_CLIENT_CONFIG", "link")
    os.symlink(path, "link")
    settings = completed({})
    (tmp_path / "second").write_text(dump(NEW))
    os.symlink("second", "new link")
    os.replace("new link", "link")
    monkeypatch.chdir(tmp_path.parent)
    assert password(settings) == "new"


@pytest.mark.parametrize(
    ("change", "is_taken"),
    [
        ({"bootstrap.servers": "b:2,c:3"}, True),
        ({"ssl.truststore.certificates": make_authority("next").certificate.strip()}, True),
        ({"bootstrap.servers": "c:3"}, False),
        ({"security.protocol": "SASL_PLAINTEXT"}, False),
        ({"schema.registry.url": "http://other"}, False),
    ],
)
def test_a_file_for_another_cluster_changes_nothing(change, is_taken, path, caplog):
    settings = completed({})
    held = followed(settings)
    path.write_text(dump(NEW | change))
    expected = security_of(NEW | change if is_taken else OLD)
    assert current_security(security_of(settings)) == security_of(completed({})) == expected
    assert completed({})["bootstrap.servers"] == OLD["bootstrap.servers"]
    assert ("needs a restart" in caplog.text) != is_taken
    del held  # A program without an open client, such as a test, may move.
    assert completed({}) == NEW | change


def test_a_login_that_replaces_the_files_stays(path):
    own = completed({"sasl.username": "bob", "sasl.password": "his"})
    caller = Login("ann", "old").applied_to(completed({}))  # as with --cluster-logins
    elsewhere = completed({}) | {"bootstrap.servers": "c:3"}  # as with a connector's override
    path.write_text(dump(NEW))
    assert [password(each) for each in (own, caller, elsewhere)] == ["his", "old", "old"]


def test_the_registry_gets_the_new_login(path, monkeypatch):
    def refuse(request, **_):
        raise RegistryError(request.headers["Authorization"])

    monkeypatch.setattr(requests, "exchange", refuse)
    registries = RegistryClient(), registry_from_settings(completed({}))
    path.write_text(dump(NEW))
    for registry in registries:
        with pytest.raises(RegistryError, match=b64encode(b"ann2:new").decode()):
            registry.schema(1)


@pytest.mark.parametrize("session_ms", [0, 300])
def test_open_clients_go_on_after_the_old_login_has_ended(session_ms, path, monkeypatch):
    monkeypatch.setattr(connection, "FILE_CHECK_MS", 0)
    secured = node("SASL_SSL", connections_max_reauth_ms=session_ms)
    with Broker(secured) as broker, sync.Admin(client(broker)) as admin:

        def log_in(user, password, mechanism=ScramMechanism.SCRAM_SHA_512):
            admin.alter_user_scram_credentials({user: password}, mechanism)
            name = mechanism.name.replace("_", "-")
            login = client(broker, user, sasl_password=password, sasl_mechanism=name)
            path.with_name("next").write_text(dump(login))
            os.replace(path.with_name("next"), path)

        broker.create_topic("t")
        log_in("ann", "one")
        with sync.Producer() as producer, sync.Admin() as own:
            for offset, login in enumerate(
                [("ann", "two"), ("bob", "three"), ("bob", "four", ScramMechanism.SCRAM_SHA_256)]
            ):
                log_in(*login)
                assert producer.send("t", b"x").result(PATIENCE_S).offset == offset
                assert "t" in own.list_topics()
            admin.alter_user_scram_credentials({"ann": None, "bob": None})
            broker.restart()
            assert producer.send("t", b"x").result(PATIENCE_S).offset == 3


def test_an_open_connection_leaves_the_user_whose_rights_end(path, monkeypatch):
    monkeypatch.setattr(connection, "FILE_CHECK_MS", 0)
    authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    users = "User:admin;User:ANONYMOUS"
    with Broker(node("SASL_SSL", authorizer_class_name=authorizer, super_users=users)) as broker:
        broker.create_topic("t")
        path.write_text(dump(client(broker, "alice")))
        with sync.Admin() as admin:
            assert "t" not in admin.list_topics()
            path.write_text(dump(client(broker, "admin")))
            assert "t" in admin.list_topics()
        path.write_text(dump(client(broker, "nobody")))
        with pytest.raises(AuthenticationFailed) as refused:
            sync.Admin()
        assert str(refused.value).count(f"(address from BARNABAS_CLIENT_CONFIG={path})") == 1


def test_a_worker_keeps_its_jobs_when_its_user_changes(path, monkeypatch):
    monkeypatch.setattr(connection, "FILE_CHECK_MS", 0)
    with Broker(node("SASL_SSL")) as broker, sync.Admin(client(broker)) as admin:
        admin.create_queue("jobs")
        path.write_text(dump(client(broker)))
        with sync.Producer() as producer, sync.ShareConsumer("jobs", group_id="jobs") as worker:
            deliveries = []

            def work(job):
                deliveries.append((job.offset, job.delivery_count))
                path.write_text(dump(client(broker, ("alice", "admin")[job.offset % 2])))
                if job.offset < 2:
                    producer.send("jobs", b"next").result()
                else:
                    worker.stop_processing()

            producer.send("jobs", b"first")
            done = worker.process(work, concurrency=2)
    assert (deliveries, done.accepted, done.unconfirmed) == ([(0, 1), (1, 1), (2, 1)], 3, 0)
