"""Nodes that cannot join a cluster say why; the Compose file's nodes can."""

from __future__ import annotations

from pathlib import Path

import pytest
import yaml

from barnabas.cli.node.environment import from_environment
from barnabas.server.config import support
from barnabas.server.config.broker import BrokerConfig
from barnabas.testing import Broker, Cluster
from barnabas.wire.errors import KafkaError
from tests.support.clusters import Member, barnabas
from tests.support.paths import REPOSITORY
from tests.support.waiting import eventually

pytestmark = pytest.mark.processes


@pytest.mark.slow
def test_a_node_that_cannot_join_says_what_to_do(tmp_path: Path) -> None:
    with Cluster(1) as up:
        own = up.node(1)._properties()

        def start(node_id: int, cluster_id: str | None) -> None:
            broker = Broker(
                {
                    **own,
                    "process.roles": "broker",
                    "node.id": node_id,
                    "listeners": "PLAINTEXT://127.0.0.1:0",
                }
            )
            broker._cluster_id = cluster_id
            broker.start()

        with pytest.raises(Exception, match=r"is not formatted.*run `barnabas format`"):
            start(2, None)
        with pytest.raises(KafkaError, match=r"cluster id|belongs to cluster"):
            start(2, "AAAAAAAAQACAAAAAAAAAAg")

    waiting = Member(tmp_path, 2, "broker")
    waiting.configure({"controller.quorum.voters": own["controller.quorum.voters"]})
    assert "same --cluster-id" in barnabas("format", "--config", waiting.file, ok=False).stderr
    waiting.format()
    waiting.launch()
    try:
        address = own["controller.quorum.voters"].partition("@")[2]
        eventually(lambda: address in waiting.log_text(), "a line about the unreachable voter")
    finally:
        assert waiting.stop() == 0


def test_the_compose_file_describes_three_voters_that_can_start() -> None:
    services = yaml.safe_load((REPOSITORY / "packaging" / "compose.yaml").read_text())["services"]
    ids = set()
    for service in services.values():
        found = from_environment(service["environment"])
        assert not found.ignored
        assert support.check(found.properties) == ([], [])
        config = BrokerConfig.from_properties(found.properties)
        assert config.quorum_voters[config.node_id] == (service["hostname"], 9093)
        outside = config.advertised_broker_listeners[0]
        assert service["ports"] == [f"127.0.0.1:{outside.port}:{config.listeners[0].port}"]
        ids.add((found.cluster_id, config.node_id))
    assert sorted(node_id for _, node_id in ids) == [1, 2, 3]
    assert len({cluster_id for cluster_id, _ in ids}) == 1
