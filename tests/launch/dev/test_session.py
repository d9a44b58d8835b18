"""`barnabas dev`, with real processes."""

import hmac
import os
import re
import signal
import socket
import sqlite3
import subprocess
import sys
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from unittest import mock

import pytest

from barnabas.sync import Admin, Producer
from tests.connect.workers import RestApi
from tests.gateway.running import Gateway, stored
from tests.launch.dev.running import Dev
from tests.project import tutorial
from tests.support.clusters import barnabas
from tests.support.paths import REPOSITORY
from tests.support.ports import free_port
from tests.support.waiting import PATIENCE_S, eventually

pytestmark = [
    pytest.mark.processes,
    pytest.mark.slow,
    pytest.mark.skipif(sys.platform != "linux", reason="the tests find processes in /proc"),
]

SERVICES = "console", "registry", "gateway", "connect"
READER = """
import os
from barnabas.sync import Consumer
from words import PREFIX
servers = os.environ["BARNABAS_BOOTSTRAP"]
with Consumer("in", group_id="g", bootstrap_servers=servers, auto_offset_reset="earliest") as c:
    for event in c.events():
        print(PREFIX, event.value.decode())
"""
STUBBORN = """
import signal, subprocess, sys, time
for number in signal.SIGINT, signal.SIGTERM:
    signal.signal(number, signal.SIG_IGN)
subprocess.Popen([sys.executable, "-c", "import time; time.sleep(999)"])
print("deaf")
time.sleep(999)
"""


def send(address, value):
    with Producer(bootstrap_servers=address) as producer:
        producer.send("in", value).result()


@pytest.mark.release
def test_programs_restart_alone_and_data_survives(dev):
    dev.write("reader.py", READER)
    dev.write("words.py", "PREFIX = 'one'")
    dev.write("broken.py", "print('before'); 1 / 0")
    dev.write(
        "once.py", "import os; print(os.environ['WORD'], os.environ.get('BARNABAS_COMMAND_CONFIG'))"
    )
    dev.write(
        "barnabas.yaml",
        """
topics: {in: {partitions: 2}}
programs:
  reader: python reader.py
  broken: python broken.py
  once: {command: python once.py, env: {WORD: 007}}
  odd: printf 'no end of line \\377'
""",
    )
    dev.start(BARNABAS_COMMAND_CONFIG="production.properties")
    dev.shows(r"^broken +\| ZeroDivisionError")
    dev.shows("broken has failed, with exit code 1. Save a fix")
    dev.shows(r"^once +\| 007 None$")
    dev.shows(r"^odd +\| no end of line \ufffd$")
    dev.shows("No source of odd was found")
    send(dev.address, b"a")
    dev.shows(r"^reader +\| one a$")

    dev.write("broken.py", "print('fixed')")
    dev.shows("broken has finished")
    dev.write("words.py", "PREFIX = 'two'")
    dev.shows("Restarting reader, because words.py has changed")
    eventually(lambda: send(dev.address, b"b") or dev.count(r"^reader +\| two b$"), pause=0.5)
    assert (dev.count("Restarting"), dev.count("007"), dev.count("two a")) == (2, 1, 0)

    assert dev.stop() == 0
    assert not dev.processes()
    assert "KeyboardInterrupt" not in dev.output
    dev.write("reader.py", READER.replace('"g"', '"other"'))
    dev.start()
    dev.shows(r"^reader +\| two a$")
    assert not dev.count(r"\+ topic")


@pytest.mark.release
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGHUP, signal.SIGKILL])
def test_no_process_is_left(dev, number, request):
    # Under `nohup`, as in a long run, `dev` would inherit that a hang-up is ignored.
    previous = signal.signal(signal.SIGHUP, signal.SIG_DFL)
    request.addfinalizer(lambda: signal.signal(signal.SIGHUP, previous))
    dev.write("stubborn.py", STUBBORN)
    dev.write("barnabas.yaml", "programs: {a: 'sleep 999 & python stubborn.py | cat'}")
    dev.start()
    dev.shows("deaf")
    assert len(dev.processes()) > 6
    dev.process.send_signal(number)
    if number == signal.SIGINT:
        dev.shows(r"^a +\| It is still running")
        assert dev.stop() == 0
        assert not dev.processes()
        assert "has not stopped" not in dev.output
    dev.process.wait(120)
    eventually(lambda: not dev.processes())


LONG_JOB = """
import os, time
from barnabas.sync import ShareConsumer
def work(job):
    print("attempt", job.delivery_count)
    time.sleep(12)
    print("done")
with ShareConsumer("in", group_id="in", bootstrap_servers=os.environ["BARNABAS_BOOTSTRAP"]) as queue:
    print("ready")
    queue.process(work)
"""


