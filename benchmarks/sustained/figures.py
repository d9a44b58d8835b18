"""Turns the recording of a side into its figures and its timeline. No clock is read here."""

import statistics
from collections import Counter
from collections.abc import Iterable, Mapping

from benchmarks.harness.results import Column, Figure, Result, Row
from benchmarks.harness.timeline import Outage, Timeline
from benchmarks.sustained.clients import Tick, acked_rate
from benchmarks.sustained.scenario import (
    RECORD_BYTES,
    RETAINED_PARTITIONS,
    SHORTEST_CATCH_UP,
    Recording,
)

MEMORY_SAMPLES = 3
"""Growth is between the medians of this many samples, because buffers come and go."""

FIGURES = (
    Figure("paced: throughput", "records/s", "paced"),
    Figure("paced: p99", "ms", "paced p99", lower_is_better=True),
    Figure("paced: longest wait since a write was due", "ms", "from due", lower_is_better=True),
    Figure("paced: longest wait since its `send`", "ms", "from send", lower_is_better=True),
    Figure("each outage: longest wait since a write was due", "ms", "outage", lower_is_better=True),
    Figure("each outage: throughput while the node catches up", "records/s", "catch-up rate"),
    Figure("each outage: time to catch up", "s", "catch-up", lower_is_better=True),
    Figure("flat out: throughput", "records/s", "flat"),
    Figure("flat out: p99", "ms", "flat p99", lower_is_better=True),
    Figure("flat out: longest wait", "ms", "flat wait", lower_is_better=True),
    Figure("left an ISR while healthy", "replicas", "healthy", lower_is_better=True),
    Figure("left an ISR again while catching up", "replicas", "catching up", lower_is_better=True),
    Figure("each node: peak memory", "MB", "peak", lower_is_better=True),
    Figure("each node: growth of memory while flat out", "MB", "growth", lower_is_better=True),
    Figure("failed writes", "records", "errors", lower_is_better=True),
)


def p99(ticks: Iterable[Tick]) -> float | None:
    """Milliseconds, or None if nothing was acknowledged."""
    latencies: Counter[float] = Counter()
    for tick in ticks:
        latencies.update(tick.latencies)
    slower = latencies.total() // 100
    for ms in sorted(latencies, reverse=True):
        if (slower := slower - latencies[ms]) < 0:
            return float(f"{ms:.3g}")
    return None


def _ticks(run: Recording, began: float, ended: float = float("inf")) -> list[Tick]:
    return [tick for tick in run.ticks if began <= tick.began - run.origin < ended]


def _rate(run: Recording, began: float, ended: float) -> float:
    return acked_rate(run.ticks, run.origin + began, run.origin + ended)


def timeline(name: str, run: Recording) -> Timeline:
    """The run second by second."""
    seconds = range(int(run.ended))
    return Timeline(
        name,
        round(run.flat_out, 3),
        [round(_rate(run, at, at + 1)) for at in seconds],
        [p99(_ticks(run, at, at + 1)) for at in seconds],
        [list(node) for node in zip(*(each.memory_mb for each in run.samples), strict=True)],
        run.outages,
        run.isr_changes,
    )


def _catch_up_rate(run: Recording, outage: Outage) -> float:
    ended = min(outage.load_paused or outage.in_sync, outage.in_sync)
    return _rate(run, outage.returned, max(ended, outage.returned + SHORTEST_CATCH_UP))


def _longest(ticks: list[Tick]) -> float:
    return max((tick.from_due_ms for tick in ticks), default=0)


def _growth(memory: list[int]) -> float:
    return statistics.median(memory[-MEMORY_SAMPLES:]) - statistics.median(memory[:MEMORY_SAMPLES])


