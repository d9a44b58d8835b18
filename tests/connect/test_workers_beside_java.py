"""Our worker beside Java's: one REST script, a takeover in both directions, and a foreign client."""

import json
import re
import subprocess

import pytest

from tests.connect.workers import read_topic
from tests.interop import outside
from tests.interop.connect.processes import WorkerProcess
from tests.interop.members import QUICK_GROUPS
from tests.support.waiting import eventually

pytestmark = pytest.mark.interop

FILES = "org.apache.kafka.connect.file.FileStream"
ONLY_ONE_SIDE = (
    r"plugin\.version|^microseconds\.header$|^on\.records|^errors\.(restart|deadletterqueue)"
)
ONCE = {"exactly_once_source_support": "enabled"}
OWN = {"worker_id", "version", "commit", "message", "task.class", "last_modified", "trace"}
"""Fields that must be present, but whose values are each worker's own."""


@pytest.fixture(scope="module")
def node_settings():
    return {
        **QUICK_GROUPS,
        "transaction.state.log.replication.factor": "1",
        "transaction.state.log.min.isr": "1",
    }


def neutral(value, side):
    if isinstance(value, dict):
        return {
            neutral(key, side): "*" if key in OWN else neutral(each, side)
            for key, each in value.items()
            if key != "digest"  # our file source's offset also identifies its file
        }
    if isinstance(value, list):
        return [neutral(each, side) for each in value]
    return value.replace(side, "SIDE") if isinstance(value, str) else value


