// The list of topics, and one topic's partitions and groups.

import { api, live, noneVisible } from "../api.js";
import { fullWidth, lineChart } from "../charts.js";
import { h } from "../dom.js";
import { bytes, counted, number, rate, records, span, stored, zone } from "../format.js";
import { table } from "../table.js";
import { badge, button, card, contains, dialog, field, heading, href, link, offlineNote, replicas, searchBox, SETTINGS, settings, tabs, toast } from "../widgets.js";
import { configsTab } from "./configs.js";
import { GROUP_COLUMNS } from "./groups.js";
import { historyTab } from "./history.js";
import { produce } from "./produce.js";
import { recordsTab } from "./records.js";

const HEALTH = [["Healthy", "good"], ["Under-replicated", "warn"], ["Offline", "bad"]];
const TABS = [["", "Records", recordsTab, "needs-records"], ["partitions", "Partitions", partitionsTab], ["groups", "Groups", groupsTab], ["configuration", "Configuration", (name) => configsTab("topic", name), "needs-topic_configs"], ["history", "History", historyTab, "needs-records of-store"]];

export function topicsPage({ name, tab, query }) {
  if (!name) return listPage();
  const [active, , make] = TABS.find(([key]) => key === tab) ?? TABS[0];
  const body = make(name, query);
  const path = (key) => href("topics", name, key).slice(2);
  return [
    heading(
      name,
      button("Query with SQL", "needs-records", () => openSql(name)),
      button("Empty", "danger.write.needs-purge_topic", () => purge(name, body.reload)),
      button("Delete", "danger.write.needs-delete_topic", () => remove(name)),
      button("Produce", "primary.write.needs-produce", () => produce(name, body.reload)),
    ),
    summary(name),
    tabs(TABS.map(([key, title, , needs]) => [path(key), title, needs]), path(active)),
    body,
  ];
}

/** Opens the SQL page with the range, the partition and the formats that the Records tab has now. */
function openSql(topic) {
  const form = document.querySelector("form.filters");
  if (form && !form.reportValidity()) return;
  const typed = (name) => form?.elements[name]?.value.trim() ?? "";
  const [from, until, partition] = ["from", "until", "partition"].map(typed);
  const q = `select * from "${topic}"${partition && ` where _partition = ${partition}`} limit 100`;
  const range = from || until ? { from, until, zone: zone() } : { from: "-1000" };
  if (["search", "where", "columns"].some(typed)) toast("The search, the filter and the columns are not part of this query.");
  location.hash = `#/sql?${new URLSearchParams({ q, ...range, key_format: typed("key_format"), value_format: typed("value_format") })}`;
}

function summary(name) {
  const load = async () => {
    const topic = await api("topic_summary", { name });
    const [policy, ms, size] = [topic["cleanup.policy"] ?? "", +topic["retention.ms"], +topic["retention.bytes"]];
    const limits = policy.includes("delete") ? [ms >= 0 && span(ms), size >= 0 && `${bytes(size)} per partition`] : [];
    const kept = policy ? [...limits, policy.includes("compact") && "compacted"].filter(Boolean).join(", ") || "for ever" : "–";
    return h("span.muted", topic.is_store && h("span.store", "Event store · "), `Records: ${records(topic)} · Size: ${stored(topic)} · Partitions: ${number(topic.partitions)} · Kept: ${kept}`);
  };
  let refused = false;
  return live(() => !refused && load().catch((error) => void (refused = error.status === 403)), 3000); // the tab below shows the error
}

function listPage() {
  const search = searchBox("Filter topics", () => body.reload());
  const internal = h("input", { type: "checkbox", onchange: () => body.reload() });
  let stores = new Set();
  // This reads the configs of every topic, so the list neither waits for it nor repeats it.
  api("stores").then((names) => (stores = new Set(names)), (error) => toast(`Event stores are not marked. ${error.message}`, true));
  const columns = [
    ["Name", (topic) => [link("topics", topic.name), stores.has(topic.name) && [" ", badge("Event store", "")]], "", (topic) => topic.name],
    ["State", (topic) => badge(...HEALTH[topic.severity]), "", (topic) => -topic.severity],
    ["Partitions", (topic) => number(topic.partitions), "number"],
    ["Replicas", (topic) => topic.replicas, "number"],
    ["Records", records, "number", (topic) => topic.records],
    ["Size", stored, "number", (topic) => topic.size],
    ["Rate", (topic) => rate(topic.rate), "number", (topic) => topic.rate],
  ];
  const tiered = [...columns.slice(0, -2), ["Local size", ...columns.at(-2).slice(1)], ["Remote size", (topic) => bytes(topic.remote_size), "number", (topic) => topic.remote_size], columns.at(-1)];
  const body = live(async () => {
    const topics = (await api("topics")).filter((topic) => contains(topic.name, search) && (internal.checked || !topic.internal));
    return card(null, table(topics.some((topic) => topic.remote_size) ? tiered : columns, topics, { none: await noneVisible("topic") }));
  });
  return [heading("Topics", h("label", internal, " Internal"), search, button("Create topic", "primary.write.needs-create_topic", create)), body];
}

