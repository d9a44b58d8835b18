"""A connector that cannot work says so in its status, and keeps Kafka's states."""

from barnabas.cli.main import run
from barnabas.connect.runtime import sink_task, source_task
from barnabas.testing import Broker
from tests.connect.workers import LocalWorker, unique
from tests.support.topics import create_topic
from tests.support.waiting import eventually


def traces(worker, name):
    return [each.get("trace") for each in worker.tasks(name)]


def test_the_commands_show_a_task_that_waits(standalone, capsys):
    with standalone() as worker:
        worker.create("out", {"connector.class": "Collector", "topics": unique("misspelt")})
        eventually(lambda: any(traces(worker, "out")))
        worker.wait_for("out", "RUNNING")
        for command in ("list", "status"):
            assert run(["connect", command, "--url", worker.url]) == 0
    listed, status, task = (
        " ".join(line.split()) for line in capsys.readouterr().out.splitlines() if "out" in line
    )
    assert listed == "out sink RUNNING (1 of 1 tasks waiting) 0/1"
    assert status.startswith("out - RUNNING (1 of 1 tasks waiting) ")
    assert task.startswith("out 0 RUNNING (waiting) ")


def test_a_pattern_without_a_topic_is_reported_until_any_task_has_one(
    standalone, address, monkeypatch
):
    monkeypatch.setattr(sink_task, "RELIST_MS", 0)
    name = unique("late")
    with standalone() as worker:
        worker.create(
            name, {"connector.class": "Collector", "topics.regex": name, "tasks.max": "2"}
        )
        eventually(lambda: traces(worker, name) == ["No topic matches topics.regex yet."] * 2)
        create_topic(address, name)
        eventually(lambda: traces(worker, name) == [None, None])


def test_a_source_names_the_topic_that_it_waits_for(tmp_path, monkeypatch):
    monkeypatch.setattr(source_task, "_LOOK_UP_SECONDS", 0)
    offsets = {"offset.storage.file.filename": tmp_path / "offsets"}
    with (
        Broker({"auto.create.topics.enable": False}) as broker,
        LocalWorker(broker.bootstrap_servers, offsets) as worker,
    ):
        worker.create("in", {"connector.class": "Counter", "topic": "numbers"})
        eventually(lambda: "waits for the topic 'numbers'" in str(traces(worker, "in")))
        broker.create_topic("numbers")
        eventually(lambda: traces(worker, "in") == [None])
