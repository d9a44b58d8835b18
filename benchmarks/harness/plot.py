"""Draws results as SVG: latency against rate, and the course of a long run."""

import math
import re
import statistics
from collections.abc import Callable, Sequence
from typing import NamedTuple

from benchmarks.harness.results import Row
from benchmarks.harness.timeline import Timeline

LEFT, RIGHT, TOP, BOTTOM = 60, 530, 44, 290
COLOURS = {"Barnabas": "#0b62c4", "Kafka": "#b85400"}
TIME_LEFT, TIME_RIGHT = 80, 880
LANE_HEIGHT, PANEL_HEIGHT, PANEL_GAP = 26, 160, 44
ALARM = "#d00000"


def latency_plot(rows: Sequence[Row]) -> str:
    """The medians of the first and the last column of rows with titles such as "10,000/s: p99"."""
    lines: dict[tuple[str, str], dict[int, float]] = {}
    for row in rows:
        if found := re.fullmatch(r"([\d,]+)/s: (p\d\d)", row.figure.title):
            for name, column in zip(COLOURS, (row.columns[0], row.columns[-1]), strict=True):
                points = lines.setdefault((name, found[2]), {})
                points[int(found[1].replace(",", ""))] = statistics.median(column.rounds)
    rates = sorted({rate for points in lines.values() for rate in points})
    logs = [math.log10(ms) for points in lines.values() for ms in points.values()]
    low, high = math.floor(min(logs, default=0)), math.floor(max(logs, default=0)) + 1

    def x(rate: int) -> int:
        return round(LEFT + (RIGHT - LEFT) * rate / rates[-1])

    def y(ms: float) -> int:
        return round(BOTTOM - (BOTTOM - TOP) * (math.log10(ms) - low) / (high - low))

    parts = [
        '<svg xmlns="http://www.w3.org/2000/svg" width="700" height="340" font-family="sans-serif" font-size="13">',
        '<rect width="700" height="340" fill="white"/>',
        _text(LEFT, 24, "Milliseconds from producer to consumer (lower is better)", "start"),
        _text((LEFT + RIGHT) // 2, BOTTOM + 40, "records of 1 KB per second", "middle"),
        *(_text(x(rate), BOTTOM + 18, f"{rate:,}", "middle") for rate in rates),
    ]
    for ms in (10**power for power in range(low, high + 1)):
        parts.append(f'<path d="M{LEFT} {y(ms)}H{RIGHT}" stroke="#ddd"/>')
        parts.append(_text(LEFT - 8, y(ms) + 4, f"{ms:,}", "end"))
    for at, ((name, quantile), points) in enumerate(sorted(lines.items())):
        places, key_y = [(x(rate), y(ms)) for rate, ms in sorted(points.items())], TOP + 22 * at
        path = "L".join(f"{a} {b}" for a, b in places) + f"M{RIGHT + 20} {key_y}h28"
        pen = f'stroke="{COLOURS[name]}" stroke-width="2" stroke-dasharray="{0 if quantile == "p50" else 5}"'
        parts.append(f'<path d="M{path}" fill="none" {pen}/>')
        parts += (f'<circle cx="{a}" cy="{b}" r="3" fill="{COLOURS[name]}"/>' for a, b in places)
        parts.append(_text(RIGHT + 56, key_y + 4, f"{name} {quantile}", "start"))
    return "\n".join([*parts, "</svg>\n"])


class _Curve(NamedTuple):
    """A value for each second. None leaves a gap."""

    side: str
    values: Sequence[float | None]


def timeline_plot(lines: Sequence[Timeline]) -> str:
    """Throughput, p99 and memory over time, below a lane with the events of each side."""
    seconds = max(len(line.acked) for line in lines)

    def x(at: float) -> int:
        return round(TIME_LEFT + (TIME_RIGHT - TIME_LEFT) * min(at / seconds, 1))

    panels = {
        "Acknowledged records per second": [_Curve(it.name, it.acked) for it in lines],
        "p99 of each second, in ms since a record was due (logarithmic)": [
            _Curve(it.name, it.p99_ms) for it in lines
        ],
        "Resident memory of each node, in MB": [
            _Curve(it.name, [mb or None for mb in node]) for it in lines for node in it.memory_mb
        ],
    }
    first = 34 + LANE_HEIGHT * len(lines) + 32
    tops = [first + at * (PANEL_HEIGHT + PANEL_GAP) for at in range(len(panels))]
    bottom = tops[-1] + PANEL_HEIGHT
    size = f'width="{TIME_RIGHT + 30}" height="{bottom + 48}"'
    key = "Dark: the node is down. Light: it catches up. Red mark: a healthy replica leaves an ISR."
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="13">',
        f'<rect {size} fill="white"/>',
        _text(TIME_LEFT, 20, key, "start"),
        *(_text(x(at), bottom + 18, str(at), "middle") for at in range(0, seconds + 1, 30)),
        _text(x(seconds / 2), bottom + 38, "seconds", "middle"),
    ]
    for at, line in enumerate(lines):
        parts += _lane(line, 34 + LANE_HEIGHT * at, x)
        for event in (*(each.began for each in line.outages), line.flat_out):
            path = "".join(f"M{x(event)} {top}v{PANEL_HEIGHT}" for top in tops)
            parts.append(f'<path d="{path}" stroke="{COLOURS[line.name]}" stroke-dasharray="2 4"/>')
    for top, (title, curves) in zip(tops, panels.items(), strict=True):
        parts.append(_text(TIME_LEFT, top - 10, title, "start"))
        parts += _panel(curves, top, x, logarithmic=top == tops[1])
    return "\n".join([*parts, "</svg>\n"])


