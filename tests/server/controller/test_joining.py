"""Nodes that cannot join a cluster say why."""

from pathlib import Path

import pytest

from barnabas.testing import Broker, Cluster
from barnabas.wire.errors import KafkaError
from tests.support.clusters import Member, barnabas
from tests.support.waiting import eventually

pytestmark = pytest.mark.processes


@pytest.mark.slow
def test_a_node_that_cannot_join_reports_how_to_fix_it(tmp_path: Path) -> None:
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
