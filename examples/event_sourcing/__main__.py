"""Turns order lines into events, kills the command handler, and rebuilds all state."""

from __future__ import annotations

from collections import Counter, defaultdict
from pathlib import Path
from typing import Any

from barnabas.sql import query
from examples.demo import Demo, Failure, parser, run, running, step
from examples.event_sourcing.app import NEW, decide, fold
from examples.flights.departures import departures
from examples.inputs import Row, read_csv

COLUMNS = ("CustomerID", "StockCode", "Quantity", "UnitPrice", "InvoiceDate")
INPUT_HELP = f"a CSV file with the columns {', '.join(COLUMNS)}"
RIVAL_EVERY = 50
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


def commands(lines: list[Line]) -> tuple[list[Line], int]:
    """What a writer sends, and how often a rival repeats a command with the same version."""
    seen: dict[str, Any] = defaultdict(lambda: NEW)
    sent, rivals = [], 0
    for number, (account, line) in enumerate(lines):
        command = line | {"expected_version": seen[account]["version"]}
        sent.append((account, command))
        if "refused" not in (event := decide(seen[account], command)):
            seen[account] = fold([event], seen[account])
            if number % RIVAL_EVERY == 0:
                sent.append((account, command))
                rivals += 1
    return sent, rivals


def balances(lines: list[Line]) -> dict[str, Any]:
    """What the accounts must come to, by a plain loop."""
    cents: Counter[str] = Counter()
    versions: Counter[str] = Counter()
    for account, line in lines:
        if cents[account] + line["cents"] >= 0:
            cents[account] += line["cents"]
            versions[account] += 1
    return {name: {"version": versions[name], "cents": cents[name]} for name in versions}


def rebuild(events: list[Any], snapshots: dict[str, Any]) -> dict[str, Any]:
    """Every account, from its snapshot if it has one."""
    accounts = dict(snapshots)
    for event in events:
        accounts[event["account"]] = fold([event], accounts.get(event["account"], NEW))
    return accounts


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
    lines = order_lines(options.input, options.limit)
    sent, rivals = commands(lines)
    with running(stay=options.stay) as demo:
        demo.create("commands", "events", "refusals")
        demo.create("snapshots", configs={"cleanup.policy": "compact"})
        (handler,) = demo.start_streams("examples.event_sourcing.app")
        events, refusals = demo.reader("events"), demo.reader("refusals")

        def handled() -> int:
            return len(events.poll().records) + len(refusals.poll().records)

        step(f"Handling {len(sent):,} commands, {rivals:,} of them from a rival writer")
        cut = len(sent) * 3 // 4
        demo.send("commands", sent[:cut])
        demo.wait("commands", handled, len(sent) // 2)
        handler.crash()
        demo.send("commands", sent[cut:])
        demo.wait("commands", handled, len(sent))

        step("Rebuilding the state")
        final, snapshots = balances(lines), demo.reader("snapshots")
        demo.expect("accounts rebuilt from events", lambda: rebuild(events.records, {}), final)
        demo.expect(
            "accounts loaded from snapshots",
            lambda: rebuild(events.records, snapshots.poll().latest),
            final,
        )
        demo.expect("accounts in SQL", lambda: read_model(demo, lines[-1][1]["time"]), final)
        then = lines[len(lines) // 2][1]["time"]
        past = balances([line for line in lines if line[1]["time"] <= then])
        demo.expect("accounts as of half-time", lambda: read_model(demo, then), past)
        overdrawn = len(lines) - sum(account["version"] for account in final.values())
        reasons = {
            "another writer came first": rivals,
            "the refund exceeds all purchases": overdrawn,
        }
        demo.expect(
            "counts of refusals",
            lambda: Counter(refusal["refused"] for refusal in refusals.poll().records),
            +Counter(reasons),
        )
        demo.show(
            "The largest accounts",
            "select account, count(*) as events, sum(cents) as cents from events "
            "group by 1 order by 3 desc limit 5",
        )


if __name__ == "__main__":
    run(main)
