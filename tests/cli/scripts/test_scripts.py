"""What the comparison with Java can't show: waiting, signals, logins, old spellings and bad input."""

import asyncio
import signal
import subprocess
import sys
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread

import pytest

from barnabas.cli.main import run
from barnabas.cli.scripts import SCRIPTS, connecting, producer
from barnabas.cli.scripts.flags import Finished
from barnabas.cli.scripts.lines import Formatter
from barnabas.cli.scripts.others import CLASSES, COUNTERPARTS
from barnabas.client.consumer.records import Event
from barnabas.testing import Broker
from tests.cli.scripts.running import COMMAND, script
from tests.support.served import FAST
from tests.support.waiting import PATIENCE_S


@pytest.fixture(scope="module")
def address() -> Iterator[str]:
    with Broker(FAST) as broker:
        yield broker.bootstrap_servers


def started(line: str) -> subprocess.Popen[str]:
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    return subprocess.Popen([*COMMAND, *line.split()], text=True, **pipes)


def values(address: str, topic: str, count: int) -> list[str]:
    line = f"kafka-console-consumer --bootstrap-server {address} --topic {topic} --partition 0"
    found = script(f"{line} --from-beginning --max-messages {count} --timeout-ms 60000")
    return found.out.split("\n")[:-1]


@pytest.mark.slow
@pytest.mark.processes
def test_scripts_wait_for_the_broker_and_a_stopped_consumer_commits(free_port: int) -> None:
    server = f"--bootstrap-server 127.0.0.1:{free_port}"
    with (
        started(f"kafka-topics {server} --create --topic late") as creating,
        started(f"kafka-console-producer {server} --topic t") as producing,
        started(f"kafka-console-consumer {server} --topic t --group g --from-beginning") as reading,
    ):
        try:
            print("early", file=producing.stdin, flush=True)
            for process in (creating, producing, reading):
                assert "Broker may not be available" in process.stderr.readline()
            with Broker(FAST, port=free_port):
                assert creating.communicate(timeout=PATIENCE_S)[0] == "Created topic late.\n"
                assert reading.stdout.readline() == "early\n"
                for process in (producing, reading):
                    process.send_signal(signal.SIGTERM)
                    assert process.wait(PATIENCE_S) == 143
                assert reading.stderr.read().endswith("Processed a total of 1 messages\n")
                row = script(f"kafka-consumer-groups {server} --describe --group g").out.split()[9:]
                assert row == ["g", "t", "0", "1", "1", "0", "-", "-", "-"]
        finally:
            for process in (creating, producing, reading):
                process.kill()


