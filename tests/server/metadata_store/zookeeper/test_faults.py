"""Three brokers on real ZooKeeper, killed and frozen under load, with the history checker."""

import random
import time

import pytest

from barnabas.admin import AdminError, NewTopic
from barnabas.client.errors import ClientError
from barnabas.sync import Admin
from barnabas.wire.errors import ErrorCode
from tests.interop.replication.faults import SETTINGS, replicas_agree
from tests.interop.replication.pipeline import Pipeline
from tests.interop.zookeeper.servers import Ensemble, ZooKeeperCluster, body, shell

pytestmark = pytest.mark.interop

SESSION_MS = 4_000
HOLD_SECONDS = 6.0
"""Longer than a session."""
RETRIABLE = (ErrorCode.NOT_CONTROLLER, ErrorCode.REQUEST_TIMED_OUT)
BROKER_FAULTS = ("kill_broker", "kill_controller", "freeze_broker", "freeze_controller")
ZOOKEEPER_FAULTS = ("kill_zookeeper_leader", "freeze_zookeeper_leader", "kill_ensemble")


class Nemesis:
    """Each fault lasts until the cluster has had to work around it, and is then undone."""

    def __init__(self, cluster, ensemble, pipeline):
        self._cluster, self._ensemble, self._pipeline = cluster, ensemble, pipeline

    def _node(self, *, controller):
        with shell(self._cluster.settings["zookeeper.connect"]) as zk:
            found = self._cluster.until("a controller", lambda _: body(zk, "/controller"))
        return next(n for n in self._cluster.nodes if (n.id == found["brokerid"]) == controller)

    def _kill(self, node):
        node.kill()
        began = time.monotonic()
        self._pipeline.progress()
        print(f"  every partition took writes again after {time.monotonic() - began:.2f} s")
        node.launch()

    def _freeze(self, node):
        node.freeze()
        self._pipeline.run_for(HOLD_SECONDS)
        node.thaw()

    def kill_broker(self):
        self._kill(self._node(controller=False))

    def kill_controller(self):
        self._kill(self._node(controller=True))

    def freeze_broker(self):
        self._freeze(self._node(controller=False))

    def freeze_controller(self):
        self._freeze(self._node(controller=True))

    def kill_zookeeper_leader(self):
        """While topics are being created, so that a write may have an unknown outcome."""
        leader, names = self._ensemble.leader, [f"t{time.time_ns()}-{n}" for n in range(6)]
        with Admin(bootstrap_servers=self._cluster.address) as admin:
            for name in names:
                if name == names[2]:
                    leader.kill()
                    if len(self._ensemble.servers) == 1:
                        leader.launch()
                try:
                    admin.create_topics([NewTopic(name, 1, 1)])
                except AdminError as error:
                    if error.failures[name].code != ErrorCode.TOPIC_ALREADY_EXISTS:
                        raise
        self._ensemble.start()
        self._cluster.until("the topics", lambda admin: set(names) <= set(admin.list_topics()))

    def freeze_zookeeper_leader(self):
        self._freeze(self._ensemble.leader)
        self._ensemble.wait()

    def kill_ensemble(self):
        """Leaders keep serving, and an admin request fails in a way that may be retried."""
        self._ensemble.kill()
        name, address = f"t{time.time_ns()}", self._cluster.address
        with (
            Admin(bootstrap_servers=address, default_api_timeout_ms=4_000) as admin,
            pytest.raises((AdminError, ClientError)) as refused,
        ):
            admin.create_topics([NewTopic(name, 1, 1)])
        error = getattr(refused.value, "failures", {}).get(name, refused.value)
        assert isinstance(error, ClientError) or error.code in RETRIABLE, error
        self._pipeline.progress()
        self._ensemble.start()


def survive(directory, servers, faults):
    settings = {
        **{name: value for name, value in SETTINGS.items() if not name.startswith("broker.")},
        "zookeeper.session.timeout.ms": SESSION_MS,
        "zookeeper.connection.timeout.ms": 120_000,
    }
    with (
        Ensemble(directory, servers) as ensemble,
        ZooKeeperCluster(directory, ["barnabas"] * 3, ensemble.new_chroot(), settings) as cluster,
        Pipeline(cluster, ["barnabas", "confluent"], {}) as pipeline,
    ):
        pipeline.every_client_works()
        for fault in faults:
            print(fault, flush=True)
            getattr(Nemesis(cluster, ensemble, pipeline), fault)()
            pipeline.progress()
            cluster.in_sync()
        pipeline.every_client_works()
        print("nothing lost, doubled or reordered:", pipeline.finish())
        cluster.in_sync()
        replicas_agree(cluster)
        for node in cluster.nodes:
            assert "Traceback" not in node.log_text(), node.log_text()[-20_000:]


@pytest.mark.release
@pytest.mark.timeout(900)
def test_nothing_is_lost_doubled_or_reordered(tmp_path):
    faults = ["kill_controller", "kill_ensemble"]  # the next test has all the others
    survive(tmp_path, 3, faults)


@pytest.mark.release
@pytest.mark.timeout(3_000)
@pytest.mark.parametrize("servers", [1, 3])
def test_the_cluster_survives_every_broker_and_zookeeper_fault(tmp_path, servers, seed):
    faults = [*BROKER_FAULTS, *ZOOKEEPER_FAULTS]
    random.Random(seed).shuffle(faults)
    survive(tmp_path, servers, faults)
