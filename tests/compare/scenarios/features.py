"""ACLs that are enforced, and topics in tiered storage."""

from pathlib import Path

from barnabas.admin import OffsetSpec
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker
from tests.compare.processes import SMALL, Node, command
from tests.compare.scenarios.operating import ACLS, START_MS, record_command
from tests.support.waiting import eventually

RIGHTS = {
    "nobody": [],
    "writer": ["--topic shop.orders --producer"],
    "reader": ["--topic shop.orders --group readers --consumer"],
    "prefixed": ["--topic shop. --group read --prefix --producer --consumer"],
    "denied": [
        "--topic '*' --group '*' --operation all",
        "--topic shop.orders --operation write --deny",
    ],
}
USES = [
    "topics list -o json",
    "produce shop.orders",
    "consume shop.orders --max 1",
    "consume shop.orders --group readers --from beginning --max 1",
    "topics create shop.USER",
    "configs alter topic shop.orders --set segment.ms=86400000",
]
PASSWORDS = " ".join(f'user_{name}="{name}"' for name in ("admin", *RIGHTS))
LOGINS = ACLS | {
    "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "listener.name.plaintext.plain.sasl.jaas.config": f'PlainLoginModule required username="admin" password="admin" {PASSWORDS};',
    "sasl.enabled.mechanisms": "PLAIN",
    "sasl.mechanism.inter.broker.protocol": "PLAIN",
    "super.users": "User:admin;User:ANONYMOUS",
}


def access(seen, chance):
    """What each of the usual sets of ACLs lets a user do."""
    for user in ("admin", *RIGHTS):
        login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n"
        Path(user).write_text(f"{login}sasl.username={user}\nsasl.password={user}\n")
    with Broker(SMALL | LOGINS) as broker:
        address = broker.bootstrap_servers
        for topic in ("shop.orders", "bank"):
            broker.create_topic(topic)
        rights = (f"acls add --user {user} {each}" for user in RIGHTS for each in RIGHTS[user])
        for line in ("produce shop.orders", *rights):
            command(address, f"{line} --command-config admin", b"first\n").check_returncode()
        for user in chance.sample(sorted(RIGHTS), len(RIGHTS)):
            for use in USES:
                line = f"{use.replace('USER', user)} --command-config {user}"
                record_command(seen, f"{user}/{use}", address, line)


def tiers(seen, chance):
    """Reads, lookups, a restart and a purge, on a topic whose older records are only in the store."""
    quick = (
        "remote.log.manager.task.interval.ms",
        "log.retention.check.interval.ms",
        "log.initial.task.delay.ms",
    )
    configs = {
        "remote.log.storage.system.enable": "true",
        "barnabas.remote.url": Path("store").absolute().as_uri(),
    }
    topic = {
        "remote.storage.enable": "true",
        "local.retention.bytes": "1",
        "internal.segment.bytes": "1024",
    }
    with (node := Node(configs=configs | dict.fromkeys(quick, 100))):
        node.create("events", **topic)
        with Producer(**node.client) as producer:
            for n in range(20):
                value = b"%d %b" % (n, b"x" * chance.randrange(200, 400))
                producer.send("events", value, timestamp_ms=START_MS + 1000 * n).result()
        eventually(lambda: len(list(Path("data/events-0").glob("*.log"))) == 1, node.log.read_text)
        with Admin(**node.client) as admin:
            first, local = (
                admin.list_offsets({("events", 0): spec})["events", 0].offset
                for spec in (OffsetSpec.EARLIEST, OffsetSpec.EARLIEST_LOCAL)
            )
        seen.result("first offset", first)
        seen.result("most records are only in the store", local > 10)
        node.stop()
    with node:
        for line in (
            "consume events",
            f"consume events --from @{START_MS + 4500} --max 1",
            "topics purge events --before 7 --yes",
            "consume events --max 1",
        ):
            record_command(seen, line, node.address, line)