function create() {
  const count = (name) => h("input", { name, type: "number", min: 1, placeholder: "The cluster's default" });
  const fields = [
    field("Name", h("input", { name: "topic", required: true })),
    field("Partitions", count("partitions")),
    field("Replicas", count("replicas")),
    field(`Configs, ${SETTINGS}`, h("textarea", { name: "configs", rows: 3, placeholder: "retention.ms=7 days\nretention.bytes=1 GB" })),
  ];
  dialog("Create a topic", fields, "Create", async (form) => {
    const name = form.topic.trim();
    await api("create_topic", { name, partitions: +form.partitions || null, replicas: +form.replicas || null, configs: settings(form.configs) });
    location.hash = href("topics", name);
  });
}

/**
 * Opens a dialog that runs `action` only after the user has typed the topic's name. A count in `body`
 * is an upper bound, because it comes from offsets.
 */
function confirmLoss(name, title, body, label, action) {
  const submit = (form) => {
    if (form.topic.trim() !== name) throw new Error(`Type ${name} to go on.`);
    return action();
  };
  dialog(title, [body, h(".help", "The count includes transaction markers, and aborted or compacted records."), field("Type the topic's name to confirm.", h("input", { name: "topic", autocomplete: "off" }))], label, submit, "danger");
}

async function remove(name) {
  const { text, topic_id } = await api("count_records", { name });
  confirmLoss(name, `Delete ${name}`, h(".error", `This deletes the topic and up to ${text}.`), "Delete for good", async () => {
    await api("delete_topic", { name, topic_id });
    toast(`Deleted ${name}.`);
    location.hash = href("topics");
  });
}

async function purge(name, done) {
  const { records: count, ends, offline, topic_id } = await api("preview_purge", { name });
  const body = [h(".error", `This deletes up to ${counted(count, "record")}. The topic, its configs and records written from now on stay.`), offlineNote(offline, "Records there stay.")];
  confirmLoss(name, `Empty ${name}`, body, "Delete the records", async () => {
    await api("purge_topic", { name, ends, topic_id });
    toast(`Emptied ${name}.`);
    done();
  });
}

function addPartitions(name, count) {
  const fields = [
    field(`Partitions in all; it has ${count}`, h("input", { name: "partitions", type: "number", min: count + 1, value: count + 1, required: true })),
    h(".warning", "Partitions cannot be removed. Most keys move to another partition, so their new records are not ordered after their old ones."),
  ];
  dialog(`Add partitions to ${name}`, fields, "Add", (form) => api("add_partitions", { name, partitions: +form.partitions }));
}

function groupsTab(name) {
  const columns = GROUP_COLUMNS.filter(([title]) => title !== "Topics");
  return live(async () => card(null, table(columns, (await api("topic", { name })).groups, { none: await noneVisible("group", "No group reads this topic.") })));
}

function partitionsTab(name) {
  const columns = [
    ["Partition and replicas", replicas, "", (row) => row.partition],
    ["Leader", (row) => (row.leader < 0 ? badge("None", "bad") : row.leader)],
    ["First offset", (row) => number(row.first), "number"],
    ["End offset", (row) => number(row.end), "number"],
  ];
  return live(async () => {
    const topic = await api("topic", { name });
    return [card("Records per second", lineChart([[name, topic.throughput]], { width: fullWidth() })), card([h("h2", counted(topic.partitions.length, "partition")), button("Add partitions", "small.end.write.needs-add_partitions", () => addPartitions(name, topic.partitions.length))], table(columns, topic.partitions))];
  });
}
