"""The broker goes back to a copy of its disk, and another instance writes past a store's checkpoint."""

import shutil
from contextlib import closing

from barnabas.serialization import Long, String
from barnabas.streams import KafkaStreams, StreamsBuilder
from barnabas.sync import Producer
from barnabas.testing import Broker
from tests.backup.support import SMALL
from tests.connect.workers import eventually


def test_a_local_store_is_rebuilt_after_a_rollback_but_not_after_a_move(tmp_path, caplog):
    def count(data, instance, keys):
        builder, counts = StreamsBuilder(), {}
        table = builder.stream("t", key=String()).group_by_key().count()
        table.to_stream().peek(counts.__setitem__).to("out", value=Long())
        with Broker(SMALL, directory=tmp_path / data) as node:
            client = {"bootstrap_servers": node.bootstrap_servers}
            with Producer(**client) as producer:
                producer.send("out", b"")
                for key in keys:
                    producer.send("t", b"v", key=key.encode())
            own = {"state_dir": str(tmp_path / instance), "commit_interval_ms": 50}
            with closing(KafkaStreams(builder.build(), application_id="a", **own, **client)) as app:
                app.start()
                eventually(lambda: counts.keys() == set(keys))
        return counts

    count("old", "first", "a")
    for copy in ("moved", "rolled back"):
        shutil.copytree(tmp_path / "old", tmp_path / copy)
    assert count("moved", "first", "a") == {"a": 2}
    assert "restored from the start" not in caplog.text
    count("rolled back", "second", "bcd")
    assert count("rolled back", "first", "ab") == {"a": 2, "b": 2}
