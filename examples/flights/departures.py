"""Flights in order of time, with the few fields that the use cases need."""

from itertools import islice
from pathlib import Path
from typing import Any

from examples.flights.source import flights
from examples.inputs import Row, milliseconds, read_csv

COLUMNS = ("time_hour", "minute", "carrier", "tailnum", "origin", "dest", "distance", "dep_delay")
INPUT_HELP = f"a CSV file with the columns of nycflights13: {', '.join(COLUMNS)}"


def departures(path: Path | None, limit: int | None) -> list[dict[str, Any]]:
    """The flights of a CSV file, or else those of nycflights13."""
    found = read_csv(path, COLUMNS, _from_file) if path else map(_from_package, flights())
    return sorted(islice(found, limit), key=lambda flight: flight["time"])


def _from_file(row: Row) -> dict[str, Any]:
    return {
        "time": row.time("time_hour") + row.whole("minute") * 60_000,
        "carrier": row.code("carrier"),
        "aircraft": row.code("tailnum") if row.has("tailnum") else None,
        "origin": row.code("origin"),
        "dest": row.code("dest"),
        "miles": row.whole("distance"),
        "delay": row.whole("dep_delay") if row.has("dep_delay") else None,
    }


def _from_package(flight: Any) -> dict[str, Any]:
    return {
        "time": milliseconds(flight["time_hour"]) + flight["minute"] * 60_000,
        "carrier": flight["carrier"],
        "aircraft": flight["tailnum"],
        "origin": flight["origin"],
        "dest": flight["dest"],
        "miles": flight["distance"],
        "delay": flight["dep_delay"],
    }
