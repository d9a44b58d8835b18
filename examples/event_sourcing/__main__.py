"""Turns order lines into events, races writers, kills the projection, and checks all state."""

import asyncio
from collections import Counter, defaultdict
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from barnabas.events import Conflict
from barnabas.sql import query
from examples.demo import Demo, Failure, parser, run, running, step
from examples.event_sourcing.app import Refused, open_accounts
from examples.flights.departures import departures
from examples.inputs import Row, read_csv

COLUMNS = ("CustomerID", "StockCode", "Quantity", "UnitPrice", "InvoiceDate")
INPUT_HELP = f"a CSV file with the columns {', '.join(COLUMNS)}"
RIVAL_EVERY = 50
WRITERS = 200
FLIGHTS = 50_000
Line = tuple[str, dict[str, Any]]


def order_lines(path: Path | None, limit: int | None) -> list[Line]:
    """Account and line, by time. Without a file, aircraft buy miles; a cancellation is a refund."""
    if path:
        lines = read_csv(path, COLUMNS, _retail_line)[:limit]
    else:
        lines = [
            (f["aircraft"], {"item": f["dest"], "time": f["time"], "cents": f["miles"] * sign})
            for f in departures(None, limit)
            for sign in [-1 if f["delay"] is None else 1]
        ]
    lines = [line for line in lines if line[0]]
    if not lines:
        raise Failure("no line of the input names a customer")
    return sorted(lines, key=lambda line: line[1]["time"])


def _retail_line(row: Row) -> Line:
    if not row.has("CustomerID"):
        return "", {}
    cents = round(row.whole("Quantity") * row.number("UnitPrice") * 100)
    line = {"item": row.text("StockCode"), "cents": cents, "time": row.time("InvoiceDate")}
    return row.code("CustomerID"), line


async def write(address: str, lines: list[Line], outcomes: Counter[str]) -> None:
    """Send each line as a command, and count the answers. A rival races with every 50th."""
    queues = defaultdict(list)
    for number, (name, line) in enumerate(lines):
        queues[name].append((line, 2 if number % RIVAL_EVERY == 0 else 1))
    waiting = iter(queues.items())

    async def send(name: str, line: dict[str, Any], version: int) -> int:
        try:
            version = await accounts.handle(name, line, expected=version)
            outcomes["stored"] += 1
        except Conflict as conflict:
            version = conflict.actual
            outcomes["conflict"] += 1
        except Refused:
            outcomes["refused"] += 1
        return version

    async def writer() -> None:
        for name, queue in waiting:
            version = (await accounts.load(name))["version"]
            for line, writers in queue:
                race = (send(name, line, version) for _ in range(writers))
                version = max(await asyncio.gather(*race))

    async with open_accounts(address) as accounts:
        await asyncio.gather(*(writer() for _ in range(WRITERS)))


def answers(lines: list[Line], cut: int) -> Counter[str]:
    """The answers that the writers must get, if the lines are sent in two parts."""
    cents: Counter[str] = Counter()
    expected: Counter[str] = Counter()
    for number, (name, line) in (*enumerate(lines[:cut]), *enumerate(lines[cut:])):
        is_valid = cents[name] + line["cents"] >= 0
        cents[name] += line["cents"] * is_valid
        expected["stored" if is_valid else "refused"] += 1
        if number % RIVAL_EVERY == 0:
            expected["conflict" if is_valid else "refused"] += 1
    return expected


def balances(lines: list[Line]) -> dict[str, Any]:
    """What the accounts must come to, by a plain loop."""
    cents: Counter[str] = Counter()
    versions: Counter[str] = Counter()
    for account, line in lines:
        if cents[account] + line["cents"] >= 0:
            cents[account] += line["cents"]
            versions[account] += 1
    return {name: {"version": versions[name], "cents": cents[name]} for name in versions}


async def load_all(address: str, names: list[str]) -> dict[str, Any]:
    """Every account, from its newest snapshot and the events after it."""
    async with open_accounts(address) as accounts:
        return dict(zip(names, await asyncio.gather(*map(accounts.load, names)), strict=True))


def read_model(demo: Demo, until: int) -> dict[str, Any]:
    """The accounts at a time, in SQL."""
    sql = (
        "select account, count(*) as version, sum(cents)::bigint as cents "
        f"from events where time <= {until:d} group by 1"
    )
    rows = query(sql, bootstrap_servers=demo.address).to_pylist()
    return {row.pop("account"): row for row in rows}


def main() -> None:
    """Run the demo."""
    options = parser(__doc__, INPUT_HELP).parse_args()
    step("Reading the order lines")
    lines = order_lines(options.input, options.limit or (None if options.input else FLIGHTS))
    cut, outcomes = len(lines) // 2, Counter[str]()
    with running(stay=options.stay) as demo:
        step(f"Handling {len(lines):,} commands, while a rival repeats every {RIVAL_EVERY}th")
        asyncio.run(write(demo.address, lines[:cut], outcomes))
        demo.create("balances", configs={"cleanup.policy": "compact"})
        (projection,) = demo.start_streams("examples.event_sourcing.projection")
        projected = demo.reader("balances")
        demo.wait(
            "the projection", lambda: len(projected.poll().latest), len(balances(lines[:cut]))
        )
        projection.crash()
        asyncio.run(write(demo.address, lines[cut:], outcomes))
        print("    " + ", ".join(f"{name}: {count:,}" for name, count in outcomes.items()))
        demo.expect("counts of answers", lambda: outcomes, answers(lines, cut))

        step("Reading the state")
        final = balances(lines)
        loaded = asyncio.run(load_all(demo.address, list(final)))
        demo.expect("accounts loaded by key", lambda: loaded, final)
        demo.expect("accounts in the projection", lambda: projected.poll().latest, final)
        demo.expect("accounts in SQL", lambda: read_model(demo, lines[-1][1]["time"]), final)
        then = lines[len(lines) // 2][1]["time"]
        past = balances([line for line in lines if line[1]["time"] <= then])
        demo.expect("accounts as of half-time", lambda: read_model(demo, then), past)
        if final:
            busiest = max(final, key=lambda name: final[name]["version"])
            address = f"{demo.console}/#/topics/events/history?{urlencode({'key': busiest})}"
            print(f"\nThe longest history: {address}")
        demo.show(
            "The largest accounts",
            "select account, count(*) as events, sum(cents) as cents from events "
            "group by 1 order by 3 desc limit 5",
        )


if __name__ == "__main__":
    run(main)
