"""Finds a cluster's limit, from which the rate of the paced phase follows."""

import statistics

from benchmarks.harness.results import Column, Figure
from benchmarks.harness.rounds import Run, Work, in_turn, warm_up
from benchmarks.parts.keyed import ROUND_MS
from benchmarks.sustained.scenario import Scenario

LIMIT = Figure("the limit before the run", "records/s")
SHARE_OF_LIMIT = 0.7
WARM_UP_SECONDS = {"Barnabas": 24, "Kafka": 60}
SMOKE_RATE = 2_000


def probe(run: Run, name: str, stage: Scenario) -> Column:
    """Warm a side up flat out, and measure its limit."""
    side = stage.flat_out()
    patience = 0 if run.smoke else WARM_UP_SECONDS[name] * run.patience
    series = warm_up(side, Work(ROUND_MS, warm_up_seconds=patience), LIMIT, run.clock)
    in_turn({name: side}, {name: series}, 2 if run.smoke else run.rounds)
    counted, warm = ([round(it["rate"]) for it in each] for each in (series.rounds, series.warm_up))
    print(f"  {name} flat out, records/s: warm-up {warm}, rounds {counted}", flush=True)
    return Column(name, counted, warm, series.steady)


def paced_rate(run: Run, limit: Column) -> int:
    """The rate of the first phase."""
    if run.smoke:
        return SMOKE_RATE
    return max(1, round(SHARE_OF_LIMIT * statistics.median(limit.rounds)))
