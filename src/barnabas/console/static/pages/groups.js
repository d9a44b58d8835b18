// Groups: members, lag, and the reset of offsets.

import { api, live, noneVisible } from "../api.js";
import { fullWidth, lineChart } from "../charts.js";
import { h } from "../dom.js";
import { counted, lag, number, rate, span, time, zone } from "../format.js";
import { table } from "../table.js";
import { badge, button, card, contains, dialog, field, heading, href, link, searchBox, select, stat, toast } from "../widgets.js";

const PARTITION = [
  ["Topic", (row) => link("topics", row.topic)],
  ["Partition", (row) => row.partition, "number"],
  ["Committed", (row) => number(row.offset), "number"],
];
/** Formats partitions by topic, as in "orders: 0, 1, 2; refunds: 0". */
function byTopic(partitions) {
  const numbers = new Map();
  for (const [topic, index] of partitions) numbers.set(topic, [...(numbers.get(topic) ?? []), index]);
  return [...numbers].map(([topic, indexes]) => `${topic}: ${indexes.join(", ")}`).join("; ") || "–";
}

const MEMBERS = [
  ["Member", (member) => member.id],
  ["Client", (member) => member.client],
  ["Host", (member) => member.host],
  ["Partitions", (member) => byTopic(member.partitions), "wrap"],
];
const LAG = ["Lag", lag, "number", (row) => row.lag];
const OFFSETS = [...PARTITION, ["End", (row) => number(row.end), "number"], LAG, ["Client", (row) => row.client ?? "–"]];
const SHARE_OFFSETS = [...PARTITION.slice(0, 2), ["First unfinished", (row) => number(row.offset), "number"], OFFSETS[3], LAG];
const jobs = (title, key, isBound) => [title, (row) => lag({ lag: row[key], bound: isBound && !row.exact && row[key] != null && "at most" }), "number", (row) => row[key]];
const OLDEST = ["Age of the oldest", (row) => (row.oldest_seconds == null ? "–" : span(1000 * row.oldest_seconds)), "number", (row) => row.oldest_seconds];
const JOBS = [PARTITION[0], jobs("Ready", "ready", true), jobs("Running", "running"), jobs("Delayed", "delayed"), jobs("Unfinished", "unfinished", true), OLDEST];
const GIVEN_UP = [
  ["Time", (row) => time(row.timestamp), "", (row) => row.timestamp],
  ...PARTITION.slice(0, 2),
  ["Offset", (row) => (row.first_offset === row.last_offset ? row.first_offset : `${row.first_offset}–${row.last_offset}`), "number", (row) => row.first_offset],
  ["Cause", (row) => row.cause],
  ["Dead letter", (row) => (row.dead_letter ? h("a", { href: href("dead-letters") }, "Yes") : badge("None", "bad"))],
];
const tasks = (role) => (member) => member.tasks[role].map((task) => task.join("_")).join(", ") || "–";
const STREAMS_MEMBERS = [...MEMBERS.slice(0, 3), ["Active tasks", tasks("active"), "wrap"], ["Standby", tasks("standby"), "wrap"], ["Warm-up", tasks("warmup"), "wrap"]];
const topics = (kind) => (row) => row[kind].join(", ") || "–";
const SUBTOPOLOGIES = [["Subtopology", (row) => row.id], ["Sources", topics("source_topics")], ["Repartition topics", topics("repartition_topics")], ["Changelogs", topics("changelog_topics")]];
export const GROUP_COLUMNS = [
  ["Name", (group) => (group.denied ? group.name : link("groups", group.name))],
  ["State", (group) => badge(group.state)],
  ["Protocol", (group) => group.protocol],
  ["Members", (group) => number(group.members), "number"],
  ["Topics", (group) => (group.denied ? badge("Not allowed: needs Describe on the group") : group.topics.join(", ")), "wrap"],
  LAG,
];

