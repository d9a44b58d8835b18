"""Warms all sides up, then measures them in turn. A part only says what one round of a side is."""

import time
import traceback
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from benchmarks.harness import summary
from benchmarks.harness.results import Column, Figure, Result, Row

ROUNDS = 5
ROUND_SECONDS = 2.0
QUIET_COMPILER = 0.15
"""A JVM is still warming up while its compiler threads take more than this share of a core."""
SMOKE_DIVISOR = 200

Values = Mapping[str, float]
"""What a round found, by `Figure.key`. Under "seconds" it has the length of its timed section."""


class Side(NamedTuple):
    """One contender, which stays up between its rounds."""

    round: Callable[[int], Values]
    """Does this much work."""
    compiler_seconds: Callable[[], float] = lambda: 0.0
    """The CPU time that its just-in-time compilers have taken so far."""


class Work(NamedTuple):
    """The size of a round, and the patience for a warm-up."""

    count: int
    most: int | None = None
    """If set, the warm-up adjusts each side's count, up to this, to `ROUND_SECONDS`."""
    warm_up_seconds: float = 40.0
    """The longest warm-up of a side. 0 is for work that is cold by nature, such as a start."""
    warm_up_count: int | None = None
    """The size of the warm-up's rounds, if the counted ones are too long for that."""


@dataclass
class Series:
    """The rounds of one side."""

    count: int
    warm_up: list[Values] = field(default_factory=list)
    rounds: list[Values] = field(default_factory=list)
    steady: bool = True


def warm_up(side: Side, work: Work, figure: Figure, clock: Callable[[], float]) -> Series:
    """Run rounds until `figure` stops improving and no compiler is busy, or the time is up."""
    series = Series(work.count, steady=not work.warm_up_seconds)
    deadline = clock() + work.warm_up_seconds
    while not series.steady and (began := clock()) < deadline:
        compiled = side.compiler_seconds()
        values = side.round(work.warm_up_count or series.count)
        compiling = side.compiler_seconds() - compiled > QUIET_COMPILER * (clock() - began)
        series.warm_up.append(values)
        if work.most:
            seconds = values["seconds"]
            series.count = summary.next_count(series.count, seconds, ROUND_SECONDS, work.most)
        series.steady = not compiling and summary.is_steady(
            [each[figure.key] for each in series.warm_up], lower_is_better=figure.lower_is_better
        )
    return series


def in_turn(sides: Mapping[str, Side], series: Mapping[str, Series], rounds: int) -> None:
    """Add the counted rounds. The order is reversed each time, so that no side always goes first."""
    order = list(sides)
    for _ in range(rounds):
        for name in order:
            series[name].rounds.append(sides[name].round(series[name].count))
        order.reverse()


@dataclass
class Run:
    """What a part gets: a scratch folder, and `compare`."""

    folder: Path
    result: Result
    save: Callable[[Result], None]
    rounds: int = ROUNDS
    patience: float = 1.0
    """A factor on the longest warm-ups."""
    smoke: bool = False
    """Two tiny rounds without a warm-up, which only show that the part works."""
    clock: Callable[[], float] = time.monotonic

    def size(self, count: int) -> int:
        """An amount of work or data, which a smoke run shrinks."""
        return max(1, count // SMOKE_DIVISOR) if self.smoke else count

    def compare(
        self,
        figures: Sequence[Figure],
        sides: Mapping[str, Side],
        work: Work,
        columns: Mapping[Figure, Mapping[str, str]] | None = None,
    ) -> None:
        """Measure, and store a row for each figure. A failure is recorded, and the part goes on.

        The last side is the peer, and the first figure decides when a side is warm. Each side is a
        column of each row, unless `columns` maps a figure's column names to the sides that it shows.
        """
        began = self.clock()
        patience = 0 if self.smoke else work.warm_up_seconds * self.patience
        work = Work(self.size(work.count), work.most, patience, work.warm_up_count)
        try:
            series = {
                name: warm_up(side, work, figures[0], self.clock) for name, side in sides.items()
            }
            in_turn(sides, series, 2 if self.smoke else self.rounds)
        except Exception:
            traceback.print_exc()
            self.result.failed += [figure.title for figure in figures]
            return
        for figure in figures:
            shown = (columns or {}).get(figure) or {name: name for name in sides}
            row = Row(figure, [_column(name, series[of], figure) for name, of in shown.items()])
            self.result.rows.append(row)
            print(f"  {self.clock() - began:3.0f} s  {_progress(row)}", flush=True)
        self.save(self.result)


def _column(name: str, series: Series, figure: Figure) -> Column:
    def values(rounds: list[Values]) -> list[float]:
        return [float(f"{each[figure.key]:.4g}") for each in rounds]

    return Column(name, values(series.rounds), values(series.warm_up), series.steady)


def _progress(row: Row) -> str:
    cells = (
        f"{each.name} {summary.spread(each.rounds).median:,.7g}{'' if each.steady else ' (not steady)'}"
        for each in row.columns
    )
    return f"{row.figure.title}, {row.figure.unit}: {'; '.join(cells)}"
