"""A snapshot of 270050b5 lets a decommissioned broker see that its replicas have moved."""

import shutil

import pytest

from barnabas.sync import Producer
from barnabas.testing import Cluster
from tests.stored.archives import NEVER_EXPIRE, unpack
from tests.stored.clients import client_of, read, send
from tests.stored.departed_data import ORDERS
from tests.support.waiting import eventually


@pytest.mark.slow
def test_the_broker_returns_and_deletes_its_old_replica(tmp_path):
    unpack("departed-270050b5", tmp_path)
    # Without its copy of the metadata, the broker begins with the controller's latest snapshot.
    shutil.rmtree(tmp_path / "node-2/__cluster_metadata-0")
    assert (tmp_path / "node-2/orders-0").exists()
    config = NEVER_EXPIRE | {"log.segment.delete.delay.ms": 0}
    with Cluster(3, config, directory=tmp_path, controllers=1) as cluster:
        eventually(lambda: not list(tmp_path.glob("node-2/orders-0*")))
        assert sorted(cluster.replicas("orders")) == [1, 3]
        with Producer(**client_of(cluster)) as producer:
            send(producer, ORDERS, "second")
        assert [row.value for row in read(client_of(cluster), ORDERS)] == ["first", "second"]
