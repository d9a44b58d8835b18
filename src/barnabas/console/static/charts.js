// Line and bar charts in SVG.

import { h, svg } from "./dom.js";
import { clock, compact, minute, number, rounded } from "./format.js";
import { colour, empty } from "./widgets.js";

const [HEIGHT, LEFT, RIGHT, TOP, BOTTOM] = [170, 46, 10, 8, 22];
const MAX_SERIES = 12;
const MAX_BARS = 50;
const DAY_MS = 86_400_000;

/** Returns evenly spaced round values for an axis. They span at least `low` to `high`. */
function ticks(low, high) {
  const rough = (high - low || 4) / 4;
  const unit = 10 ** Math.floor(Math.log10(rough));
  const step = unit * [1, 2, 5, 10].find((factor) => factor * unit >= rough);
  const first = Math.floor(low / step);
  const count = Math.max(1, Math.ceil(high / step) - first);
  return Array.from({ length: count + 1 }, (_, index) => (first + index) * step);
}

function legend(names, always = false) {
  return (always || names.length > 1) && h(".row.legend", names.map((name, index) => h("span", h(`i.${colour(index)}`), name)));
}

/**
 * A line chart. `series` is a list of [name, [[x, y], ...]]. x is a time in ms, unless `label` is
 * given to format it. y may be text. With `named`, even a single series has a legend.
 */
export function lineChart(series, { label, named, width = Math.min(520, fullWidth()) } = {}) {
  const shown = series.slice(0, MAX_SERIES).map(([name, points]) => [name, points.map(([x, y]) => [x, +(y ?? NaN), y]).filter(([x, y]) => Number.isFinite(x) && Number.isFinite(y)).sort((a, b) => a[0] - b[0])]);
  const all = shown.flatMap(([, points]) => points);
  if (!all.length) return empty("No data yet.");
  const [first, last] = [Math.min(...all.map(([x]) => x)), Math.max(...all.map(([x]) => x))];
  const levels = ticks(Math.min(0, ...all.map(([, y]) => y)), Math.max(0, ...all.map(([, y]) => y)));
  const toX = (x) => (LEFT + ((x - first) / (last - first || 1)) * (width - LEFT - RIGHT)).toFixed(1);
  const toY = (y) => (HEIGHT - BOTTOM - ((y - levels[0]) / (levels.at(-1) - levels[0])) * (HEIGHT - TOP - BOTTOM)).toFixed(1);
  label ??= last - first > DAY_MS ? minute : clock;
  const grid = levels.map((y) => [
    svg("line", { class: "grid", x1: LEFT, x2: width - RIGHT, y1: toY(y), y2: toY(y) }),
    svg("text", { x: LEFT - 8, y: toY(y), dy: 4, "text-anchor": "end" }, compact(y)),
  ]);
  const anchors = last === first ? ["start"] : width < 600 ? ["start", "end"] : ["start", "middle", "end"];
  const axis = anchors.map((anchor, index) => {
    const x = first + ((last - first) * index) / (anchors.length - 1 || 1);
    return svg("text", { x: toX(x), y: HEIGHT - 4, "text-anchor": anchor }, label(x));
  });
  const lines = shown.map(([name, points], index) => {
    if (!points.length) return null;
    const path = "M" + points.map(([x, y]) => `${toX(x)},${toY(y)}`).join("L");
    return svg(
      "g",
      { class: colour(index) },
      shown.length === 1 && svg("path", { class: "area", d: `${path}V${toY(0)}H${toX(points[0][0])}Z` }),
      svg("path", { class: "line", d: path }),
      points.map(([x, y, given]) => svg("circle", { class: "dot", cx: toX(x), cy: toY(y), r: 4 }, svg("title", {}, `${name} at ${label(x)}: ${rounded(given)}`))),
    );
  });
  const names = shown.map(([name]) => name);
  const chart = svg("svg", { class: "chart", viewBox: `0 0 ${width} ${HEIGHT}`, role: "img", "aria-label": names.join(", ") }, grid, axis, lines);
  return h("div", chart, legend(names, named), series.length > MAX_SERIES && empty(`The first ${MAX_SERIES} of ${series.length} series.`));
}

/** A bar chart. `rows` are [label, value, value, ...], with one value for each of `names`. */
export function barChart(names, rows) {
  const shown = rows.slice(0, MAX_BARS);
  const values = shown.flatMap((row) => row.slice(1).map((value) => Number(value ?? 0))).filter(Number.isFinite);
  const [low, high] = [Math.min(0, ...values), Math.max(0, ...values)];
  const percent = (value) => `${(100 * value) / (high - low || 1) || 0}%`;
  const finite = (value) => (Number.isFinite(+value) ? +value : 0);
  const bar = (label, value, index) => [
    h("span", { title: label }, index ? "" : label),
    svg("svg", { width: "100%", height: 16, class: colour(index) }, svg("rect", { x: percent(Math.min(0, finite(value)) - low), width: percent(Math.abs(finite(value))), height: 16, rx: 3 })),
    h("span.number", { title: value }, rounded(value)),
  ];
  const bars = shown.map(([label, ...rest]) => rest.map((value, index) => bar(String(label), value, index)));
  return h("div", h(".bars", bars), legend(names, true), rows.length > MAX_BARS && empty(`The first ${MAX_BARS} of ${number(rows.length)} rows.`));
}

/** The width of a chart in a card that spans the page. */
export const fullWidth = () => Math.max(300, document.querySelector("main").clientWidth - 90);
