"""Turns the error of a failed start into a message and a hint. Imported only when a start fails."""

import errno

from barnabas.operations.exits import Exit, Failure
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.values import ConfigError
from barnabas.server.log.directory import BadDirectory
from barnabas.server.metadata.errors import MetadataError
from barnabas.server.metadata_store.zookeeper.port import ZooKeeperError
from barnabas.server.network.errors import CannotListen
from barnabas.wire.errors import KafkaError


def cannot_start(error: Exception, config: BrokerConfig) -> Exception:
    """Return a `Failure` for an error with an external cause, or the error itself if it is a bug."""
    directories = ", ".join(config.log_dirs)
    if isinstance(error, BlockingIOError):
        return Failure(
            f"Another node uses the data directory {directories}.",
            Exit.CANNOT_START,
            "Stop it, or choose another directory with --data.",
        )
    if isinstance(error, CannotListen):
        return Failure(
            f"Cannot listen on {error.filename}: {error.strerror}.",
            Exit.CANNOT_START,
            _another_address(error, config),
        )
    if isinstance(error, OSError):
        place = f" {error.filename}" if error.filename else f" in {directories}"
        return Failure(f"Cannot start: {error.strerror}{place}.", Exit.CANNOT_START)
    if isinstance(error, BadDirectory | ConfigError | KafkaError | MetadataError | ZooKeeperError):
        return Failure(f"Cannot start: {error}", Exit.CANNOT_START)
    return error


def _another_address(error: CannotListen, config: BrokerConfig) -> str:
    """A hint on how to give the failed listener another host or port."""
    listener = next((each for each in config.listeners if str(each) == error.filename), None)
    metrics = config.metrics_listener
    ports = [each.port for each in config.listeners] + ([] if metrics is None else [metrics[1]])
    port = ports[-1] if listener is None else listener.port
    if port and ports.count(port) > 1:
        return f"Port {port} is named twice (the controller listens on the one after --port)."
    other_port = error.errno in (errno.EADDRINUSE, errno.EACCES)
    why = ""
    if error.errno == errno.EACCES:  # Windows reserves ranges of ports for Hyper-V and WSL
        why = "Ports below 1024 are kept for root. " if port < 1024 else "The system reserves it. "
    # Command line options can move only the metrics listener and the first client listener.
    if listener is None or listener in config.broker_listeners[:1]:
        if other_port:
            option = "--metrics-port" if listener is None else "--port"
            return f"{why}Choose another port with {option} (0 takes any free one)."
        return (
            "Give an address of this machine with --host, and the one for clients with --advertise."
        )
    if not other_port:
        return f"Give {listener.name} an address of this machine in listeners."
    beside = listener in config.controller_listeners
    default = "; without --config it is the one after --port" if beside else ""
    return f"{why}Choose another port for {listener.name} in listeners{default}."
