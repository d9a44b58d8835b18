"""Flights in order of time, with the few fields that the use cases need."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from itertools import islice
from pathlib import Path
from typing import Any

from examples.demo import read_csv
from examples.flights.source import flights

INPUT_HELP = (
    "a CSV file with the columns of nycflights13: "
    "time_hour, minute, carrier, tailnum, origin, dest, distance, dep_delay"
)


def departures(path: Path | None, limit: int | None) -> list[dict[str, Any]]:
    """The flights of a CSV file, or else those of nycflights13."""
    found = read_csv(path, _departure) if path else map(_departure, flights())
    return sorted(islice(found, limit), key=lambda flight: flight["time"])


def milliseconds(text: str) -> int:
    """An ISO 8601 time, UTC unless it says otherwise."""
    moment = datetime.fromisoformat(text)
    return int(moment.replace(tzinfo=moment.tzinfo or UTC).timestamp() * 1000)


def _departure(row: Mapping[str, Any]) -> dict[str, Any]:
    missing = (None, "", "NA")
    return {
        "time": milliseconds(row["time_hour"]) + int(row["minute"]) * 60_000,
        "carrier": row["carrier"],
        "aircraft": None if row["tailnum"] in missing else row["tailnum"],
        "origin": row["origin"],
        "dest": row["dest"],
        "miles": int(float(row["distance"])),
        "delay": None if row["dep_delay"] in missing else int(float(row["dep_delay"])),
    }
