"""`barnabas dev` removes the members of its dead programs, and no others."""

import signal
import subprocess
import sys

import pytest

from barnabas.client.admin.groups import GroupDescription, GroupMember
from barnabas.launch.dev.members import waits_for
from barnabas.sync import Admin, Producer
from tests.interop import outside
from tests.launch.dev.running import Dev, real
from tests.support.waiting import eventually

# No loop closes its consumer. Where a client chooses its session, that outlasts the test.
LOOPS = {
    "confluent": """
from confluent_kafka import Consumer
consumer = Consumer({"bootstrap.servers": servers, "group.id": group, **SESSION})
consumer.subscribe(["in"], on_assign=lambda _, partitions: print("has", len(partitions)))
while True:
    consumer.poll(0.2)
""",
    "kafka-python": """
from kafka import KafkaConsumer
consumer = KafkaConsumer(
    "in", bootstrap_servers=servers, group_id=group, session_timeout_ms=600000,
    max_poll_interval_ms=600000, request_timeout_ms=700000, connections_max_idle_ms=800000,
)
while not consumer.assignment():
    consumer.poll(200)
print("has", len(consumer.assignment()))
for message in consumer:
    pass
""",
    "share": """
from barnabas.sync import ShareConsumer
seen = set()
def note(job):
    if job.partition not in seen:
        seen.add(job.partition)
        print("has", len(seen))
ShareConsumer("in", group_id=group).process(note, concurrency=1)
""",
}
CLASSIC = {"session.timeout.ms": 600_000, "max.poll.interval.ms": 600_000}
KINDS = {
    "confluent": ("confluent", CLASSIC),
    "static": ("confluent", {"group.protocol": "consumer", "group.instance.id": "one"}),
    "new-protocol": ("confluent", {"group.protocol": "consumer"}),
    "kafka-python": ("kafka-python", {}),
    "share": ("share", {}),
}


def program(kind):
    loop, settings = KINDS[kind]
    return f"""
import os, signal
signal.signal(signal.SIGINT, lambda *_: os._exit(0))
servers, group, SESSION = os.environ["BARNABAS_BOOTSTRAP"], {kind!r}, {settings}
{LOOPS[loop]}"""


def members(address, group):
    with Admin(bootstrap_servers=address) as admin:
        found = admin.describe_groups(admin.list_groups().keys() & {group})
    return {each.member_id for described in found.values() for each in described.members}


@pytest.mark.release
@real
@pytest.mark.parametrize(
    "kinds",
    [
        pytest.param(sorted(KINDS.keys() - {"kafka-python"}), id="installed"),
        pytest.param(["kafka-python"], id="kafka-python", marks=pytest.mark.interop),
    ],
)
def test_the_next_run_of_a_consumer_that_never_closes_gets_every_partition(dev, kinds):
    python = outside.PYTHON_CLIENTS.need() / "bin/python" if "kafka-python" in kinds else "python"
    for kind in kinds:
        dev.write(f"{kind}.py", program(kind))
    programs = ", ".join(f"{kind}: {python} {kind}.py" for kind in kinds)
    topics = "topics: {in: {partitions: 2}}\nqueues: {in: {group: share}}"
    dev.write("barnabas.yaml", f"{topics}\nprograms: {{{programs}}}")
    dev.start()

    def all_have_both(run):
        with Producer(bootstrap_servers=dev.address) as producer:
            for partition in (0, 1):
                producer.send("in", b"", partition=partition)
        return all(dev.count(rf"^{kind} +\| has 2$") >= run for kind in kinds)

    eventually(lambda: all_have_both(1), lambda: dev.output, pause=0.5)
    for kind in kinds:
        dev.write(f"{kind}.py", program(kind) + "\n")
    eventually(lambda: all_have_both(2), lambda: dev.output, pause=0.5)
    assert [len(members(dev.address, kind)) for kind in kinds] == [1] * len(kinds)
    assert not dev.count("has failed|without `close")
    assert dev.stop() == 0
    dev.write("barnabas.yaml", "topics: {in: }")
    dev.start()
    assert not any(members(dev.address, kind) for kind in kinds)


@real
def test_a_consumer_in_another_terminal_stays_even_while_it_is_paused(dev):
    dev.write("own.py", program("confluent"))
    dev.write("barnabas.yaml", "topics: {in: {partitions: 2}}\nprograms: {own: python own.py}")
    dev.start()
    dev.shows("has 2")
    address = dev.address
    [first] = members(address, "confluent")
    command = [sys.executable, "-c", program("confluent")]
    with subprocess.Popen(command, env={"BARNABAS_BOOTSTRAP": address}) as other:
        try:
            dev.shows("has 1")
            [theirs] = members(address, "confluent") - {first}
            other.send_signal(signal.SIGSTOP)
            dev.write("own.py", program("confluent") + "\n")
            dev.shows("The group confluent waits for a member that is busy or paused")
            assert members(address, "confluent") & {first, theirs} == {theirs}
            other.send_signal(signal.SIGCONT)
            dev.shows("has 1", 2)
            assert theirs in members(address, "confluent")
        finally:
            other.kill()


@real
def test_a_member_that_nobody_saw_end_is_named(tmp_path):
    with Dev(tmp_path) as dev:
        dev.write("own.py", program("confluent"))
        dev.write("barnabas.yaml", "topics: {in: {partitions: 2}}\nprograms: {own: python own.py}")
        dev.start()
        dev.shows("has 2")
    eventually(lambda: not dev.processes())
    with Dev(tmp_path) as dev:
        dev.start()
        dev.shows(
            r"The group confluent waits for the client rdkafka, which has gone without `close"
        )


@pytest.mark.parametrize(
    ("state", "partitions", "connected", "reason"),
    [
        ("Stable", (1, 1), "ab", None),
        ("Stable", (0, 0), "ab", None),
        ("Stable", (1, 0), "", None),  # They have outlived a restart of the node.
        ("PreparingRebalance", (0,), "a", None),
        ("Stable", (1, 0), "ab", "without partitions"),
        ("Stable", (1, 1), "a", "the client b, which has gone"),
        ("Reconciling", (1, 0), "ab", "busy or paused"),
    ],
)
def test_only_a_group_that_waits_has_a_reason(state, partitions, connected, reason):
    listed = [
        GroupMember(name, None, name, "", (("in", 0),) * count)
        for name, count in zip("ab", partitions, strict=False)
    ]
    group = GroupDescription("g", state, "consumer", "range", 1, tuple(listed))
    said = waits_for(group, set(connected))
    assert said is None if reason is None else reason in said
