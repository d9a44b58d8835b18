// Dead letter topics, and sending their records back.

import { api, live } from "../api.js";
import { h } from "../dom.js";
import { content, counted, number, preview, time } from "../format.js";
import { button, card, dialog, empty, field, heading, link, table, toast } from "../widgets.js";

export function deadLettersPage({ name }) {
  if (!name) return listPage();
  const redrive = async (records) => {
    const { sent } = await api("redrive", { name, records });
    toast(`${counted(sent, "record")} sent back.`);
    await body.reload();
  };
  const columns = [
    ["Time", (letter) => time(letter.timestamp)],
    ["From", ({ reason }) => origin(reason)],
    ["Error", ({ reason }) => [reason.exception, reason.message].filter(Boolean).join(": ")],
    ["Value", (letter) => preview(letter.value), "wide"],
    ["", (letter) => letter.reason.topic != null && button("Re-drive", "small.write", () => redrive([[letter.partition, letter.offset]])), "number"],
  ];
  const body = live(async () => {
    const { letters, more } = await api("dead_letters", { name });
    return card(null, table(columns, letters, { none: "No dead letters are waiting.", onclick: show }), more && empty(`The oldest ${letters.length} are shown.`));
  }, 0);
  const all = () => dialog(`Re-drive ${name}`, h("span", "Each waiting record goes back to the topic it came from, up to 10,000 at a time."), "Send them back", () => redrive(null));
  return [heading(name, button("Refresh", "", body.reload), button("Re-drive all", "primary.write", all)), body];
}

function origin({ topic, partition, offset }) {
  if (topic == null) return "Unknown";
  return partition == null || offset == null ? topic : `${topic}-${partition} at ${offset}`;
}

function listPage() {
  const columns = [["Topic", (topic) => link("dead-letters", topic.name)], ["Records, including those sent back", (topic) => number(topic.records), "number"]];
  const none = "No topic's name ends in .dlq, .dlt or .dead-letters.";
  return [heading("Dead letters"), live(async () => card(null, table(columns, (await api("topics")).filter((topic) => topic.dead_letters), { none })))];
}

function show({ partition, offset, key, value, reason }) {
  dialog(`Partition ${partition}, offset ${offset}`, [
    h("span.muted", `Group ${reason.group ?? "unknown"}, attempts: ${number(reason.attempts)}, re-drives: ${reason.redrives}`),
    field("Key", content(key)),
    field("Value", content(value)),
    field("Error", h("pre", reason.stacktrace ?? reason.message ?? "Unknown")),
  ]);
}
