"""Archives a Streams application that has committed between two slices: slices_data COMMIT

Each of the `KINDS` is a task with its own input and output. All `KEYS` have one record, and a record
an hour later has made their results due at once. Each task has emitted only some of them.

The stored manifest has hashes of the functions and classes that `application` uses, so they must
not be edited.
"""

import sys
import time
from datetime import timedelta

from barnabas.serialization import Json, String
from barnabas.streams import (
    KafkaStreams,
    Processor,
    PunctuationType,
    Record,
    Stores,
    StreamsBuilder,
    Suppressed,
    TimeWindows,
)
from barnabas.streams.topology.engine.metadata import UNFINISHED, TaskTimes
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker
from tests.stored.archives import NEVER_EXPIRE, new_archive
from tests.stored.clients import TIME_MS, client_of, read
from tests.stored.streams_data import CONFIG, archived_state
from tests.support.waiting import eventually

KINDS = ("windows", "suppressed", "timers")
KEYS = {f"key-{n:03}": n for n in range(200)}
MINUTE = timedelta(minutes=1)
DEADLINES = Stores.timers("deadlines", key=String())


class Delay(Processor):
    """Forwards each record a minute later."""

    def init(self, context):
        context.on_timer(DEADLINES, PunctuationType.STREAM_TIME, self.forward)

    def process(self, record):
        self.context.store(DEADLINES).put(f"{record.key} {record.value}", record.timestamp + 60_000)

    def forward(self, both, due_ms):
        key, value = both.split()
        self.context.forward(Record(key, int(value), due_ms))


def application(client, state, pause_s=0, **options):
    """Each result takes `pause_s`."""
    builder, serdes = StreamsBuilder(), {"key": String(), "value": Json()}
    windows, suppressed, timers = (builder.stream(kind, **serdes) for kind in KINDS)
    closed = (
        windows.group_by_key()
        .windowed_by(TimeWindows(MINUTE, grace=timedelta(0)), emit="on_window_close")
        .sum()
    )
    results = (
        closed.to_stream().map(lambda window, total: (window.key, total)),
        suppressed.group_by_key().sum().suppress(Suppressed.until_time_limit(MINUTE)).to_stream(),
        timers.process(Delay, stores=[DEADLINES]),
    )
    for kind, stream in zip(KINDS, results, strict=True):
        stream.peek(lambda *_: time.sleep(pause_s)).to(f"{kind}-out", **serdes)
    config = {**CONFIG, "application.id": "sliced"}
    return KafkaStreams(builder.build(), config, **client, state_dir=str(state), **options)


def send(client, values, hour):
    with Producer(**client) as producer:
        for kind in KINDS:
            for key, value in values.items():
                when = TIME_MS + hour * 3_600_000
                producer.send(kind, b"%d" % value, key=key.encode(), timestamp_ms=when)


def results(client, kind):
    return [(row.key, int(row.value)) for row in read(client, [(f"{kind}-out", 0)], committed=True)]


def unfinished(client):
    """What each task's last commit says of its paused job."""
    with Admin(**client) as admin:
        found = admin.list_consumer_group_offsets(["sliced"])["sliced"]
    return [TaskTimes.decode(found[kind, 0].metadata).get(UNFINISHED) for kind in KINDS]


def write(commit):
    with (
        new_archive(f"slices-{commit}") as directory,
        Broker(NEVER_EXPIRE, directory=directory / "node") as node,
    ):
        client = client_of(node)
        for kind in KINDS:
            node.create_topic(kind)
            node.create_topic(f"{kind}-out")
        send(client, KEYS, hour=0)
        send(client, {"later": 1}, hour=1)
        with archived_state(lambda *given: application(*given, pause_s=0.1), client, directory):
            eventually(lambda: all(results(client, kind) for kind in KINDS))
        assert min(unfinished(client)) > 0


if __name__ == "__main__":
    write(*sys.argv[1:])
