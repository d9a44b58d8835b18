"""The benchmark harness on made-up rounds and a made-up clock. Nothing is timed."""

import itertools
import re
from collections.abc import Iterable
from pathlib import Path

import pytest

from benchmarks.harness import pages, plot, results, summary
from benchmarks.harness.results import Column, Conditions, Figure, Result, Row
from benchmarks.harness.rounds import Run, Side, Work
from benchmarks.parts import HEADLINES, PARTS, SUMMARY
from tests.support.paths import REPOSITORY

RATE = Figure("produce", "records/s")
PART = pages.Part("node", "One node", "node:measure", 1, "Equal work.")


def new_result(*rows: Row) -> Result:
    conditions = Conditions("2030-01-02", "2 cores", 3, 0.4, "1.0", "compiled", "Kafka 9")
    return Result(conditions, list(rows), finished=True)


class Stage:
    """Sides whose rounds take one second of its clock, and give the rates that they are told."""

    def __init__(self) -> None:
        self.calls: list[tuple[str, int]] = []
        self.saved: list[int] = []
        self.run = Run(Path(), new_result(), self.save, clock=lambda: len(self.calls))

    def save(self, result: Result) -> None:
        self.saved.append(len(result.rows))

    def side(self, name: str, rates: Iterable[float], compiles_until: int = 0) -> Side:
        left = iter(rates)

        def one_round(count: int) -> dict[str, float]:
            self.calls.append((name, count))
            rate = next(left)
            return {"rate": rate, "seconds": count / rate}

        return Side(one_round, lambda: min(len(self.calls), compiles_until))


@pytest.mark.parametrize(
    ("values", "steady"),
    [
        ([100, 100], False),
        ([100, 104, 90], True),
        ([100, 106, 90], False),
        ([50, 100, 101], False),
        ([50, 100, 101, 103], True),
        ([100, 104, 108, 112], False),
        ([50, 60, 150, 80, 90, 100, 110, 120, 130], False),
        ([50, 60, 150, 120, 110, 130, 110, 120, 130], True),
    ],
)
def test_a_warm_up_ends_when_results_stop_improving(values, steady) -> None:
    assert summary.is_steady(values) is steady
    assert summary.is_steady([1 / each for each in values], lower_is_better=True) is steady


@pytest.mark.parametrize(
    ("ours", "peer", "value", "tie"),
    [
        ([20, 21, 19, 20, 22], [10] * 5, 2, False),
        ([20, 21, 9, 20, 22], [10] * 5, 2, True),
        ([104] * 5, [100] * 5, 1.04, True),
        ([12, 24, 36, 48, 60], [10, 20, 30, 40, 50], 1.2, False),
    ],
)
def test_a_win_needs_every_round_and_a_margin(ours, peer, value, tie) -> None:
    assert summary.ratio(ours, peer) == (pytest.approx(value), tie)
    assert summary.ratio(peer, ours) == (pytest.approx(1 / value), tie)


def test_sides_warm_up_and_then_alternate() -> None:
    stage = Stage()
    sides = {
        "a": stage.side("a", [10, 10, 10, 1, 2, 3, 4, 5]),
        "b": stage.side("b", [1, 5, 9, 9, 9, 6, 7, 8, 9, 10]),
    }
    stage.run.compare([RATE], sides, Work(7))
    assert "".join(name for name, _ in stage.calls) == "aaa" + "bbbbb" + "abbaabbaab"
    assert {count for _, count in stage.calls} == {7}
    assert stage.run.result.rows[0].columns == [
        Column("a", [1, 2, 3, 4, 5], [10, 10, 10], steady=True),
        Column("b", [6, 7, 8, 9, 10], [1, 5, 9, 9, 9], steady=True),
    ]


def test_a_side_is_not_warm_while_its_compiler_works() -> None:
    stage = Stage()
    stage.run.compare([RATE], {"a": stage.side("a", [10] * 20, compiles_until=6)}, Work(1))
    assert len(stage.run.result.rows[0].columns[0].warm_up) == 7


def test_a_side_that_keeps_improving_is_marked() -> None:
    stage = Stage()
    stage.run.compare([RATE], {"a": stage.side("a", (2**n for n in itertools.count()))}, Work(1))
    assert not stage.run.result.rows[0].columns[0].steady


def test_the_warm_up_sizes_the_rounds() -> None:
    stage = Stage()
    sides = {"a": stage.side("a", [250] * 8), "b": stage.side("b", [9_000] * 8)}
    stage.run.compare([RATE], sides, Work(10, most=800))
    assert [count for name, count in stage.calls if name == "a"] == [10, 100, *[500] * 6]
    assert [count for name, count in stage.calls if name == "b"] == [10, 100, *[800] * 6]


