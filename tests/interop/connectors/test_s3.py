"""A worker writes Parquet to SeaweedFS's S3."""

import contextlib
import io
import json

import pyarrow.parquet as pq
import pytest

from barnabas.sync import Admin, Producer
from barnabas.testing import Broker
from tests.connect.workers import LocalWorker, eventually
from tests.interop.connectors.installed import installed, running
from tests.interop.kafka import free_port

pytestmark = [
    pytest.mark.usefixtures("libraries"),
    pytest.mark.filterwarnings("ignore"),
]
KEY, SECRET = "test-key", "test-secret"


@pytest.fixture
def s3(tmp_path, libraries):  # noqa: ARG001
    """The endpoint and a file system, with the bucket `lake`."""
    import s3fs

    ports = set()
    while len(ports) < 8:
        ports.add(free_port())
    names = [
        f"{part}.port{kind}"
        for part in ("master", "volume", "filer", "s3")
        for kind in ("", ".grpc")
    ]
    port_of = dict(zip(names, ports, strict=True))
    user = {
        "name": "test",
        "credentials": [{"accessKey": KEY, "secretKey": SECRET}],
        "actions": ["Admin"],
    }
    (tmp_path / "s3.json").write_text(json.dumps({"identities": [user]}))
    arguments = [installed("seaweedfs") / "bin/weed", "server", "-s3", f"-dir={tmp_path}"]
    arguments += [
        "-ip=127.0.0.1",
        "-ip.bind=127.0.0.1",
        "-s3.ip.bind=127.0.0.1",
        "-s3.port.iceberg=0",
    ]
    arguments += ["-master.telemetry=false", "-master.volumeSizeLimitMB=16", "-volume.max=30"]
    arguments += ["-volume.minFreeSpace=0", f"-s3.config={tmp_path}/s3.json"]
    arguments += [f"-{name}={port}" for name, port in port_of.items()]
    endpoint = f"http://127.0.0.1:{port_of['s3.port']}"
    with running(arguments, tmp_path / "weed.log", cwd=tmp_path):
        files = s3fs.S3FileSystem(
            key=KEY, secret=SECRET, endpoint_url=endpoint, use_listings_cache=False
        )

        def ready():
            with contextlib.suppress(Exception):
                return (
                    files.mkdirs("lake", exist_ok=True)
                    or files.pipe_file("lake/ready", b"x")
                    or True
                )

        eventually(lambda: "Start Seaweed S3" in (tmp_path / "weed.log").read_text())
        eventually(ready)
        yield endpoint, files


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
    assert files.exists("lake/topics/events/city=K%C3%B6ln/events+0+0000000500.snappy.parquet")
