// The list of topics, and one topic's partitions and configuration.

import { api, live } from "../api.js";
import { fullWidth, lineChart } from "../charts.js";
import { h } from "../dom.js";
import { bytes, number, rate } from "../format.js";
import { badge, button, card, contains, dialog, field, heading, href, link, pairs, replicas, searchBox, table, toast } from "../widgets.js";
import { produce, recordsTab } from "./records.js";

const HEALTH = [["Healthy", "good"], ["Under-replicated", "warn"], ["Offline", "bad"]];
const TABS = [["", "Records", recordsTab], ["partitions", "Partitions", partitionsTab], ["configuration", "Configuration", configurationTab]];

export function topicsPage({ name, tab, query }) {
  if (!name) return listPage();
  const [active, , make] = TABS.find(([key]) => key === tab) ?? TABS[0];
  const body = make(name, query);
  const sql = new URLSearchParams({ q: `select * from "${name}" limit 100`, from: "-1000" });
  return [
    heading(name, button("Query with SQL", "", () => (location.hash = `#/sql?${sql}`)), button("Delete", "danger.write", () => remove(name)), button("Produce", "primary.write", () => produce(name, body.reload))),
    h(".tabs", TABS.map(([key, title]) => h(key === active ? "a.active" : "a", { href: href("topics", name, key) }, title))),
    body,
  ];
}

function listPage() {
  const search = searchBox("Filter topics", () => body.reload());
  const internal = h("input", { type: "checkbox", onchange: () => body.reload() });
  const columns = [
    ["Name", (topic) => link("topics", topic.name)],
    ["State", (topic) => badge(...HEALTH[topic.severity])],
    ["Partitions", (topic) => number(topic.partitions), "number"],
    ["Replicas", (topic) => topic.replicas, "number"],
    ["Records", (topic) => number(topic.records), "number"],
    ["Size", (topic) => bytes(topic.size), "number"],
    ["Rate", (topic) => rate(topic.rate), "number"],
  ];
  const body = live(async () => {
    const topics = (await api("topics")).filter((topic) => contains(topic.name, search) && (internal.checked || !topic.internal));
    return card(null, table(columns, topics, { none: "No topics." }));
  });
  return [heading("Topics", h("label", internal, " Internal"), search, button("Create topic", "primary.write", create)), body];
}

function create() {
  const count = (name) => h("input", { name, type: "number", min: 1, placeholder: "The cluster's default" });
  const fields = [
    field("Name", h("input", { name: "topic", required: true })),
    field("Partitions", count("partitions")),
    field("Replicas", count("replicas")),
    field("Configs, one name=value per line", h("textarea", { name: "configs", rows: 3, placeholder: "cleanup.policy=compact" })),
  ];
  dialog("Create a topic", fields, "Create", async (form) => {
    const name = form.topic.trim();
    await api("create_topic", { name, partitions: +form.partitions || null, replicas: +form.replicas || null, configs: Object.fromEntries(pairs(form.configs)) });
    location.hash = href("topics", name);
  });
}

function remove(name) {
  const confirmation = field("All its records will be lost. Type the topic's name to confirm.", h("input", { name: "topic" }));
  dialog(`Delete ${name}`, confirmation, "Delete for good", async (form) => {
    if (form.topic !== name) throw new Error(`Type ${name} to delete it.`);
    await api("delete_topic", { name });
    toast(`Deleted ${name}.`);
    location.hash = href("topics");
  });
}

function partitionsTab(name) {
  const columns = [
    ["Partition and replicas", replicas],
    ["Leader", (row) => (row.leader < 0 ? badge("None", "bad") : row.leader)],
    ["First offset", (row) => number(row.first), "number"],
    ["End offset", (row) => number(row.end), "number"],
  ];
  return live(async () => {
    const topic = await api("topic", { name });
    return [card("Records per second", lineChart([[name, topic.throughput]], { width: fullWidth() })), card(null, table(columns, topic.partitions))];
  });
}

function configurationTab(name) {
  const change = async (config, value) => {
    await api("configure_topic", { name, configs: { [config.name]: value } });
    body.reload();
  };
  const edit = (config) => dialog(config.name, field("Value", h("input", { name: "value", value: config.value })), "Save", (form) => change(config, form.value));
  const columns = [
    ["Name", (config) => config.name],
    ["Value", (config) => h("span.mono", config.value)],
    ["Source", (config) => (config.default ? h("span.muted", "Default") : badge("Set on the topic", "good"))],
    ["", (config) => [!config.default && button("Reset", "small.write", () => change(config, null)), " ", button("Edit", "small.write", () => edit(config))], "number"],
  ];
  const body = live(async () => card(null, table(columns, await api("topic_configs", { name }))), 2000);
  return body;
}
