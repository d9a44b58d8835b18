// Streams applications: each sub-topology as a graph, with its rates.

import { api, live } from "../api.js";
import { h, svg } from "../dom.js";
import { number, rate } from "../format.js";
import { table } from "../table.js";
import { badge, card, empty, heading } from "../widgets.js";

const [BOX_WIDTH, BOX_HEIGHT, GAP] = [230, 58, 22];
const TASKS = [
  ["Task", (task) => task.id],
  ["Instance", (task) => task.url],
  ["State", (task) => badge(task.state)],
  ["Rate", (task) => rate(task.rate), "number", (task) => task.rate],
  ...["processed", "lag", "late", "dropped"].map((name) => [name[0].toUpperCase() + name.slice(1), (task) => number(task[name]), "number"]),
];

/** Sums `value(row)` over the rows. Returns null if any value is unknown, or if there are no rows. */
const sum = (rows, value) => (rows.length && rows.every((row) => value(row) != null) ? rows.reduce((total, row) => total + value(row), 0) : null);

export function streamsPage() {
  const previous = new Map();
  const withRate = (url, task) => {
    const [key, now] = [`${url} ${task.id}`, performance.now()];
    const [then, processed] = previous.get(key) ?? [];
    previous.set(key, [now, task.processed]);
    return { ...task, url, rate: then === undefined ? null : (1000 * Math.max(0, task.processed - processed)) / (now - then) };
  };
  const body = live(async () => {
    const { instances, failed, rates } = await api("streams");
    if (!instances.length && !failed.length) return card(null, empty("Give the application an ", h("code", "http.listener"), ", and start the console with ", h("code", "--streams http://HOST:PORT"), "."));
    const running = instances.filter((instance) => !instance.error);
    const applications = [...new Set(running.map((instance) => instance.application_id))].map((id) => {
      const own = running.filter((instance) => instance.application_id === id);
      const tasks = own.flatMap((instance) => instance.tasks.map((task) => withRate(instance.url, task)));
      return [
        h(".row", h("h2", id), own.flatMap((instance) => instance.states).map((state) => badge(state))),
        h(".columns", own[0].subtopologies.map((sub) => subtopology(sub, tasks, new Map(Object.entries(rates))))),
        card("Tasks", table(TASKS, tasks, { none: "No tasks are assigned." })),
      ];
    });
    const failures = failed.map(({ application_id, error }) => card([h("h2", application_id), badge("FAILED")], h(".error", error)));
    return [failures, applications, instances.filter((instance) => instance.error).map((instance) => h(".error", instance.error))];
  }, 2000);
  return [heading("Streams"), body];
}

function subtopology(sub, tasks, rates) {
  const own = tasks.filter((task) => task.id.startsWith(`${sub.id}_`));
  const figures = sub.global ? "Global store" : `${rate(sum(own, (task) => task.rate))} processed · lag ${number(sum(own, (task) => task.lag))}`;
  return card([h("h2", `Sub-topology ${sub.id}`), h("span.muted.end", figures)], h(".table", graph(sub.nodes, rates)));
}

/**
 * Draws a sub-topology. `nodes` must list parents before their children. Each node is drawn one row
 * below its lowest parent.
 */
function graph(nodes, rates) {
  const [rows, places] = [[], new Map()];
  for (const node of nodes) {
    const row = 1 + Math.max(-1, ...node.parents.map((parent) => places.get(parent).row));
    places.set(node.name, { row, column: (rows[row] = (rows[row] ?? 0) + 1) - 1 });
  }
  const width = Math.max(...rows) * (BOX_WIDTH + GAP);
  const top = (name) => {
    const { row, column } = places.get(name);
    return [width / 2 + (column - (rows[row] - 1) / 2) * (BOX_WIDTH + GAP), 1 + row * (BOX_HEIGHT + GAP)];
  };
  const edge = (parent, child) => {
    const [[x1, y1], [x2, y2]] = [top(parent), top(child)];
    return svg("path", { d: `M${x1},${y1 + BOX_HEIGHT}C${x1},${y2 - 8} ${x2},${y2 - GAP} ${x2},${y2}m-4,-5l4,5l4,-5` });
  };
  const short = (text) => (text.length > 32 ? `${text.slice(0, 14)}…${text.slice(-17)}` : text);
  const box = (node) => {
    // An application of an earlier release gives neither steps nor functions.
    const [step, functions] = [node.step ?? node.name, (node.functions ?? []).join(", ")];
    const named = node.step && !/-\d{10}|-repartition-/.test(node.name) && node.name;
    const detail = node.topics.length ? `${node.kind} topic · ${rate(sum(node.topics, (topic) => rates.get(topic)))} written` : short(node.stores.length ? `store ${node.stores.join(", ")}` : "");
    const lines = [short(node.topics.join(", ") || (named ? `${step} · ${named}` : step)), !node.topics.length && short(functions), detail].filter(Boolean);
    return svg(
      "g",
      { class: node.kind, transform: `translate(${top(node.name)})` },
      svg("title", {}, [node.name, ...(node.functions ?? []), ...node.topics, ...node.stores].join("\n")),
      svg("rect", { x: -BOX_WIDTH / 2, width: BOX_WIDTH, height: BOX_HEIGHT, rx: 8 }),
      lines.map((line, at) => svg("text", { y: BOX_HEIGHT / 2 + 12 + 15 * (at - lines.length / 2), class: at ? "muted" : null }, line)),
    );
  };
  const edges = nodes.map((node) => node.parents.map((parent) => edge(parent, node.name)));
  const height = rows.length * (BOX_HEIGHT + GAP) - GAP + 2;
  // A graph of up to two columns shrinks to fit its card. A wider one would become unreadable, so it scrolls.
  return svg("svg", { class: Math.max(...rows) > 2 ? "graph" : "graph fitted", width, height, viewBox: `0 0 ${width} ${height}` }, edges, nodes.map(box));
}
