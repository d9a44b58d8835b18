"""Singer's and Airbyte's protocols with small programs that misbehave as real ones do."""

import json
import shlex
import sys

import pytest

from barnabas.connect import ConfigError, ConnectError
from barnabas.connect.testing import SinkHarness, SourceHarness
from tests.connect.connectors.programs import run_once

pytestmark = pytest.mark.processes

PRELUDE = """
import json, sys
def given(name):
    flag = "--" + name
    return json.load(open(sys.argv[sys.argv.index(flag) + 1])) if flag in sys.argv else {}
def say(**message):
    print(json.dumps(message), flush=True)
"""


def harness(kind, name, code, config=None, worker=None):
    command = shlex.join([sys.executable, "-S", "-c", PRELUDE + code])
    config = {"command": "program", **(config or {})}
    return kind(name, config, worker={"commands.program": command, **(worker or {})})


def test_a_tap_resumes_from_its_stored_state():
    tap = """
n = given("state").get("n", 0)
say(type="SCHEMA", stream="my users", schema={}, key_properties=["id"])
say(type="RECORD", stream="my users", record={"id": n})
print("a stray line")
say(type="STATE", value={"n": n + 1})
"""
    with harness(SourceHarness, "SingerSource", tap, {"poll.interval.ms": 0}) as source:
        assert [(r.topic, r.key) for r in run_once(source)] == [("my_users", {"id": 0})]
        source.commit()
        assert run_once(source)[0].value == {"id": 1}
        source.restart()
        assert run_once(source)[0].value == {"id": 1}
        assert source.reported[0][0].value == b"a stray line"


def test_a_failure_is_shown_without_the_secrets_of_the_config():
    tap = "print('starting', file=sys.stderr); sys.exit(f'login refused: {given(\"config\")}')"
    config = {"command.config": json.dumps({"user": "anna", "auth": {"x": "s3cr3t-value"}})}
    with (
        harness(SourceHarness, "SingerSource", tap, config) as source,
        pytest.raises(ConnectError, match=r"status 1: login refused.*anna.*\[hidden\]") as caught,
    ):
        run_once(source)
    assert "s3cr3t" not in str(caught.value)


def test_stop_ends_the_program():
    with harness(SourceHarness, "SingerSource", "import time; time.sleep(600)") as source:
        source.poll()
        process = source.task.program._process
    assert process.returncode is not None


def test_only_the_worker_config_allows_commands_and_files(tmp_path):
    with pytest.raises(ConfigError, match="no command '/bin/true'"):
        SourceHarness("SingerSource", {"command": "/bin/true"})
    limited = {"connector.allowed.paths": tmp_path}
    with pytest.raises(ConfigError, match="--config FILE"):
        harness(SourceHarness, "AirbyteSource", "", {"command.config": "{}"}, limited)


def test_an_airbyte_error_trace_becomes_the_task_error():
    code = 'say(type="TRACE", trace={"type": "ERROR", "error": {"message": "no such host"}}); sys.exit(1)'
    with (
        pytest.raises(ConnectError, match="no such host"),
        harness(SourceHarness, "AirbyteSource", code),
    ):
        pass


def test_nothing_is_committed_for_a_target_that_fails_at_its_end():
    target = "sys.stdin.read(); sys.exit('disk full')"
    with harness(SinkHarness, "SingerSink", target) as sink:
        sink.put([{"n": 1}])
        with pytest.raises(ConnectError, match="disk full"):
            sink.commit()
        assert sink.committed == {}


def test_a_target_with_much_output_gets_schemas_that_fit_its_records(tmp_path):
    target = f"""
with open({str(tmp_path / "got")!r}, "a") as file:
    for line in sys.stdin:
        file.write(line); print(line); print(line, file=sys.stderr)
"""
    with harness(SinkHarness, "SingerSink", target) as sink:
        sink.put([{"n": 1, "s": "x" * 1000}] * 300)
        sink.put([{"n": 1.5}, "no struct"])
        assert sink.commit() == {("test", 0): 302}
        assert len(sink.reported) == 1
    messages = list(map(json.loads, (tmp_path / "got").read_text().splitlines()))
    kinds = [m["schema"]["properties"]["n"]["type"] for m in messages if m["type"] == "SCHEMA"]
    assert (len(messages), kinds) == (303, [["integer", "null"], ["number", "null"]])