def test_a_save_lets_a_long_job_finish(dev):
    dev.write("worker.py", LONG_JOB)
    dev.write("barnabas.yaml", "queues: {in: }\nprograms: {worker: python worker.py}")
    dev.start()
    send(dev.address, b"a")
    dev.shows("attempt 1")
    dev.write("worker.py", f"{LONG_JOB}\n")
    dev.shows("ready", 2)
    assert dev.count(r"\| done$") == 1
    with Admin(bootstrap_servers=dev.address) as admin:
        eventually(lambda: admin.group_lag("in").total == 0)
    assert dev.count(r"\| attempt") == 1


@pytest.mark.release
def test_a_save_of_the_file_starts_again_what_has_failed(dev):
    text = "programs: {needy: cat library, once: echo ran}"
    dev.write("barnabas.yaml", text)
    dev.start()
    dev.shows("needy has failed")
    dev.shows("once has finished")
    dev.write("library", "found")
    dev.write("barnabas.yaml", text)
    dev.shows("needy has finished")
    assert dev.stop() == 0
    assert dev.count(r"\| ran$") == 1


@pytest.mark.release
def test_a_save_also_counts_for_a_program_that_has_yet_to_fail(dev):
    text = "programs: {slow: 'echo attempt; until test -e end; do sleep 0.1; done; exit 1'}\n"
    dev.write("barnabas.yaml", text)
    dev.start()
    dev.shows(r"\| attempt")
    dev.write("barnabas.yaml", text + "topics: {new: }")
    dev.shows(r"\+ topic new")
    dev.write("end", "")
    dev.shows("Starting slow again, because it began before the last save")
    dev.shows("slow has failed", 2)
    assert dev.stop() == 0
    assert dev.count(r"\| attempt") == 2


@pytest.mark.release
def test_a_saved_file_is_applied_unless_it_has_a_mistake(dev):
    programs = "programs:\n  idle: sleep 999\n"
    dev.write("barnabas.yaml", f"topics:\n  in: {{}}\n{programs}")
    dev.start()
    send(dev.address, b"{}")
    dev.write("barnabas.yaml", f"topics:\n  in:\n    configs:\n      retention.mss: 5\n{programs}")
    dev.shows(r"error: barnabas.yaml, line 4: .*retention.mss")
    dev.write("barnabas.yaml", f"topics:\n  in:\n    configs:\n      retention.ms: 5\n{programs}")
    dev.shows("To confirm that, run `barnabas dev --yes`")
    assert not dev.count("Stopping|Restarting")

    dev.write("plugins.py", PLUGIN)
    connector = "  out: {connector.class: plugins.Shout, topics: in}"
    dev.write("barnabas.yaml", f"queues: {{jobs: }}\nconnectors:\n{connector[:-1]}, tasks.max: x}}")
    dev.shows("Stopping idle")
    dev.shows(r"\+ queue jobs")
    dev.shows(r"^connect +\| .* barnabas.yaml, line 3: the connector out is not valid")
    dev.write("barnabas.yaml", f"connectors:\n{connector}")
    dev.shows(r"^connect +\| shouted 1$")
    assert dev.stop() == 0

    dev.write("barnabas.yaml", "topics: {in: {configs: {retention.ms: 5}}}")
    dev.start()
    assert dev.process.wait(120) == 2
    assert not dev.processes()
    dev.start("--yes")
    dev.shows("retention.ms 5")


PLUGIN = """
from barnabas.connect import Sink
class Shout(Sink):
    def put(self, records):
        if records:
            print("shouted", len(records))
"""


SELL = """
from barnabas.serialization import Avro, RegistryClient
from barnabas.sync import Producer
with Producer(value_serializer=Avro(RegistryClient(), '"int"')) as producer:
    producer.send("sales", 42).result()
"""


