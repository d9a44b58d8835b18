// Connectors and their tasks.

import { api, live } from "../api.js";
import { h, render } from "../dom.js";
import { lag, number, rate, records } from "../format.js";
import { mayChange } from "../rights.js";
import { table } from "../table.js";
import { badge, button, card, dialog, empty, field, heading, href, link, refuseRepeats, select, SETTINGS, settings, stat, toast } from "../widgets.js";

const COUNTS = [["records", "Records"], ["bad", "Bad records"], ["skipped", "Skipped"], ["dead_letters", "Dead letters"]];
const TOPICS = [
  ["Topic", (topic) => link("topics", topic.name)],
  ["Records in the topic", records, "number", (topic) => topic.records],
  ["Rate", (topic) => rate(topic.rate), "number", (topic) => topic.rate],
];

export function connectorsPage({ name }) {
  if (name) return connectorPage(name);
  const body = live(async () => {
    if (!(await api("status")).connect) return card(null, empty("Start the console with ", h("code", "--connect http://HOST:8083"), " to manage connectors."));
    const connectors = await api("connectors");
    return connectors.length ? connectors.map((connector) => connectorCard(connector, body.reload)) : card(null, empty("No connectors."));
  });
  return [heading("Connectors", button("Create connector", "primary.write.needs-create_connector", create)), body];
}

function connectorPage(name) {
  const body = live(async () => {
    const found = await api("connector", { name });
    const [isSink, known] = [found.type === "sink", found.tasks.filter((task) => task.counts)];
    const partial = known.length < found.tasks.length;
    const total = ([key, label]) => {
      const sum = known.reduce((before, task) => before + task.counts[key], 0);
      return stat(label, `${partial ? "≥ " : ""}${number(sum)}`, sum && key !== "records" ? "warn" : "");
    };
    const counts = known.length ? COUNTS : [];
    const columns = isSink ? [...TOPICS, ["Lag", lag, "number", (topic) => topic.lag]] : TOPICS;
    const group = found.group && h("span.muted.end", "Lag counts from the last commit of ", link("groups", found.group));
    return [
      h(".stats", counts.map(total), isSink && stat("Lag", lag(found))),
      partial && h(".muted", "Some counts are missing. A Barnabas worker counts only the tasks that it runs, and Apache Kafka's worker has its counts only in JMX."),
      connectorCard(found, body.reload, counts),
      card([h("h2", "Topics"), group], table(columns, found.topics, { none: "The worker reports no topic for this connector." })),
    ];
  }, 2000);
  return [heading(name), body];
}

/** A connector's state, tasks and actions. `counts` are the entries of `COUNTS` to show for each task. */
function connectorCard({ name, type, connector, tasks, trouble, class: plugin }, reload, counts = []) {
  const control = async (action, task) => {
    await api("control_connector", { name, action, task });
    toast(`${name}: ${action} requested.`);
    if (action === "delete") location.hash = href("connectors");
    reload();
  };
  const actions = h(
    ".row.write.needs-control_connector",
    ["PAUSED", "STOPPED"].includes(connector.state) ? button("Resume", "small", () => control("resume")) : button("Pause", "small", () => control("pause")),
    connector.state !== "STOPPED" && button("Stop", "small", () => control("stop")),
    button("Restart", "small", () => control("restart")),
    button("Delete", "small.danger", () => dialog(`Delete ${name}`, h("span", "Its topics and offsets stay."), "Delete for good", () => control("delete"), "danger")),
  );
  const columns = [
    ["Task", (task) => task.id],
    ["State", (task) => badge(task.condition)],
    ["Worker", (task) => task.worker_id],
    ...counts.map(([key, label]) => [label, (task) => number(task.counts?.[key]), "number"]),
    ["", (task) => [task.trace && button("Show error", "small.danger", () => dialog(`Task ${task.id} of ${name}`, h("pre", task.trace))), " ", button("Restart task", "small.write.needs-control_connector", () => control("restart", task.id))], "number"],
  ];
  const tone = tasks.some((task) => task.state === "FAILED") ? "bad" : "warn";
  const states = [(!trouble || connector.state !== "RUNNING") && badge(connector.state), trouble && badge(trouble, tone)];
  const reasons = [...new Set(tasks.map((task) => task.trace?.split("\n")[0]).filter(Boolean))].map((text) => h(tone === "bad" ? ".error" : ".warning", text));
  return card([h("h2", link("connectors", name)), states, h("span.muted", `${type} · ${plugin}`), h(".row.end", button("Config", "small.needs-connector_config", () => edit(name, plugin)), actions)], connector.trace && h("pre", connector.trace), reasons, table(columns, tasks, { none: "No tasks.", id: name }));
}

