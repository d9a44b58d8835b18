"""Makes RESULTS.md and the README's table from stored results. No figure is written by hand."""

import itertools
import math
import re
from collections.abc import Mapping, Sequence
from enum import Enum
from typing import NamedTuple

from benchmarks.harness import summary
from benchmarks.harness.results import Column, Conditions, Result, Row

BEGIN, END = "<!-- figures: written by `make bench` -->", "<!-- end of figures -->"
PAGE_CACHE_SIDE = "Barnabas, page cache"
"""The column of the mode that promises what Kafka's default does."""
NOT_STEADY = "† Still warming up, so it may do better."
INTRODUCTION = """## How to read this page

`make bench` writes this page from the files in `results/`. A cell has the median of the rounds, and their range in
brackets. A ratio compares one of our sides with the last one in its table. "2× better" is twice the rate, or half the time, CPU or memory.
It is *inconclusive* unless one side is ahead in every round, and by more than 5 % in the median.
The table above and the README's give a range in place of a median if a figure varies twofold between rounds or runs.
[README.md](README.md) describes the method.
"""


class Product(Enum):
    """The chapters of RESULTS.md, in their order."""

    NODE = "A node"
    CLUSTER = "A cluster"
    CLIENT = "Clients"
    STREAMS = "Stream processing"
    CONNECT = "Connect and its connectors"
    OTHER = "Other products"


class Part(NamedTuple):
    """Comparisons that share their servers, and are run and stored together."""

    name: str
    title: str
    function: str
    """`module:name` below `benchmarks.parts`."""
    limit_minutes: float
    terms: str
    """What is done, and what differs between the sides."""
    java: str = "Java"
    """The product that runs on the side which the measurement calls Java."""
    product: Product = Product.OTHER
    equal_work: bool = True
    """False if the peer only gives a scale. Such a part has no place among the largest losses."""


class Headline(NamedTuple):
    """A row that is repeated in the README's table, or at the top of the results."""

    label: str
    part: str
    title: str
    side: str = ""
    """The name of our column, if it is not the first."""
    repeats: Sequence[Headline] = ()
    """Other rows that measure our side under the same load. They show how much runs differ."""


class _Shown(NamedTuple):
    """A headline with its results."""

    label: str
    part: Part
    row: Row
    ours: Column
    repeated: Sequence[float] = ()

    @property
    def peer(self) -> Column:
        return self.row.columns[-1]

    @property
    def in_page_cache_mode(self) -> _Shown | None:
        """The same row without our syncs, if that was measured."""
        found = (each for each in self.row.columns if each.name == PAGE_CACHE_SIDE)
        return next((self._replace(ours=each, repeated=()) for each in found), None)

    @property
    def peer_name(self) -> str:
        return self.peer.name.partition(",")[0].replace("Java", self.part.java)

    @property
    def advantage(self) -> float:
        """How many times better than the peer we are, or 1 if that is inconclusive."""
        found = _advantage(self.row, self.ours)
        return 1 if not found or found.inconclusive else found.value

    @property
    def verdict(self) -> str:
        if self.advantage == 1:
            return "no clear lead"
        pairs = zip(self.ours.rounds, self.peer.rounds, strict=True)
        factors = [max(a / b, b / a) for a, b in pairs if a and b]
        if not (_varies(self.ours.rounds) or _varies(self.peer.rounds)):
            factors = [max(self.advantage, 1 / self.advantage)]
        ends = dict.fromkeys(f"{f:.{int(f < 10)}f}" for f in (min(factors), max(factors)))
        return f"{'–'.join(ends)}× {'better' if self.advantage > 1 else 'worse'}"


def _varies(rounds: Sequence[float]) -> bool:
    """Whether a median would hide that the figure varies twofold."""
    return max(rounds) >= 2 * min(rounds) > 0


def _typical(column: Column, repeated: Sequence[float] = ()) -> str:
    """The median, or the range of a figure that varies twofold."""
    if not _varies(every := [*column.rounds, *repeated]):
        return _median(column)
    return f"{number(min(every))}–{number(max(every))}{'' if column.steady else ' †'}"


def number(value: float) -> str:
    """Three significant digits, without an exponent."""
    if not value or not math.isfinite(value):
        return f"{value:g}"
    rounded = float(f"{value:.3g}")
    return f"{rounded:,.{max(0, 2 - math.floor(math.log10(abs(rounded))))}f}"


def _median(column: Column) -> str:
    return number(summary.spread(column.rounds).median) + ("" if column.steady else " †")


def _cell(column: Column, gap: str) -> str:
    _, low, high = summary.spread(column.rounds)
    if len(column.rounds) == 1:
        return _median(column)
    return f"{_median(column)}{gap}({number(low)}{' to ' if low < 0 else '–'}{number(high)})"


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


