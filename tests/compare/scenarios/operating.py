"""An operator's commands: what they print, and what they leave on the disks."""

import json
import re
import shutil
from collections import Counter
from contextlib import ExitStack, suppress
from pathlib import Path

from barnabas.admin import NewTopic
from barnabas.sync import Admin, Producer
from tests.compare.observations import steady
from tests.compare.processes import SMALL, Node, Service, command
from tests.stored.archives import NEVER_EXPIRE, unpack
from tests.support.ports import free_port
from tests.support.waiting import eventually

START_MS = 1_767_225_600_000
SETTLE_S, GIVE_UP_S = 90, 10
"""How long a cluster gets to settle, and how long after an event from which 0.6.0 never does."""
ACLS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}
FILE = """
topics:
  events: {partitions: 4, configs: {retention.ms: -1}}
  audit: {configs: {cleanup.policy: compact}}
acls:
  - {user: bob, role: consumer, topic: orders, group: billing}
quotas:
  - {user: bob, consumer_byte_rate: 1000000}
"""
APPLICATION = """
queues:
  mail: {group: senders, attempts: 3}
connectors:
  out: {connector.class: FileStreamSink, topics: mail, file: {env: NOT_SET}, reads: anything}
programs:
  sender: python sender.py
users:
  carl: {password: {file: password.txt}}
"""
"""An application without a name. `apply` leaves its parts, and so needs none of their variables."""
TASKS = {
    "topics": [
        "topics create extra -p 2 -c retention.bytes=1000000", "topics create extra",
        "topics create extra --if-not-exists", "topics create wide -r 3", "topics alter extra -p 3",
        "topics alter extra -p 1", "topics describe extra -o json", "topics delete extra --yes",
        "topics delete extra --yes", "topics delete extra --if-exists",
    ],
    "configs": [
        "configs alter topic prices --set segment.ms=86400000", "configs describe topic prices -o json",
        "configs alter topic prices --set retention.ms=soon", "configs alter topic prices --set retenton.ms=1",
        "configs alter broker default --set log.cleaner.threads=2", "configs describe broker default -o json",
    ],
    "reading": [
        "consume orders -p 0 --from 2 --max 3", "consume orders -p 1 --from -2 -f json", "consume missing",
        "topics describe orders --offsets -o json", "sql 'select count(*), max(n) from orders' -o json",
    ],
    "groups": [
        "groups reset-offsets billing --topic orders --to 3", "groups reset-offsets billing --topic orders --to 3 --execute",
        "groups reset-offsets billing --topic orders --to 999 --execute", "groups lag billing -o json",
        "groups export-offsets billing", "groups list -o json", "groups delete missing --yes",
    ],
    "purge": ["topics purge orders -p 0 --before 2 --yes", "topics purge prices --yes", "topics purge orders --before 999 --yes"],
    "queues": ["queues create jobs --group workers"] * 2 + ["queues create jobs --group workers --attempts 3", "groups lag workers -o json", "dlq list dlq.jobs"],
    "access": [
        "acls add --user ann --topic orders --producer", "acls list -o json", "acls remove --user ann --yes",
        "users set ann", "users list -o json", "quotas set --user ann producer_byte_rate=1000000", "quotas list -o json",
    ],
    "apply": ["apply file.yaml --dry-run", "apply file.yaml --yes", "apply file.yaml", "export", "apply file.yaml --prune --dry-run"],
    "application": ["apply app.yaml", "apply app.yaml", "apply app.yaml --prune --dry-run", "apply attempts.yaml"],
    "backup": [
        "backup create store", "backup verify store", "backup restore store --topic orders --as copy",
        "backup restore store --topic orders", "consume copy -p 1 --max 2",
    ],
    "restore": [
        "topics create lost", "produce lost", "groups reset-offsets readers --topic lost --to end --execute",
        "backup create second --topic lost", "topics delete lost --yes", "backup restore second --topic lost",
        "consume lost", "groups export-offsets readers",
    ],
}  # fmt: skip


def record_command(seen, name, address, line):
    done = command(address, line, b"a long password\n")
    out, err = done.stdout.decode(), done.stderr.decode()
    if done.returncode:
        # A later release may add the command or the option. Every other failure here is meant.
        record = seen.error if re.search("No such (command|option)", err) else seen.refusal
        warnings, mark, error = err.rpartition("error: ")
        # Timing decides which of a consumer's fetches is denied first.
        error = re.sub(r"(AUTHORIZATION_FAILED: \S+) at offset \d+", r"\1", error)
        seen.warnings(name, warnings.splitlines())
        return record(name, f"exit code {done.returncode}: {out} {mark}{error}")
    try:
        answer = _flat(json.loads(out))
    except ValueError:
        answer = {"printed": out}
    seen.result(name, "exit code 0")
    for field, value in answer.items():
        seen.result(f"{name}/{field}", steady(value))
    return seen.warnings(name, err.splitlines())


