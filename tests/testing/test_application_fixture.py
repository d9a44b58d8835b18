"""The fixture `kafka_application`."""

import pytest

from barnabas.sync import Admin, Consumer, EventStore, Producer

pytest_plugins = ["pytester"]

FILE = """
name: shop
topics:
  status: {partitions: 3, replication_factor: 3, configs: {min.insync.replicas: 2}}
  old: {configs: {remote.storage.enable: true, retention.ms: 3600000}}
event_stores: {orders: {partitions: 2, replication_factor: 3}}
queues: {jobs: {group: workers, replication_factor: 3}}
groups: {workers: {configs: {share.delivery.count.limit: 7}}}
brokers: {3: {configs: {ssl.key.password: {env: NOT_SET_HERE}}}}
users: {ada: {password: {file: missing}}}
webhooks: {github: {topic: status, secret: {env: NOT_SET_HERE}}}
connectors: {db: {connector.class: SqlSink, connection.url: {env: NOT_SET_HERE}}}
programs: {api: {command: python api.py, env: {KEY: {env: NOT_SET_HERE}}}}
"""


class TestWithAFile:
    @pytest.fixture
    def kafka_application_file(self, tmp_path):
        (path := tmp_path / "shop.yaml").write_text(FILE)
        return path

    @pytest.mark.parametrize("run", ["first", "second"])
    def test_each_test_gets_a_new_broker_with_what_the_file_has(self, kafka_application, run):
        with Admin() as admin:
            assert admin.describe_cluster().cluster_id == kafka_application.cluster_id
            topics = admin.describe_topics(["status", "orders", "jobs", "dlq.jobs", "old"])
            assert [len(topics[name].partitions) for name in ("status", "orders")] == [3, 2]
            with Producer() as producer:
                for topic in ("status", "jobs"):
                    producer.send(topic, run.encode()).result()
            assert admin.group_lag("workers").total == 1
        with Consumer("status", auto_offset_reset="earliest", group_id="g") as consumer:
            assert [each.value for each in consumer.events(until_end=True)] == [run.encode()]
        with EventStore("orders") as store:
            store.append("key", [b"paid"], expected=0)


@pytest.mark.slow
@pytest.mark.processes
def test_the_nearest_file_counts_and_a_missing_or_wrong_one_is_explained(pytester, monkeypatch):
    test = """
import pytest
from barnabas.sync import Admin

@pytest.fixture(scope="session")
def kafka_clock():
    return "virtual"

def test_it(kafka_application):
    with Admin() as admin:
        assert "near" in admin.list_topics()
"""
    for name, text in {
        "good/barnabas.yml": "queues: {near: }",
        "good/tests/test_good.py": test,
        "wrong/barnabas.yaml": "topics:\n  near: {configs: {retention.mss: 1}}",
        "wrong/test_wrong.py": test,
        "test_missing.py": test,
    }.items():
        (path := pytester.path / name).parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    monkeypatch.setenv("BARNABAS_CLIENT_CONFIG", "production.properties")
    result = pytester.runpytest_subprocess("-p", "no:randomly")
    result.assert_outcomes(passed=1, errors=2)
    result.stdout.fnmatch_lines(["kafka_application found no barnabas.yaml in *"])
    result.stdout.fnmatch_lines(["*barnabas.yaml, line 2: *retention.mss*"])
    assert "Traceback" not in result.stdout.str()