def _our_sides(names: Sequence[str]) -> list[int]:
    """The columns that get a ratio. Where some are named Barnabas, the others are peers."""
    named = [at for at, name in enumerate(names[:-1]) if name.startswith("Barnabas")]
    return named or list(range(len(names) - 1))


def _tables(rows: Sequence[Row], java: str) -> list[str]:
    """One table for each run of rows with the same sides."""
    tables = []
    for sides, group in itertools.groupby(rows, lambda row: [each.name for each in row.columns]):
        names = [name.replace("Java", java) for name in sides]
        ours = _our_sides(names)
        ratios = ["ratio" if len(names) == 2 else f"ratio: {names[at]}" for at in ours]
        # In a wide table, a range would otherwise wrap in the middle of its brackets.
        gap = "<br>" if len(names) > 2 else " "
        lines = [
            [
                f"{row.figure.title}, {row.figure.unit}",
                *(_cell(column, gap) for column in row.columns),
                *(_ratio(row, row.columns[at]) for at in ours),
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


def findings(result: Result, terms: str = "", java: str = "Java") -> list[str]:
    """The paragraphs and tables that say what a run found."""
    blocks = [" ".join([terms, *result.notes]).strip(), *_tables(result.rows, java)]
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
    return [f"### {part.title}", *findings(result, part.terms, part.java), f"{footer}."]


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
        for product in Product:
            if chapter := [part for part in measured if part.product is product]:
                blocks.append(f"## {product.value}")
            for part in chapter:
                blocks += _section(part, results[part.name], settings)
    if missing := [part for part in parts if part not in measured]:
        lines = (f"- {part.title}: `make bench ARGS={part.name}`" for part in missing)
        blocks += ["## Not measured", "\n".join(lines)]
    return "\n\n".join(blocks) + "\n"


def _chosen(
    headlines: Sequence[Headline], parts: Sequence[Part], results: Mapping[str, Result]
) -> list[_Shown]:
    return [
        _Shown(
            label,
            part,
            row,
            next(each for each in row.columns if side in ("", each.name)),
            [value for each in _chosen(repeats, parts, results) for value in each.ours.rounds],
        )
        for label, name, title, side, repeats in headlines
        for part in parts
        if part.name == name and name in results
        for row in results[name].rows
        if row.figure.title == title
    ]


def _short_table(shown: Sequence[_Shown], page: str) -> list[str]:
    """The table, and its footnote if a warm-up was cut short."""
    lines = [
        [
            f"[{each.label}]({page}{_anchor(each.part)}), {each.row.figure.unit}",
            _typical(each.ours, each.repeated),
            f"{each.peer_name}: {_typical(each.peer)}",
            each.verdict,
        ]
        for each in shown
    ]
    head = ["measure", "Barnabas", "peer", "result"]
    unsynced = [each.in_page_cache_mode for each in shown]
    if any(unsynced):
        head.append("in page-cache mode")
        for line, each in zip(lines, unsynced, strict=True):
            line.append(f"{_typical(each.ours)}: {each.verdict}" if each else "")
    table = _table(head, lines)
    return [table, NOT_STEADY] if "†" in table else [table]


def _wins_and_losses(
    headlines: Sequence[Headline], parts: Sequence[Part], results: Mapping[str, Result]
) -> list[str]:
    """The largest losses are found here, so that a choice of rows cannot hide them."""
    shown = _chosen(headlines, parts, results)
    rows = [
        _Shown(f"{part.title}: {row.figure.title}", part, row, row.columns[0])
        for part in parts
        if part.equal_work and part.name in results and results[part.name].conditions.peer
        for row in results[part.name].rows
    ]
    losses = sorted((each for each in rows if each.advantage < 1), key=lambda it: it.advantage)
    to_kafka = [each for each in losses if each.peer_name == "Kafka"]
    to_others = [each for each in losses if each.peer_name != "Kafka"]
    shown += [it for it in to_kafka[:1] + to_others[:1] if all(it.row is not e.row for e in shown)]
    if not shown:
        return []
    blocks = [
        "Where Barnabas wins and where it loses, with its largest clear loss to Kafka's broker and "
        "to any other peer that does the same work. By default Barnabas syncs each write, and Kafka "
        "does not. [Page-cache mode](../docs/operations.md#modes-of-acknowledgement) promises what "
        "Kafka does.",
        *_short_table(sorted(shown, key=lambda each: -each.advantage), ""),
    ]
    medians = [(found.value, each) for each in rows if (found := _advantage(each.row, each.ours))]
    value, worst = min(medians, key=lambda pair: pair[0], default=(1, None))
    if worst and value < 1 and worst.advantage == 1:
        blocks.append(
            f"The largest loss in the median did not hold in every round: "
            f"[{worst.label}]({_anchor(worst.part)}), with {_median(worst.ours)} against "
            f"{worst.peer_name}'s {_median(worst.peer)} {worst.row.figure.unit}."
        )
    return blocks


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