def _flat(value):
    """The values of each field of a JSON answer, so that a new field is a difference of its own."""
    found = {}

    def walk(each, path):
        if isinstance(each, dict | list) and each:
            for key, inner in each.items() if isinstance(each, dict) else (("", i) for i in each):
                walk(inner, f"{path}.{key}".strip("."))
        else:
            found.setdefault(path or "printed", []).append(each)

    walk(value, "")
    return {path: json.dumps(values) for path, values in found.items()}


def folders(data):
    """The partitions' folders in a data directory. Those that are being deleted are left out."""
    names = (each.name for each in Path(data).glob("*-*") if each.is_dir())
    found = (
        re.sub(r"\.[0-9a-f]{32}-", " ", each) for each in names if not each.endswith("-delete")
    )
    return sorted(each for each in found if re.search(r"-\d+( |$)", each) and each[:2] != "__")


def fill(client, topic, partitions, number=8):
    with Producer(**client, linger_ms=1000) as producer:
        for n in range(partitions * number):
            value, at_ms = b'{"n": %d}' % n, START_MS + n
            producer.send(
                topic, value, key=b"k%d" % (n % 5), partition=n % partitions, timestamp_ms=at_ms
            )


def record_topics(seen, name, address):
    """What every topic holds, as `consume` prints it."""
    with Admin(bootstrap_servers=address) as admin:
        topics = sorted(each for each in admin.list_topics() if each[0] != "_")
    done = {each: command(address, f"consume {each}") for each in topics}
    found = {k: [v.returncode, *sorted(v.stdout.decode().splitlines())] for k, v in done.items()}
    seen.result(f"{name}/records", found)


def by_hand(node, action):
    """What people do to the files of a stopped node."""
    data, folder, copy = Path("data"), Path("data/orders-1"), Path("copy")
    shutil.rmtree(copy, ignore_errors=True)
    match action:
        case "a folder is put back after a purge":
            shutil.copytree(folder, copy)
            with node:
                command(node.address, "topics purge orders -p 1 --yes").check_returncode()
                node.stop()
            shutil.rmtree(folder)
            copy.rename(folder)
        case "the indexes are deleted":
            for each in data.glob("orders-*/*index"):
                each.unlink()
        case "a folder is removed":
            shutil.rmtree(data / "prices-0")
        case "a foreign folder appears":
            shutil.copytree(data / "orders-0", data / "foreign-0")
            (data / "foreign-0/partition.metadata").write_text(
                "version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAABw"
            )


def one_node(seen, chance):
    Path("file.yaml").write_text(FILE)
    Path("app.yaml").write_text(APPLICATION)
    Path("attempts.yaml").write_text("queues: {slow: {attempts: 20}}")
    Path("password.txt").write_text("a long password")
    Path(".env").write_text("This is another tool's file.")
    with (node := Node(configs=ACLS)):
        node.create("orders", partitions=2)
        node.create("prices", **{"cleanup.policy": "compact"})
        fill(node.client, "orders", 2)
        fill(node.client, "prices", 1)
        for task in chance.sample(sorted(TASKS), len(TASKS)):
            repeats = Counter()
            for line in TASKS[task]:
                repeats[line] += 1
                record_command(
                    seen, f"{task}/{line}{', again' * (repeats[line] - 1)}", node.address, line
                )
        seen.result("folders", folders("data"))
    # The node has been killed.
    actions = [
        "a folder is put back after a purge",
        "the indexes are deleted",
        "a folder is removed",
        "a foreign folder appears",
    ]
    for action in ["after a kill", *chance.sample(actions, len(actions))]:
        before = set(folders("data"))
        by_hand(node, action)
        with node:
            seen.result(
                f"files/{action}/records", [e[1:3] + e[4:6] for e in node.records("orders")]
            )
            seen.result(f"files/{action}/new folders", sorted(set(folders("data")) - before))
            seen.result(f"files/{action}/exit code", node.stop())


def applications(seen, _chance):
    """One application reads another's topic, and a file without a name has a topic of its own."""
    files = {
        "shop": "{name: shop, topics: {orders: }, queues: {mail: }, programs: {api: {writes: orders}}}",
        "blog": "{name: blog, topics: {posts: }, programs: {feed: {reads: orders, group: feed}}}",
        "ops": "topics: {orders: , logs: {partitions: 2}}",
    }
    with Node() as node:
        for turn, name in enumerate([*files, *files]):
            Path(f"{name}.yaml").write_text(files[name])
            done = command(node.address, f"apply {name}.yaml")
            lines = done.stdout.decode().splitlines()
            seen.result(f"{turn} {name}", [done.returncode, *(e for e in lines if e[:4] != "The ")])
        record_command(seen, "export", node.address, "export --only topics")


ARCHIVES = ["node-86d7f97", "journal-c7c208be", "queues-f1f78856", "producers-73137bb9"]
REVIEW = [
    "topics list -o json",
    "groups list -o json",
    "groups lag --all -o json",
    "transactions list -o json",
    "export",
]


def old_directories(seen, _chance):
    """The same commands on what still earlier releases have stored."""
    for archive in ARCHIVES:
        unpack(archive, Path(archive))
        with Node(data=f"{archive}/nodes", configs=NEVER_EXPIRE) as node:
            record_topics(seen, archive, node.address)
            for line in REVIEW:
                record_command(seen, f"{archive}/{line}", node.address, line)
            seen.result(f"{archive}/folders", folders(f"{archive}/nodes"))