export function groupsPage({ name }) {
  if (!name) return listPage();
  let [why, asking] = [{ reasons: {}, notes: [] }, false];
  // The page does not wait for this, because a quota or a dead broker can delay it.
  const diagnose = async () => {
    asking = true;
    why = await api("diagnose_group", { name }).catch((error) => ({ reasons: {}, notes: [error.message] }));
    asking = false;
  };
  const body = live(async () => {
    const group = await api("group", { name });
    const isShare = group.type === "share";
    if (!asking && !isShare) diagnose();
    return [
      h(".stats", stat("State", group.state), stat("Type", group.type), stat("Members", group.members.length, !group.members.length && group.jobs.some((row) => row.unfinished) ? "warn" : ""), stat("Lag", lag(group.total)), !isShare && delay(why), stat("Coordinator", `Broker ${group.coordinator}`)),
      Object.entries(why.reasons).map(([kind, text]) => h(kind === "catching up" ? "div" : ".warning", h("b", `${kind}: `), text)),
      why.notes.map((text) => h(".muted", text)),
      group.offsets.some((row) => row.bound) && h(".warning", "Some assigned partitions have no committed offset. All their records count as lag, though a member may be further."),
      group.offsets.some((row) => row.lag == null) && h(".warning", "The lag of some partitions is unknown: " + (isShare ? "no member has fetched from them yet, or they are offline." : "they are offline or cannot be read, or the committed offset is beyond their end.")),
      group.offsets.some((row) => row.lost) && h(".warning", "Some records were deleted before the group read them. They do not count as lag."),
      isShare && card("Jobs", table(JOBS, group.jobs, { none: "No worker has subscribed yet." }), group.jobs.flatMap((row) => row.notes).map((text) => h(".help", text))),
      card("Lag over time", lineChart([["Lag", group.lag]], { width: fullWidth() })),
      card("Members", table(group.type === "streams" ? STREAMS_MEMBERS : MEMBERS, group.members, { none: "No members." })),
      group.subtopologies.length > 0 && card("Topology", table(SUBTOPOLOGIES, group.subtopologies)),
      card("Offsets", table(isShare ? SHARE_OFFSETS : OFFSETS, group.offsets)),
      group.given_up.length > 0 && card("Latest jobs given up", table(GIVEN_UP, group.given_up)),
    ];
  });
  return [heading(name, button("Delete", "danger.write.needs-delete_group", () => remove(name)), button("Forget a topic", "write.needs-delete_offsets", () => forget(name)), button("Reset offsets", "primary.write.needs-reset_offsets", () => reset(name))), body];
}

function delay({ lag, lag_seconds, measured_by, trend, growth }) {
  return [
    stat(lag && measured_by ? `Behind, by ${measured_by}` : "Behind", lag_seconds == null ? "–" : `${number(lag_seconds)} s`),
    stat(growth ? `Trend, ${rate(Math.abs(growth))}` : "Trend", trend ?? (lag ? "watching…" : "–"), trend === "growing" ? "warn" : ""),
  ];
}

function listPage() {
  const search = searchBox("Filter groups", () => body.reload());
  const body = live(async () => card(null, table(GROUP_COLUMNS, (await api("groups")).filter((group) => contains(group.name, search)), { none: await noneVisible("group") })));
  return [heading("Groups", search), body];
}

async function remove(name) {
  const { members, offsets, type } = await api("group", { name });
  if (members.length) throw new Error("The group has members. Stop them first.");
  const loss = h(".error", `This deletes its committed offsets for ${counted(offsets.length, "partition")}. Its consumers then start where ${type === "share" ? "the group's share." : "their "}auto.offset.reset says.`);
  const submit = async () => {
    await api("delete_group", { name });
    toast(`Deleted ${name}.`);
    location.hash = href("groups");
  };
  dialog(`Delete ${name}`, loss, "Delete for good", submit, "danger");
}

async function forget(name) {
  const { offsets } = await api("group", { name });
  const names = [...new Set(offsets.map((row) => row.topic))];
  if (!names.length) throw new Error("The group has no offsets.");
  const fields = [field("Topic", select({ name: "topic" }, names.map((each) => [each, each]))), h(".error", "This deletes the group's offsets in that topic. If it reads the topic again, it starts where auto.offset.reset says.")];
  dialog(`Delete offsets of ${name}`, fields, "Delete for good", ({ topic }) => api("delete_offsets", { name, topic }), "danger");
}

function reset(name) {
  const fields = [
    field(`To: beginning, end, an offset, -100 (the last 100), -1h, or a time such as 2026-01-31 12:00 (${zone()})`, h("input", { name: "to", value: "beginning", required: true })),
    field("Topic", h("input", { name: "topic", placeholder: "All topics of the group" })),
    field("Partition", h("input", { name: "partition", type: "number", min: 0, placeholder: "All partitions" })),
  ];
  dialog(`Reset ${name}`, fields, "Preview", async (form) => {
    const rows = await api("preview_reset", { name, to: form.to, topic: form.topic.trim(), partition: form.partition ? +form.partition : null, zone: zone() });
    const columns = [...PARTITION, ["New offset", (row) => (row.new == null ? badge("Offline: stays", "bad") : h("b", number(row.new))), "number"], ["New lag", (row) => number(row.new == null ? null : row.end - row.new), "number"]];
    dialog("Preview: nothing has changed yet", h(".scroll", table(columns, rows)), "Commit these offsets", async () => {
      await api("reset_offsets", { name, offsets: rows.filter((row) => row.new != null).map((row) => [row.topic, row.partition, row.new]) });
      toast("The offsets are reset.");
    });
  });
}
