"""A cell that starts an application, and is run again."""

from barnabas.streams import KafkaStreams, State, StreamsBuilder
from barnabas.sync import Producer
from barnabas.testing import Broker
from tests.streams.running import read
from tests.support.served import FAST


def test_the_earlier_instance_is_named_and_the_advice_replaces_it(tmp_path, caplog):
    def cell(value, name="notebook", **options):
        builder = StreamsBuilder()
        builder.stream("in").map_values(lambda _: value).to("out")
        settings = {"bootstrap_servers": node.bootstrap_servers, "state_dir": tmp_path}
        return KafkaStreams(builder.build(), application_id=name, **settings).start(**options)

    with Broker(FAST) as node:
        for topic in ("in", "out"):
            node.create_topic(topic)
        earlier = []
        try:
            for count, name in ((0, "notebook"), (1, "notebook"), (3, "another-id")):
                earlier.append(cell(b"old", name))
                assert caplog.text.count("is still running") == count
            assert "start(replace=True)" in caplog.text
            earlier.append(cell(b"new", replace=True))
            assert [app.state for app in earlier[:3]] == [State.NOT_RUNNING] * 3
            with Producer(bootstrap_servers=node.bootstrap_servers) as producer:
                producer.send("in", b"", key=b"k")
            assert read(node, "out", 1, bool) == {b"k": b"new"}
        finally:
            for app in earlier:
                app.close()
        cell(b"later").close()
        assert caplog.text.count("is still running") == 3
