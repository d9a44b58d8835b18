// Dead letter topics, and sending their records back.

import { api, live } from "../api.js";
import { h } from "../dom.js";
import { content, counted, number, preview, records, time } from "../format.js";
import { table } from "../table.js";
import { button, captioned, card, dialog, empty, heading, link, offlineNote, toast } from "../widgets.js";

export function deadLettersPage({ name }) {
  if (!name) return listPage();
  let refused = [];
  const all = Object.assign(button("Re-drive all", "primary.write", () => redrive(null)), { hidden: true });
  const send = async (chosen) => {
    const { sent } = await api("redrive", { name, records: chosen });
    toast(`${counted(sent, "record")} sent back.`);
    await body.reload();
  };
  const redrive = async (chosen) => {
    const { records: found, warnings } = await api("preview_redrive", { name, records: chosen });
    if (chosen && !warnings.length) return send(found);
    const text = h("span", `${counted(found.length, "record")} will be sent back, each to the topic it came from.`, !chosen && " The limit is 10,000 at a time.");
    dialog(`Re-drive ${name}`, [text, warnings.map((each) => h(".warning", each))], "Send them back", () => send(found));
  };
  const columns = [
    ["Error", ({ reason }) => [h("div", { title: why(reason) }, why(reason)), reason.message && h(".help", { title: reason.exception }, reason.exception?.split(".").at(-1))], "reason"],
    ["From", (letter) => [h("div", origin(letter.reason)), h(".help", time(letter.timestamp))], "", (letter) => letter.timestamp],
    ["Value", (letter) => (letter.has_record ? preview(letter.value) : h("span.muted", "Not copied, so it cannot be re-driven")), "wide"],
    ["", (letter) => letter.reason.topic != null && letter.has_record && !refused.includes(letter.reason.topic) && button("Re-drive", "small.write", () => redrive([[letter.partition, letter.offset]])), "number"],
  ];
  const body = live(async () => {
    const { letters, more, offline, ...rights } = await api("dead_letters", { name });
    refused = rights.refused;
    all.hidden = refused.length > 0 || !letters.length;
    return [offlineNote(offline, "Dead letters there are not shown."), card(null, table(columns, letters, { none: "No dead letters are waiting.", onclick: show }), more && empty(`The oldest ${letters.length} are shown.`))];
  }, 0);
  return [heading(name, button("Refresh", "", body.reload), all), body];
}

const why = ({ message, exception }) => message || exception || "Unknown";

function origin({ topic, partition, offset }) {
  if (topic == null) return "Unknown";
  return partition == null || offset == null ? topic : `${topic}-${partition} at ${offset}`;
}

function listPage() {
  const columns = [["Topic", (topic) => link("dead-letters", topic.name)], ["Records, including those sent back", records, "number", (topic) => topic.records]];
  const none = "No topic is named like orders.dlq, or begins with a record that has error headers.";
  const body = live(async () => {
    const { topics, warnings } = await api("dead_letter_topics");
    return [card(null, table(columns, topics, { none })), warnings.map((text) => h(".warning", text))];
  }, 0);
  return [heading("Dead letters", button("Refresh", "", body.reload)), body];
}

function show({ partition, offset, key, value, reason }) {
  dialog(`Partition ${partition}, offset ${offset}`, [
    h(".error", why(reason)),
    h("span.muted", `Group ${reason.group ?? "unknown"}, attempts: ${number(reason.attempts)}, re-drives: ${reason.redrives}`),
    captioned("Key", content(key)),
    captioned("Value", content(value)),
    (reason.stacktrace ?? reason.exception) && captioned("Exception", h("pre", reason.stacktrace ?? reason.exception)),
  ]);
}
