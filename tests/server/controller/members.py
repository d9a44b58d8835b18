"""A broker that a test plays towards the controller."""

from barnabas.server.config.broker import BrokerConfig
from barnabas.server.node import Node
from tests.server.metadata.cluster import CLUSTER_ID
from tests.sim.node_host import NodeHost


class Member(NodeHost):
    def config(self) -> BrokerConfig:
        return BrokerConfig.from_properties({n: v for n, v in self.overrides.items() if v})

    async def start(self) -> bool:
        ports = self.host.ports if self.host.is_alive else self.host.restart()
        node = Node(self.config(), ports, authorizer=self.authorizer, cluster_id=CLUSTER_ID)
        assert await self._live(node.start())
        self.node = node
        return True
