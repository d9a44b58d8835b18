"""Queues on the command line, in the console, and in docs/queues.md."""

import os
import re
import shlex
import signal
import subprocess
import sys
from dataclasses import fields, replace

import pytest

from barnabas.client.admin import queues
from barnabas.client.share.settings import ShareConfig
from barnabas.sync import Admin, Producer, ShareConsumer
from barnabas.testing import Broker
from tests.client.share.jobs import Queue, take
from tests.console.running import console
from tests.support.clusters import barnabas
from tests.support.node import BARNABAS, Shell
from tests.support.paths import REPOSITORY
from tests.support.served import FAST
from tests.support.waiting import eventually

pytestmark = pytest.mark.processes

PAGE = (REPOSITORY / "docs" / "queues.md").read_text(encoding="utf-8")
PROGRAMS = re.findall(r"(?ms)^```python\n(.*?)^```", PAGE)


@pytest.fixture(scope="module")
def broker():
    with Broker(FAST) as running:
        yield running


def test_the_documented_commands_run(broker):
    shell = Shell(broker.bootstrap_servers)
    lines = [shlex.split(line) for line in re.findall(r"(?m)^\$ barnabas (.*)$", PAGE)]
    shell(*lines[0])
    assert shell.json("groups", "lag", "workers")[0]["lag"] == 0
    settings = {"bootstrap.servers": broker.bootstrap_servers}
    with Producer(settings) as producer:
        for n in range(9):
            producer.send("jobs", b"%d" % n, key=b"k", headers=[("h", b"v")])

    with ShareConsumer("jobs", settings, group_id="workers", fetch_max_wait_ms=50) as consumer:
        first, second = take(consumer, 2)
        consumer.reject(first, KeyError("customer"))
        consumer.accept(second)
        [member] = shell.json("groups", "members", "workers")
        assert member["partitions"] == ["jobs-0"]
    eventually(lambda: shell.json("groups", "lag", "workers")[0]["offset"] == 2)
    [letter] = shell.json("dlq", "list", "dlq.jobs")
    assert (letter["value"], letter["reason"]["group"]) == ("0", "workers")
    assert (letter["reason"]["exception"], letter["reason"]["message"]) == (
        "KeyError",
        "'customer'",
    )
    printed = [shell(*words) for words in lines]  # creating it again keeps its progress
    assert re.search(rb"jobs +0 +0 .* rejected +yes", printed[1])
    assert re.search(rb"jobs +0 +2 +9 +7", printed[4])
    assert re.search(rb"workers +jobs +8 +0 +0 +8", printed[5])
    assert sorted(printed[-1].split()) == [b"%d" % n for n in (0, *range(9))]
    assert shell.json("groups", "lag", "workers")[0]["lag"] == 0
    assert shell.json("groups", "describe", "workers")["type"] == "share"
    _, error = shell.fail("consume", "jobs", "--share-group", "workers", "--from", "beginning")
    assert "reset-offsets" in error


def test_the_docs_list_every_setting():
    names = [field.name.replace("_", ".") for field in fields(ShareConfig)]
    assert [name for name in names if f"`{name}`" not in PAGE] == []
    assert len([line for line in PROGRAMS[0].splitlines() if line]) <= 10


@pytest.mark.slow
@pytest.mark.parametrize(
    ("number", "values", "printed"),
    [
        (0, [b"%d" % n for n in range(30)], [f"done {n}" for n in range(30)]),
        (1, [b"{}", b'{"customer": "ada"}'], ["invoice for ada"]),
        (2, [b"nobody", b"ada@example.com"], ["sent to ada@example.com"]),
    ],
)
def test_the_documented_workers_run_until_ctrl_c(broker, number, values, printed):
    queue = Queue(broker)
    queue.send(*values)
    arguments = f"{queue.name!r}, {queue.settings}, group_id={queue.name!r}"
    program = re.sub(r'"\w+", group_id="\w+"', arguments, PROGRAMS[number])
    assert program != PROGRAMS[number]
    handle = "import signal; signal.signal(signal.SIGINT, signal.default_int_handler)\n"
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
    with subprocess.Popen([sys.executable, "-c", handle + program], **pipes) as worker:
        try:
            eventually(lambda: worker.poll() is not None or queue.lag() == 0)
            worker.send_signal(signal.SIGINT)
            out, errors = worker.communicate(timeout=90)
        finally:
            worker.kill()
    assert sorted(out.splitlines()) == sorted(printed), errors
    assert errors.strip().endswith("KeyboardInterrupt")


def test_the_virtual_clock_expires_a_lock():
    with Broker(clock="virtual") as broker, broker.on_its_clock():
        broker.create_topic("jobs")
        settings = {"bootstrap.servers": broker.bootstrap_servers}
        with Admin(settings) as admin, Producer(settings) as producer:
            admin.alter_share_group_offsets("workers", {("jobs", 0): 0})
            producer.send("jobs", b"resize")
        with ShareConsumer("jobs", settings, group_id="workers") as queue:
            queue.get_many(timeout_ms=60_000)
            broker.advance(31)
            [job] = queue.get_many(timeout_ms=60_000)
    assert (job.value, job.delivery_count) == (b"resize", 2)


