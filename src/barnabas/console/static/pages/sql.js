// SQL panels. The queries and their settings are stored in the URL, so a bookmark serves as a dashboard.

import { api, live, noneVisible } from "../api.js";
import { barChart, lineChart } from "../charts.js";
import { h } from "../dom.js";
import { counted, number, zone, rounded } from "../format.js";
import { numberKey, table } from "../table.js";
import { button, card, contains, empty, formatSelect, heading, save, searchBox, select, stat, toast } from "../widgets.js";

const VIEWS = [["table", "Table"], ["line", "Line chart"], ["bar", "Bar chart"], ["number", "Figures"]];
const LISTED_TOPICS = 200;
const EXAMPLE = "select country, sum(amount) as total from orders group by 1 order by 2 desc";

const moment = (text) => Date.parse(/T[\d:.]+$/.test(text) ? `${text}Z` : text);

export function sqlPage({ query }) {
  const panels = query.getAll("q").map((q, index) => ({ q, view: query.getAll("view")[index] ?? "table", title: query.getAll("title")[index] ?? "" }));
  if (!panels.length) panels.push({ q: "", view: "table", title: "" });
  const input = (name, example) => h("input", { name, value: query.get(name), placeholder: example, size: 14, onchange: () => remember(), onkeydown: (event) => event.key === "Enter" && run() });
  const [from, until] = [input("from", "beginning, -15m"), input("until", "end")];
  const seconds = Math.min(86_400, Math.max(0, +query.get("refresh") || 0));
  const choices = [...new Set([0, 0.5, 2, 10, 60, seconds])].sort((a, b) => a - b).map((each) => [each, each ? `Every ${each} s` : "No refresh"]);
  const refresh = select({ "aria-label": "Refresh", onchange: () => run() }, choices, seconds);
  const unparsed = h("input", { type: "checkbox", checked: query.has("unparsed"), onchange: () => run() });
  const zones = [...new Set(["UTC", zone(), query.get("zone") ?? "UTC"])].map((each) => [each, `Query in ${each}`]);
  const timeZone = select({ name: "zone", "aria-label": "Time zone", onchange: () => run() }, zones, query.get("zone"));
  const formats = ["Key", "Value"].map((part) => formatSelect(part, query, () => run()));
  const [grid, topics] = [h(".columns"), topicList()];

  /** Stores what is on the screen in the URL, and returns the settings. */
  function remember() {
    const settings = { from: from.value.trim(), until: until.value.trim(), refresh: +refresh.value, unparsed: unparsed.checked, zone: timeZone.value, key_format: formats[0].value, value_format: formats[1].value };
    const fields = panels.flatMap(({ q, view, title }) => Object.entries({ q, view, title }));
    // A field also reports its change when the browser leaves this page.
    if (location.hash.startsWith("#/sql")) history.replaceState(null, "", `#/sql?${new URLSearchParams([...fields, ...Object.entries(settings).filter(([, value]) => value && value !== "auto" && value !== "UTC")])}`);
    return settings;
  }

  function run() {
    const settings = remember();
    const remove = (panel) => panels.length > 1 && button("Remove", "small", () => (panels.splice(panels.indexOf(panel), 1), run()));
    grid.replaceChildren(...panels.map((panel) => panelCard(panel, settings, run, remember, remove(panel))));
    topics.update(settings, panels.some((panel) => panel.editing));
  }

  run();
  const add = button("Add panel", "", () => (panels.push({ q: "", view: "table", title: "" }), run()));
  const keep = h("label", { title: "Keep values that cannot be decoded in the column _value, instead of failing" }, unparsed, " Keep undecoded");
  return [heading("SQL", refresh, add), h(".filters", h(".row", h("label", "From ", from), h("label", "Until ", until), timeZone, formats, keep)), h(".workbench", grid, topics)];
}

/**
 * The topics that the login may see. A topic's columns are read only when it is opened. The
 * element's `update` takes the page's settings, and whether to show the list: a dashboard has none.
 */
function topicList() {
  const opened = new Map(); // for a topic's name, a function that draws its columns
  const search = searchBox("Filter topics", () => body.reload());
  let decoding = {};
  async function open(name) {
    const loading = () => h(".muted", "Loading…");
    opened.set(name, loading);
    body.reload();
    const loaded = await api("sql", { ...decoding, sql: `describe "${name}"`, from: "-1000" }).then(
      ({ rows, warnings }) => () => [rows.map(([column, type]) => h(".column", h("span.mono", column), h("span.muted", type))), warnings.map((text) => h(".help", text))],
      (error) => () => h(".error", error.message),
    );
    if (opened.get(name) === loading) opened.set(name, loaded);
    body.reload();
  }
  const entry = ({ name }) => {
    const onclick = (event) => (event.preventDefault(), opened.delete(name) ? body.reload() : open(name));
    return h("details", { open: opened.has(name) }, h("summary", { onclick }, name), opened.get(name)?.());
  };
  const body = live(async () => {
    if (element.hidden) return null;
    const topics = (await api("topics")).filter((topic) => !topic.internal && contains(topic.name, search));
    if (!topics.length) return empty(search.value ? "No match." : await noneVisible("topic"));
    const more = topics.length - LISTED_TOPICS;
    return h(".scroll", topics.slice(0, LISTED_TOPICS).map(entry), more > 0 && h(".help", `Filter to find ${counted(more, "more topic")}.`));
  }, 5000);
  const element = h("section.card.stack.catalog", search, body);
  element.update = ({ unparsed, key_format, value_format }, isShown) => {
    const before = JSON.stringify(decoding);
    [decoding, element.hidden] = [{ keep_unparsed: unparsed, key_format, value_format }, !isShown];
    if (JSON.stringify(decoding) !== before) [...opened.keys()].forEach(open);
    setTimeout(body.reload); // the first call comes before the list is on the page
  };
  return element;
}