def values(run: Recording, line: Timeline) -> dict[str, list[float]]:
    """By `Figure.key`: one value, or one for each outage or node."""
    paced, flat = _ticks(run, 0, run.flat_out), _ticks(run, run.flat_out)
    starts = [each.began for each in run.outages]
    slots = zip(starts, [*starts[1:], run.flat_out], strict=True)
    return {
        "paced": [_rate(run, 0, run.flat_out)],
        "paced p99": [p99(paced) or _longest(paced)],
        "from due": [_longest(paced)],
        "from send": [max(tick.from_send_ms for tick in paced)],
        "outage": [_longest(_ticks(run, *slot)) for slot in slots],
        "catch-up rate": [_catch_up_rate(run, each) for each in run.outages],
        "catch-up": [each.in_sync - each.returned for each in run.outages],
        "flat": [_rate(run, run.flat_out, run.ended)],
        "flat p99": [p99(flat) or _longest(flat)],
        "flat wait": [_longest(flat)],
        "healthy": [len(line.departures("healthy"))],
        "catching up": [len(line.departures("catching up"))],
        "peak": [max(node) for node in line.memory_mb],
        "growth": [_growth(node[int(run.flat_out) :]) for node in line.memory_mb],
        "errors": [sum(run.totals.errors.values())],
    }


def _deleted_records(run: Recording) -> int:
    return sum(run.after.starts[:RETAINED_PARTITIONS]) - sum(
        run.before.starts[:RETAINED_PARTITIONS]
    )


def _uncompacted_bytes(run: Recording) -> int:
    """The least that the compacted topic would hold without compaction during the run."""
    written = sum(run.after.ends[RETAINED_PARTITIONS:]) - sum(run.before.ends[RETAINED_PARTITIONS:])
    return run.before.compacted_bytes + written * RECORD_BYTES


def faults(run: Recording) -> list[str]:
    """Why the figures of this run would not count."""
    totals, ends = run.totals, run.after.ends
    surplus = [end - acked for end, acked in zip(ends, totals.acked, strict=True)]
    # Retention may overtake the consumer. That explains as many records as it skipped offsets.
    skipped = max(0, sum(ends[:RETAINED_PARTITIONS]) - totals.read)
    lost = max(-sum(each for each in surplus if each < 0), totals.unread - skipped)
    # A write that failed may have been stored all the same.
    doubled = max(totals.read_twice, sum(surplus) - sum(totals.errors.values()))
    checks = {
        f"{lost:,} acknowledged records are missing": lost > 0,
        f"{doubled:,} records are doubled": doubled > 0,
        "retention deleted nothing": _deleted_records(run) <= 0,
        "compaction removed nothing": run.after.compacted_bytes >= _uncompacted_bytes(run),
    }
    return [fault for fault, found in checks.items() if found]


def evidence(run: Recording, line: Timeline) -> str:
    """What shows that the work was done, and what went differently from the plan."""
    totals = run.totals
    sentences = [
        f"**{line.name}** acknowledged {sum(totals.acked):,} records with its warm-up, and its "
        f"end offsets add up to {sum(run.after.ends):,}. The consumer missed {totals.unread:,}.",
        f"Retention moved the start offsets by {_deleted_records(run):,}, and compaction left "
        f"{run.after.compacted_bytes / 1e6:,.0f} of {_uncompacted_bytes(run) / 1e6:,.0f} MB.",
        f"The nodes had up to {max(each.disk_mb for each in run.samples) / 1000:.1f} GB on disk.",
        f"The ISRs changed {len(run.isr_changes)} times; {len(line.departures('down'))} of these "
        "were replicas that left because their node was stopped or killed.",
        *(f"{count:,} writes failed with `{name}`." for name, count in totals.errors.items()),
        *(
            f"Node {each.node} had not caught up after {each.load_paused - each.returned:.0f} s, "
            "so the load was paused for it."
            for each in run.outages
            if each.load_paused
        ),
    ]
    return " ".join(sentences)


def add(result: Result, runs: Mapping[str, Recording]) -> None:
    """Put the sides' rows, notes, faults and timelines into `result`. The last side is the peer."""
    rows = [Row(figure, []) for figure in FIGURES]
    for name, run in runs.items():
        line = timeline(name, run)
        found = values(run, line)
        for row in rows:
            rounded = [float(f"{each:.4g}") for each in found[row.figure.key]]
            row.columns.append(Column(name, rounded, [], steady=True))
        line.evidence = evidence(run, line)
        result.timelines.append(line)
        result.failed += (f"{name}: {fault}" for fault in faults(run))
    result.rows += rows if runs else []
