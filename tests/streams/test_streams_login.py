"""An application whose password stops working does not report that it is healthy."""

from barnabas.streams import KafkaStreams, State, StreamsBuilder
from barnabas.testing import Broker
from tests.server.security.secured import client, node
from tests.streams.running import get
from tests.support.waiting import eventually

JAAS = "listener.name.plaintext.plain.sasl.jaas.config"


def test_state_and_health_follow_the_login(tmp_path, monkeypatch):
    monkeypatch.setattr("barnabas.client.dialer.LOGIN_GRACE_MS", 0)
    builder = StreamsBuilder()
    builder.stream("t").foreach(lambda *_: None)
    settings = node("SASL_SSL", offsets_topic_num_partitions=1)
    options = {"application_id": "a", "state_dir": tmp_path, "http_listener": 0}
    with Broker(settings) as broker:
        broker.create_topic("t")
        with KafkaStreams(builder.build(), client(broker), **options) as streams:
            eventually(lambda: streams.state is State.RUNNING)
            health = f"{streams.status()[0].endpoint}/health"
            broker._overrides[JAAS] = "M required user_admin=other;"
            broker.restart()
            eventually(lambda: streams.state is State.LOGIN_FAILED)
            status, body, _ = get(health)
            assert (status, "LOGIN_FAILED" in body) == (503, True)
            broker._overrides[JAAS] = settings[JAAS]
            broker.restart()
            eventually(lambda: get(health)[0] == 200)
