"""From `barnabas start`'s options to a node's properties."""

from barnabas.launch.node_config import StartOptions, node_properties
from barnabas.operations.properties_file import load_properties
from barnabas.server.config.broker import BrokerConfig

FILE = {
    "process.roles": "broker,controller",
    "node.id": "7",
    "listeners": "CONTROLLER://localhost:9093,INSIDE://:9092",
    "controller.listener.names": "CONTROLLER",
    "controller.quorum.bootstrap.servers": "localhost:9093",
    "listener.security.protocol.map": "INSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT",
    "inter.broker.listener.name": "INSIDE",
    "log.dirs": "/file/data",
}


def options(
    data: str | None = None,
    host: str | None = None,
    port: int | None = None,
    advertise: str | None = None,
    metrics_port: int | None = None,
    **overrides: str,
) -> StartOptions:
    return StartOptions(data, host, port, advertise, metrics_port, overrides)


def test_without_a_file_a_node_is_broker_and_controller_on_loopback() -> None:
    made = BrokerConfig.from_properties(node_properties(None, options(), "/here/data"))
    assert made.process_roles == {"broker", "controller"}
    assert [str(e) for e in made.broker_listeners] == ["PLAINTEXT://localhost:9092"]
    assert made.log_dirs == ("/here/data",)


def test_options_choose_data_host_and_port() -> None:
    properties = node_properties(None, options("/d", "::1", 19092), "/here")
    made = BrokerConfig.from_properties(properties)
    assert [str(e) for e in made.broker_listeners] == ["PLAINTEXT://[::1]:19092"]
    assert [str(e) for e in made.controller_listeners] == ["CONTROLLER://localhost:19093"]
    assert made.log_dirs == ("/d",)


def test_port_0_takes_any_port_for_both_listeners() -> None:
    made = BrokerConfig.from_properties(node_properties(None, options(port=0), "/d"))
    assert {endpoint.port for endpoint in made.listeners} == {0}


def test_the_controller_port_is_adjacent_even_for_port_65535() -> None:
    properties = node_properties(None, options(port=65_535), "/data")
    ports = {e.port for e in BrokerConfig.from_properties(properties).listeners}
    assert ports == {65_534, 65_535}


def test_a_file_stays_as_it_is_without_options() -> None:
    assert node_properties(FILE, options(), "/here") == FILE


def test_options_win_over_the_file() -> None:
    properties = node_properties(FILE | {"log.dir": "/old"}, options("/d", port=5), "/here")
    assert properties["log.dirs"] == "/d"
    assert "log.dir" not in properties
    assert properties["listeners"] == "CONTROLLER://localhost:9093,INSIDE://:5"


def test_a_host_replaces_the_host_of_the_client_listener_only() -> None:
    properties = node_properties(FILE, options(host="10.0.0.1"), "/here")
    assert properties["listeners"] == "CONTROLLER://localhost:9093,INSIDE://10.0.0.1:9092"


def test_a_wildcard_address_becomes_an_empty_listener_host() -> None:
    for host in ("0.0.0.0", "::", "*"):
        properties = node_properties(None, options(host=host), "/here")
        made = BrokerConfig.from_properties(properties)
        assert [(e.name, e.host) for e in made.listeners] == [
            ("PLAINTEXT", None),
            ("CONTROLLER", "localhost"),
        ]


def test_advertise_names_the_client_listener() -> None:
    properties = node_properties(FILE, options(advertise="example.com:1234"), "/here")
    assert properties["advertised.listeners"] == "INSIDE://example.com:1234"
    properties = node_properties(None, options(advertise="[::1]:7"), "/here")
    assert properties["advertised.listeners"] == "PLAINTEXT://[::1]:7"


def test_overrides_win_over_everything() -> None:
    properties = node_properties(FILE, options(port=5, listeners="X://:1"), "/here")
    assert properties["listeners"] == "X://:1"


def test_the_metrics_listener_uses_the_client_listeners_host() -> None:
    def listener(**asked: str | int) -> tuple[str, int] | None:
        made = options(host=asked.get("host"), metrics_port=9404)  # type: ignore[arg-type]
        return BrokerConfig.from_properties(node_properties(None, made, "/d")).metrics_listener

    assert listener() == ("localhost", 9404)
    assert listener(host="0.0.0.0") == ("", 9404)
    assert listener(host="::1") == ("::1", 9404)
    assert BrokerConfig.from_properties(FILE).metrics_listener is None


def test_the_advertised_address_moves_with_the_listener():
    def advertised(given, **asked):
        file = FILE | {"advertised.listeners": given}
        return node_properties(file, options(**asked), "/d")["advertised.listeners"]

    assert advertised("INSIDE://box:9092", port=5) == "INSIDE://box:5"
    assert advertised("INSIDE://localhost:9092", host="10.0.0.1") == "INSIDE://10.0.0.1:9092"
    assert advertised("INSIDE://proxy:443", port=5) == "INSIDE://proxy:443"


def test_a_file_with_a_few_settings_gets_the_defaults():
    file = {"num.partitions": "3", "listeners": "PLAINTEXT://:7000", "log.dir": "/x"}
    made = BrokerConfig.from_properties(node_properties(file, options(), "/d"))
    assert [e.port for e in made.listeners] == [7000, 7001]
    assert made.log_dirs == ("/x",)


def test_properties_files_as_people_save_them(tmp_path):
    for encoding in ("utf-8", "utf-8-sig", "utf-16", "utf-32", "latin-1"):
        (tmp_path / "p").write_bytes("log.dirs=données\r\n\r\na=1".encode(encoding))
        assert load_properties(str(tmp_path / "p")) == {"log.dirs": "données", "a": "1"}


def test_a_quoted_value_gets_a_warning(tmp_path, caplog):
    (tmp_path / "p").write_text('log.dirs="/data"')
    load_properties(str(tmp_path / "p"))
    assert "quotes are part of the value of 'log.dirs'" in caplog.text
