"""Controllers of ours and of Apache Kafka in one quorum, each kind leading in turn."""

import re
import shutil
import sys
from pathlib import Path

import pytest

from barnabas.admin import NewTopic
from barnabas.client.errors import ClientError
from barnabas.sync import Admin
from barnabas.wire import uuids
from barnabas.wire.errors import KafkaError
from tests.interop.kafka import (
    CLUSTER_ID,
    Node,
    free_port,
    java_command,
    java_tool,
    run,
)
from tests.support.waiting import eventually

pytestmark = [pytest.mark.interop, pytest.mark.usefixtures("java")]

BARNABAS = str(Path(sys.executable).with_name("barnabas"))
AUTO_JOIN = {"controller.quorum.auto.join.enable": "true"}
NO_SHARE_OR_STREAMS = ("--feature", "share.version=0", "--feature", "streams.version=0")


class Member(Node):
    """A controller of either kind, or our broker through which the test talks to them."""

    def __init__(self, directory, node_id, kind, role):
        self.name = kind
        super().__init__(directory / str(node_id))
        self.id, self.role, self.port = node_id, role, free_port()
        self.properties = self.directory / "server.properties"

    def format(self, settings, *arguments):
        shutil.rmtree(self.data, ignore_errors=True)
        self.prepare()
        listener = "CONTROLLER" if self.role == "controller" else "PLAINTEXT"
        properties = {
            "process.roles": self.role,
            "node.id": self.id,
            "listeners": f"{listener}://{self.address}",
            "controller.listener.names": "CONTROLLER",
            "log.dirs": self.data,
            "metadata.log.max.record.bytes.between.snapshots": 1000,
            "controller.quorum.fetch.snapshot.max.bytes": 300,
            **settings,
        }
        self.properties.write_text("".join(f"{k}={v}\n" for k, v in properties.items()))
        command = ["format", "--cluster-id", CLUSTER_ID, "--config", str(self.properties)]
        command += [*arguments, *NO_SHARE_OR_STREAMS]
        if self.name == "kafka":
            java_tool("kafka.tools.StorageTool", *command)
        else:
            run([BARNABAS, *command])

    def command(self):
        if self.name == "kafka":
            return java_command("kafka.Kafka", str(self.properties), options=("-Xmx512m",))
        return [BARNABAS, "start", "--config", str(self.properties)]

    def directory_id(self):
        return re.search(r"directory\.id=(\S+)", (self.data / "meta.properties").read_text())[1]

    def first_segment(self):
        """The offset at which its metadata log begins: above 0 after it has fetched a snapshot."""
        return min(int(path.stem) for path in self.data.glob("__cluster_metadata-0/*.log"))


class Quorum:
    """Controller 1 is Kafka's, 2 and 3 are ours, and so is broker 9."""

    def __init__(self, directory):
        kinds = {1: "kafka", 2: "barnabas", 3: "barnabas"}
        self.controllers = [Member(directory, n, kind, "controller") for n, kind in kinds.items()]
        self.broker = Member(directory, 9, "barnabas", "broker")
        self.members = [*self.controllers, self.broker]
        self.topics = set()

    def until(self, what, holds):
        def state():
            logs = "\n".join(f"-- {m.name} {m.id}\n{m.log_tail(15)}" for m in self.members)
            return f"{what}\n{logs}"

        def look():
            ended = [m for m in self.members if m.process and m.process.poll() is not None]
            assert not ended, state()
            with Admin(
                bootstrap_servers=self.broker.address, default_api_timeout_ms=3_000
            ) as admin:
                return holds(admin)

        return eventually(look, state, ignoring=(ClientError, KafkaError), pause=0.1)

    def leader(self, *among):
        def found(admin):
            leader = admin.describe_metadata_quorum().leader
            return next((m for m in among if m.id == leader), None)

        return self.until(f"a leader among {[m.id for m in among]}", found)

    def voters(self, *members):
        """Wait until exactly these vote, and have all that is committed."""

        def are(admin):
            quorum = admin.describe_metadata_quorum()
            voters = [r for r in quorum.replicas if r.role.lower() != "observer"]
            caught_up = all(r.end_offset >= quorum.high_watermark > 0 for r in voters)
            return caught_up and sorted(r.id for r in voters) == sorted(m.id for m in members)

        self.until(f"the voters {[m.id for m in members]}", are)

    def write(self, count=1):
        """Create topics; all earlier ones must still be there."""
        for _ in range(count):
            name = f"t{len(self.topics)}"

            def created(admin, name=name):
                if name not in admin.list_topics():
                    admin.create_topics([NewTopic(name, 3, 1)])
                return name in admin.list_topics()

            self.until(f"topic {name}", created)
            self.topics.add(name)
        assert self.until("the topics", lambda admin: set(admin.list_topics())) == self.topics

    def cli(self, *arguments):
        run([BARNABAS, "cluster", *map(str, arguments), "-b", self.broker.address])


