"""Real nodes that check records: secured, and between PostgreSQL and SQL."""

import json
import ssl
from contextlib import ExitStack
from pathlib import Path

import pytest

from barnabas import sync
from barnabas.admin import NewTopic
from barnabas.operations.properties_file import load_properties
from barnabas.serialization import header
from barnabas.sql import Session
from barnabas.testing import Broker
from tests.connect.connectors.sql_checks import sql
from tests.connect.workers import LocalWorker, distributed, read_topic
from tests.interop.connect.databases import Postgres
from tests.registry.calls import Calls
from tests.registry.processes import running
from tests.registry.validating import PAYLOAD, outcome, with_registry

pytestmark = pytest.mark.interop
CONVERTERS = ("avro.AvroConverter", "protobuf.ProtobufConverter", "json.JsonSchemaConverter")


def test_from_postgres_to_sql_with_a_schema_change() -> None:
    with ExitStack() as stack:
        postgres, broker = stack.enter_context(Postgres()), stack.enter_context(Broker())
        site = stack.enter_context(with_registry(broker))
        worker = stack.enter_context(LocalWorker(site.address, distributed("pipeline")))
        for converter in CONVERTERS:
            name = postgres.database()
            url, topic = postgres.url(name), f"{name}.public.t"
            broker.create_topic(topic, configs=PAYLOAD)
            if "Json" in converter:  # by default, an open object can't gain a property
                site.call(f"PUT /config/{topic}-value", compatibilityPolicy="LENIENT")
            sql(url, "CREATE TABLE t (id integer PRIMARY KEY)", "INSERT INTO t VALUES (1)")
            settings = {
                "key.converter": "org.apache.kafka.connect.json.JsonConverter",
                "value.converter": f"io.confluent.connect.{converter}",
                "value.converter.schema.registry.url": site.call.url,
                "transforms": "u",
                "transforms.u.type": "io.debezium.transforms.ExtractNewRecordState",
            }
            worker.create(name, postgres.capture(name) | settings)
            read_topic(site.address, topic, 1)
            sql(url, "ALTER TABLE t ADD note text", "INSERT INTO t VALUES (2, 'new')")
            read_topic(site.address, topic, 2)
            assert site.call(f"GET /subjects/{topic}-value/versions") == [1, 2]
            with Session(bootstrap_servers=site.address, schema_registry=site.call.url) as session:
                rows = session.execute(f'select id, note from "{topic}" order by id').table()
            assert rows.to_pylist() == [{"id": 1, "note": None}, {"id": 2, "note": "new"}]


@pytest.mark.release
def test_a_secured_cluster_checks_payloads_in_worker_processes(tmp_path: Path) -> None:
    data = tmp_path / "data"
    up = ("cluster", "up", "--port=0", f"--data={data}", "--secure", "--registry-port=0")
    with running(tmp_path / "log", *up) as (_, url):
        admin = load_properties(str(data / "admin.properties"))
        password = load_properties(str(data / "security.properties"))["admin.password"]
        call = Calls(url, f"admin:{password}", ssl.create_default_context(cafile=data / "ca.pem"))
        with sync.Admin(admin) as client:
            client.create_topics([NewTopic("t", 3, 3, PAYLOAD), NewTopic("plain", 3, 3)])
        schema = json.dumps({"type": "string", "pattern": "^(?!b)(a+)+$"})
        prefix = header(call.register("t-value", schema, schemaType="JSON"))
        with sync.Producer(admin) as producer, sync.Producer(admin) as other:
            for partition in range(3):
                assert not outcome(producer.send("t", prefix + b'"a"', partition=partition))
                assert outcome(producer.send("t", prefix + b"1", partition=partition))
            endless = producer.send("t", prefix + b'"' + b"a" * 80 + b'b"', partition=0)
            for partition in range(3):
                other.send("plain", b"not held up", partition=partition).result()
            assert "took more than" in outcome(endless)
            assert not outcome(producer.send("t", prefix + b'"a"', partition=0))
