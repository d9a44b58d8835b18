"""The evaluation of the benchmark `sustained`, on made-up recordings. Nothing is timed."""

from pathlib import Path
from xml.etree import ElementTree

import pytest
from msgspec.structs import replace

from barnabas.records.builder import build_batch
from barnabas.server.metadata.framing import encode_record
from barnabas.server.metadata.record_types import (
    PartitionChangeRecord,
    PartitionRecord,
    TopicRecord,
)
from benchmarks.harness import pages, plot, results
from benchmarks.harness.results import Column, Conditions, Result
from benchmarks.harness.rounds import Run
from benchmarks.harness.timeline import IsrChange, Outage
from benchmarks.sustained import figures, isr
from benchmarks.sustained.clients import Tick, Totals, acked_rate
from benchmarks.sustained.limit import paced_rate
from benchmarks.sustained.scenario import Logs, Recording, Sample

ORIGIN = 1_000.0
TOTALS = Totals([1_000] * 9, {}, read=6_000, read_twice=0, unread=0)
AFTER = Logs([500] * 6 + [0] * 3, [1_000] * 9, compacted_bytes=1_000_000)


def tick(second: int, acked: int, ms: float) -> Tick:
    began = ORIGIN + second
    return Tick(1, began, began + 1, ms, ms / 2, {ms: acked} if acked else {})


def recording() -> Recording:
    """Node 2 is killed at 2 s. Writes stop for a second when it returns. Flat out begins at 10 s."""
    paced = [tick(at, 100, 10) for at in range(10)]
    paced[4:6] = [tick(4, 0, 0), tick(5, 140, 1_800)]
    memory = [[50, 0 if at in (2, 3) else 60, 70 + 10 * max(0, at - 10)] for at in range(20)]
    changes = [
        IsrChange(2.1, "a-0", 2, joined=False),
        IsrChange(2.1, "a-1", 2, joined=False),
        IsrChange(4.5, "a-0", 2, joined=True),
        IsrChange(5.0, "a-0", 2, joined=False),
        IsrChange(5.5, "a-0", 3, joined=False),
        IsrChange(15.0, "a-1", 2, joined=False),
    ]
    return Recording(
        ORIGIN,
        flat_out=10,
        ended=20,
        ticks=[*paced, *(tick(at, 500, 3_000) for at in range(10, 20))],
        samples=[Sample(each, 2_000) for each in memory],
        outages=[Outage(2, killed=True, began=2, returned=4, in_sync=6)],
        isr_changes=changes,
        before=Logs([0] * 9, [0] * 9, compacted_bytes=0),
        after=AFTER,
        totals=TOTALS,
    )


def evaluated(**runs: Recording) -> Result:
    result = Result(Conditions("2030-01-02", "2 cores", 3, 0.4, "1.0", "compiled"), finished=True)
    figures.add(result, runs)
    return result


def values(run: Recording) -> dict[str, list[float]]:
    return {row.figure.key: row.columns[0].rounds for row in evaluated(Barnabas=run).rows}


def test_the_median_limit_sets_the_rate() -> None:
    limit = Column("a", [900, 1_000, 5_000], [], True)
    assert paced_rate(Run(Path(), evaluated(), print), limit) == 700


def test_a_tick_at_the_edge_counts_in_proportion() -> None:
    ticks = [tick(0, 100, 1), tick(1, 300, 1), tick(2, 900, 1)]
    assert acked_rate(ticks, ORIGIN + 0.5, ORIGIN + 1.5) == 200


@pytest.mark.parametrize(("slow", "expected"), [(10, 5), (11, 900)])
def test_p99_is_over_records_and_not_over_ticks(slow: int, expected: float) -> None:
    assert figures.p99([tick(0, 1_000 - slow, 5), tick(1, slow, 900)]) == expected


def test_each_figure_comes_from_its_own_phase() -> None:
    assert values(recording()) == {
        "paced": [94],
        "paced p99": [1_800],
        "from due": [1_800],
        "from send": [900],
        "outage": [1_800],
        "catch-up rate": [70],
        "catch-up": [2],
        "flat": [500],
        "flat p99": [3_000],
        "flat wait": [3_000],
        "healthy": [2],
        "catching up": [1],
        "peak": [50, 60, 160],
        "growth": [0, 0, 70],
        "errors": [0],
    }


