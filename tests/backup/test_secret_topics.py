"""A backup has webhooks and Connect's configs only encrypted."""

import base64

import pytest

from barnabas.admin import NewTopic
from barnabas.backup import create
from barnabas.connect.runtime import config_store
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker
from tests.backup.support import SMALL, backup, on, read, repository_at

CONNECTOR = config_store.connector_record("db", {"connector.class": "X", "password": "hush-hush"})
TOPICS = {
    "any-name": [*config_store.deletion_records("gone"), CONNECTOR],
    "only-a-key": [config_store.session_key_record(b"hush-hush", 1)],
    "_webhooks": [(b"hook", b"hush-hush")],
    "tasks": [(b"task-1", b'{"properties": {"title": "similar, but the user\'s"}}')],
    "empty": [],
}
SECRET = ["_webhooks", "any-name", "only-a-key"]


@pytest.fixture
def node(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "key").write_text("k" * 16)
    with Broker(SMALL) as node, Admin(bootstrap_servers=node.bootstrap_servers) as admin:
        admin.create_topics([NewTopic(n, 1, 1, {"cleanup.policy": "compact"}) for n in TOPICS])
        with Producer(bootstrap_servers=node.bootstrap_servers) as producer:
            for topic, entries in TOPICS.items():
                for key, value in entries:
                    producer.send(topic, value, key=key)
        admin.alter_consumer_group_offsets("audit", {("_webhooks", 0): 1, ("tasks", 0): 1})
        yield node
    stored = b"".join(each.read_bytes() for each in (tmp_path / "b").rglob("*") if each.is_file())
    assert b"similar" in stored
    assert b"hush-hush" not in stored
    assert base64.b64encode(b"hush-hush") not in stored


def names():
    return [topic.name for topic in repository_at("b").find().topics]


def test_without_a_key_they_are_left_out(node):
    assert f"are left out: {', '.join(SECRET)}." in on(node, "backup create b").err
    assert names() == ["empty", "tasks"]
    assert "--secrets-key-file" in on(node, "backup create c --topic any-name", code=1).err
    assert "left out: any-name." in on(node, "backup create d --topic any-name --topic tasks").err
    assert [topic.name for topic in repository_at("d").find().topics] == ["tasks"]
    backup("restore", "b", "--data", "data")


def test_a_topic_that_gets_its_first_secret_during_the_run_is_left_out(node, monkeypatch):
    observe = create._Backup._observe

    async def write_first(self, count):
        with Producer(bootstrap_servers=node.bootstrap_servers) as producer:
            producer.send("empty", CONNECTOR[1], key=CONNECTOR[0])
        return await observe(self, count)

    monkeypatch.setattr(create._Backup, "_observe", write_first)
    on(node, "backup create b")
    assert names() == ["tasks"]


def test_with_a_key_they_come_back(node):
    line = "backup create b --secrets-key-file key --without-logins --keep 1"
    for _ in range(2):
        assert "warning" not in on(node, line).err
    backup("verify", "b")
    before = {topic: read(node.bootstrap_servers, topic) for topic in TOPICS}
    one = "backup restore b --topic any-name --as again"
    assert "--secrets-key-file" in on(node, one, code=None).err
    on(node, f"{one} --secrets-key-file key")
    assert read(node.bootstrap_servers, "again") == before["any-name"]
    assert "--without-secrets" in backup("restore", "b", "--data", "data", code=2).err
    backup("restore", "b", "--data", "without", "--without-secrets")
    backup("restore", "b", "--data", "data", "--secrets-key-file", "key")
    with Broker(SMALL, directory="data") as restored:
        assert {topic: read(restored.bootstrap_servers, topic) for topic in TOPICS} == before
