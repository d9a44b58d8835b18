"""A worker writes Parquet to SeaweedFS's S3."""

import io
import json

import pyarrow.parquet as pq
import pytest

from barnabas.connect.testing import SinkHarness
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker
from tests.connect.workers import LocalWorker
from tests.interop.connectors.seaweedfs import KEY, SECRET, seaweedfs
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.interop,
    pytest.mark.usefixtures("libraries"),
    pytest.mark.filterwarnings("ignore"),
]


@pytest.fixture
def s3(tmp_path, libraries):  # noqa: ARG001
    with seaweedfs(tmp_path) as served:
        yield served


@pytest.mark.release
def test_each_record_is_stored_once_though_the_group_loses_its_offsets(s3, tmp_path):
    endpoint, files = s3
    config = {
        "connector.class": "io.confluent.connect.s3.S3SinkConnector",
        "topics": "events",
        "value.converter.schemas.enable": "false",
        "value.converter": "org.apache.kafka.connect.json.JsonConverter",
        "storage.class": "io.confluent.connect.s3.storage.S3Storage",
        "format.class": "io.confluent.connect.s3.format.parquet.ParquetFormat",
        "partitioner.class": "io.confluent.connect.storage.partitioner.FieldPartitioner",
        "partition.field.name": "city",
        "rotate.schedule.interval.ms": "200",
        "s3.bucket.name": "lake",
        "s3.region": "us-east-1",
        "store.url": endpoint,
        "aws.access.key.id": KEY,
        "aws.secret.access.key": SECRET,
    }

    def stored():
        names = [name for name in files.find("lake/topics") if name.endswith(".parquet")]
        tables = (pq.read_table(io.BytesIO(files.cat_file(name))) for name in names)
        return sorted(n for table in tables for n in table["n"].to_pylist())

    settings = {"offset.storage.file.filename": tmp_path / "offsets"}
    with Broker({"group.initial.rebalance.delay.ms": 0}) as broker:
        address = broker.bootstrap_servers
        for start in (0, 500):
            with Producer(bootstrap_servers=address) as producer:
                for n in range(start, start + 500):
                    producer.send(
                        "events", json.dumps({"n": n, "city": ["Köln", "a/b"][n % 2]}).encode()
                    )
            with LocalWorker(address, settings) as worker:
                worker.create("lake", config | {"topics.dir": "topics"})
                eventually(
                    lambda end=start + 500: (
                        worker.wait_for("lake", "RUNNING") and len(stored()) >= end
                    )
                )
                if start:
                    worker.create("wrong", config | {"aws.secret.access.key": "wrong-secret"})
                    [task] = worker.wait_for("wrong", "FAILED")
                    assert "wrong-secret" not in task["trace"]
                    assert "Traceback" not in task["trace"]
            with Admin(bootstrap_servers=address) as admin:
                admin.delete_consumer_group_offsets("connect-lake", [("events", 0)])
    assert stored() == list(range(1000))
    released = {
        "output.form": "barnabas",
        "topics.dir": "old",
        "flush.size": 1,
        "s3.acl.canned": "private",
    }
    with SinkHarness(config["connector.class"], config | released) as sink:
        sink.put([{"city": "Köln"}])
    assert files.exists("lake/old/events/city=K%C3%B6ln/events+0+0000000000.snappy.parquet")
    assert files.exists("lake/topics/events/city=Köln/events+0+0000000500.snappy.parquet")