def test_a_failed_row_has_no_figure_and_the_next_one_is_stored() -> None:
    stage = Stage()
    stage.run.compare([Figure("broken", "s")], {"a": stage.side("a", [1] * 5)}, Work(1))
    stage.run.compare([RATE], {"a": stage.side("a", [1] * 8)}, Work(1))
    assert stage.run.result.failed == ["broken"]
    assert [row.figure for row in stage.run.result.rows] == [RATE]
    assert stage.saved == [1]


def test_pages_show_only_the_stored_results(tmp_path: Path) -> None:
    columns = [
        Column("synced", [400, 500, 612.3], [], steady=True),
        Column("cached", [900, 2_000, 2_100], [], steady=True),
        Column("Kafka", [1_000] * 3, [], steady=False),
    ]
    results.save(tmp_path, "node", new_result(Row(RATE, columns)))
    stored = results.load(tmp_path)
    page = pages.results_page([PART, PART._replace(name="sql", title="SQL")], stored)
    assert (
        "| produce, records/s | 500<br>(400–612) | 2,000<br>(900–2,100) | 1,000 †<br>(1,000–1,000) "
        "| 2.00× worse | 2.00× better, inconclusive |"
    ) in page
    assert "3 rounds beside Kafka 9." in page
    assert page.endswith("## Not measured\n\n- SQL: `make bench ARGS=sql`\n")


def row(title, ours, theirs, peer="Kafka", **figure):
    columns = [Column("Barnabas", ours, [], True), Column(peer, theirs, [], True)]
    return Row(Figure(title, "x", **figure), columns)


@pytest.mark.parametrize(
    ("ours", "lower_is_better", "ratio"),
    [
        (8, False, "2.00× better"),
        (2, True, "2.00× better"),
        (2, False, "2.00× worse"),
        (8, True, "2.00× worse"),
        (4, True, "level"),
        (0, True, "–"),
    ],
)
def test_a_ratio_reads_the_same_for_rates_and_costs(ours, lower_is_better, ratio) -> None:
    result = new_result(row("a", [ours] * 2, [4] * 2, lower_is_better=lower_is_better))
    assert f"| {ratio} |\n" in pages.results_page([PART], {"node": result})


def test_each_machine_is_named_once_and_each_part_says_which_it_used() -> None:
    stored = {name: new_result(row("a", [1], [1])) for name in "abc"}
    parts = [PART._replace(name=name) for name in stored]
    page = pages.results_page(parts, stored)
    assert (page.count("2 cores"), page.count("set-up")) == (1, 0)

    stored["b"].conditions.machine = "8 cores"
    page = pages.results_page(parts, stored)
    assert (page.count("2 cores"), page.count("8 cores")) == (1, 1)
    machines = dict(re.findall(r"^(\d)\. .* on (\d cores)", page, re.M))
    used = [machines[each] for each in re.findall(r"in set-up (\d)", page)]
    assert used == ["2 cores", "8 cores", "2 cores"]


def test_the_results_open_with_the_chosen_rows_and_the_largest_losses() -> None:
    result = new_result(
        row("win", [3, 3], [1, 1]),
        row("small loss", [2, 2], [3, 3]),
        row("latency", [3, 3], [1, 1], lower_is_better=True),
        row("noise", [1, 1, 99], [9, 9, 9]),
        row("no contest", [1, 1], [9, 9], has_ratio=False),
        row("query", [1, 1], [5, 5], "DuckDB"),
    )
    chosen = [pages.Headline(title, "node", title) for title in ("noise", "query", "win", "absent")]
    table, remark = pages.results_page([PART], {"node": result}, chosen).split("\n\n")[2:4]
    assert "[One node: noise](#one-node), with 1.00 against Kafka's 9.00 x" in remark
    assert table.replace("(#one-node), x", "").splitlines()[2:] == [
        "| [win] | 3.00 | Kafka: 1.00 | 3.0× better |",
        "| [noise] | 1.00–99.0 | Kafka: 9.00 | no clear lead |",
        "| [One node: latency] | 3.00 | Kafka: 1.00 | 3.0× worse |",
        "| [query] | 1.00 | DuckDB: 5.00 | 5.0× worse |",
    ]


def row_of(rates):
    return Row(RATE, [Column(name, [rate] * 2, [], True) for name, rate in rates.items()])


def test_no_peer_is_compared_with_another() -> None:
    result = new_result(row_of({"Barnabas": 8, "aiokafka": 1, "confluent-kafka": 4}))
    page = pages.results_page([PART], {"node": result})
    assert "| aiokafka | confluent-kafka | ratio: Barnabas |\n" in page
    assert "| 2.00× better |\n" in page
    assert "4.00× worse" not in page