function panelCard(panel, settings, run, remember, remove) {
  panel.editing ??= !panel.title;
  const requestWith = (given) => ({ ...given, sql: panel.q, keep_unparsed: given.unparsed });
  const request = requestWith(settings);
  // An edited query is run first, so that the page shows the same rows as the file.
  const csv = () => {
    const typed = requestWith(remember());
    if (JSON.stringify(typed) !== JSON.stringify(request)) run();
    return download(typed);
  };
  const onkeydown = (event) => event.key === "Enter" && (event.ctrlKey || event.metaKey) && run();
  const editor = h(
    ".stack",
    { onchange: remember },
    h("textarea", { rows: 4, spellcheck: "false", placeholder: EXAMPLE, "aria-label": "Query", onkeydown, oninput: (event) => (panel.q = event.target.value) }, panel.q),
    h(".row", h("input.grow", { value: panel.title, placeholder: "Title", "aria-label": "Title", oninput: (event) => (panel.title = event.target.value) }), h("span.muted", "Ctrl+Enter"), button("Run", "primary", run)),
  );
  const view = select({ class: "small", "aria-label": "View", onchange: () => ((panel.view = view.value), run()) }, VIEWS, panel.view);
  const edit = button(panel.editing ? "Hide query" : "Edit", "small", () => ((panel.editing = !panel.editing), run()));
  const load = async (element) => {
    const result = await api("sql", request);
    return [draw(result, panel, element.clientWidth || undefined), rangeNote(settings), result.warnings.map((text) => h(".warning", text))];
  };
  const body = panel.q.trim() ? live(load, 1000 * settings.refresh) : empty("A topic is a table, and the fields of its JSON values are columns.");
  return card([h("h2", panel.title || "Query"), h(".row.end", view, edit, button("CSV", "small", csv), remove)], h(".stack", panel.editing && editor, body));
}

function rangeNote({ from, until }) {
  const [start, end] = [from !== "beginning" && from, until !== "end" && until];
  const which = /^-\d+$/.test(start) ? `the last ${counted(-start, "record")}` : start ? `records from ${start}` : "records";
  return Boolean(start || end) && h(".help", `This covers only ${which}${end ? ` until ${end}` : ""}. Clear From and Until to read all.`);
}

function draw({ columns, rows }, { view, q }, width) {
  if (!rows.length) return empty("No rows.");
  if (view === "number") {
    return h(".stats", columns.map(({ name, type }, at) => stat(name, type === "number" ? rounded(rows[0][at]) : String(rows[0][at]))));
  }
  if (view !== "line" && view !== "bar") {
    const cell = (value) => (value == null ? h("span.muted", "null") : h("span", { title: String(value).slice(0, 2000) }, String(value)));
    const key = (value, type) => (value == null || type === "text" ? value : type === "time" ? moment(value) : numberKey(value));
    const column = ({ name, type }, at) => [name, (row) => cell(row[at]), type === "number" ? "number" : "", (row) => key(row[at], type)];
    return [h(".scroll", table(columns.map(column), rows, { id: q })), h("span.muted", counted(rows.length, "row"))];
  }
  const numeric = columns.flatMap(({ type }, at) => (at && type === "number" ? [at] : []));
  if (!numeric.length) return empty("A chart needs labels or times in the first column, and numbers in another.");
  if (view === "bar") return barChart(numeric.map((at) => columns[at].name), rows.map((row) => [row[0], ...numeric.map((at) => row[at])]));
  const labels = [...new Set(rows.map((row) => row[0]))];
  const [toX, label] = {
    time: [moment],
    number: [(value) => +(value ?? NaN), number],
    text: [(text) => labels.indexOf(text), (x) => String(labels[Math.round(x)])],
  }[columns[0].type];
  const points = (some, at) => some.map((row) => [toX(row[0]), row[at]]);
  const series =
    columns.length === 3 && columns[1].type === "text"
      ? [...new Set(rows.map((row) => row[1]))].sort().map((name) => [String(name), points(rows.filter((row) => row[1] === name), 2)])
      : numeric.map((at) => [columns[at].name, points(rows, at)]);
  return lineChart(series, { label, width, named: true });
}

async function download(request) {
  const { csv, warnings } = await api("sql", { ...request, csv: true });
  save("query.csv", "\ufeff", csv);
  for (const text of warnings) toast(text);
}