class Member(Service):
    """A node of a cluster whose only voter is node 1."""

    def __init__(self, number, voter_port):
        self.number, self.data, self.address = number, f"data{number}", f"127.0.0.1:{free_port()}"
        self.file, metrics = Path(f"node{number}.properties"), f"127.0.0.1:{free_port()}"
        self.configs = SMALL | {
            "node.id": number,
            "process.roles": "broker" + ",controller" * (number == 1),
            "listeners": f"PLAINTEXT://{self.address}"
            + f",CONTROLLER://127.0.0.1:{voter_port}" * (number == 1),
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": f"1@127.0.0.1:{voter_port}",
            "log.dirs": self.data,
            "offsets.topic.replication.factor": 2,
            "barnabas.metrics.listener": metrics,
            # Neither the balancer nor a stalled machine may move a partition.
            "barnabas.balancer.enable": "false",
            "broker.session.timeout.ms": 60_000,
        }
        super().__init__(
            f"node{number}", ["start", "--config", self.file], [f"http://{metrics}/readyz"]
        )

    def launch(self):
        self.file.write_text("".join(f"{name}={value}\n" for name, value in self.configs.items()))
        formatting = (
            f"format --config {self.file} --cluster-id MkU3OEVBNTcwNTJENDM2Qg --ignore-formatted"
        )
        command(self.address, formatting).check_returncode()
        super().launch()


class Cluster:
    def __init__(self, seen, members, admin):
        self.seen, self.members, self.admin = seen, members, admin
        self.address, self.last = members[0].address, members[-1]

    def create(self, topic, *replicas):
        self.admin.create_topics(
            [NewTopic(topic, assignments=dict(enumerate(map(list, replicas))))]
        )
        if topic[0] != "_":
            fill({"bootstrap_servers": self.address}, topic, len(replicas))

    def run(self, name, line):
        record_command(self.seen, f"{name}/{line}", self.address, line)

    def _faults(self):
        """How the partitions and the disks differ from what the metadata assigns."""
        topics = self.admin.describe_topics(self.admin.list_topics(list_internal=True))
        partitions = {
            f"{name}-{p.partition}": p for name, t in topics.items() for p in t.partitions
        }
        found = [
            f"{name} is not in sync"
            for name, p in partitions.items()
            if set(p.isr) != set(p.replicas)
        ]
        found += [
            f"{name} has no leader" for name, p in partitions.items() if p.leader in (None, -1)
        ]
        for member in self.members:
            assigned = {
                n for n, p in partitions.items() if member.number in p.replicas and n[0] != "_"
            }
            present = set(folders(member.data))
            found += [f"node {member.number} keeps {each}" for each in present - assigned]
            found += [f"node {member.number} lacks {each}" for each in assigned - present]
        return sorted(found)

    def settle(self, name, seconds=SETTLE_S):
        with suppress(AssertionError):
            eventually(lambda: not self._faults(), seconds=seconds, pause=0.2)
        self.seen.result(f"{name}/partitions and disks", self._faults())

    def restart_last(self):
        self.last.launch()
        self.last.wait_until_up()

    def moves(self, name):
        self.run(name, "cluster rebalance --drain 3")
        self.run(name, "cluster rebalance --drain 3 --execute")
        self.settle(f"{name}/drained")
        self.run(name, "cluster rebalance --execute")
        self.run(name, "cluster verify")

    def deletion_while_a_broker_is_down(self, name):
        self.create("short", (3, 1), (2, 3))
        self.last.stop()
        self.run(name, "topics delete short --yes")
        self.restart_last()

    def kill(self, _name):
        self.last.process.kill()
        self.last.process.wait()
        self.restart_last()

    def lost_disk(self, _name):
        self.last.stop()
        shutil.rmtree(self.last.data)
        self.restart_last()

    def return_after_a_decommission(self, name):
        self.last.stop()
        self.run(name, "cluster decommission 3")
        self.restart_last()


def three_nodes(seen, chance):
    voter_port = free_port()
    members = [Member(number, voter_port) for number in (1, 2, 3)]
    with ExitStack() as stack:
        for member in members:
            member.launch()
            stack.push(member)
        for member in members:
            member.wait_until_up()
        admin = stack.enter_context(Admin(bootstrap_servers=members[0].address))
        cluster = Cluster(seen, members, admin)
        made = admin.create_topics([NewTopic("unset")], validate_only=True)["unset"]
        seen.checked("unset defaults/replication factor", made.replication_factor, right=3)
        cluster.create("__consumer_offsets", (1, 2))
        cluster.create("orders", *(chance.sample(pair, 2) for pair in ((1, 2), (2, 3), (3, 1))))
        events = ["moves", "deletion_while_a_broker_is_down", "kill", "lost_disk"]
        for event in [*chance.sample(events, len(events)), "return_after_a_decommission"]:
            name = event.replace("_", " ")
            getattr(cluster, event)(name)
            cluster.settle(name, SETTLE_S if event in events else GIVE_UP_S)
            record_topics(seen, name, cluster.address)
