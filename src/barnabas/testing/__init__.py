"""Public support for tests: real nodes in the test's process, history checkers and a simulator.

- `Broker` runs one real node, and `Cluster` runs several. `kill` crashes a client.
- `ConnectWorker` runs connectors.
- `faults/` makes a broker refuse, drop or delay requests. `virtual/` lets a test move its clock.
- `checkers/` finds violated guarantees in what clients have sent and received.
- `sim/` is a deterministic simulator of machines, disks and networks.

The other modules support `Broker` and `Cluster`. Begin with `broker.py`.

Import with `from barnabas.testing import Broker`. With pytest, the fixtures `kafka`, `kafka_topic`,
`fresh_kafka`, `kafka_cluster` and `connect_worker` need no import.
"""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from barnabas.testing.broker import Broker
    from barnabas.testing.cluster import Cluster
    from barnabas.testing.connect_worker import ConnectWorker
    from barnabas.testing.killing import kill

__all__ = ["Broker", "Cluster", "ConnectWorker", "kill"]


def __getattr__(name: str) -> Any:
    """Import lazily, so that the simulator can be used without loading the server or the client."""
    if name == "Broker":
        from barnabas.testing.broker import Broker

        return Broker
    if name == "Cluster":
        from barnabas.testing.cluster import Cluster

        return Cluster
    if name == "ConnectWorker":
        from barnabas.testing.connect_worker import ConnectWorker

        return ConnectWorker
    if name == "kill":
        from barnabas.testing.killing import kill

        return kill
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