def test_the_file_of_a_production_cluster_runs_on_one_node(dev):
    dev.write(
        "barnabas.yaml",
        """
topics:
  in: {replication_factor: 3, configs: {min.insync.replicas: 2}}
  sales:
  old: {configs: {remote.storage.enable: true, local.retention.ms: 3600000}}
connectors:
  avro:
    connector.class: FileStreamSink
    topics: sales
    file: sales.txt
    value.converter: io.confluent.connect.avro.AvroConverter
queues: {jobs: {replication_factor: 3}}
brokers: {3: {configs: {log.cleaner.threads: 2}}}
users: {ada: {password: {env: NOT_SET_HERE}}}
acls: [{user: ada, role: producer, topic: in}]
programs:
  own: {command: echo $BROKERS, env: {BROKERS: {env: BARNABAS_BOOTSTRAP}}}
  sell: python sell.py
""",
    )
    dev.write("sell.py", SELL)
    dev.start(f"--connect-port={(port := free_port())}")
    send(dev.address, b"a")
    dev.shows(rf"^own +\| {dev.address}$")
    for text in ("`users` is left out", "`acls` is left out", "one replica", "broker 3", "tiered"):
        assert text in dev.output
    sales = dev.folder / "sales.txt"
    eventually(lambda: "42" in sales.read_text(), lambda: dev.output, ignoring=OSError)
    (api := RestApi()).url = f"http://localhost:{port}"
    for name in ("avro", "new"):
        status, error = api.ask("PUT", f"/connectors/{name}/config", {"topics": "in"})
        assert (status, "managed by barnabas.yaml" in error["message"]) == (409, True)


def test_the_console_finds_a_streams_program_that_runs_itself(dev):
    program = """
import os
from barnabas.streams import KafkaStreams, StreamsBuilder
builder = StreamsBuilder()
builder.stream("in").to("out")
servers = os.environ["BARNABAS_BOOTSTRAP"]
KafkaStreams(builder.build(), application_id="%s", bootstrap_servers=servers, state_dir="s").run()
"""
    dev.write("app.py", program % "first")
    dev.write(
        "barnabas.yaml", "topics: {in: , out: }\nprograms: {app: python app.py, b: sleep 999}"
    )
    dev.start()

    def ids():
        return [each.get("application_id") for each in dev.console("streams")["instances"]]

    eventually(lambda: ids() == ["first"], ids)
    dev.write("app.py", program % "second")
    eventually(lambda: ids() == ["second"], ids)


