"""One table of cases passes through the command, Kafka's script and the console.

Where the script differs on purpose, the table has its result too, and Java's own tool checks that.
"""

import json
import re
import shlex
import time
from types import SimpleNamespace

import pytest

from barnabas.admin import NewTopic
from barnabas.cli.main import run
from barnabas.operations.exits import Exit
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker, Cluster
from tests.cli.scripts.running import script
from tests.console.running import console
from tests.interop.kafka import java_tool
from tests.support.served import FAST
from tests.support.waiting import eventually

pytestmark = [pytest.mark.processes, pytest.mark.slow]

REFUSED, DAY_MS = "refused", 86_400_000
#: The topic, the committed offset, the lag, and Java's lag.
LAGS = [
    ("whole", 4, 6, 6),
    ("whole", 10, 0, 0),
    ("whole", 15, None, -5),
    ("purged", 1, 4, 9),
    ("purged", 8, 2, 2),
    ("marked", 10, 0, 1),
    ("marked", 9, 2, 2),
    ("open", 0, 10, 10),
]
#: The topic, our option, Java's option, the new offsets, and Java's if they differ.
RESETS = [
    ("purged", "--to=beginning", "--to-earliest", [6], None),
    ("purged", "--to=end", "--to-latest", [10], None),
    ("purged", "--to=7", "--to-offset 7", [7], None),
    ("purged", "--to=10", "--to-offset 10", [10], None),
    ("purged", "--to=2", "--to-offset 2", [6], None),
    ("purged", "--to=11", "--to-offset 11", REFUSED, [10]),
    ("uneven", "--to=5", "--to-offset 5", REFUSED, [5, 0]),
    ("open", "--to=end", "--to-latest", [10], None),
    ("open", "--to=-3", None, [0], None),
    ("marked", "--to=-3", None, [7], None),
    ("whole", "--to=-84h", "--by-duration PT84H", [7], None),
    ("whole", "--to=-1h", "--by-duration PT1H", [10], None),
    ("whole", "--to=-9999w", None, [0], None),
    ("purged", "--to=2001-01-01", "--to-datetime 2001-01-01T00:00:00.000", [6], None),
    ("whole", "--to=2999-01-01", "--to-datetime 2999-01-01T00:00:00.000", REFUSED, [10]),
    ("whole", "--shift=2", "--shift-by 2", [6], None),
    ("whole", "--shift=0", "--shift-by 0", [4], None),
    ("whole", "--shift=-9", "--shift-by -9", [0], None),
    ("whole", "--shift=7", "--shift-by 7", REFUSED, [10]),
]
#: A change of the topic "whole", and what it is said to delete.
LOSSES = [
    ("retention.ms", str(DAY_MS * 7 // 2), "7 records now"),
    ("retention.bytes", "0", "bytes now"),
    ("cleanup.policy", "compact", "10 records"),
    ("max.message.bytes", "5000", None),
]


@pytest.fixture(scope="module")
def site():
    """Each topic has ten records in its first partition, from ten days to one day old."""
    with Broker(FAST | {"log.retention.ms": -1, "offsets.topic.num.partitions": 1}) as node:
        server, now_ms = {"bootstrap_servers": node.bootstrap_servers}, int(time.time() * 1000)

        def fill(producer, topic):
            node.create_topic(topic, 2 if topic == "uneven" else 1)
            for days in range(10, 0, -1):
                producer.send(topic, b"x", partition=0, timestamp_ms=now_ms - days * DAY_MS)
            producer.flush()

        with Producer(**server) as producer:
            for topic in ("whole", "purged", "uneven"):
                fill(producer, topic)
        with (
            Admin(**server) as admin,
            Producer(**server, transactional_id="t", transaction_timeout_ms=900_000) as producer,
            console(node.bootstrap_servers) as api,
        ):
            admin.delete_records({("purged", 0): 6})
            producer.init_transactions()
            with producer.transaction():
                fill(producer, "marked")
            with producer.transaction():
                fill(producer, "open")
                yield SimpleNamespace(address=node.bootstrap_servers, admin=admin, api=api)


@pytest.fixture
def command(capsys):
    def call(address, line):
        code = run([*line.split(), "-b", address, "-o", "json"])
        out, err = capsys.readouterr()
        assert code in (Exit.OK, Exit.USAGE), err
        return REFUSED if code else json.loads(out)

    return call


@pytest.fixture(
    params=["script", pytest.param("java", marks=[pytest.mark.interop, pytest.mark.release])]
)
def groups_tool(request, site):
    server = f"--bootstrap-server {site.address}"
    if request.param == "script":
        return lambda line: script(f"kafka-consumer-groups {server} {line}").out
    request.getfixturevalue("java")
    main = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"
    return lambda line: java_tool(main, *shlex.split(f"{server} {line}")).stdout


@pytest.mark.parametrize(("topic", "offset", "lag", "javas"), LAGS)
def test_lag(site, command, groups_tool, topic, offset, lag, javas):
    group = f"{topic}-{offset}"
    site.admin.alter_consumer_group_offsets(group, {(topic, 0): offset})
    assert command(site.address, f"groups lag {group}")[0]["lag"] == lag
    assert command(site.address, f"groups describe {group}")["lag"] == lag
    eventually(lambda: site.api("group", name=group)["total"]["lag"] == lag)
    assert site.api("diagnose_group", name=group)["lag"] == lag
    row = group, [topic], lag
    eventually(lambda: row in [(g["name"], g["topics"], g["lag"]) for g in site.api("groups")])
    assert groups_tool(f"--describe --group {group}").split()[-4] == str(javas)


def test_a_new_share_group_shifts_from_the_start_and_has_one_lag(site, command):
    command(site.address, "groups reset-offsets jobs --share --topic purged --shift 1 --execute")
    assert command(site.address, "groups lag jobs")[0]["lag"] == 3
    assert command(site.address, "groups describe jobs")["lag"] == 3
    assert site.api("group", name="jobs")["total"]["lag"] == 3


@pytest.mark.parametrize(("topic", "option", "java_option", "new", "javas"), RESETS)
def test_reset(site, command, groups_tool, topic, option, java_option, new, javas):
    group = f"reset-{topic}"
    before = {(topic, 0): 4} | ({(topic, 1): 0} if topic == "uneven" else {})

    def offsets_after(reset, *arguments):
        site.admin.alter_consumer_group_offsets(group, before)
        result = reset(*arguments)
        found = site.admin.list_consumer_group_offsets([group])[group]
        after = [found[name].offset for name in before]
        return REFUSED if result == REFUSED and after == [*before.values()] else after

    def in_console(to):
        status, rows = site.api.request("preview_reset", {"name": group, "to": to})
        if status == 400:
            return REFUSED
        offsets = [[topic, row["partition"], row["new"]] for row in rows]
        return site.api("reset_offsets", name=group, offsets=offsets)

    for name in ("groups reset-offsets", "streams reset"):
        assert offsets_after(command, site.address, f"{name} {group} {option} --execute") == new
    if option.startswith("--to="):
        assert offsets_after(in_console, option.removeprefix("--to=")) == new
    if java_option:
        line = f"--reset-offsets --group {group} --all-topics {java_option} --execute"
        assert offsets_after(groups_tool, line) == (javas or new)


@pytest.mark.parametrize(("name", "value", "loss"), LOSSES)
def test_a_change_that_deletes_records(site, capsys, monkeypatch, name, value, loss):
    """Kafka's script asks nothing before a change, as Java's doesn't."""
    warnings = site.api("preview_configs", name="whole", configs={name: value})
    assert loss in warnings[0] if loss else not warnings
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("click.termui.visible_prompt_func", lambda _: "n")
    for line in ("topics alter", "configs alter topic"):
        code = run([*line.split(), "whole", "--set", f"{name}={value}", "-b", site.address])
        said = capsys.readouterr().err
        assert bool(code) == bool(loss)
        assert all(each in said for each in warnings)


@pytest.mark.release
def test_a_move_adds_no_replica_and_an_offline_partition_has_an_unknown_lag(command):
    with Cluster(3, {"offsets.topic.num.partitions": 1}) as cluster:
        address = cluster.node(1).bootstrap_servers
        topics = f"kafka-topics --bootstrap-server {address}"
        script(f"{topics} --create --topic t --replica-assignment 1:2")
        script(f"{topics} --create --topic alone --replica-assignment 3")
        with Admin(bootstrap_servers=address) as admin, console(address) as api:
            cluster.wait_until_in_sync()
            admin.alter_consumer_group_offsets("g", {("alone", 0): 0})
            cluster.wait_until_in_sync()
            cluster.stop(3)  # so that the move cannot end
            admin.alter_partition_reassignments({("t", 0): [1, 3]})
            eventually(lambda: len(api("topic", name="t")["partitions"][0]["replicas"]) == 3)

            def counts():
                listed = command(address, "topics list")
                described = script(f"{topics} --describe --topic t").out
                return [
                    *(row["replication_factor"] for row in listed if row["name"] == "t"),
                    *map(int, re.findall(r"ReplicationFactor: (\d)", described)),
                    *(row["replicas"] for row in api("topics") if row["name"] == "t"),
                ]

            assert command(address, "groups lag g")[0]["lag"] is None
            assert api("group", name="g")["total"]["lag"] is None
            assert api("preview_reset", name="g", to="end")[0]["new"] is None
            eventually(lambda: counts() == [2, 2, 2])
            assert not api("topic", name="t")["partitions"][0]["under_replicated"]


def test_markers_in_many_partitions_are_no_lag(site, command):
    site.admin.create_topics([NewTopic("wide", 60)])
    with Producer(bootstrap_servers=site.address, transactional_id="wide") as producer:
        producer.init_transactions()
        with producer.transaction():
            for number in range(60):
                producer.send("wide", b"x", partition=number)
    site.admin.alter_consumer_group_offsets("wide", {("wide", n): 1 for n in range(60)})
    eventually(
        lambda: {(r["end"], r["lag"]) for r in command(site.address, "groups lag wide")} == {(2, 0)}
    )