@pytest.mark.parametrize(
    ("change", "text"),
    [
        ({"command": "other"}, "belongs to the command 'other'"),
        ({"streams": "a"}, "all streams but a"),
    ],
)
def test_a_state_that_would_skip_records_stops_the_source(change, text):
    source = harness(SourceHarness, "SingerSource", "")
    source.offsets = [({"protocol": "singer"}, {"state": "{}"})]
    with source:
        source.poll()
    source.offsets = [({"protocol": "singer"}, {"state": "{}", **change})]
    with pytest.raises(ConnectError, match=text), source:
        pass


def test_a_running_program_without_output_is_not_idle():
    with harness(SourceHarness, "SingerSource", "import time; time.sleep(600)") as source:
        assert (source.poll(), source.task.context.unfinished) == ([], True)


def airbyte(streams, code, config=None):
    listed = [
        {"supported_sync_modes": ["incremental"], "source_defined_cursor": True, **each}
        for each in streams
    ]
    discover = (
        f"if 'discover' in sys.argv: sys.exit(say(type='CATALOG', catalog={{'streams': {listed}}}))"
    )
    return harness(SourceHarness, "AirbyteSource", f"{discover}\n{code}", config)


def test_streams_of_one_name_keep_their_own_topics_and_keys():
    streams = [
        {"name": "users", "namespace": space, "source_defined_primary_key": [[space]]}
        for space in "ab"
    ]
    code = (
        "for n in 'ab': say(type='RECORD', record=dict(stream='users', namespace=n, data={n: 1}))"
    )
    with (
        pytest.raises(ConnectError, match=r"a\.users and b\.users.*namespace"),
        airbyte(streams, code),
    ):
        pass
    with airbyte(streams, code, {"topic": "${namespace}.${stream}"}) as source:
        got = [(r.topic, r.key) for r in run_once(source)]
    assert got == [("a.users", {"a": 1}), ("b.users", {"b": 1})]


def test_streams_share_a_topic_only_if_the_config_says_so():
    tap = "for name in ('a b', 'a/b'): say(type='RECORD', stream=name, record={})"
    with (
        harness(SourceHarness, "SingerSource", tap) as source,
        pytest.raises(ConnectError, match="both go to the topic a_b"),
    ):
        run_once(source)
    with harness(SourceHarness, "SingerSource", tap, {"topic": "all"}) as source:
        assert [r.topic for r in run_once(source)] == ["all", "all"]


def test_airbyte_errors_and_warnings_are_reported_despite_exit_status_0(caplog):
    code = """
print("page 2...", end="")
say(type="RECORD", record={"stream": "s", "data": {}})
say(type="LOG", log={"level": "WARN", "message": "skipped a stream with s3cr3t"})
say(type="TRACE", trace={"type": "ERROR", "error": {"message": "page 3 is forbidden"}})
"""
    with airbyte([{"name": "s"}], code, {"command.config": '{"token": "s3cr3t"}'}) as source:
        with pytest.raises(ConnectError, match="page 3 is forbidden"):
            run_once(source)
        assert source.reported[0][0].value.startswith(b"page 2...{")
    assert "skipped a stream with [hidden]" in caplog.text


def test_states_by_stream_replace_a_legacy_state():
    code = """
state = given("state")
say(type="RECORD", record={"stream": "s", "data": {"given": type(state).__name__ if state else ""}})
own = {"type": "STREAM", "stream": {"stream_descriptor": {"name": "s"}, "stream_state": {}}}
say(type="STATE", state=own if state else {"data": {"n": 1}})
"""
    given = []
    with airbyte([{"name": "s"}], code) as source:
        for _ in range(3):
            given += [record.value["given"] for record in run_once(source)]
            source.commit()
            source.restart()
    assert given == ["", "dict", "list"]


def test_nothing_is_committed_for_a_target_that_does_not_read():
    target = "import select; select.select([0], [], [])"
    with harness(SinkHarness, "SingerSink", target) as sink:
        sink.put([{"n": 1}])
        with pytest.raises(ConnectError, match="before it had read"):
            sink.commit()