def test_parts_are_grouped_by_product() -> None:
    products = pages.Product.CONNECT, pages.Product.NODE, pages.Product.CONNECT
    parts = [
        PART._replace(name=name, title=name, product=product)
        for name, product in zip("abc", products, strict=True)
    ]
    page = pages.results_page(parts, {name: new_result(row("x", [1], [1])) for name in "abc"})
    assert re.findall(r"(?m)^##.*", page)[1:] == [
        "## A node",
        "### b",
        "## Connect and its connectors",
        "### a",
        "### c",
    ]


def test_a_loss_in_unequal_work_does_not_open_the_results() -> None:
    stored = {
        "node": new_result(row("equal", [1, 1], [2, 2], "Debezium")),
        "sql": new_result(row("unequal", [1, 1], [6, 6], "DuckDB")),
    }
    parts = [PART, PART._replace(name="sql", equal_work=False)]
    opening, _, rest = pages.results_page(parts, stored).partition("\n## ")
    assert ("2.0× worse" in opening, "DuckDB" in opening) == (True, False)
    assert "6.00× worse" in rest


def test_a_headline_has_both_modes_where_both_were_measured() -> None:
    both = row_of({"Barnabas, synced (default)": 2, pages.PAGE_CACHE_SIDE: 12, "Kafka": 4})
    stored = {"node": new_result(both, row("pause", [3, 3], [1, 1]))}
    chosen = [pages.Headline(title, "node", title) for title in ("produce", "pause")]
    lines = pages.headline_table(chosen, [PART], stored).splitlines()
    assert [line.partition(" | ")[2] for line in lines[2:]] == [
        "2.00 | Kafka: 4.00 | 2.0× worse | 12.0: 3.0× better |",
        "3.00 | Kafka: 1.00 | 3.0× better |  |",
    ]


def test_a_headline_shows_the_named_side_and_admits_a_cold_peer() -> None:
    sides = {"Avro": 9, "JSON": 40, "Java, JSON": 2}
    columns = [Column(name, [rate] * 2, [], steady=rate > 2) for name, rate in sides.items()]
    stored = {"node": new_result(Row(RATE, columns))}
    chosen, part = [pages.Headline("a", "node", "produce", "JSON")], PART._replace(java="Debezium")
    table = pages.headline_table(chosen, [part], stored)
    assert "| 40.0 | Debezium: 2.00 † | 20× better |\n\n† Still warming up" in table
    assert "Java" not in pages.results_page([part], stored)


def test_a_figure_that_varies_twofold_is_a_range():
    rows = (
        row("a", [4, 5, 9], [1, 1, 1]),
        row("b", [5, 5, 9], [1, 1, 1]),
        row("c", [3] * 3, [1] * 3),
    )
    a, b, c = (pages.Headline(title, "node", title) for title in "abc")
    table = pages.headline_table(
        [a, b, b._replace(repeats=[c])], [PART], {"node": new_result(*rows)}
    )
    assert [line.partition(" | ")[2] for line in table.splitlines()[2:]] == [
        "4.00–9.00 | Kafka: 1.00 | 4.0–9.0× better |",
        "5.00 | Kafka: 1.00 | 5.0× better |",
        "3.00–9.00 | Kafka: 1.00 | 5.0× better |",
    ]


def test_the_readme_shows_a_clear_loss_to_kafka_as_long_as_there_is_one():
    stored, loss = results.load(results.STORED), r"\| Kafka: [^|]*\| [^|]*× worse \|"
    has_one = re.search(loss, pages.results_page(PARTS, stored, SUMMARY))
    assert bool(re.search(loss, pages.headline_table(HEADLINES, PARTS, stored))) == bool(has_one)


def test_each_headline_has_a_stored_row_and_each_stored_result_a_part() -> None:
    stored = results.load(results.STORED)
    assert stored.keys() == {part.name for part in PARTS}
    for each in (*HEADLINES, *SUMMARY):
        assert each.title in [row.figure.title for row in stored[each.part].rows]


def test_the_committed_pages_are_those_of_the_committed_results() -> None:
    """If this fails, run `make bench ARGS=--pages`."""
    stored, readme = results.load(results.STORED), (REPOSITORY / "README.md").read_text("utf-8")
    page = (REPOSITORY / "benchmarks" / "RESULTS.md").read_text("utf-8")
    assert page == pages.results_page(PARTS, stored, SUMMARY)
    drawn = (REPOSITORY / "benchmarks" / "latency.svg").read_text("utf-8")
    assert drawn == plot.latency_plot(stored["keyed"].rows)
    assert readme == pages.with_table(readme, pages.headline_table(HEADLINES, PARTS, stored))


def test_no_broken_run_is_published() -> None:
    stored = results.load(results.STORED)
    assert [name for name, each in stored.items() if each.failed or not each.finished] == []