@pytest.fixture
def quorum(tmp_path):
    made = Quorum(tmp_path)
    yield made
    for member in made.members:
        member.kill()


@pytest.mark.release
def test_static_voters_of_both_kinds_elect_each_other_and_become_dynamic(quorum):
    kafka, *ours = quorum.controllers
    voters = {
        "controller.quorum.voters": ",".join(f"{m.id}@{m.address}" for m in quorum.controllers),
        "barnabas.quorum.bootstrap": "majority",  # Kafka's voter comes late
    }
    for member in quorum.members:
        member.format(voters)
    for member in (*ours, quorum.broker):
        member.launch()
    first = quorum.leader(*ours)
    second = next(member for member in ours if member is not first)
    quorum.write(8)
    kafka.launch()
    quorum.voters(kafka, *ours)
    assert kafka.first_segment() > 0

    # Kafka's voter makes the majority; then it has the longer log, and only it can win.
    second.kill()
    quorum.write()
    first.kill()
    second.launch()
    quorum.leader(kafka)
    quorum.write(8)

    first.format(voters)
    first.launch()
    quorum.voters(kafka, *ours)
    assert first.first_segment() > 0
    # The leader refuses until the voter that has just started has reported its versions.
    upgrade = [BARNABAS, "cluster", "features", "upgrade", "kraft.version=1"]
    upgrade += ["-b", quorum.broker.address]
    quorum.until("the upgrade", lambda _: run(upgrade, check=False).returncode == 0)
    quorum.voters(kafka, *ours)

    kafka.stop()
    leader = quorum.leader(*ours)
    quorum.write()

    # Now one of ours has the longer log, and needs the vote of Kafka's.
    for member in ours:
        member.kill()
    leader.launch()
    kafka.launch()
    quorum.leader(leader)
    quorum.write()


@pytest.mark.release
def test_dynamic_voters_join_and_leave_under_a_leader_of_the_other_kind(quorum):
    kafka, added, joining = quorum.controllers
    addresses = ",".join(member.address for member in quorum.controllers)
    servers = {"controller.quorum.bootstrap.servers": addresses}
    kafka.format(servers, "--standalone")
    added.format(servers, "--no-initial-controllers")
    joining.format(servers | AUTO_JOIN, "--no-initial-controllers")
    quorum.broker.format(servers)
    for member in quorum.members:
        member.launch()
    quorum.voters(kafka, joining)
    quorum.cli("add-controller", added.id, added.address)
    quorum.voters(kafka, added, joining)
    quorum.write(8)

    kafka.kill()
    quorum.leader(added, joining)
    quorum.write()
    kafka.format(servers | AUTO_JOIN, "--no-initial-controllers")
    kafka.launch()

    def replaced(admin):
        replicas = admin.describe_metadata_quorum().replicas
        voters = [r for r in replicas if r.role.lower() != "observer"]
        return kafka.directory_id() in [uuids.to_text(r.directory_id) for r in voters]

    quorum.until("Kafka's new disk to vote", replaced)
    quorum.voters(kafka, added, joining)

    # Kafka's tool removes one of ours; the two that remain are of both kinds.
    java_tool(
        "org.apache.kafka.tools.MetadataQuorumCommand",
        *("--bootstrap-server", quorum.broker.address, "remove-controller"),
        *("--controller-id", str(added.id), f"--controller-directory-id={added.directory_id()}"),
    )
    quorum.voters(kafka, joining)
    added.stop()
    quorum.write()
