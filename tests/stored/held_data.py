"""Archives a Streams application whose join of final windows holds some: held_data COMMIT

Both sides have passed the windows of second 0, and the join has emitted them. Only the left side,
which has no grace period, has closed those of second 6.

The stored manifest has hashes of the functions that `application` uses, so they must not be edited.
"""

import sys
from datetime import timedelta

from barnabas.serialization import Json, String
from barnabas.streams import KafkaStreams, StreamsBuilder, TimeWindows
from barnabas.sync import Producer
from barnabas.testing import Broker
from tests.stored.archives import NEVER_EXPIRE, new_archive
from tests.stored.clients import TIME_MS, client_of, group_offsets, read
from tests.stored.streams_data import CONFIG, archived_state
from tests.support.waiting import eventually

EMITTED = [("early", "[1,1]")]


def application(client, state, **options):
    """Joins each second's count of views with its count of clicks."""
    builder, serdes = StreamsBuilder(), {"key": String(), "value": Json()}
    views, clicks = (
        builder.stream(topic, **serdes)
        .group_by_key()
        .windowed_by(
            TimeWindows(timedelta(seconds=1), grace=timedelta(seconds=grace)),
            emit="on_window_close",
        )
        .count(store=topic)
        for topic, grace in (("views", 0), ("clicks", 5))
    )
    joined = views.left_join(clicks, lambda *pair: pair).to_stream()
    joined.select_key(lambda window, _: window.key).to("out", **serdes)
    config = {**CONFIG, "application.id": "held"}
    return KafkaStreams(builder.build(), config, **client, state_dir=str(state), **options)


def send(client, topic, second, *keys):
    with Producer(**client) as producer:
        for key in keys:
            producer.send(topic, b"1", key=key.encode(), timestamp_ms=TIME_MS + second * 1000)


def results(client):
    return [(row.key, row.value) for row in read(client, [("out", 0)], committed=True)]


def write(commit):
    with (
        new_archive(f"held-{commit}") as directory,
        Broker(NEVER_EXPIRE, directory=directory / "node") as node,
    ):
        client = client_of(node)
        for topic in ("views", "clicks", "out"):
            node.create_topic(topic)
        for topic in ("views", "clicks"):
            send(client, topic, 0, "early")
            send(client, topic, 6, "both")
        send(client, "views", 6, "alone", "delayed")
        send(client, "views", 7, "next")
        with archived_state(application, client, directory):
            eventually(lambda: group_offsets(client, "held") == {("views", 0): 5, ("clicks", 0): 2})
        assert results(client) == EMITTED


if __name__ == "__main__":
    write(*sys.argv[1:])