class Script:
    """Requests to one worker, and what it answered."""

    def __init__(self, worker, side, folder):
        self.worker, self.side, self.answers = worker, side, []
        self.source, self.sink = f"/connectors/in-{side}", f"/connectors/out-{side}"
        self.file = folder / f"{side}.txt"
        self.file.write_text("a\nb\nc\n")
        self.reading = {
            "connector.class": "FileStreamSource",
            "file": str(self.file),
            "topic": side,
        }
        self.writing = {"connector.class": f"{FILES}SinkConnector", "topics": side}
        self.writing["file"] = f"{self.file}.out"

    def ask(self, method, path, body=None, view=lambda body: body, headers=None):
        """Java answers 409 during a rebalance; that is asked again."""

        def attempt():
            status, got = self.worker.ask(method, path, body, headers)
            return None if status == 409 and "exists" not in got["message"] else [(status, got)]

        status, got = eventually(attempt)[0]
        seen = view(got) if status < 300 else got
        self.answers.append(neutral([method, path, status, seen], self.side))

    def settle(self, path, state, *tasks):
        def look():
            body = self.worker.ask("GET", f"{path}/status")[1]
            found = [
                each["state"] for each in (body.get("connector"), *body.get("tasks", ())) if each
            ]
            return found == [state, *tasks] and body

        self.answers.append(neutral([path, eventually(look)], self.side))

    def wait_for_all_lines(self, name):
        ends = ([{"position": 6}], [{"kafka_offset": 3}])
        eventually(
            lambda: [neutral(e["offset"], self.side) for e in self.worker.offsets(name)] in ends
        )
        eventually(lambda: self.worker.ask("GET", f"/connectors/{name}/topics")[1][name]["topics"])

    def run(self):
        for step in (self.missing, self.plugins, self.life, self.offsets, self.refusals, self.end):
            step()
        return self.answers

    def missing(self):
        for path in ("/", "/health", "/connectors", "/nothing"):
            self.ask("GET", path)
        for route in (
            *("GET ", "DELETE ", "GET /config", "GET /status", "GET /tasks", "GET /topics"),
            *("GET /offsets", "DELETE /offsets", "GET /tasks/0/status", "POST /restart"),
            *("POST /restart?includeTasks=true", "POST /tasks/0/restart", "PUT /pause"),
            *("PUT /resume", "PUT /stop", "PUT /topics/reset", "GET /tasks-config", "POST "),
        ):
            method, rest = route.split(" ")
            self.ask(method, f"/connectors/none{rest}")
        self.ask("PATCH", "/connectors/none/config", {"a": "b"})

    def plugins(self):
        def kafkas(body):
            named = {
                (each["type"], each["class"]) for each in body if ".mirror." not in each["class"]
            }
            return sorted(each for each in named if each[1].startswith("org.apache.kafka.connect."))

        def settings(body):
            shared = (each for each in body if not re.search(ONLY_ONE_SIDE, each["name"]))
            return [sorted(body[0]), {e["name"]: [e["type"], e["required"]] for e in shared}]

        def errors(body):
            wrong = sorted({e["value"]["name"] for e in body["configs"] if e["value"]["errors"]})
            return [
                sorted(body),
                sorted(body["configs"][0]["value"]),
                body["error_count"] > 0,
                wrong,
            ]

        self.ask("GET", "/connector-plugins", view=kafkas)
        self.ask("GET", "/connector-plugins?connectorsOnly=false", view=kafkas)
        for name in ("FileStreamSource", f"{FILES}SinkConnector", "RegexRouter", "Nothing"):
            self.ask("GET", f"/connector-plugins/{name}/config", view=settings)
        path = "/connector-plugins/FileStreamSourceConnector/config/validate"
        self.ask("PUT", path, self.reading | {"name": "x"}, errors)
        self.ask("PUT", path, {"connector.class": "FileStreamSource", "batch.size": "x"}, errors)
        self.ask("PUT", path, self.writing)
        self.ask("GET", "/admin/loggers/nothing")
        self.ask("PUT", "/admin/loggers/some", {"level": "LOUD"})
        self.ask("PUT", "/admin/loggers/some", {})
        self.ask("PUT", "/admin/loggers/some?scope=cluster", {"level": "WARN"})

    def life(self):
        def racy(body):
            return {**body, "tasks": "*"}

        source, sink = self.source, self.sink
        created = {"name": f"in-{self.side}", "config": self.reading | {"batch.size": 10}}
        self.ask("POST", "/connectors", created, racy)
        self.settle(source, "RUNNING", "RUNNING")
        self.ask("POST", "/connectors", created)
        self.ask("PUT", f"{sink}/config", self.writing | {"tasks.max": "2"}, racy)
        self.settle(sink, "RUNNING", "RUNNING", "RUNNING")
        for path in (source, sink):
            self.wait_for_all_lines(path.rpartition("/")[2])
            for rest in ("", "/config", "/tasks", "/tasks/0/status", "/tasks/7/status", "/topics"):
                self.ask("GET", path + rest)
        self.ask("GET", "/connectors", view=sorted)
        self.ask("GET", "/connectors?expand=status&expand=info")
        self.ask("PUT", f"{source}/pause")
        self.settle(source, "PAUSED", "PAUSED")
        self.ask("PUT", f"{source}/resume")
        self.settle(source, "RUNNING", "RUNNING")
        for rest in ("restart?onlyFailed=true", "restart", "tasks/0/restart", "tasks/7/restart"):
            self.ask("POST", f"{source}/{rest}")
            self.settle(source, "RUNNING", "RUNNING")
        self.ask("POST", f"{source}/restart?includeTasks=true", view=racy)
        self.ask("PATCH", f"{source}/config", {"batch.size": None, "tasks.max": "1"}, racy)
        self.ask("PUT", f"{source}/topics/reset")

    def offsets(self):
        file = {"partition": {"filename": str(self.file)}, "offset": {"position": 2}}
        partition = {"kafka_topic": self.side, "kafka_partition": 0}
        topic = {"partition": partition, "offset": {"kafka_offset": 1}}
        for path, good, bad in ((self.source, file, topic), (self.sink, topic, file)):
            self.ask("PATCH", f"{path}/offsets", {"offsets": [good]})
            self.ask("PUT", f"{path}/stop")
            self.settle(path, "STOPPED")
            self.ask("GET", f"{path}/offsets")
            for offsets in ([good], [bad], []):
                self.ask("PATCH", f"{path}/offsets", {"offsets": offsets})
            self.ask("GET", f"{path}/offsets")
            self.ask("DELETE", f"{path}/offsets")
            self.ask("GET", f"{path}/offsets")

    def refusals(self):
        for body in (
            {"name": "x", "config": {}},
            {"name": "x", "config": {"connector.class": "FileStreamSource"}},
            {"name": "x", "config": self.writing | {"topics.regex": "a"}},
            {"name": "x", "config": self.reading | {"name": "y"}},
            {"name": "x", "config": self.reading | {"transforms": "t"}},
            {"name": "", "config": self.reading},
            {"name": "x", "config": self.reading, "initial_state": "ASLEEP"},
            {"name": "x", "settings": {}},
            [],
            b"{",
        ):
            self.ask("POST", "/connectors", body)
        self.ask("POST", "/connectors", {}, headers={"Content-Type": "text/plain"})
        self.ask("PUT", f"{self.source}/config", self.reading | {"name": "y"})
        signed = {"X-Connect-Authorization": "AAAA"}
        signed["X-Connect-Request-Signature-Algorithm"] = "HmacSHA256"
        for headers in (None, signed):
            self.ask("POST", f"{self.source}/tasks", [], headers=headers)
            self.ask("PUT", f"{self.source}/fence", headers=headers)

    def end(self):
        for state in ("STOPPED", "PAUSED"):
            self.ask(
                "POST",
                "/connectors",
                {"name": "late", "config": self.reading, "initial_state": state},
            )
            self.settle("/connectors/late", state)
            self.ask("DELETE", "/connectors/late")
        for path in (self.source, self.sink):
            self.ask("DELETE", path)
            self.ask("GET", path)


