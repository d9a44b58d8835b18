"""Departures by destination in windows of five seconds: `python app.py HOST:PORT`."""

import sys
from datetime import timedelta
from typing import Any

from barnabas.serialization import Json, String
from barnabas.streams import KafkaStreams, StreamsBuilder, TimeWindows, Topology

WINDOW = timedelta(seconds=5)


def _add(_dest: str, flight: Any, total: Any) -> Any:
    total["flights"] += 1
    total["minutes"] += flight["delay"] or 0
    return total


def _row(window: Any, total: Any) -> tuple[str, Any]:
    return f"{window.key}@{window.start_ms}", {"dest": window.key, "start": window.start_ms} | total


def topology() -> Topology:
    """departures, keyed by destination → figures."""
    builder = StreamsBuilder()
    (
        builder.stream(
            "departures",
            key=String(),
            value=Json(),
            timestamp_extractor=lambda _key, flight, _timestamp: flight["time"],
        )
        .group_by_key()
        .windowed_by(TimeWindows(WINDOW, grace=timedelta(minutes=1)))
        .aggregate(lambda: {"flights": 0, "minutes": 0}, _add, store="figures")
        .to_stream()
        .map(_row, key=String())
        .to("figures")
    )
    return builder.build()


if __name__ == "__main__":
    KafkaStreams(
        topology(),
        application_id="live-figures",
        bootstrap_servers=sys.argv[1],
        state_dir="state",
        http_listener=sys.argv[2] if sys.argv[2:] else None,  # a port for the console's --streams
    ).run()
