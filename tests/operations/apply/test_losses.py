"""`apply` asks exactly when a file lets the brokers delete records that exist."""

import random

import pytest

from barnabas import sync
from barnabas.admin import AlterOp, ConfigChange, ConfigResource, OffsetSpec, ResourceType
from barnabas.host.clock import wall_ms
from barnabas.testing import Broker
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow

DAY_MS = 86_400_000
TOPIC = ConfigResource(ResourceType.TOPIC, "t")
BROKERS = [ConfigResource(ResourceType.BROKER, name) for name in ("1", "")]
VALUES = {
    "retention.ms": [None, "-1", str(DAY_MS), str(90 * DAY_MS)],
    "cleanup.policy": [None, "compact", "compact,delete"],
}


@pytest.mark.release
def test_generated_changes_are_judged_as_the_broker_resolves_them(apply, seed):
    """The oracle makes each change, and asks the broker what is then in force."""
    chance, verdicts = random.Random(seed), set()
    config = {"log.initial.task.delay.ms": DAY_MS, "log.cleanup.policy": "compact"}
    with Broker(config) as broker:
        settings = {"bootstrap.servers": broker.bootstrap_servers}
        broker.create_topic("t")
        with sync.Producer(settings) as producer:
            producer.send("t", b"1", key=b"k", timestamp_ms=wall_ms() - 30 * DAY_MS)
        with sync.Admin(settings) as admin:

            def kept_ms():
                has = admin.describe_configs([TOPIC])[TOPIC]
                limit = int(has["retention.ms"].value)
                return limit if limit >= 0 and "delete" in has["cleanup.policy"].value else 2**63

            for _ in range(60):
                file, steps = {}, []
                for resource in (TOPIC, *BROKERS):
                    key = chance.choice([*VALUES])
                    value = chance.choice([None, *VALUES[key]])
                    section, key = (
                        ("topics", key) if resource == TOPIC else ("brokers", f"log.{key}")
                    )
                    file.setdefault(section, {})[resource.name or "default"] = {
                        "configs": {key: value}
                    }
                    op = AlterOp.SET if value else AlterOp.DELETE
                    steps.append({resource: [ConfigChange(key, op, value)]})
                result = apply(settings, file, "--dry-run")
                safe_ms, loses = min(kept_ms(), 30 * DAY_MS), False
                for step in steps:
                    admin.incremental_alter_configs(step)
                    loses |= kept_ms() < safe_ms
                assert (result.code, "warning:" in result.err) == (0, loses), (file, result)
                verdicts.add(loses)
    assert verdicts == {True, False}


def test_records_in_tiered_storage_count(apply, tmp_path, monkeypatch):
    (tmp_path / "store").mkdir()
    config = {
        "remote.log.storage.system.enable": True,
        "barnabas.remote.url": (tmp_path / "store").as_uri(),
        "remote.log.manager.task.interval.ms": 50,
        "log.retention.check.interval.ms": 50,
        "log.initial.task.delay.ms": 0,
    }
    off = {"remote.storage.enable": False, "remote.log.delete.on.disable": True}
    with Broker(config) as broker:
        settings = {"bootstrap.servers": broker.bootstrap_servers}

        def change(configs, *options):
            return apply(settings, {"topics": {"t": {"configs": configs}}}, *options)

        assert change({"remote.storage.enable": True}).code == 0
        with sync.Producer(settings) as producer:
            for number in range(10):
                producer.send("t", random.Random(number).randbytes(1000))
        assert [change(each, "--dry-run").err for each in (off, {"retention.bytes": 15000})] == [
            "",
            "",
        ]
        assert change({"local.retention.ms": 1}).code == 0
        with sync.Admin(settings) as admin:
            local = {("t", 0): OffsetSpec.EARLIEST_LOCAL}
            eventually(lambda: admin.list_offsets(local)["t", 0].offset == 10)
        assert [change({"retention.bytes": size}).code for size in (5000, 50000)] == [2, 0]
        assert "That deletes 10 records now" in change(off).err
        monkeypatch.setattr("barnabas.client.admin.storage.REMOTE_SIZE", 16_999)  # as on Kafka
        assert "an unknown part of its 10 records" in change({"retention.bytes": 5000}).err
