"""An application that cannot start on its machine runs once the advice is followed."""

import re
import socket
from importlib.metadata import requires

import pytest

from barnabas.streams import KafkaStreams, StoreNotAvailable, StreamsError
from barnabas.streams.instance import persistent_by_default
from barnabas.sync import Producer
from barnabas.testing import Broker
from tests.streams.running import get
from tests.streams.simulated import counting
from tests.support.waiting import eventually


def test_each_setting_that_a_message_names_is_corrected(tmp_path, free_port):
    (tmp_path / "file").touch()
    with Broker() as broker, socket.create_server(("127.0.0.1", 0)) as taken:
        broker.create_topic("in")
        with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
            producer.send("in", b"x", key=b"k")
        right = {
            "application.id": "app",
            "bootstrap.servers": broker.bootstrap_servers,
            "state.dir": tmp_path,
            "http.listener": free_port,
            "application.server": f"shop.test:{free_port}",
        }
        for name, wrong in [
            ("bootstrap.servers", f"127.0.0.1:{free_port}"),
            ("state.dir", tmp_path / "file"),
            ("http.listener", taken.getsockname()[1]),
        ]:
            with pytest.raises(StreamsError, match=f"(correct|Set|another) {name}"):
                KafkaStreams(counting(), right | {"http.listener": 0} | {name: wrong}).start()
        with KafkaStreams(counting(), right) as streams:
            eventually(lambda: streams.store("counts").get("k") == 1, ignoring=StoreNotAvailable)
            url = f"http://127.0.0.1:{free_port}/stores"
            assert "name this host in application.server" in get(url, Host="other.test")[1]
            assert get(url, Host="shop.test")[0] == 200


def test_the_advised_extra_installs_rocksdb(monkeypatch):
    plan = counting().plan("app")
    assert persistent_by_default(plan, "rocksdb")
    monkeypatch.setattr("barnabas.streams.instance.find_spec", lambda _: None)
    with pytest.raises(StreamsError) as refused:
        persistent_by_default(plan, "rocksdb")
    extra = re.search(r"\[(\w+)\]", str(refused.value))[1]
    assert any(re.match(f"rocksdict.*extra == .{extra}.$", each) for each in requires("barnabas"))