def test_a_signal_that_comes_twice_does_not_cut_the_commit_short(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(connecting, "SAME_SIGNAL_MS", PATIENCE_S * 1000)
    done = []

    async def work() -> None:
        try:
            signal.raise_signal(signal.SIGTERM)
            await asyncio.Event().wait()
        finally:
            signal.raise_signal(signal.SIGTERM)
            await asyncio.sleep(0)
            done.append("commit")

    with pytest.raises(Finished, match="143"):
        connecting.run(work())
    assert done == ["commit"]


def test_cub_waits_for_the_number_of_brokers(address: str, free_port: int) -> None:
    assert script(f"cub kafka-ready -b {address} 1 60").code == 0
    few = script(f"cub kafka-ready 2 1 -b {address}")
    assert few.code == 1
    assert "Timed out" in few.err
    assert script(f"cub sr-ready 127.0.0.1 {free_port} 0").code == 1


def test_cub_tells_a_worker_from_a_registry() -> None:
    class Worker(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200 if self.path == "/" else 404)
            self.end_headers()
            self.wfile.write(b'{"version": "4.4.0"}')

    with HTTPServer(("127.0.0.1", 0), Worker) as server:
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        where = f"127.0.0.1 {server.server_port}"
        codes = script(f"cub connect-ready {where} 60").code, script(f"cub sr-ready {where} 0").code
        server.shutdown()
    assert codes == (0, 1)


def test_old_spellings_and_abbreviations(address: str) -> None:
    created = script(f"kafka-topics --boot={address} --cr --topic old --partition 1")
    assert created == (0, "Created topic old.\n", "")
    assert script(f"kafka-console-producer --broker-list {address} --topic old", b"x\n").code == 0
    line = f"kafka-console-consumer --bootstrap-server {address} --new-consumer --whitelist 'ol.'"
    read = script(f"{line} --from-begin --max-messages 1 --property print.offset=true")
    assert read.out == "Offset:0\tx\n"
    assert "--property is deprecated" in read.err
    both = "SCRAM-SHA-256=[password=a],SCRAM-SHA-512=[password=b]"
    configs = f"kafka-configs --bootstrap-server {address} --user u"
    assert script(f"{configs} --alter --add-config {both}").code == 0
    assert script(f"{configs} --describe").out.count("iterations=4096") == 2


@pytest.mark.interop
def test_scripts_find_the_brokers_through_zookeeper(zookeeper_connect: str) -> None:
    assert script(f"cub zk-ready {zookeeper_connect} 60").code == 0
    assert script(f"cub kafka-ready -z {zookeeper_connect} 1 1").code == 1
    with Broker({"zookeeper.connect": zookeeper_connect}):
        assert script(f"cub kafka-ready -z {zookeeper_connect} 1 60").code == 0
        topics = f"kafka-topics --zookeeper {zookeeper_connect} --topic t"
        assert script(f"{topics} --create").out == "Created topic t.\n"
        assert script(f"{topics} --alter --config retention.ms=5").code == 0
        assert "retention.ms=5" in script(f"{topics} --describe").out


def test_logins_come_from_the_file_or_from_kafka_opts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, free_port: int
) -> None:
    module = "org.apache.kafka.common.security.plain.PlainLoginModule required"
    secured = {
        "listeners": f"SASL_PLAINTEXT://127.0.0.1:{free_port},CONTROLLER://127.0.0.1:0",
        "advertised.listeners": f"SASL_PLAINTEXT://127.0.0.1:{free_port}",
        "inter.broker.listener.name": "SASL_PLAINTEXT",
        "listener.security.protocol.map": "SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config": (
            f'{module} username="a" password="p}}w" user_a="p}}w";'
        ),
    }
    file, jaas = tmp_path / "client.properties", tmp_path / "jaas.conf"
    plain = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n"
    server = f"--bootstrap-server 127.0.0.1:{free_port}"
    listing = f"kafka-topics {server} --list --command-config {file}"
    with Broker(secured):
        file.write_text(f'{plain}sasl.jaas.config={module} \\\n username="a" password="p}}w";\n')
        sent = script(f"kafka-console-producer {server} --topic t --producer.config {file}", b"x")
        assert (sent.code, sent.err) == (0, "")
        file.write_text(f'{plain}sasl.jaas.config={module} username="a" password="wrong";\n')
        refused = script(listing)
        assert refused.code == 1
        assert "AuthenticationException" in refused.err
        file.write_text(plain)
        jaas.write_text(
            f'KafkaServer {{\n {module} username="b";\n}};\n'
            f'KafkaClient {{\n {module}\n username="a"\n password="p}}w";\n}};\n'
        )
        monkeypatch.setenv("KAFKA_OPTS", f"-Xmx1g -Djava.security.auth.login.config={jaas}")
        assert script(listing) == (0, "t\n", "")


