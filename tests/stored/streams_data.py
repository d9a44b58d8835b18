"""Archives a Streams application with open windows behind a repartition: streams_data COMMIT

One upstream task has reached second 38 and the other second 14, so only the first window has
closed. No task ever counts as idle: the watermark depends on the committed times alone.
"""

import shutil
import sys
import time
from contextlib import contextmanager
from datetime import timedelta

from barnabas.serialization import String
from barnabas.streams import KafkaStreams, StreamsBuilder, TimeWindows
from barnabas.sync import Producer
from barnabas.testing import Broker
from tests.stored.archives import NEVER_EXPIRE, new_archive
from tests.stored.clients import TIME_MS, client_of, read
from tests.support.waiting import eventually

PAGES = ["cart", "help", "home", "shop"]
CONFIG = {
    "processing.guarantee": "exactly_once_v2",
    "default.dsl.store": "rocksdb",
    "source.idle.ms": 10**9,
    "topic.retention.ms": -1,
    "topic.delete.retention.ms": 10**14,
}


def second_of(window):
    """When a window starts."""
    return (window.start_ms - TIME_MS) // 1000


def application(client, state, seconds=10, **options):
    """Counts the clicks on each page in windows of so many seconds."""
    builder = StreamsBuilder()
    (
        builder.stream("clicks", key=String(), value=String())
        .group_by(lambda _user, page: page, key=String())
        .windowed_by(
            TimeWindows(timedelta(seconds=seconds), grace=timedelta(0)), emit="on_window_close"
        )
        .count(store="per-page")
        .to_stream()
        .map(lambda window, count: (window.key, f"{second_of(window)}:{count}"))
        .to("counts", key=String(), value=String())
    )
    config = {**CONFIG, "application.id": "pages"}
    return KafkaStreams(builder.build(), config, **client, state_dir=str(state), **options)


def click(client, partition, *seconds):
    """Click on every page at each of `seconds`."""
    with Producer(**client) as producer:
        for second in seconds:
            place = {"partition": partition, "timestamp_ms": TIME_MS + 1000 * second}
            for page in PAGES:
                producer.send("clicks", page.encode(), key=b"ann", **place)


def check_counts(client, *expected):
    """Each page gets exactly these results, as `second:count`."""

    def results():
        return read(client, [("counts", 0)], committed=True)

    eventually(lambda: len(results()) >= len(PAGES) * len(expected))
    found = results()
    by_page = {page: tuple(row.value for row in found if row.key == page) for page in PAGES}
    assert by_page == dict.fromkeys(PAGES, expected), by_page


@contextmanager
def archived_state(make, client, directory):
    """Run the application that `make` returns, and then copy its state to `directory / "state"`."""
    live = directory / "live"
    with make(client, live):
        yield
        time.sleep(3)  # the last commit reaches the disk
        # RocksDB puts the host's name into LOG, and into the tables that it writes at its close.
        shutil.copytree(live, directory / "state", ignore=shutil.ignore_patterns("LOG*"))
    shutil.rmtree(live)


def write(commit):
    with (
        new_archive(f"streams-{commit}") as directory,
        Broker(NEVER_EXPIRE, directory=directory / "node") as node,
    ):
        client = client_of(node)
        node.create_topic("clicks", 2)
        node.create_topic("counts")
        click(client, 0, 1, 2, 12, 25, 38)
        click(client, 1, 3, 14)
        with archived_state(application, client, directory):
            check_counts(client, "0:3")


if __name__ == "__main__":
    write(*sys.argv[1:])
