"""What stays wrong fails a task at its start; and settings are never ignored in silence."""

import pytest

from barnabas.connect import Refused, Setting, Source
from barnabas.connect.plugins import Plugins
from barnabas.connect.runtime.connector_config import load
from barnabas.connect.runtime.worker_config import WorkerConfig
from barnabas.sync import Producer
from barnabas.testing import Broker
from tests.connect.workers import LocalWorker
from tests.server.security import secured
from tests.support.waiting import eventually

QUICK = {"group.initial.rebalance.delay.ms": 0}


class Picky(Source):
    settings = (Setting("mask.works", default=None),)
    accepted = ("mask.*",)
    refused = (Refused("mode", unless=["plain"]), Refused("mask.* other", "Use a transform."))


@pytest.mark.parametrize("validate", [False, True])
def test_refused_settings_fail_new_and_stored_configs(validate):
    def loaded(name, more):
        raw = {"name": "n", "connector.class": name, "topic": "t", **more}
        spec = load(raw, WorkerConfig({}), Plugins(extra=[Picky]), validate=validate)
        return dict(spec.problems), spec.unknown

    fine = {"mask.works": "1", "mode": "PLAIN", "other": "", "ssl.own": "1"}
    assert loaded("Picky", fine) == ({}, ["topic", "ssl.own"])
    assert loaded("Picky", {"mode": "x", "mask.all": "1"})[0] == {
        "mode": "supports only plain. Remove it to run without it.",
        "mask.all": "is not supported. Use a transform.",
    }
    assert list(loaded("FileStreamSource", {"line.filter": "x"})[0]) == ["line.filter"]


def test_a_task_whose_login_is_refused_fails(tmp_path):
    with Broker(secured.node("SASL_SSL", group_initial_rebalance_delay_ms=0)) as broker:
        settings = secured.client(broker) | {
            "connector.client.config.override.policy": "All",
            "offset.storage.file.filename": tmp_path / "offsets",
        }
        module = "org.apache.kafka.common.security.plain.PlainLoginModule"
        wrong = f'{module} required username="nobody" password="wrong";'
        with LocalWorker(broker.bootstrap_servers, settings) as worker:
            for role, config in [
                ("producer", {"connector.class": "FileStreamSource", "topic": "t"}),
                ("consumer", {"connector.class": "FileStreamSink", "topics": "t"}),
            ]:
                login = {
                    f"{role}.override.sasl.jaas.config": wrong,
                    f"{role}.override.sasl.mechanism": "PLAIN",
                }
                worker.create(role, config | login | {"file": str(tmp_path / role)})
                [task] = worker.wait_for(role, "FAILED")
                assert "Traceback" not in task["trace"]


def test_a_reset_clears_a_deleted_topics_offsets_from_the_object_store(tmp_path):
    config = {"connector.class": "ObjectStoreSink", "store.url": str(tmp_path / "lake")}
    config |= {"topics": "t", "flush.size": "1", "value.converter": "StringConverter"}

    def archive():
        return sorted(path.read_text() for path in tmp_path.glob("lake/topics/t/*/t+*"))

    settings = {"offset.storage.file.filename": tmp_path / "offsets"}
    with Broker(QUICK) as broker, LocalWorker(broker.bootstrap_servers, settings) as worker:

        def fill(value):
            broker.create_topic("t")
            with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
                producer.send("t", value).result()

        def stop():
            worker.ask("PUT", "/connectors/lake/stop")
            eventually(lambda: not worker.ask("GET", "/connectors/lake/status")[1]["tasks"])

        fill(b"old")
        worker.create("lake", config)
        eventually(archive)
        stop()
        broker.delete_topic("t")
        fill(b"new")
        worker.ask("PUT", "/connectors/lake/resume")
        assert "created again" in worker.wait_for("lake", "FAILED")[0]["trace"]
        stop()
        assert worker.ask("DELETE", "/connectors/lake/offsets")[0] == 200
        worker.ask("PUT", "/connectors/lake/resume")
        eventually(lambda: archive() == ['"new"\n', '"old"\n'])