@pytest.mark.release
@pytest.mark.usefixtures("java")
def test_one_script_gets_the_same_responses_and_ours_takes_over_from_java(node, tmp_path):
    source, sink = tmp_path / "source.txt", tmp_path / "sink.txt"

    def add_and_wait(word):
        with source.open("a") as file:
            file.writelines(f"{word} {number}\n" for number in range(100))
        eventually(lambda: sink.exists() and f"{word} 99\n" in sink.read_text())

    with WorkerProcess("java", node.address, "theirs", tmp_path, **ONCE) as java:
        with WorkerProcess("ours", node.address, "ours", tmp_path, **ONCE) as ours:
            got = Script(ours.ready(), "ourside", tmp_path).run()
            assert ours.stop() == 0
        expected = Script(java.ready(), "javaside", tmp_path).run()
        reading = {"connector.class": f"{FILES}SourceConnector", "file": str(source), "topic": "t"}
        writing = {"connector.class": f"{FILES}SinkConnector", "file": str(sink), "topics": "t"}
        for name, config in (
            ("in", reading),
            ("out", writing),
            ("idle", reading | {"file": "none"}),
        ):
            eventually(lambda: java.ask("PUT", f"/connectors/{name}/config", config)[0] < 300)  # noqa: B023
        java.wait_for("idle", "RUNNING")
        assert java.ask("PUT", "/connectors/idle/pause")[0] == 202
        add_and_wait("java")
        eventually(lambda: sum(e["offset"]["kafka_offset"] for e in java.offsets("out")) >= 100)
        java.stop()
    with WorkerProcess("ours", node.address, "theirs", tmp_path, **ONCE) as ours:
        assert sorted(ours.ready().ask("GET", "/connectors")[1]) == ["idle", "in", "out"]
        add_and_wait("python")
        ours.wait_for("idle", "PAUSED")
        assert ours.stop() == 0
    lines = [f"{word} {number}" for word in ("java", "python") for number in range(100)]
    assert sink.read_text().splitlines() == lines
    assert [each.value.decode() for each in read_topic(node.address, "t", 200)] == lines
    differences = [(a, b) for a, b in zip(expected, got, strict=True) if a != b]
    assert len(got) > 110
    assert not differences, "\n\n".join(f"java {a}\nours {b}" for a, b in differences)


