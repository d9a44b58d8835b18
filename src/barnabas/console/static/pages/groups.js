// Groups: members, lag, and the reset of offsets.

import { api, live } from "../api.js";
import { fullWidth, lineChart } from "../charts.js";
import { h } from "../dom.js";
import { number } from "../format.js";
import { badge, button, card, contains, dialog, field, heading, link, searchBox, stat, table, toast } from "../widgets.js";

const PARTITION = [
  ["Topic", (row) => link("topics", row.topic)],
  ["Partition", (row) => row.partition, "number"],
  ["Committed", (row) => number(row.offset), "number"],
];
const MEMBERS = [
  ["Member", (member) => member.id],
  ["Client", (member) => member.client],
  ["Host", (member) => member.host],
  ["Partitions", (member) => member.partitions.map((name) => name.join("-")).join(", ")],
];
const lag = (row) => (row.end == null ? null : Math.max(0, row.end - row.offset));

export function groupsPage({ name }) {
  if (!name) return listPage();
  const body = live(async () => {
    const group = await api("group", { name });
    const total = group.offsets.reduce((sum, row) => sum + lag(row), 0);
    return [
      h(".stats", stat("State", group.state), stat("Members", group.members.length), stat("Lag", number(total)), stat("Coordinator", `Broker ${group.coordinator}`)),
      card("Lag over time", lineChart([["Lag", group.lag]], { width: fullWidth() })),
      card("Members", table(MEMBERS, group.members, { none: "No members." })),
      card("Offsets", table([...PARTITION, ["End", (row) => number(row.end), "number"], ["Lag", (row) => number(lag(row)), "number"]], group.offsets)),
    ];
  });
  return [heading(name, button("Reset offsets", "primary.write", () => reset(name))), body];
}

function listPage() {
  const search = searchBox("Filter groups", () => body.reload());
  const columns = [
    ["Name", (group) => link("groups", group.name)],
    ["State", (group) => badge(group.state)],
    ["Protocol", (group) => group.protocol],
    ["Topics", (group) => group.topics.join(", ")],
    ["Lag", (group) => number(group.lag), "number"],
  ];
  const body = live(async () => card(null, table(columns, (await api("groups")).filter((group) => contains(group.name, search)), { none: "No groups." })));
  return [heading("Groups", search), body];
}

function reset(name) {
  const fields = [
    field("To: beginning, end, an offset, -100 (the last 100), -1h, or a time such as 2026-01-31T12:00Z", h("input", { name: "to", value: "beginning", required: true })),
    field("Topic", h("input", { name: "topic", placeholder: "All topics of the group" })),
  ];
  dialog(`Reset ${name}`, fields, "Preview", async (form) => {
    const rows = await api("preview_reset", { name, to: form.to, topic: form.topic.trim() });
    const columns = [...PARTITION, ["New offset", (row) => h("b", number(row.new)), "number"], ["New lag", (row) => number(row.end - row.new), "number"]];
    dialog("Preview: nothing has changed yet", h(".scroll", table(columns, rows)), "Commit these offsets", async () => {
      await api("reset_offsets", { name, offsets: rows.map((row) => [row.topic, row.partition, row.new]) });
      toast("The offsets are reset.");
    });
  });
}
