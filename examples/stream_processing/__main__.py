"""Joins flights with airlines and weather on two instances, exactly once, and kills one."""

from collections import defaultdict
from datetime import UTC, datetime
from typing import Any

from examples.demo import parser, run, running, step
from examples.flights.departures import INPUT_HELP, departures
from examples.flights.source import table
from examples.inputs import milliseconds
from examples.stream_processing.app import HOUR_MS, NIGHT


def daily_delays(flights: list[Any], airlines: dict[str, str], weather: dict[str, str]) -> Any:
    """What the application must find, by a plain loop."""
    days: dict[str, Any] = {}
    for flight in flights:
        airline = airlines.get(flight["carrier"], flight["carrier"])
        sky = weather.get(f"{flight['origin']}@{flight['time'] // HOUR_MS}", "unknown")
        day = f"{datetime.fromtimestamp(flight['time'] / 1000, UTC):%Y-%m-%d}"
        empty = {"airline": airline, "weather": sky, "day": day, "flights": 0, "minutes": 0}
        row = days.setdefault(f"{airline}/{sky}/{day}", empty)
        row["flights"] += 1
        row["minutes"] += flight["delay"]
    return days


def aircraft_days(flights: list[Any]) -> dict[str, Any]:
    """Each aircraft's runs of flights without a night between them."""
    runs: dict[str, list[list[Any]]] = defaultdict(list)
    for flight in flights:
        if flight["aircraft"]:
            own = runs[flight["aircraft"]]
            if not own or flight["time"] - own[-1][-1]["time"] > NIGHT.total_seconds() * 1000:
                own.append([])
            own[-1].append(flight)
    return {
        f"{aircraft}/{legs[0]['time']}/{legs[-1]['time']}": {
            "legs": len(legs),
            "miles": sum(leg["miles"] for leg in legs),
        }
        for aircraft, own in runs.items()
        for legs in own
    }


def main() -> None:
    """Run the demo."""
    options = parser(__doc__, INPUT_HELP).parse_args()
    step("Reading the flights")
    flights = departures(options.input, options.limit)
    departed = [flight for flight in flights if flight["delay"] is not None]
    airlines = {row["carrier"]: row["name"] for row in table("airlines")}
    weather = {
        f"{row['origin']}@{milliseconds(row['time_hour']) // HOUR_MS}": (
            "wet" if float(row["precip"]) > 0 else "dry"
        )
        for row in table("weather")
    }
    with running(stay=options.stay, instances=2) as demo:
        demo.create("flights", "daily-delays", "aircraft-days")
        demo.create("airlines", "weather", configs={"cleanup.policy": "compact"})
        demo.send("airlines", list(airlines.items()))
        demo.send("weather", list(weather.items()))
        instances = demo.start_streams("examples.stream_processing.app")
        days, sessions = demo.reader("daily-delays"), demo.reader("aircraft-days")

        step(f"Processing {len(flights):,} flights on two instances")
        records = [(flight["aircraft"], flight) for flight in flights]
        cut = len(records) * 3 // 4
        demo.send("flights", records[:cut])
        half = sum(flight["delay"] is not None for flight in flights[: len(flights) // 2])
        demo.wait("flights", lambda: sum(d["flights"] for d in days.poll().latest.values()), half)
        instances[0].crash()
        demo.send("flights", records[cut:])
        expected = daily_delays(departed, airlines, weather)
        demo.expect("daily delays", lambda: days.poll().latest, expected)
        demo.expect("aircraft days", lambda: sessions.poll().latest, aircraft_days(departed))
        demo.show(
            "Mean delay by weather",
            "select weather, round(sum(minutes) / sum(flights), 1) as minutes from ("
            'from "daily-delays" qualify row_number() over (partition by _key order by _offset desc) = 1'
            ") group by 1 order by 1",
        )


if __name__ == "__main__":
    run(main)