@mock.patch.dict(os.environ)  # The command runs in this process, and sets its programs' variables.
def test_a_taken_port_and_a_missing_file_are_explained(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    advice = barnabas("dev", ok=False).stderr
    with socket.create_server(("127.0.0.1", 0)) as taken, Dev(tmp_path) as dev:
        dev.write("barnabas.yaml", advice[advice.index("topics:") :])
        port = taken.getsockname()[1]
        assert "choose another --port" in barnabas("dev", f"--port={port}", ok=False).stderr
        dev.write("worker.py", "print('working')")
        dev.start()
        dev.shows(r"^worker +\| working$")
        with Admin(bootstrap_servers=dev.address) as admin:
            assert "orders" in admin.list_topics()
        assert "Another node uses" in barnabas("dev", "--port=0", "--fresh", ok=False).stderr
        assert (tmp_path / ".barnabas" / "node" / "meta.properties").exists()
        assert dev.process.poll() is None


def test_the_documented_file_is_the_example():
    page = (REPOSITORY / "docs" / "dev.md").read_text("utf-8")
    shown = re.search(r"(?s)```yaml\n(.*?)```", page)[1]
    assert shown == (REPOSITORY / "examples" / "shop" / "barnabas.yaml").read_text("utf-8")


def test_the_tutorials_application_runs(dev):
    port = free_port()
    page = (tutorial.STEPS + tutorial.APPLICATION).replace("localhost:9092", f"localhost:{port}")
    for text, name in re.findall(r"(?ms)^```\w+\n(# (\S+)\n.*?)^```$", page):
        dev.write(name, text)
    dev.start(f"--port={port}", *(f"--{each}-port=0" for each in SERVICES))
    dev.shows("The node is at")
    order = re.search(r"Now run `python (.*?)`", page)[1].split()
    subprocess.run([sys.executable, *order], cwd=dev.folder, check=True)
    dev.shows(r"^pack +\| packed for b'ann'$", 2)
    report = dev.folder / "totals.txt"
    eventually(lambda: "42" in report.read_text("utf-8"), lambda: dev.output, ignoring=OSError)
    assert re.search(r"ann.*total\W+42", report.read_text("utf-8").splitlines()[-1])
    assert dev.stop() == 0
    assert "has failed" not in dev.output


@pytest.mark.release
def test_the_gateway_receives_the_files_webhooks_and_follows_its_changes(dev):
    login = "user: hooks, password: {env: ONLY_IN_PRODUCTION}"
    entry = "webhooks:\n  github: {{topic: {}, secret: {{env: HOOK_SECRET}}, {}}}\n"
    dev.write("barnabas.yaml", entry.format("first", login))
    dev.start("--gateway-port=0", HOOK_SECRET="hunter2")
    signed = {"X-Hub-Signature-256": f"sha256={hmac.digest(b'hunter2', b'1', 'sha256').hex()}"}
    for topic, following in (("first", "second"), ("second", None)):
        url = dev.shows(rf"Webhook: (\S+)/webhooks/github writes to {topic}")
        assert Gateway(url).post("/webhooks/github", b"1", signed).status == 200
        assert [each.value for each in stored(dev.address, topic)] == [b"1"]
        if following:
            dev.write("barnabas.yaml", entry.format(following, login))
    assert (dev.stop(), "hunter2" in dev.output) == (0, False)


def test_a_program_that_is_slow_to_stop_holds_up_no_other(dev):
    dev.write("slow.py", STUBBORN)
    dev.write("quick.py", "print('one')")
    dev.write("barnabas.yml", "programs: {slow: python slow.py, quick: python quick.py}")
    dev.start()
    dev.shows("deaf")
    dev.write("slow.py", "print('back')")
    dev.shows("Restarting slow")
    dev.write("quick.py", "print('second')")
    dev.shows(r"\| second$")
    assert not dev.count("is killed|back$")
    dev.write("slow.py", "print('the latest')")
    for pid in dev.processes():
        if Path(f"/proc/{pid}/cmdline").read_bytes().endswith((b"\0slow.py\0", b"sleep(999)\0")):
            os.kill(pid, signal.SIGKILL)
    dev.shows("the latest")
    assert not dev.count("back$")


def test_programs_get_the_variables_of_dotenv_but_not_another_cluster(dev):
    dev.write(
        "show.py",
        """
import os
from barnabas.sync import Admin
with Admin() as admin:
    names = "A", "B", "C", "BARNABAS_COMMAND_CONFIG"
    print(*map(os.environ.get, names), "in" in admin.list_topics())
""",
    )
    others = "B=file\nC=file\nBARNABAS_COMMAND_CONFIG=prod\nBARNABAS_CLIENT_CONFIG=prod\n"
    dev.write(".env", f"A=one\n{others}")
    text = "topics: {in: }\nprograms: {show: {command: python show.py, env: {C: own}}}"
    dev.write("barnabas.yaml", text)
    dev.start(B="shell", BARNABAS_CLIENT_CONFIG="prod")
    dev.shows(r"\| one shell own None True$")
    dev.write(".env", "A='open")
    dev.shows("warning: .env, line 1")
    dev.write(".env", "".join(f"V{n}={'x' * 1000}\n" for n in range(200)))
    dev.shows("warning: .env is too large")
    dev.write(".env", f"A=second\n{others}")
    dev.shows(r"\| second shell own None True$")
    assert dev.count("Restarting") == 1


@pytest.mark.release
def test_a_connectors_mistake_stops_only_that_one_until_a_save(dev):
    dev.write("plugins.py", PLUGIN + "(")
    dev.write("quits.py", "raise SystemExit('set TOKEN')")
    text = """
topics: {in: , bad: }
connectors:
  typo: {connector.class: FileStreamSinc, topics: in}
  own: {connector.class: plugins.Shout, topics: in}
  quits: {connector.class: quits.Early, topics: in}
  db: {connector.class: SqlSink, topics: in, connection.url: "jdbc:sqlite:app.db"}
  picky: {connector.class: SqlSink, topics: bad, connection.url: "jdbc:sqlite:b", auto.create: true}
  good: {connector.class: FileStreamSink, topics: in, file: out.txt}
programs: {other: python other.py}
"""
    dev.write("other.py", "")
    dev.write("barnabas.yaml", text)
    dev.start()
    send(dev.address, b'{"n": 1}')
    with Producer(bootstrap_servers=dev.address) as producer:
        producer.send("bad", b"not JSON")
    for name in ("typo", "own", "quits", "db", "picky"):
        dev.shows(f"{name} has failed. Save barnabas.yaml to start it again")
    assert "plugins.py can't be loaded" in dev.output
    assert "correct the cause and restart the task" in dev.output
    eventually(lambda: "1" in (dev.folder / "out.txt").read_text(), ignoring=OSError)
    with closing(sqlite3.connect(dev.folder / "app.db")) as database:
        database.execute('CREATE TABLE "in" (n INTEGER)')
        dev.write("other.py", "\n")
        eventually(lambda: database.execute('SELECT * FROM "in"').fetchall(), lambda: dev.output)
    assert dev.count("The worker is ready") == 1
    dev.write("plugins.py", PLUGIN)
    dev.shows("shouted 1")
    dev.shows("typo has failed", 2)
    dev.write("barnabas.yaml", text)
    dev.shows("typo has failed", 3)


WINDOWS = """
from datetime import timedelta
from barnabas.serialization import String
from barnabas.streams import StreamsBuilder, TimeWindows
builder = StreamsBuilder()
orders = builder.stream("in", key=String(), value=String()).group_by(lambda *_: "all", name="all")
windows = orders.windowed_by(TimeWindows(timedelta(days=%d), grace=timedelta(0)))
counts = windows.count(store="n", caching=False).to_stream()
counts.foreach(lambda at, count: print("counted", count, "in", (at.end - at.start).days))
topology = builder.build()
"""


@pytest.mark.release
def test_a_window_changes_in_one_terminal_and_fresh_deletes_only_what_dev_made(dev):
    dev.write("count.py", WINDOWS % 1)
    command = "barnabas streams run count.py --application-id count"
    dev.write("barnabas.yaml", f"topics: {{in: }}\nprograms: {{count: {command}}}")
    dev.write("data/notes.txt", "mine")
    dev.start("--data=data")
    send(dev.address, b"a")
    dev.shows("counted 1 in 1")
    assert (dev.folder / "data" / "streams-state" / "count").is_dir()
    assert not (dev.folder / "barnabas-streams").exists()
    dev.write("count.py", WINDOWS % 2)
    option = dev.shows(r"`barnabas dev (\S+)` resets count")
    assert dev.stop() == 0
    dev.start("--data=data", option)
    dev.shows("counted 1 in 2")
    assert dev.stop() == 0

    dev.write("barnabas.yaml", "topics: {other: }")
    dev.write("barnabas-streams/theirs/0/metadata.json", "{}")
    dev.start("--data=data", "--fresh")
    with Admin(bootstrap_servers=dev.address) as admin:
        assert "in" not in admin.list_topics()
    assert not (dev.folder / "data" / "streams-state").exists()
    assert (dev.folder / "data" / "notes.txt").exists()
    assert (dev.folder / "barnabas-streams" / "theirs").exists()
    assert "barnabas-streams/ stays" in dev.output


EMBEDDED = """
import time
from barnabas.streams import KafkaStreams, StreamsBuilder
print("run `barnabas streams reset app --execute`")
builder = StreamsBuilder()
builder.stream("in").foreach(lambda *_: print("result", 1 / %d))
KafkaStreams(builder.build(), application_id="app").start()
time.sleep(999)
"""


@pytest.mark.release
def test_a_failed_streams_application_shows_as_failed_until_a_save(dev):
    dev.write("app.py", EMBEDDED % 0)
    dev.write("early.py", "(")
    early = "{command: python early.py, streams: totals}"
    dev.write(
        "barnabas.yaml", f"name: a\ntopics: {{in: }}\nprograms: {{web: python app.py, b: {early}}}"
    )
    dev.start("--reset-streams")
    send(dev.address, b"a")
    dev.shows("The Streams application app of web has failed: .*ZeroDivisionError")
    dev.shows("b has failed")

    def failed():
        return sorted(each["application_id"] for each in dev.console("streams")["failed"])

    eventually(lambda: failed() == ["app", "totals"], failed)
    dev.write("app.py", EMBEDDED % 1)
    dev.shows("result 1")
    assert failed() == ["totals"]
    assert not dev.count(r"^reset +\|")


def test_it_says_which_python_runs_the_programs_and_how_to_change_that(dev):
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", dev.folder / "env"], check=True)
    dev.write("where.py", "import sys; print('in', sys.prefix)")
    dev.write("barnabas.yaml", "programs: {a: python where.py}")
    dev.start(PATH=f"{dev.folder}/env/bin:/usr/bin:/bin")
    dev.shows(rf"\| in {sys.prefix}$")
    theirs = dev.shows(r"Programs run under .*, not under your (\S+)\. .* write that path")
    dev.write("barnabas.yaml", f"programs: {{a: {theirs} where.py}}")
    dev.shows(rf"\| in {dev.folder}/env$")


def test_a_page_on_localhost_may_read_from_the_gateway(dev):
    dev.write("barnabas.yaml", "topics: {in: }")
    dev.write(".env", "BARNABAS_GATEWAY_ORIGINS=https://mine.example")
    dev.start(f"--gateway-port={(port := free_port())}")
    assert dev.address

    def status(origin):
        with closing(HTTPConnection("localhost", port, timeout=PATIENCE_S)) as connection:
            connection.request("GET", "/topics/in/events", headers={"Origin": origin})
            return connection.getresponse().status

    origins = "http://localhost:3000", "https://mine.example", "https://other.example"
    assert [*map(status, origins)] == [200, 200, 403]
    dev.shows(r"^gateway +\| .*BARNABAS_GATEWAY_ORIGINS=https://other.example")
