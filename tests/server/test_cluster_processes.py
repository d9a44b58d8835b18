"""Clusters of real processes: `cluster up`, and the growth of a single node."""

import os
import re
import signal
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from barnabas.sync import Admin
from tests.stored.archives import extract
from tests.support.clusters import Load, Member, barnabas, partitions_of, quorum_of
from tests.support.waiting import PATIENCE_S, eventually

pytestmark = pytest.mark.interop

SINGLE_NODE = Path(__file__).with_name("single-node-0.1.0.tar.gz")
"""Written by `barnabas start` of commit 86d7f97: topic orders with two partitions and the events 0 to
99, of which group readers has read all."""


@contextmanager
def cluster_up(data: Path) -> Iterator[tuple[str, list[int]]]:
    """Bootstrap servers and process ids; ends with Ctrl-C."""
    command = [
        sys.executable,
        "-m",
        "barnabas",
        "cluster",
        "up",
        "--data",
        str(data),
        "--port",
        "0",
    ]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            screen = ""
            while "Ctrl-C" not in screen:
                line = process.stdout.readline()
                assert line, "it ended"
                screen += line
            pids = [int(pid) for pid in re.findall(r"pid (\d+)", screen)]
            yield re.search(r"Bootstrap servers: (\S+)", screen)[1], pids
            assert process.poll() is None
        finally:
            process.send_signal(signal.SIGINT)
            code = process.wait(PATIENCE_S)
    assert code == 0
    assert not [pid for pid in pids if Path(f"/proc/{pid}").exists()]


@pytest.mark.release
def test_cluster_up_outlives_a_node_and_finds_its_data_again(tmp_path: Path) -> None:
    data = tmp_path / "mein Größtes"
    with cluster_up(data) as (bootstrap, pids):
        barnabas("topics", "create", "t", "--partitions", 3, "-b", bootstrap)
        with Load(bootstrap, "t", 3) as load:
            load.flows()
            assert [isr for *_, isr in partitions_of(bootstrap, "t")] == [[1, 2, 3]] * 3
            leader = next(n for n, role in quorum_of(bootstrap).items() if role == "leader")
            os.kill(pids[leader - 1], signal.SIGKILL)
            load.flows()
    with cluster_up(data) as (again, _):
        assert again == bootstrap
        load.check()
    fewer = barnabas("cluster", "up", "--data", data, "--nodes", 2, ok=False)
    assert "holds a cluster of 3 nodes" in fewer.stderr


def test_the_data_of_a_single_node_grows_into_three_voters(tmp_path: Path) -> None:
    """The steps of docs/cluster.md."""
    one, *others = members = [Member(tmp_path, node_id) for node_id in (1, 2, 3)]
    with tarfile.open(SINGLE_NODE) as archive:
        extract(archive, one.directory)
    at = ("-b", ",".join(each.address for each in members))
    servers = ",".join(each.controller_address for each in members)
    # By default, a stall of two seconds would elect another leader before the kill.
    patient = {"controller.quorum.fetch.timeout.ms": "15000"}
    try:
        one.configure({"controller.quorum.bootstrap.servers": one.controller_address, **patient})
        one.start()
        barnabas("cluster", "features", "upgrade", "kraft.version=1", *at)
        with Admin(bootstrap_servers=one.address) as admin:
            cluster_id = admin.describe_cluster().cluster_id
        for member in members:
            member.configure({"controller.quorum.bootstrap.servers": servers, **patient})
        for member in others:
            member.format("--no-initial-controllers", cluster_id=cluster_id)
            member.launch()
        for member in others:
            member.wait_until_serving()
            barnabas("cluster", "add-controller", member.node_id, member.controller_address, *at)
        barnabas("cluster", "rebalance", "--replication-factor", 3, "--execute", *at)
        assert quorum_of(one.address) == {1: "leader", 2: "follower", 3: "follower"}

        one.kill()
        survivor = others[0].address
        eventually(lambda: all(p[2] == [2, 3] for p in partitions_of(survivor, "orders")))
        read = barnabas("consume", "orders", "--from", "beginning", "--max", 100, *at)
        assert sorted(map(int, read.stdout.split())) == list(range(100))
        with Admin(bootstrap_servers=survivor) as admin:
            offsets = admin.list_consumer_group_offsets(["readers"])["readers"]
        assert sum(each.offset for each in offsets.values()) == 100
    finally:
        for member in members:
            member.kill()