@pytest.mark.release
@pytest.mark.usefixtures("java")
def test_java_takes_over_from_ours(node, tmp_path):
    source = tmp_path / "source.txt"
    reading = {"connector.class": f"{FILES}SourceConnector", "file": str(source), "topic": "back"}
    for count, kind in enumerate(("ours", "java"), 1):
        with source.open("a") as file:
            file.write(f"{kind}\n")
        with WorkerProcess(kind, node.address, "back", tmp_path, **ONCE) as worker:
            worker.ready()
            if kind == "ours":
                worker.create("in", reading)
            values = [each.value for each in read_topic(node.address, "back", count)]
            worker.stop()
    assert values == [b"ours", b"java"]


@pytest.mark.release
def test_the_tasks_of_a_killed_worker_move_and_repeat_nothing(node, tmp_path):
    quick = {"session_timeout_ms": "4000", **ONCE}
    files = [tmp_path / f"{number}.txt" for number in range(2)]

    def owners(worker):
        tasks = [task for file in files for task in worker.tasks(file.stem)]
        return [task["worker_id"] for task in tasks if task["state"] == "RUNNING"]

    def add(numbers):
        for file in files:
            with file.open("a") as text:
                text.writelines(f"{file.stem} {number}\n" for number in numbers)

    with WorkerProcess("ours", node.address, "pair", tmp_path, **quick) as leader:
        leader.ready()
        with WorkerProcess("ours", node.address, "pair", tmp_path, **quick) as other:
            for file in files:
                config = {"connector.class": "FileStreamSource", "file": str(file), "topic": "pair"}
                other.ready().create(file.stem, config | {"batch.size": "100"})
            eventually(lambda: len(set(owners(other))) == 2)
            add(range(20_000))
            read_topic(node.address, "pair", 1)
            leader.process.kill()
            add(range(20_000, 21_000))
            eventually(lambda: owners(other) == [other.url.removeprefix("http://")] * 2)
            values = [each.value.decode() for each in read_topic(node.address, "pair", 42_000)]
    for file in files:
        assert [v for v in values if v[0] == file.stem] == file.read_text().splitlines()


DRIVER = """
import json, sys, time
from kafka_connect import KafkaConnect
client, config = KafkaConnect(sys.argv[1]), json.loads(sys.argv[2])
def wait(state):
    while [task["state"] for task in client.get_connector_status("c")["tasks"]] != [state]:
        time.sleep(0.05)
seen = [client.validate_connector_config("FileStreamSource", config | {"name": "c"})["error_count"]]
client.create_connector({"name": "c", "config": config})
wait("RUNNING")
client.pause_connector("c")
wait("PAUSED")
client.resume_connector("c")
client.update_connector("c", config | {"batch.size": "5"})
client.restart_connector("c", include_tasks=True)
wait("RUNNING")
client.restart_connector_task("c", 0)
while not client.list_connector_topics("c")["c"]["topics"]:
    time.sleep(0.05)
seen += [client.list_connectors(), client.get_connector_config("c")["batch.size"]]
seen += [len(client.list_connector_tasks("c")), len(client.list_connector_plugins()) >= 2]
client.delete_connector("c")
print(json.dumps([*seen, client.list_connectors(), sorted(client.get_cluster_info())]))
"""


def test_kafka_connect_py_drives_our_worker(node, tmp_path):
    python = outside.CONNECT_CLIENT.need() / "bin" / "python"
    (tmp_path / "in.txt").write_text("line\n")
    config = {
        "connector.class": "FileStreamSource",
        "file": str(tmp_path / "in.txt"),
        "topic": "py",
    }
    with WorkerProcess("ours", node.address, "py", tmp_path) as worker:
        command = [str(python), "-c", DRIVER, worker.ready().url, json.dumps(config)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=200)
    assert done.returncode == 0, done.stderr
    info = ["commit", "kafka_cluster_id", "version"]
    assert json.loads(done.stdout) == [0, ["c"], "5", 1, True, [], info]