@pytest.mark.parametrize(
    ("outage", "rate"),
    [
        (Outage(2, True, 2, returned=5, in_sync=5), 140),
        (Outage(2, True, 2, returned=4, in_sync=9, load_paused=6), 70),
    ],
)
def test_a_catch_up_is_measured_for_a_second_at_least_and_only_under_load(outage, rate) -> None:
    assert values(recording()._replace(outages=[outage]))["catch-up rate"] == [rate]


@pytest.mark.parametrize(
    ("totals", "after", "faults"),
    [
        ({}, {}, []),
        ({"acked": [1_000] * 7 + [1_003, 997]}, {}, ["3 acknowledged records are missing"]),
        ({"unread": 2}, {}, ["2 acknowledged records are missing"]),
        ({"unread": 2, "read": 5_998}, {}, []),
        ({"read_twice": 4}, {}, ["4 records are doubled"]),
        ({"acked": [1_000] * 8 + [995]}, {}, ["5 records are doubled"]),
        ({"acked": [1_000] * 8 + [995], "errors": {"TimeoutException": 5}}, {}, []),
        ({}, {"starts": [0] * 9}, ["retention deleted nothing"]),
        ({}, {"compacted_bytes": 3_050_000}, ["compaction removed nothing"]),
    ],
)
def test_a_run_counts_only_if_all_its_work_was_done(totals, after, faults) -> None:
    run = recording()._replace(totals=replace(TOTALS, **totals), after=AFTER._replace(**after))
    assert evaluated(Kafka=run).failed == [f"Kafka: {each}" for each in faults]


def test_isr_changes_come_from_the_metadata_log() -> None:
    topic = bytes(range(16))
    records = {
        999_000: TopicRecord("a", topic),
        999_001: PartitionRecord(0, topic, replicas=[1, 2, 3], isr=[1, 2, 3]),
        1_001_500: PartitionChangeRecord(0, topic, isr=[1]),
        1_002_000: PartitionChangeRecord(0, topic, leader=1),
        1_003_000: PartitionChangeRecord(0, topic, isr=[3, 1]),
    }
    log = build_batch([(bytes(4), b"no metadata", 0, ())], control=True)
    for ms, record in records.items():
        log += build_batch([(None, encode_record(record, 0), ms, ())])
    assert isr.changes(bytes(log), ORIGIN) == [
        IsrChange(1.5, "a-0", 2, joined=False),
        IsrChange(1.5, "a-0", 3, joined=False),
        IsrChange(3, "a-0", 3, joined=True),
    ]


@pytest.mark.parametrize(("since", "full"), [(0, 0), (2, 5), (5.5, 5.5), (7, None)])
def test_the_isrs_are_full_when_the_last_replica_has_joined(since, full) -> None:
    steps = [
        (1, "a-0", False),
        (1, "a-1", False),
        (3, "a-0", True),
        (5, "a-1", True),
        (6, "a-0", False),
    ]
    assert (
        isr.full_at([IsrChange(at, name, 2, joined) for at, name, joined in steps], since) == full
    )


def test_the_page_and_the_plot_come_from_the_stored_result(tmp_path: Path) -> None:
    results.save(tmp_path, "long", evaluated(Barnabas=recording(), Kafka=recording()))
    stored = results.load(tmp_path)
    page = "\n".join(pages.findings(stored["long"]))
    assert "| flat out: throughput, records/s | 500 | 500 | level |" in page
    assert "| failed writes, records | 0 | 0 | – |" in page
    assert "moved the start offsets by 3,000, and compaction left 1 of 3 MB" in page
    drawing = ElementTree.fromstring(plot.timeline_plot(stored["long"].timelines))
    assert list(drawing.itertext()).count("kill -9 of 2") == 2
    assert len(drawing.findall(f"*[@fill='{plot.ALARM}']")) == 4
    curves = drawing.findall(f"*[@fill='none'][@stroke='{plot.COLOURS['Kafka']}']")
    # The p99 has a gap where nothing was acknowledged, and node 2's memory while it was down.
    assert [each.get("d").count("M") for each in curves] == [1, 2, 1, 2, 1]
