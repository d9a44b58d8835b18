"""Nodes open the directories that earlier releases wrote, and go on writing."""

import pytest

from barnabas.testing import Broker, Cluster
from tests.stored.archives import NEVER_EXPIRE, unpack
from tests.stored.reopening import (
    WITH_LOGINS,
    check_acls,
    check_contents,
    check_upgrade,
    check_writing,
    login,
)


def test_the_directory_of_a_killed_node_of_86d7f97_opens(tmp_path):
    unpack("node-86d7f97", tmp_path)
    with Broker(NEVER_EXPIRE, directory=tmp_path / "nodes") as node:
        client = {"bootstrap_servers": node.bootstrap_servers}
        check_contents(client, tmp_path)
        check_writing(client)


@pytest.mark.parametrize("stopped", [None, 1, 2, 3])
@pytest.mark.slow
def test_the_directories_of_three_nodes_of_de954c2d_open(stopped, tmp_path):
    unpack("raft-de954c2d", tmp_path)
    with Cluster(3, WITH_LOGINS, directory=tmp_path / "nodes") as cluster:
        check_contents(login(cluster, "root"), tmp_path)
        if stopped:
            cluster.restart(stopped)
            check_contents(login(cluster, "root"), tmp_path)
        check_writing(login(cluster, "root"))
        check_acls(cluster)
        check_upgrade(cluster)
