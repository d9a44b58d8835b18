// Dead letter topics, and sending their records back.

import { api, live } from "../api.js";
import { h, render } from "../dom.js";
import { content, counted, number, preview, records, time } from "../format.js";
import { table } from "../table.js";
import { button, captioned, card, dialog, empty, heading, link, offlineNote, toast } from "../widgets.js";

/** The ways back, each with its button's label, its `own_group`, and a letter's destination. */
const WAYS = [["Retry", true, (letter) => letter.retry_to], ["Re-drive", false, (letter) => letter.to !== letter.retry_to && letter.to]];
const WAYS_HELP = "Retry gives a job only to the group it failed in. Re-drive writes it to its topic, for every group.";

export function deadLettersPage({ name }) {
  if (!name) return listPage();
  let refused = [];
  const all = h(".row");
  const redrive = async (chosen, own_group) => {
    const { records: found, warnings } = await api("preview_redrive", { name, records: chosen, own_group });
    const send = async () => {
      const { sent } = await api("redrive", { name, records: found, own_group });
      toast(`${counted(sent, "record")} sent back.`);
      await body.reload();
    };
    if (chosen && !warnings.length) return send();
    const where = own_group ? "the group it failed in, and to no other" : "the topic it came from. A job from an event store, or one that was retried before, goes only to its group";
    const text = h("span", `${counted(found.length, "record")} will be sent back, each to ${where}.`, !chosen && " The limit is 10,000 at a time.");
    dialog(`${own_group ? "Retry" : "Re-drive"} ${name}`, [text, warnings.map((each) => h(".warning", each))], "Send them back", send);
  };
  /** The buttons for some letters. `chosen` is null for all, also those that are not listed. */
  const actions = (letters, chosen) =>
    WAYS.map(([label, own_group, destination]) => {
      const topics = letters.map(destination).filter(Boolean);
      const isOffered = topics.length > 0 && !topics.some((each) => refused.includes(each));
      return isOffered && [" ", button(chosen ? label : `${label} all`, chosen ? "small.write" : "primary.write", () => redrive(chosen, own_group))];
    });
  const columns = [
    ["Error", ({ reason }) => [h("div", { title: why(reason) }, why(reason)), reason.message && h(".help", { title: reason.exception }, reason.exception?.split(".").at(-1))], "reason"],
    ["From", (letter) => [h("div", origin(letter.reason)), h(".help", time(letter.timestamp))], "", (letter) => letter.timestamp],
    ["Value", (letter) => (letter.has_record ? preview(letter.value) : h("span.muted", "Not copied, so it cannot be re-driven")), "wide"],
    ["", (letter) => actions([letter], [[letter.partition, letter.offset]]), "number"],
  ];
  const body = live(async () => {
    const { letters, more, offline, warnings, ...rights } = await api("dead_letters", { name });
    refused = rights.refused;
    render(all, actions(letters, null));
    return [offlineNote(offline, "Dead letters there are not shown."), warnings.map((text) => h(".warning", text)), letters.some((each) => each.retry_to) && h(".muted", WAYS_HELP), card(null, table(columns, letters, { none: "No dead letters are waiting.", onclick: show }), more && empty(`The oldest ${letters.length} are shown.`))];
  }, 0);
  return [heading(name, button("Refresh", "", body.reload), all), body];
}

const why = ({ message, exception }) => message || exception || "Unknown";

function origin({ topic, partition, offset }) {
  if (topic == null) return "Unknown";
  if (partition < 0) return `${topic}, retried`;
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
