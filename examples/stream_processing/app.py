"""Delays by airline, weather and day, and each aircraft's day: `python app.py HOST:PORT`."""

import sys
from datetime import timedelta
from typing import Any

from barnabas.serialization import Json, String
from barnabas.streams import KafkaStreams, SessionWindows, StreamsBuilder, TimeWindows, Topology

HOUR_MS = 3_600_000
NIGHT = timedelta(hours=12)
# A replay lets partitions run months apart, and its records are older than any retention.
# For live data, use a grace of minutes and leave the changelogs' retention alone.
GRACE = timedelta(days=3650)
KEEP = {"retention.ms": "-1"}


def _add_delay(_key: str, flight: Any, total: Any) -> Any:
    return {"flights": total["flights"] + 1, "minutes": total["minutes"] + flight["delay"]}


def _daily_row(window: Any, total: Any) -> tuple[str, Any]:
    airline, weather = window.key.rsplit("/", 1)
    row = {"airline": airline, "weather": weather, "day": window.start.date().isoformat()}
    return f"{window.key}/{row['day']}", row | total


def topology() -> Topology:
    """flights + airlines + weather → daily-delays, aircraft-days."""
    builder = StreamsBuilder()
    airlines = builder.global_table("airlines", key=String(), value=Json(), store="airlines")
    weather = builder.global_table("weather", key=String(), value=Json(), store="weather")
    departed = builder.stream(
        "flights",
        key=String(),
        value=Json(),
        timestamp_extractor=lambda _key, flight, _timestamp: flight["time"],
    ).filter(lambda _key, flight: flight["delay"] is not None)
    (
        departed.left_join(
            airlines,
            lambda flight, airline: flight | {"airline": airline or flight["carrier"]},
            on=lambda _key, flight: flight["carrier"],
        )
        .left_join(
            weather,
            lambda flight, sky: flight | {"weather": sky or "unknown"},
            on=lambda _key, flight: f"{flight['origin']}@{flight['time'] // HOUR_MS}",
        )
        .group_by(
            lambda _key, flight: f"{flight['airline']}/{flight['weather']}", name="by-airline"
        )
        .windowed_by(TimeWindows(timedelta(days=1), grace=GRACE))
        .aggregate(
            lambda: {"flights": 0, "minutes": 0}, _add_delay, store="days", topic_config=KEEP
        )
        .to_stream()
        .map(_daily_row, key=String())
        .to("daily-delays")
    )
    (
        departed.map_values(lambda flight: {"legs": 1, "miles": flight["miles"]})
        .group_by_key()
        .windowed_by(SessionWindows(NIGHT, grace=GRACE))
        .reduce(lambda a, b: {n: a[n] + b[n] for n in a}, store="sessions", topic_config=KEEP)
        .to_stream()
        .select_key(lambda day, _total: f"{day.key}/{day.start_ms}/{day.end_ms}", key=String())
        .to("aircraft-days")
    )
    return builder.build()


if __name__ == "__main__":
    KafkaStreams(
        topology(),
        application_id="flight-delays",
        bootstrap_servers=sys.argv[1],
        state_dir="state",
        http_listener=sys.argv[2] if sys.argv[2:] else None,  # a port for the console's --streams
    ).run()
