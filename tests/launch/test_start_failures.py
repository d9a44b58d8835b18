"""What is said when a node does not start."""

import errno
import os

from barnabas.launch.start_failures import cannot_start
from barnabas.operations.exits import Failure
from barnabas.server.config.broker import BrokerConfig, default_properties
from barnabas.server.network.errors import CannotListen


def start_failure(code: int, where: str, port: int, **more: str) -> Failure:
    properties = default_properties("/data", port=port, controller_port=port + 1)
    given = {name.replace("_", "."): value for name, value in more.items()}
    error = CannotListen(code, os.strerror(code), where)
    found = cannot_start(error, BrokerConfig.from_properties(properties | given))
    assert isinstance(found, Failure)
    return found


def test_a_privileged_port_is_not_blamed_on_the_data_directory() -> None:
    failure = start_failure(errno.EACCES, "PLAINTEXT://localhost:80", 80)
    assert failure.message == "Cannot listen on PLAINTEXT://localhost:80: Permission denied."
    assert failure.hint is not None
    assert "kept for root. Choose another port with --port" in failure.hint


def test_a_port_configured_for_two_listeners_is_reported() -> None:
    where = "CONTROLLER://localhost:9093"
    failure = start_failure(
        errno.EADDRINUSE, where, 9092, barnabas_metrics_listener="localhost:9093"
    )
    assert failure.hint is not None
    assert "Port 9093 is named twice" in failure.hint


def test_a_taken_port_of_a_node_that_is_only_a_controller() -> None:
    where = "CONTROLLER://localhost:9093"
    settings = {"process_roles": "controller", "listeners": where, "advertised_listeners": where}
    failure = start_failure(errno.EADDRINUSE, where, 9092, **settings)
    assert failure.hint.startswith("Choose another port for CONTROLLER in listeners")