@pytest.mark.slow
def test_the_console_shows_and_resets_a_share_group(broker):
    queue = Queue(broker, 5)
    name = queue.name
    with console(queue.address) as api:
        with queue.consumer() as consumer:
            consumer.accept(take(consumer, 2)[1])
            consumer.commit()
            eventually(lambda: [g for g in api("groups") if (g["name"], g["lag"]) == (name, 4)])
            group = api("group", name=name)
            assert (group["type"], len(group["members"]), group["total"]["lag"]) == ("share", 1, 4)
            assert "has members" in api.error("reset_offsets", name=name, offsets=[[name, 0, 5]])
        [row] = api("preview_reset", name=name, to="end")
        assert (row["offset"], row["new"]) == (0, 5)
        api("reset_offsets", name=name, offsets=[[name, 0, 5]])
    assert queue.lag() == 0


def test_a_dead_letter_without_its_record_is_not_sent_back(broker):
    broker.create_topic("dlq.bare", configs={"errors.deadletterqueue.group.enable": "true"})
    queue = Queue(broker, 1, {"errors.deadletterqueue.topic.name": "dlq.bare"})
    with queue.consumer() as consumer:
        consumer.reject(take(consumer, 1)[0])
    eventually(lambda: queue.offsets()[queue.name, 0].start_offset == 1)
    _, error = Shell(queue.address).fail("dlq", "redrive", "dlq.bare", "--execute")
    assert "barnabas.share.dead.letter.whole.record" in error
    assert queue.lag() == 0


@pytest.mark.slow
def test_consume_stops_at_an_idle_queue_and_accepts_only_printed_records(broker):
    queue = Queue(broker, 3)
    arguments = ["consume", queue.name, "--share-group", queue.name]
    with Shell(queue.address).popen([*arguments, "--follow"]) as unread:
        unread.stdout.close()
        unread.wait(90)
    assert queue.lag() == 3
    assert Shell(queue.address)(*arguments) == b"0\n1\n2\n"
    assert queue.lag() == 0


def test_the_advice_for_a_group_without_dead_letters(broker):
    queue, shell = (
        Queue(broker, 1, {"share.delivery.count.limit": 3}),
        Shell(broker.bootstrap_servers),
    )
    with queue.consumer() as consumer:
        consumer.reject(take(consumer, 1)[0])
        consumer.commit()
        shell("queues", "create", queue.name)
        job = shell("consume", queue.name, "-p", "0", "--from", "0", "-n", "1", "-f", "json")
        shell("produce", queue.name, "-f", "json", stdin=job)
        for _ in range(2):
            consumer.release(take(consumer, 1)[0])
        consumer.release(take(consumer, 1)[0], OSError("full"))
    eventually(lambda: queue.lag() == 0)
    assert [e[1:] for e in queue.offsets()[queue.name, 0].given_up] == [
        (0, 0, "rejected", False),
        (1, 1, "failed", True),
    ]


@pytest.mark.slow
def test_a_redrive_names_the_other_groups_and_asks_for_confirmation(served):
    shell, address = Shell(served.bootstrap_servers), served.bootstrap_servers
    shell("queues", "create", "asked", "-p", "1")
    shell("produce", "asked", stdin=b"job")
    with Admin(bootstrap_servers=address) as admin:
        admin.alter_consumer_group_offsets("audit", {("asked", 0): 1})
        admin.alter_share_group_offsets("mailers", {("asked", 0): 1})
    assert "--group" in shell.fail("queues", "create", "asked", "--group", "audit")[1]
    with ShareConsumer("asked", bootstrap_servers=address, group_id="asked") as consumer:
        consumer.reject(take(consumer, 1)[0])
    eventually(lambda: shell.json("dlq", "list", "dlq.asked"))
    command = [*BARNABAS, "dlq", "redrive", "dlq.asked", "--execute", "-b", address]
    for answer, waiting in ((b"n\n", 1), (b"y\n", 0)):
        keyboard, terminal = os.openpty()
        os.write(keyboard, answer)
        done = subprocess.run(command, stdin=terminal, capture_output=True, text=True, timeout=90)
        os.close(keyboard)
        os.close(terminal)
        assert "also read asked, and will see the records too: audit, mailers." in done.stderr
        assert len(shell.json("dlq", "list", "dlq.asked")) == waiting


def test_a_queue_is_ready_only_when_the_broker_shows_its_settings(monkeypatch):
    real, stale = queues._configs, []

    async def lagging(admin, resource):
        is_stale = stale and resource.kind.name == "GROUP"
        return await real(admin, replace(resource, name=stale.pop()) if is_stale else resource)

    monkeypatch.setattr(queues, "_configs", lagging)
    with Broker() as broker:
        create = ("queues", "create", "jobs", "-b", broker.bootstrap_servers)
        stale += ["without-settings"] * 6
        with monkeypatch.context() as patch:
            patch.setattr(queues, "PROPAGATION_MS", 0)
            assert "Create the queue again" in barnabas(*create, ok=False).stderr
        assert "is a queue" in barnabas(*create).stderr
        assert not stale
