"""Replays flights as a live stream into a dashboard, measures the delay, and kills the application."""

import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import quantiles
from threading import Event
from typing import Any

from examples.analytics.app import WINDOW
from examples.demo import Demo, free_port, parser, positive, run, running, step
from examples.flights.departures import INPUT_HELP, departures

LATEST = "from figures qualify row_number() over (partition by _key order by _offset desc) = 1"
TOP_TEN = (
    f"select dest, sum(flights) as flights from ({LATEST}) group by 1 order by 2 desc limit 10"
)
OVER_TIME = (
    "select to_timestamp(start / 1000) as time, round(sum(minutes) / sum(flights), 1) as delay "
    f"from ({LATEST}) group by 1 order by 1"
)
TOTAL = f"select coalesce(sum(flights), 0)::bigint from ({LATEST})"
TICKS_PER_SECOND = 50


def replay(demo: Demo, flights: list[Any], rate: int, stop: Event) -> None:
    """Send the flights at a steady rate, each with the time at which it is sent."""
    size, began = max(1, rate // TICKS_PER_SECOND), time.monotonic()
    for at in range(0, len(flights), size):
        if stop.wait(began + at / rate - time.monotonic()):
            return
        batch, now = flights[at : at + size], time.time_ns() // 1_000_000
        for flight in batch:
            flight["time"] = now
        demo.send("departures", [(flight["dest"], flight) for flight in batch])


def figures(flights: list[Any]) -> dict[str, Any]:
    """What the application must find, by a plain loop."""
    rows: dict[str, Any] = {}
    for flight in flights:
        dest, start = flight["dest"], flight["time"] - flight["time"] % (WINDOW.seconds * 1000)
        empty = {"dest": dest, "start": start, "flights": 0, "minutes": 0}
        row = rows.setdefault(f"{dest}@{start}", empty)
        row["flights"] += 1
        row["minutes"] += flight["delay"] or 0
    return rows


def report(what: str, flights: list[Any], delays: list[float]) -> None:
    """Print the median, the 99th percentile, and the rate that the replay really reached."""
    if len(delays) > 1:
        cuts = quantiles(delays, n=100, method="inclusive")
        seconds = max((flights[-1]["time"] - flights[0]["time"]) / 1000, 1 / TICKS_PER_SECOND)
        print(
            f"    event to console, {what}: p50 {cuts[49]:,.0f} ms, p99 {cuts[98]:,.0f} ms "
            f"at {len(flights) / seconds:,.0f} events a second"
        )


def serve_page(demo: Demo) -> str:
    """Serve live.html and a gateway that it may read, and return the page's address."""
    port = free_port()
    demo.start(
        "page", "http.server", port, "-b", "127.0.0.1", "-d", Path(__file__).resolve().parent
    )
    origin = f"http://127.0.0.1:{port}"
    return f"{origin}/live.html?gateway={demo.start_gateway('--allow-origin', origin)}"


def main() -> None:
    """Run the demo."""
    options = parser(__doc__, INPUT_HELP)
    options.add_argument("--rate", type=positive, default=10_000, help="events a second (10000)")
    given = options.parse_args()
    step("Reading the flights")
    flights = departures(given.input, given.limit)
    with running(stay=given.stay) as demo, ThreadPoolExecutor() as threads:
        demo.create("departures")
        demo.create("figures", configs={"cleanup.policy": "compact"})
        (application,) = demo.start_streams("examples.analytics.app")
        stop, delays = Event(), [0.0]
        replay(demo, flights[:1], given.rate, stop)
        results = demo.reader("figures")
        demo.wait("the first figure", lambda: len(results.poll().records))
        dashboard = demo.link(("Top ten", TOP_TEN, "bar"), ("Mean delay", OVER_TIME, "line"))
        print(f"\nThe dashboard: {dashboard}", flush=True)
        print(f"A page that the gateway pushes to: {serve_page(demo)}", flush=True)

        def visible() -> int:
            ((total,),) = demo.ask_console(TOTAL)
            now = time.time() * 1000
            delays.extend(now - flight["time"] for flight in flights[len(delays) : total])
            return int(total)

        step(f"Replaying {len(flights):,} flights at {given.rate:,} a second")
        visible()
        sending = threads.submit(replay, demo, flights[1:], given.rate, stop)
        try:
            demo.wait("flights in the console", visible, len(flights) // 2)
            calm = len(delays)
            application.crash()
            demo.wait("flights in the console", visible, len(flights))
        finally:
            stop.set()
            sending.result()
        report("before the kill", flights[1:calm], delays[1:calm])
        report("after it", flights[calm:], delays[calm:])
        demo.expect("windowed figures", lambda: results.poll().latest, figures(flights))
        demo.show("Top ten", TOP_TEN, "bar")


if __name__ == "__main__":
    run(main)
