"""Puts three nodes under load through restarts and a kill. The figures are printed, not published."""

import argparse
import signal
import sys
import tempfile
from pathlib import Path

from benchmarks.harness import pages, plot, results
from benchmarks.harness.rounds import Run
from benchmarks.sustained import figures
from benchmarks.sustained.limit import paced_rate, probe
from benchmarks.sustained.scenario import SHORT, Plan, scenario
from tests.support.paths import REPOSITORY

OUTPUT = REPOSITORY / "build" / "sustained"


def main() -> bool:
    """Whether the run passed its checks."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.sustained", description=__doc__)
    parser.add_argument("side", choices=["barnabas", "kafka"])
    parser.add_argument("--rate", type=int, help="records/s; default: 70 %% of this side's limit")
    parser.add_argument("--short", action="store_true", help="short outages and no warm-up")
    options = parser.parse_args()
    if options.rate is not None and options.rate < 1:
        parser.error("--rate must be at least 1")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    name, result = options.side.title(), results.Result(results.conditions(), finished=True)
    with tempfile.TemporaryDirectory(prefix="barnabas-") as folder:
        run = Run(Path(folder), result, lambda _: None, smoke=options.short)
        with scenario(options.side, run.folder, SHORT if options.short else Plan()) as stage:
            limit = probe(run, name, stage)
            rate = options.rate or paced_rate(run, limit)
            result.notes.append(f"The paced rate was {rate:,} records/s.")
            figures.add(result, {name: stage.record(rate)})
    results.save(OUTPUT, options.side, result)
    drawing = OUTPUT / f"{options.side}.svg"
    drawing.write_text(plot.timeline_plot(result.timelines), "utf-8")
    print(*pages.findings(result), sep="\n\n")
    print(f"The plot is {drawing}, and the data is beside it.")
    return not result.failed


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
