"""`decommission`, `rebalance --by bytes`, `verify` and `doctor` on running clusters."""

import json
import logging
from pathlib import Path

import pytest

from barnabas.cli.common.lazy import Interrupted
from barnabas.cli.common.progress import ProgressBar
from barnabas.operations.exits import Exit
from barnabas.records.batch import iter_batches, write_crc
from barnabas.testing import Cluster
from tests.cli.placing import create, fill
from tests.support.clusters import barnabas, quorum_of
from tests.support.waiting import eventually


def findings(bootstrap: str, *settings: str) -> list[str]:
    """The doctor's errors, in its order."""
    found = json.loads(barnabas("doctor", "-b", bootstrap, *settings, "-o", "json", ok=None).stdout)
    return [
        f"{each['text']} {each['fix']}" for each in found["findings"] if each["level"] == "error"
    ]


@pytest.mark.slow
def test_an_interrupted_decommission_resumes(monkeypatch: pytest.MonkeyPatch) -> None:
    with Cluster(4) as cluster:
        at = ("-b", cluster.bootstrap_servers)
        create(cluster, "t", [3, 1, 2], [1, 2, 3], [1, 2, 4])
        fill(cluster, "t", 1_000, 1_000, 1_000)
        refused = barnabas("cluster", "decommission", 3, *at, ok=False)
        assert "features upgrade kraft.version=1" in refused.stderr
        assert "cordoned" not in refused.stderr
        eventually(
            lambda: (
                not barnabas("cluster", "features", "upgrade", "kraft.version=1", *at, ok=None)[0]
            )
        )

        def interrupt(*_: object) -> None:
            raise Interrupted

        with monkeypatch.context() as patched:
            patched.setattr(ProgressBar, "advance", interrupt)
            barnabas("cluster", "decommission", 3, "--max-moves", 1, *at, ok=False)
        cluster.create_topic("later", 4)
        assert not any(3 in cluster.replicas("later", n) for n in range(4))
        refused = barnabas("cluster", "unregister", 3, *at, ok=False)
        assert "is running and holds" in refused.stderr

        assert "decommissioned" in barnabas("cluster", "decommission", 3, *at).stderr
        assert [sorted(cluster.replicas("t", n)) for n in range(3)] == [[1, 2, 4]] * 3
        first = cluster.node(1).bootstrap_servers
        assert quorum_of(first).get(3, "observer") == "observer"
        eventually(lambda: all(3 not in cluster._image(n).cluster.brokers for n in (1, 2, 4)))
        assert "nothing to do" in barnabas("cluster", "decommission", 3, "-b", first).stderr
        refused = barnabas("cluster", "decommission", 4, "-b", first, ok=False)
        assert "cannot do without broker 4" in refused.stderr


@pytest.mark.slow
def test_bytes_are_evened_out_and_a_dead_broker_is_decommissioned() -> None:
    with Cluster(3, {"min.insync.replicas": 1}, controllers=1) as cluster:
        at = ("-b", cluster.bootstrap_servers)
        create(cluster, "t", [1], [1], [1], [2], [2], [2], [3], [3], [3])
        fill(cluster, "t", *[300_000] * 3, *[10] * 6)
        assert "Nothing to do" in barnabas("cluster", "rebalance", *at).stderr
        barnabas("cluster", "rebalance", "--by", "bytes", "--execute", *at)
        assert sorted(cluster.replicas("t", n)[0] for n in range(3)) == [1, 2, 3]

        create(cluster, "u", [3, 1])
        cluster.kill(3)
        cluster._everywhere(lambda image: not image.cluster.active(3), "the fencing")
        assert findings(cluster.bootstrap_servers)[0].startswith("Broker 3 at")
        assert "without a leader" in barnabas("cluster", "decommission", 3, *at, ok=False).stderr
        cluster.delete_topic("t")
        barnabas("cluster", "decommission", 3, *at)
        assert cluster.replicas("u") == [1, 2]
        assert 3 not in cluster._image(101).cluster.brokers


