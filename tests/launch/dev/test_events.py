"""What `dev` takes from a JSON log, and from the files in which Streams reports."""

import json
import logging
from types import SimpleNamespace

import pytest

from barnabas.connect.runtime.secrets import Secrets
from barnabas.host.net.announcements import (
    STREAMS_FOLDER,
    StreamsFailure,
    announce_failure,
    failures,
)
from barnabas.launch.dev.events import read_entry
from barnabas.launch.dev.processes import Process
from barnabas.launch.dev.session import read_file
from barnabas.launch.logs import HumanFormatter, JsonFormatter
from barnabas.serialization import String
from barnabas.streams import KafkaStreams, StreamsBuilder, StreamsError
from barnabas.sync import Producer


def record(message, **fields):
    return logging.makeLogRecord(
        {"name": "barnabas.connect", "levelname": "ERROR", "msg": message, **fields}
    )


@pytest.mark.parametrize("fields", [{}, {"path": "a"}, {"event": "failed", "connector": "a b"}])
def test_an_entry_is_shown_as_the_log_for_people_shows_it(fields):
    logged = record("Connector b failed: é\x1b[2J", **fields)
    entry = read_entry(JsonFormatter().format(logged))
    assert entry.event == fields.get("event")
    assert [each[12:] for each in entry.lines] == [HumanFormatter(colour=False).format(logged)[12:]]


@pytest.mark.parametrize(
    "line",
    ["", "7", "[]", "[" * 9999, '{"event": "failed"}', "1 ERROR connect: Connector a failed: x"],
)
def test_any_other_line_is_only_shown(line):
    assert read_entry(line) == (None, {}, [line])


def test_a_secret_is_hidden_in_json_too(monkeypatch):
    monkeypatch.setenv("WORD", secret := 'hun"ter\\2')
    secrets = Secrets(
        {"config.providers": "env", "config.providers.env.class": "EnvVarConfigProvider"}
    )
    secrets.resolve({"password": "${env:WORD}"})
    line = secrets.redact(JsonFormatter().format(record(f"{secret} and {secret!r}")))
    assert "hun" not in json.loads(line)["message"]


@pytest.mark.parametrize("secure", [False, True])
def test_a_connector_with_a_mistake_in_the_file_is_left_out(tmp_path, secure):
    (path := tmp_path / "barnabas.yaml").write_text("""name: shop
connectors:
  classless: {topics: a}
  unset: {connector.class: SqlSink, topics: a, connection.url: {env: NOT_SET_HERE}}
  vague: {connector.class: FileStreamSink, topics.regex: "(a|b).*"}
  good: {connector.class: FileStreamSink, topics: a}
""")
    application = read_file(str(path), secure=secure)
    names = [each.config["name"] for each in application.connectors]
    assert names == (["good"] if secure else ["vague", "good"])
    assert len(application.spec.warnings) == 4 - len(names)
    assert "line 4: the variable NOT_SET_HERE is empty" in application.spec.warnings[1]


def test_streams_reports_a_failure_and_only_a_refusal_asks_for_a_reset(
    fresh_kafka, tmp_path, monkeypatch
):
    monkeypatch.setenv(STREAMS_FOLDER, folder := str(tmp_path / "reports"))
    settings = {"bootstrap_servers": fresh_kafka.bootstrap_servers}

    def run(store, step=print):
        builder = StreamsBuilder()
        words = builder.stream("in", key=String(), value=String()).peek(step)
        words.group_by_key().count(store=store)
        app = KafkaStreams(builder.build(), application_id="a", state_dir=str(tmp_path), **settings)
        app.run(until_drained=True)

    def advise(*_):
        raise ValueError("To process the input again, run `barnabas streams reset a --execute`.")

    with Producer(**settings) as producer:
        producer.send("in", b"v", key=b"k")
    with pytest.raises(StreamsError):
        run("old", advise)
    [failure] = failures(folder)
    assert (failure.application_id, failure.needs_reset) == ("a", False)
    run("old")
    assert failures(folder) == []
    with pytest.raises(StreamsError):
        run("new")
    assert [each.needs_reset for each in failures(folder)] == [True]


def test_an_application_that_its_program_has_started_again_no_longer_counts_as_failed(tmp_path):
    process = SimpleNamespace(folder=str(tmp_path), is_stopping=False, reported={"sums"})
    assert (Process.new_failures(process), process.reported) == ([], set())
    announce_failure(process.folder, "sums", again := StreamsFailure("sums", "Again."))
    assert Process.new_failures(process) == [again]
