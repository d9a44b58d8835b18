"""Makes RESULTS.md and the README's table from stored results. No figure is written by hand."""

from __future__ import annotations

import itertools
import math
import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from benchmarks.harness import summary
from benchmarks.harness.results import Column, Conditions, Result, Row

BEGIN, END = "<!-- figures: written by `make bench` -->", "<!-- end of figures -->"
NOT_STEADY = (
    "† The warm-up reached its time limit before this side was steady, so it may get better."
)
INTRODUCTION = """## How to read this page

`make bench` writes this page from the files in `results/`. A cell has the median of the rounds, and their range in
brackets. A ratio compares a side with the last one in its table. "2× better" is twice the rate, or half the time, CPU or memory.
It is *inconclusive* unless one side is ahead in every round, and by more than 5 % in the median.
[README.md](README.md) describes the method.
"""


class Part(NamedTuple):
    """Comparisons that share their servers, and are run and stored together."""

    name: str
    title: str
    function: str
    """`module:name` below `benchmarks.parts`."""
    limit_minutes: float
    terms: str
    """What is done, and what differs between the sides."""


class Headline(NamedTuple):
    """A row that is repeated in the README's table, or at the top of the results."""

    label: str
    part: str
    title: str
    side: str = ""
    """The name of our column, if it is not the first."""


class _Shown(NamedTuple):
    """A headline with its results."""

    label: str
    part: Part
    row: Row
    ours: Column

    @property
    def peer(self) -> Column:
        return self.row.columns[-1]

    @property
    def peer_name(self) -> str:
        return self.peer.name.partition(",")[0]

    @property
    def advantage(self) -> float:
        """How many times better than the peer we are, or 1 if that is inconclusive."""
        found = _advantage(self.row, self.ours)
        return 1 if not found or found.inconclusive else found.value

    @property
    def verdict(self) -> str:
        if self.advantage == 1:
            return "no clear lead"
        factor = max(self.advantage, 1 / self.advantage)
        return f"{factor:.{int(factor < 10)}f}× {'better' if self.advantage > 1 else 'worse'}"


def number(value: float) -> str:
    """Three significant digits, without an exponent."""
    if not value or not math.isfinite(value):
        return f"{value:g}"
    rounded = float(f"{value:.3g}")
    return f"{rounded:,.{max(0, 2 - math.floor(math.log10(abs(rounded))))}f}"


def _median(column: Column) -> str:
    return number(summary.spread(column.rounds).median) + ("" if column.steady else " †")


def _cell(column: Column) -> str:
    _, low, high = summary.spread(column.rounds)
    if len(column.rounds) == 1:
        return _median(column)
    return f"{_median(column)} ({number(low)}{' to ' if low < 0 else '–'}{number(high)})"


def _advantage(row: Row, column: Column) -> summary.Ratio | None:
    """How many times better than the peer a side is. Below 1 it is worse."""
    sides = [column.rounds, row.columns[-1].rounds]
    if not row.figure.has_ratio or min(summary.spread(each).median for each in sides) <= 0:
        return None
    return summary.ratio(*(reversed(sides) if row.figure.lower_is_better else sides))


def _ratio(row: Row, column: Column) -> str:
    if not (found := _advantage(row, column)):
        return "–"
    if (factor := number(max(found.value, 1 / found.value))) == number(1):
        return "level"
    doubt = ", one run" if len(column.rounds) == 1 else ", inconclusive" * found.inconclusive
    return f"{factor}× {'better' if found.value > 1 else 'worse'}{doubt}"


def _table(head: Sequence[str], lines: Sequence[Sequence[str]]) -> str:
    rule = "|---|" + "--:|" * (len(head) - 1)
    first, *others = (f"| {' | '.join(cells)} |" for cells in (head, *lines))
    return "\n".join([first, rule, *others])


def _tables(rows: Sequence[Row]) -> list[str]:
    """One table for each run of rows with the same sides."""
    tables = []
    for names, group in itertools.groupby(rows, lambda row: [each.name for each in row.columns]):
        ratios = ["ratio"] if len(names) == 2 else [f"ratio: {name}" for name in names[:-1]]
        lines = [
            [
                f"{row.figure.title}, {row.figure.unit}",
                *map(_cell, row.columns),
                *(_ratio(row, column) for column in row.columns[: len(ratios)]),
            ]
            for row in group
        ]
        tables.append(_table(["measure", *names, *ratios], lines))
    return tables


def _build(at: Conditions) -> str:
    return f"Barnabas {at.version.partition(' ')[0]} with {at.kernels} kernels"


def _setting(at: Conditions) -> str:
    return f"{_build(at)}, on {at.machine}"


def _settings_block(settings: Sequence[str]) -> str:
    """Names each setting once. If there are several, the sections refer to them by number."""
    if len(settings) == 1:
        return f"The figures are of {settings[0]}."
    lines = "\n".join(f"{at}. {setting}." for at, setting in enumerate(settings, 1))
    return f"Each part ran all its sides in one of these set-ups, and says in which:\n\n{lines}"