@pytest.mark.parametrize("size", [1, 2, 3, 7])
def test_lines_do_not_depend_on_where_the_input_is_cut(
    address: str, size: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    text = b"a\r\n\r\nbb\rc\n\n\rd\r"

    async def chunks(_fd: int, _clock: object):
        for at in range(0, len(text), size):
            yield text[at : at + size], False
        yield b"", True

    monkeypatch.setattr(producer, "chunks", chunks)
    script(f"kafka-console-producer --bootstrap-server {address} --topic cut-{size}")
    assert values(address, f"cut-{size}", 7) == ["a", "", "bb", "c", "", "", "d"]


@pytest.mark.parametrize("limit", [2000, 5_000_000], ids=["by the producer", "by the broker"])
def test_a_refused_record_is_reported_and_the_others_arrive(address: str, limit: int) -> None:
    line = f"kafka-console-producer --bootstrap-server {address} --topic large-{limit}"
    line += f" --command-property max.request.size={limit}"
    sent = script(line, b"first\n" + b"x" * 2_000_000 + b"\nlast\n")
    assert sent.code == 0
    assert sent.err.count("RecordTooLargeException") == 1
    assert values(address, f"large-{limit}", 2) == ["first", "last"]
    assert script(f"{line} --sync", b"x" * 2_000_000).code == 1


def test_a_terminal_gets_no_control_characters() -> None:
    event = Event("t", 0, 0, 0, None, b"\x1b[2J\xff\n", ())
    assert Formatter({}, terminal=True).line(event, "") == b"\\x1b[2J\\xff\n\n"
    assert Formatter({}, terminal=False).line(event, "") == b"\x1b[2J\xff\n\n"


@pytest.mark.parametrize("name", SCRIPTS)
def test_an_unknown_flag_is_an_error(name: str) -> None:
    commands = {
        "kafka-cluster": "cluster-id -b 127.0.0.1:1",
        "kafka-storage": "random-uuid",
        "kafka-metadata-quorum": "--bootstrap-server 127.0.0.1:1 describe --status",
        "kafka-producer-perf-test": "--topic t --num-records 1 --record-size 1 --throughput 1",
        "cub": "zk-ready 127.0.0.1:1 0",
    }
    code, out, err = script(f"{name} {commands.get(name, '')} --frobnicate")
    assert (code, out) == (1, "")
    assert "frobnicate" in err


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ("kafka-topics --list --topic '('", "invalid regex"),
        ("kafka-topics --create --topic t --partitions 9999999999", "too large"),
        ("kafka-topics --create --topic t --replica-assignment a", "has the form"),
        ("kafka-configs --alter --user u --add-config producer_byte_rate=x", "numbers"),
        ("kafka-configs --alter --user u --add-config SCRAM-SHA-256=[password=]", "empty"),
        ("kafka-configs --alter --entity-type topics --add-config a=b", "entity name"),
        ("kafka-console-producer --topic t --request-required-acks some", "acks"),
        ("kafka-console-producer --topic t --property key.separator=", "empty"),
        ("kafka-console-consumer --topic t --formatter my.Formatter", "Java class"),
        ("kafka-console-consumer --topic t --value-deserializer my.Avro", "Java class"),
        ("kafka-console-consumer --topic t --isolation-level some", "isolation.level"),
        ("kafka-console-consumer --topic t --partition -1", "partition"),
        ("kafka-console-consumer --topic 'a b'", "a b"),
    ],
)
def test_bad_input_names_its_cause(address: str, line: str, cause: str) -> None:
    found = script(f"{line} --bootstrap-server {address}")
    assert found.code == 1
    assert cause in found.err


@pytest.mark.slow
@pytest.mark.processes
@pytest.mark.parametrize("module", ["topics", "api_versions"])
def test_a_health_check_imports_neither_the_node_nor_the_consumer(module: str) -> None:
    program = f"import sys, barnabas.cli.scripts.{module}; print(*sys.modules)"
    imported = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    heavy = ("barnabas.server", "barnabas.connect", "barnabas.client.consumer.api", "rich", "kazoo")
    assert [name for name in imported if name.startswith(heavy)] == []


def test_a_missing_script_names_a_command_that_exists() -> None:
    assert {*CLASSES.values()} <= {*SCRIPTS, *COUNTERPARTS}
    for name, words in COUNTERPARTS.items():
        code, out, err = script(f"{name} --help")
        assert (code, out) == (1, "")
        assert f"barnabas {words}".strip() in err
        assert run([*words.split(), "--help"]) == 0, words
    assert "barnabas log dump" in script("kafka-run-class kafka.tools.DumpLogSegments").err
    assert "no Java" in script("kafka-run-class com.example.TopicCommand").err


def test_kafkas_round_robin_partitioner_spreads_records_evenly(address: str) -> None:
    where = f"--bootstrap-server {address} --topic spread"
    option = "--command-property partitioner.class=org.apache.kafka.clients.producer.RoundRobinPartitioner"
    script(f"kafka-topics {where} --create --partitions 3")
    script(f"kafka-console-producer {where} {option}", b"x\n" * 6)
    load = "--num-records 9 --record-size 0 --throughput 500 --reporting-interval 1"
    assert " max latency.\n" in script(f"kafka-producer-perf-test {where} {load} {option}").out
    old = f"kafka.tools.GetOffsetShell --broker-list {address} --topic spread --time -1 --offsets 1"
    assert script(f"kafka-run-class {old}").out == "spread:0:5\nspread:1:5\nspread:2:5\n"


@pytest.mark.slow
@pytest.mark.processes
@pytest.mark.skipif(sys.platform == "win32", reason="a closed pipe shows only at a write")
def test_the_consumer_of_a_quiet_topic_ends_when_its_reader_does(address: str) -> None:
    where = f"--bootstrap-server {address} --topic quiet"
    script(f"kafka-console-producer {where}", b"1\n")
    with started(f"kafka-console-consumer {where} --from-beginning") as reading:
        try:
            assert reading.stdout.readline() == "1\n"
            reading.stdout.close()
            assert reading.wait(PATIENCE_S) == 0
        finally:
            reading.kill()