@pytest.mark.slow
def test_verify_finds_a_replica_with_other_content(tmp_path: Path) -> None:
    with Cluster(3, directory=tmp_path) as cluster:
        verify = ("cluster", "verify", "-b", cluster.bootstrap_servers)
        create(cluster, "t", [1, 2, 3])
        cluster.create_topic("keys", configs={"cleanup.policy": "compact"})
        fill(cluster, "t", 1)  # a replica whose first batch differs repairs itself
        fill(cluster, "t", 100)
        assert "2 partitions verified" in barnabas(*verify).stderr

        cluster.stop(3)
        cluster.wait_until_in_sync()
        assert "broker 3 is not in sync" in barnabas(*verify, ok=False).stdout
        (segment,) = tmp_path.glob("node-3/**/t-0/*.log")
        data = bytearray(segment.read_bytes().replace(b"xxxx", b"yyyy"))
        for position, header in list(iter_batches(data)):
            write_crc(data, position, header.size)
        segment.write_bytes(data)
        cluster.start(3)
        cluster.wait_until_in_sync()
        done = barnabas(*verify, ok=False)
        assert done.exit_code == Exit.DAMAGED
        assert done.stdout.splitlines()[1:] == ["t-0        offset 1 is different on broker 3"]


def test_the_doctor_names_a_wrong_password_between_brokers() -> None:
    def login(password: str) -> dict[str, str]:
        module = "org.apache.kafka.common.security.plain.PlainLoginModule required"
        return {
            "listener.name.plaintext.plain.sasl.jaas.config": f'{module} username="node" '
            f'password="{password}" user_node="right";'
        }

    secured = {
        "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "inter.broker.listener.name": "PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
    }
    client = {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "PLAIN",
        "sasl.username": "node",
        "sasl.password": "right",
    }
    settings = [f"-X{name}={value}" for name, value in client.items()]
    with Cluster(1, secured | login("right")) as cluster:
        cluster.add_broker(login("wrong"))
        cluster.create_topic("t", 2, replication_factor=2)
        eventually(lambda: len(findings(cluster.bootstrap_servers, *settings)) >= 2)
        own, other, *_ = findings(cluster.bootstrap_servers, *settings)
        assert own.startswith("Broker 2 cannot log in to broker 1")
        assert other.startswith("Broker 1 refused the login of node 2")


@pytest.mark.slow
def test_the_doctor_names_a_full_disk_damage_and_strays(tmp_path: Path) -> None:
    with Cluster(1, directory=tmp_path) as cluster:
        cluster.create_topic("t")
        fill(cluster, "t", 100)
    (segment,) = tmp_path.glob("**/t-0/*.log")
    segment.write_bytes(segment.read_bytes().replace(b"xxxx", b"xxxy", 1))
    config = {"barnabas.disk.reserve.bytes": 1 << 60, "barnabas.scrub.interval.ms": 100}
    with Cluster(1, config, directory=tmp_path) as cluster:
        at = cluster.bootstrap_servers
        eventually(lambda: len(findings(at)) == 2)
        full, damage = findings(at)
        assert "must refuse writes, because the disk of" in full
        assert "found damage" in damage
        assert "t-0" in damage
        assert barnabas("cluster", "verify", "-b", at, ok=False).exit_code == Exit.DAMAGED
        (segment.parent.parent / f"old-0.{'0' * 32}-stray").mkdir()
        assert "set aside records of old-0" in barnabas("doctor", "-b", at, ok=False).stdout


def test_coordinators_log_one_line_for_all_their_partitions(
    caplog: pytest.LogCaptureFixture,
) -> None:
    with Cluster(1) as cluster:
        cluster.create_topic("t")
        for group in "abcde":
            at = ("-b", cluster.bootstrap_servers)
            barnabas(
                "groups",
                "reset-offsets",
                group,
                "--topic",
                "t",
                "--to",
                "beginning",
                "--execute",
                *at,
            )
        with caplog.at_level(logging.INFO, "barnabas.server"):
            cluster.restart(1)
            eventually(lambda: "__consumer_offsets is loaded" in caplog.text)
        (line,) = [each for each in caplog.messages if "__consumer_offsets" in each]
        assert line == "__consumer_offsets is loaded: 5 records in 5 of its partitions"
