"""Keeps every account's balance in the topic `balances`: `python -m … HOST:PORT`."""

import sys

from barnabas.serialization import Json, String
from barnabas.streams import KafkaStreams, StreamsBuilder, Topology
from examples.event_sourcing.app import NEW, evolve


def topology() -> Topology:
    """events → balances. To Streams, the store is an ordinary topic."""
    builder = StreamsBuilder()
    (
        builder.stream("events", key=String(), value=Json())
        .group_by_key()
        .aggregate(lambda: NEW, lambda _name, event, account: evolve(account, event), value=Json())
        .to_stream()
        .to("balances")
    )
    return builder.build()


if __name__ == "__main__":
    KafkaStreams(
        topology(),
        application_id="balances",
        bootstrap_servers=sys.argv[1],
        state_dir="state",
        http_listener=sys.argv[2] if sys.argv[2:] else None,  # a port for the console's --streams
    ).run()
