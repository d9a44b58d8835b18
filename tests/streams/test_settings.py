"""Which settings go where, and which are refused."""

from dataclasses import fields
from datetime import timedelta
from pathlib import Path

import pytest

from barnabas.serialization import String
from barnabas.streams.config import StreamsConfig, streams_settings
from barnabas.streams.topology.config import TaskConfig
from barnabas.streams.topology.errors import log_and_continue
from tests.streams.simulated import EOS
from tests.support.paths import REPOSITORY

APP = {"application.id": "shop"}


def test_client_settings_reach_every_client_that_has_them():
    found = streams_settings(
        APP | {"request.timeout.ms": "7000", "restore.consumer.fetch.max.bytes": 99},
        {"linger_ms": 3, "session_timeout_ms": 9_000, "producer_client_id": "writer"},
    )
    clients = (found.admin, found.main.client, found.restore.client, found.producer_client)
    assert [each.request_timeout_ms for each in clients] == [7_000] * 4
    assert [each.client_id for each in clients] == ["shop", "shop", "shop", "writer"]
    assert (found.producer.linger_ms, found.main.consumer.session_timeout_ms) == (3, 9_000)
    assert found.restore.consumer.fetch_max_bytes == 99 != found.main.consumer.fetch_max_bytes


def test_values_may_be_text_or_python_objects():
    found = streams_settings(
        APP | {"processes": "3", "processing.exception.handler": "log_and_continue"},
        {"commit_interval_ms": timedelta(seconds=2), "state_dir": Path("x"), "topic_segment_ms": 5},
    )
    assert (found.streams.processes, found.streams.commit_interval_ms) == (3, 2_000)
    assert (found.streams.state_dir, found.topic_configs) == ("x", {"segment.ms": "5"})
    assert found.task.processing_exception_handler is log_and_continue


@pytest.mark.parametrize(
    ("given", "message", "advised"),
    [
        ({"application.id": ""}, "application.id is required", APP),
        ({"application.id": "../x"}, "use letters", {"application.id": "a.B_1-x"}),
        (
            {"procesing.guarantee": "x"},
            "did you mean 'processing.guarantee'",
            {"processing.guarantee": "at_least_once"},
        ),
        ({"lingr.ms": 1}, "unknown setting 'lingr.ms'", {"linger.ms": 1}),
        ({"processing.guarantee": "exactly_once"}, "none of at_least_once, exactly_once_v2", EOS),
        ({"processes": 0}, "at least 1", {"processes": 1}),
        ({"processes": True}, "not a whole number", {"processes": 2}),
        ({"num.stream.threads": 4}, "use processes=N", {"processes": 4}),
        ({"key.serializer": String()}, "use default.key.serde", {"default.key.serde": String()}),
        ({"group.protocol": "consumer"}, "leave it out", {}),
        ({"consumer.group.id": "g"}, "named by application.id", {"application.id": "g"}),
        (
            {"default.key.serde": "org.apache.Serde"},
            "give a Python object",
            {"default.key.serde": String()},
        ),
        (
            {"http.listener": "localhost"},
            "neither PORT nor HOST:PORT",
            {"http.listener": "localhost:1"},
        ),
        (EOS | {"acks": 1}, "needs acks=all", EOS | {"acks": "all"}),
        (
            EOS | {"commit.interval.ms": 10_000},
            "times out",
            EOS | {"commit.interval.ms": 10_000, "transaction.timeout.ms": 10_001},
        ),
    ],
)
def test_a_bad_setting_is_refused_with_advice_that_works(given, message, advised):
    with pytest.raises(ValueError, match=message):
        streams_settings(APP | given, {})
    streams_settings(APP | advised, {})


def test_the_manual_lists_every_setting():
    manual = (REPOSITORY / "docs/streams.md").read_text()
    names = [f.name.replace("_", ".") for f in (*fields(StreamsConfig), *fields(TaskConfig))]
    assert [name for name in names if f"`{name}`" not in manual] == []