/** Fills the element `help` with the documentation of a plugin's settings. */
async function describe(help, plugin) {
  const known = await api("connector_plugins", { search: plugin }).catch(() => []);
  const setting = (each) => [h("div", each.name, each.required && h("b", " (required)")), h(".help", each.documentation)];
  const columns = [["Setting", setting, "wrap"], ["Default", (each) => h("span.mono", each.default_value ?? ""), "wrap"]];
  render(help, table(columns, known, { none: "The connector describes no settings." }));
}

/** The names of the members in a JSON text, at any depth. */
const memberNames = (json) => [...json.matchAll(/("(?:[^"\\]|\\.)*")(\s*:)?/g)].filter((found) => found[2]).map((found) => JSON.parse(found[1]));

/**
 * Parses the config of the connector `name`, given as JSON or as lines of name=value. Numbers keep every
 * digit. It throws if the text has anything that would not be stored.
 */
function parse(text, name) {
  let given;
  if (text.trim().startsWith("{")) {
    given = JSON.parse(text, (_, value, context) => (typeof value === "number" && context ? JSON.rawJSON(context.source) : value));
    const [typed, kept] = [memberNames(text), memberNames(JSON.stringify(given))];
    const count = (names, wanted) => names.filter((each) => each === wanted).length;
    refuseRepeats(typed.filter((each) => count(typed, each) > count(kept, each)));
  } else given = settings(text);
  const { config, ...outside } = given.config?.constructor === Object ? given : { config: given };
  const extra = Object.keys(outside).filter((each) => each !== "name");
  if (extra.length) throw new Error(`Only "name" can stand outside "config". Move or remove: ${extra.join(", ")}`);
  const other = [outside.name, config.name].find((each) => each != null && name && each !== name);
  if (other !== undefined) throw new Error(`The settings have the name ${other}, but the connector's is ${name}. Make them the same.`);
  return config;
}

/** Has the worker validate a config, and throws an error that lists any problems. */
async function validate(request) {
  const problems = await api("validate_connector", request);
  if (problems.length) throw new Error(problems.map(({ name, error }) => `${name}: ${error}`).join("\n"));
}

/** An editor for a config, with a Validate button and the documentation of the settings. */
function editor(label, text, help, request) {
  const verdict = h(".verdict");
  const area = h("textarea", { name: "config", rows: 10, spellcheck: "false" }, text);
  const check = async () => {
    try {
      await validate(request(area.value));
      render(verdict, badge("The config is valid", "good"));
    } catch (error) {
      render(verdict, h(".error", error.message));
    }
  };
  return [field(label, area), h(".row", button("Validate", "small.write.needs-validate_connector", check)), verdict, h("details", h("summary", "Available settings"), help)];
}

async function edit(name, plugin) {
  const [help, stored] = [h(".scroll"), await api("connector_config", { name })];
  const request = (text) => ({ name, config: parse(text, name), exists: true });
  const save = async (form) => {
    await validate(request(form.config));
    await api("configure_connector", request(form.config));
    toast(`${name}: the config is saved.`);
  };
  const fields = editor("Settings as JSON. A secret that stays [hidden] keeps its value.", JSON.stringify(stored, null, 2), help, request);
  dialog(`Config of ${name}`, fields, mayChange("configure_connector") ? "Save" : undefined, save);
  await describe(help, plugin);
}

async function create() {
  const plugins = await api("connector_plugins");
  const help = h(".scroll");
  const plugin = select({ name: "plugin", onchange: () => describe(help, plugin.value) }, plugins.map((each) => [each.class, `${each.class.split(".").at(-1)} (${each.type})`]));
  const name = h("input", { name: "connector", required: true });
  const request = (text) => ({ name: name.value.trim() || "new", config: { "connector.class": plugin.value, ...parse(text, name.value.trim()) } });
  const fields = [field("Name", name), field("Connector", plugin), editor(`Settings as JSON, or ${SETTINGS}`, "", help, request)];
  dialog("Create a connector", fields, "Create", async (form) => {
    await validate(request(form.config));
    await api("create_connector", request(form.config));
  });
  await describe(help, plugin.value);
}
