"""Archives a Streams application with the operators that 0.3.0 added: operators_data COMMIT

Two users, each in a partition of their own, have made the `PAYMENTS`. Times are hours since the
start of a day that has 25 of them, and that day is still open.

The stored manifest has hashes of the functions in `application`, so they must not be edited.
"""

import sys
from datetime import datetime, timedelta

from barnabas.serialization import Json, String
from barnabas.streams import KafkaStreams, LocalDayWindows, StreamsBuilder
from barnabas.sync import Producer
from barnabas.testing import Broker
from tests.stored.archives import NEVER_EXPIRE, new_archive
from tests.stored.clients import client_of, read
from tests.stored.streams_data import CONFIG, archived_state
from tests.support.waiting import eventually

USERS = ["ann", "bob"]
MIDNIGHT_MS = int(datetime.fromisoformat("2023-10-29T00:00+02:00").timestamp()) * 1000
PAYMENTS = [(-2, 1), (20, 2), (21, 2), (22, 4), (-1, 8), (23, 0)]
"""Hours and amounts. An amount of 0 only advances the time."""
RESULTS = {
    "new-users": [1],
    "new-amounts": [1, 2, 4, 8],
    "last-hours": [1, 2, 4, 8, 9],
    "last-three": [1, 3, 5, 8, 14],
    "days": [1],
    "late": [8],
}
"""What each output topic holds for each user."""


def application(client, state, on_batch=len, least=1, **options):
    """Feeds each operator with the payments of at least the amount `least`."""
    builder, serdes = StreamsBuilder(), {"key": String(), "value": Json()}
    two_days = timedelta(days=2)
    payments = builder.stream("payments", **serdes).filter(lambda _user, amount: amount >= least)
    payments.foreach_batch(on_batch)
    by_user = payments.group_by_key()
    days = by_user.windowed_by(
        LocalDayWindows("Europe/Oslo", grace=timedelta(0)), emit="on_window_close"
    )
    # The stores have generated names, which must stay the same too.
    outputs = {
        "new-users": payments.drop_duplicates(within=two_days),
        "new-amounts": payments.drop_duplicates(
            lambda user, amount: {"user": user, "amount": amount}, within=two_days
        ),
        "last-hours": by_user.rolling(timedelta(hours=4), grace=two_days).sum(),
        "last-three": by_user.rolling(3).sum(),
        "days": days.count().to_stream().map(lambda window, count: (window.key, count)),
    }
    for topic, stream in outputs.items():
        stream.to(topic, **serdes)
    config = {**CONFIG, "application.id": "shop", "late.records.topic.name": "late"}
    return KafkaStreams(builder.build(), config, **client, state_dir=str(state), **options)


def pay(client, payments):
    """Every user makes these payments."""
    with Producer(**client) as producer:
        for hour, amount in payments:
            for partition, user in enumerate(USERS):
                place = {"partition": partition, "timestamp_ms": MIDNIGHT_MS + hour * 3_600_000}
                producer.send("payments", b"%d" % amount, key=user.encode(), **place)


def check_results(client, expected):
    """Each user gets exactly these values in each topic, in any order."""

    def results():
        found = read(client, [(topic, 0) for topic in expected], committed=True)
        return sorted((row.topic, row.key, int(row.value)) for row in found)

    wanted = sorted((t, user, n) for t in expected for user in USERS for n in expected[t])
    eventually(lambda: len(results()) >= len(wanted))
    assert (found := results()) == wanted, found


def write(commit):
    with (
        new_archive(f"operators-{commit}") as directory,
        Broker(NEVER_EXPIRE, directory=directory / "node") as node,
    ):
        client = client_of(node)
        node.create_topic("payments", len(USERS))
        for topic in RESULTS:
            node.create_topic(topic)
        pay(client, PAYMENTS)
        with archived_state(application, client, directory):
            check_results(client, RESULTS)


if __name__ == "__main__":
    write(*sys.argv[1:])
