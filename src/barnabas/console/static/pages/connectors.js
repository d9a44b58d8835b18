// Connectors and their tasks.

import { api, live } from "../api.js";
import { h, render } from "../dom.js";
import { badge, button, card, dialog, empty, field, heading, pairs, select, table, toast } from "../widgets.js";

export function connectorsPage() {
  const body = live(async () => {
    if (!(await api("status")).connect) return card(null, empty("Start the console with ", h("code", "--connect http://HOST:8083"), " to manage connectors."));
    const connectors = await api("connectors");
    return connectors.length ? connectors.map((connector) => connectorCard(connector, body.reload)) : card(null, empty("No connectors."));
  });
  return [heading("Connectors", button("Create connector", "primary.write", create)), body];
}

function connectorCard({ name, type, connector, tasks, class: plugin }, reload) {
  const control = async (action, task) => {
    await api("control_connector", { name, action, task });
    toast(`${name}: ${action} requested.`);
    reload();
  };
  const actions = h(
    ".row.end.write",
    ["PAUSED", "STOPPED"].includes(connector.state) ? button("Resume", "small", () => control("resume")) : button("Pause", "small", () => control("pause")),
    button("Restart", "small", () => control("restart")),
    button("Delete", "small.danger", () => dialog(`Delete ${name}`, h("span", "Its topics and offsets stay."), "Delete for good", () => control("delete"))),
  );
  const columns = [
    ["Task", (task) => task.id],
    ["State", (task) => badge(task.state)],
    ["Worker", (task) => task.worker_id],
    ["Error", (task) => task.trace && button("Show error", "small.danger", () => dialog(`Task ${task.id} of ${name}`, h("pre", task.trace))), "wide"],
    ["", (task) => button("Restart task", "small.write", () => control("restart", task.id)), "number"],
  ];
  return card([h("h2", name), badge(connector.state), h("span.muted", `${type} · ${plugin}`), actions], connector.trace && h("pre", connector.trace), table(columns, tasks, { none: "No tasks." }));
}

async function create() {
  const plugins = await api("connector_plugins");
  const help = h(".scroll");
  const describe = async () => {
    const settings = await api("connector_plugins", { search: plugin.value }).catch(() => []);
    const columns = [["Setting", (each) => [each.name, each.required && h("b", " (required)")]], ["Meaning", (each) => h("span", { title: each.documentation }, each.documentation), "wide"]];
    render(help, table(columns, settings, { none: "The connector describes no settings." }));
  };
  const plugin = select({ name: "plugin", onchange: describe }, plugins.map((each) => [each.class, `${each.class.split(".").at(-1)} (${each.type})`]));
  const fields = [
    field("Name", h("input", { name: "connector", required: true })),
    field("Connector", plugin),
    field("Settings, one name=value per line, or JSON", h("textarea", { name: "config", rows: 6 })),
    h("details", h("summary", "Available settings"), help),
  ];
  dialog("Create a connector", fields, "Create", (form) => {
    const given = form.config.trim().startsWith("{") ? JSON.parse(form.config) : Object.fromEntries(pairs(form.config));
    return api("create_connector", { name: form.connector, config: { "connector.class": form.plugin, ...(given.config ?? given) } });
  });
  await describe();
}