def _lane(line: Timeline, top: int, x: Callable[[float], int]) -> list[str]:
    colour = COLOURS[line.name]

    def bar(began: float, ended: float, opacity: float) -> str:
        place = f'x="{x(began)}" y="{top + 15}" width="{max(1, x(ended) - x(began))}" height="7"'
        return f'<rect {place} fill="{colour}" fill-opacity="{opacity}"/>'

    words = [
        _text(TIME_LEFT - 8, top + 20, line.name, "end"),
        _text(x(line.flat_out), top + 12, "flat out →", "start"),
    ]
    bars = []
    for each in line.outages:
        label = f"kill -9 of {each.node}" if each.killed else f"restart of {each.node}"
        words.append(_text(x(each.began), top + 12, label, "start"))
        bars += [bar(each.began, each.returned, 1), bar(each.returned, each.in_sync, 0.3)]
    places = sorted({x(each.at) for each in line.departures("healthy")})
    marks = (f'<path d="M{at} {top + 14}l5 10h-10z" fill="{ALARM}"/>' for at in places)
    return [f'<g fill="{colour}">', *words, "</g>", *bars, *marks]


def _grid(values: Sequence[float], *, logarithmic: bool) -> list[float]:
    """Round numbers at even distances on the scale, which enclose the values."""
    most = max([*values, 1])
    if logarithmic:
        low = math.floor(math.log10(min(values, default=1)))
        return [10**power for power in range(low, math.floor(math.log10(most)) + 2)]
    unit = 10 ** max(0, math.floor(math.log10(most / 5)))
    step = next(unit * factor for factor in (1, 2, 5, 10) if 5 * unit * factor >= most)
    return list(range(0, math.ceil(most / step) * step + 1, step))


def _panel(
    curves: Sequence[_Curve], top: int, x: Callable[[float], int], *, logarithmic: bool
) -> list[str]:
    known = [value for curve in curves for value in curve.values if value is not None]
    grid, scale = _grid(known, logarithmic=logarithmic), math.log10 if logarithmic else float

    def y(value: float) -> int:
        share = (scale(value) - scale(grid[0])) / (scale(grid[-1]) - scale(grid[0]))
        return round(top + PANEL_HEIGHT * (1 - share))

    parts = []
    for value in grid:
        parts.append(f'<path d="M{TIME_LEFT} {y(value)}H{TIME_RIGHT}" stroke="#ddd"/>')
        parts.append(_text(TIME_LEFT - 8, y(value) + 4, f"{value:,}", "end"))
    for side, values in curves:
        # "h0" gives a value between two gaps a length, so that it is drawn as a dot.
        path = "".join(
            f"L{x(at + 0.5)} {y(value)}"
            if at and values[at - 1] is not None
            else f"M{x(at + 0.5)} {y(value)}h0"
            for at, value in enumerate(values)
            if value is not None
        )
        pen = 'stroke-width="1.5" stroke-linecap="round" stroke-linejoin="round"'
        parts.append(f'<path d="{path}" fill="none" stroke="{COLOURS[side]}" {pen}/>')
    return parts


def _text(x: int, y: int, words: str, anchor: str) -> str:
    return f'<text x="{x}" y="{y}" text-anchor="{anchor}">{words}</text>'
