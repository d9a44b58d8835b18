"""Archives a cluster and the disk of a broker that it has decommissioned: departed_data COMMIT

Broker 2 was down while its replica of `orders` moved to broker 3, so it still has that folder. The
latest snapshot of the metadata has the last epoch of broker 2, although that is not registered.
"""

import sys

from barnabas.admin import NewTopic
from barnabas.server.metadata.tags import DEPARTED_BROKERS
from barnabas.sync import Admin, Producer
from barnabas.testing import Cluster
from barnabas.wire.private_tags import encode_tag
from tests.stored.archives import NEVER_EXPIRE, new_archive
from tests.stored.clients import barnabas, client_of, send
from tests.support.waiting import eventually

ORDERS = [("orders", 0)]


def write(commit):
    config = NEVER_EXPIRE | {"metadata.log.max.record.bytes.between.snapshots": 1}
    with (
        new_archive(f"departed-{commit}") as directory,
        Cluster(3, config, directory=directory, controllers=1) as cluster,
    ):
        client = client_of(cluster.node(1))
        with Admin(**client) as admin, Producer(**client) as producer:
            admin.create_topics([NewTopic("orders", assignments={0: [1, 2]})])
            send(producer, ORDERS, "first")
        cluster.stop(2)
        barnabas("cluster", "decommission", 2, "-b", client["bootstrap_servers"])
        snapshots = "node-101/__cluster_metadata-0/*.checkpoint"
        tag = encode_tag(DEPARTED_BROKERS, bytes(12))[:-12] + (2).to_bytes(4)
        eventually(lambda: tag in max(directory.glob(snapshots)).read_bytes(), ignoring=OSError)
        assert (directory / "node-2/orders-0").exists()


if __name__ == "__main__":
    write(*sys.argv[1:])