def findings(result: Result, terms: str = "") -> list[str]:
    """The paragraphs and tables that say what a run found."""
    blocks = [" ".join([terms, *result.notes]).strip(), *_tables(result.rows)]
    blocks += (line.evidence for line in result.timelines)
    if result.failed:
        blocks.append(f"These failed: {'; '.join(result.failed)}.")
    if not result.finished:
        blocks.append("The run ended early, so rows are missing.")
    return blocks


def _section(part: Part, result: Result, settings: Sequence[str]) -> list[str]:
    at = result.conditions
    rounds = len(result.rows[0].columns[0].rounds)
    footer = f"`make bench ARGS={part.name}`: {f'{rounds} rounds' if rounds > 1 else 'one run'}"
    if at.peer:
        footer += f" beside {at.peer}"
    if len(settings) > 1:
        footer += f", in set-up {settings.index(_setting(at)) + 1}"
    return [f"## {part.title}", *findings(result, part.terms), f"{footer}."]


def _anchor(part: Part) -> str:
    return "#" + re.sub(r"[^\w -]", "", part.title.lower()).replace(" ", "-")


def results_page(
    parts: Sequence[Part], results: Mapping[str, Result], opening: Sequence[Headline] = ()
) -> str:
    """RESULTS.md. A part without results is only named."""
    blocks = ["# Results", *_wins_and_losses(opening, parts, results), INTRODUCTION.rstrip()]
    measured = [part for part in parts if part.name in results and results[part.name].rows]
    if runs := [results[part.name].conditions for part in measured]:
        settings = list(dict.fromkeys(map(_setting, runs)))
        blocks.append(_settings_block(settings))
        blocks.append(
            "Before each part the cores were at most "
            f"{max(at.busy_percent for at in runs)} % busy. Its file has the date and the commit."
        )
        blocks.append(NOT_STEADY)
        for part in measured:
            blocks += _section(part, results[part.name], settings)
    if missing := [part for part in parts if part not in measured]:
        lines = (f"- {part.title}: `make bench ARGS={part.name}`" for part in missing)
        blocks += ["## Not measured", "\n".join(lines)]
    return "\n\n".join(blocks) + "\n"


def _chosen(
    headlines: Sequence[Headline], parts: Sequence[Part], results: Mapping[str, Result]
) -> list[_Shown]:
    return [
        _Shown(label, part, row, next(each for each in row.columns if side in ("", each.name)))
        for label, name, title, side in headlines
        for part in parts
        if part.name == name and name in results
        for row in results[name].rows
        if row.figure.title == title
    ]


def _short_table(shown: Sequence[_Shown], page: str) -> list[str]:
    """The table, and a sentence for each row whose warm-up was cut short."""
    lines = [
        [
            f"[{each.label}]({page}{_anchor(each.part)}), {each.row.figure.unit}",
            number(summary.spread(each.ours.rounds).median),
            f"{each.peer_name}: {number(summary.spread(each.peer.rounds).median)}",
            each.verdict,
        ]
        for each in shown
    ]
    unsteady = " ".join(
        f"In row {at}, {name} was not steady by the end of its warm-up."
        for at, each in enumerate(shown, 1)
        for name, column in (("Barnabas", each.ours), (each.peer_name, each.peer))
        if not column.steady
    )
    return [_table(["measure", "Barnabas", "peer", "result"], lines), *filter(None, [unsteady])]


def _wins_and_losses(
    headlines: Sequence[Headline], parts: Sequence[Part], results: Mapping[str, Result]
) -> list[str]:
    """The largest losses are found here, so that a choice of rows cannot hide them."""
    shown = _chosen(headlines, parts, results)
    rows = [
        _Shown(f"{part.title}: {row.figure.title}", part, row, row.columns[0])
        for part in parts
        if part.name in results and results[part.name].conditions.peer
        for row in results[part.name].rows
    ]
    losses = sorted((each for each in rows if each.advantage < 1), key=lambda it: it.advantage)
    to_kafka = [each for each in losses if each.peer_name == "Kafka"]
    to_others = [each for each in losses if each.peer_name != "Kafka"]
    shown += [it for it in to_kafka[:1] + to_others[:1] if all(it.row is not e.row for e in shown)]
    if not shown:
        return []
    return [
        "Where Barnabas wins and where it loses, with its largest clear loss to Kafka and to any other peer:",
        *_short_table(sorted(shown, key=lambda each: -each.advantage), ""),
    ]


def headline_table(
    headlines: Sequence[Headline], parts: Sequence[Part], results: Mapping[str, Result]
) -> str:
    """The README's table."""
    if shown := _chosen(headlines, parts, results):
        return "\n\n".join(_short_table(shown, "benchmarks/RESULTS.md"))
    return "No figures are stored. `make bench` measures them."


def with_table(readme: str, table: str) -> str:
    """The README with `table` between its two markers. Raises `ValueError` without them."""
    pattern = f"{re.escape(BEGIN)}.*?{re.escape(END)}"
    text, found = re.subn(pattern, lambda _: f"{BEGIN}\n\n{table}\n\n{END}", readme, flags=re.S)
    if found != 1:
        raise ValueError(f"README.md needs the lines {BEGIN} and {END}, once each")
    return text
