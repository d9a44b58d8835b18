"""Brokers open the ZooKeeper tree and the directories that de954c2d wrote, and go on writing."""

import pytest

from barnabas.testing import Cluster
from tests.interop.zookeeper.servers import Ensemble, body, shell
from tests.stored.archives import unpack
from tests.stored.reopening import (
    WITH_LOGINS,
    check_acls,
    check_contents,
    check_upgrade,
    check_writing,
    login,
)
from tests.support.waiting import eventually

pytestmark = pytest.mark.interop


def test_three_brokers_open_and_extend_the_data_of_de954c2d(tmp_path):
    unpack("zookeeper-de954c2d", tmp_path)
    with Ensemble(tmp_path) as ensemble:
        connect = f"{ensemble.address}/kafka"
        config = {**WITH_LOGINS, "zookeeper.connect": connect}
        with Cluster(3, config, directory=tmp_path / "nodes") as cluster, shell(connect) as tree:
            check_contents(login(cluster, "root"), tmp_path)
            check_writing(login(cluster, "root"))
            check_acls(cluster)
            check_upgrade(cluster)
            eventually(lambda: body(tree, "/brokers/topics/deleted"))
            assert body(tree, "/config/topics/prices")["config"]["cleanup.policy"] == "compact"
