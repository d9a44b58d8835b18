// The record browser, and the form that produces a record.

import { api, live } from "../api.js";
import { h } from "../dom.js";
import { bytes, content, counted, preview, time } from "../format.js";
import { button, card, dialog, field, href, pairs, table, toast } from "../widgets.js";

const TAIL_ROWS = 200;
const COLUMNS = [
  ["Time", (record) => time(record.timestamp)],
  ["Partition", (record) => record.partition, "number"],
  ["Offset", (record) => record.offset, "number"],
  ["Key", (record) => preview(record.key)],
  ["Value", (record) => preview(record.value), "wide"],
];

export function recordsTab(topic, query) {
  const input = (name, label, attributes) => h("input", { name, value: query.get(name), placeholder: label, "aria-label": label, ...attributes });
  const search = input("search", "Search keys, values and headers", { class: "grow", type: "search" });
  const from = input("from", "From: beginning, 42, -1h, 2026-01-31T12:00Z", { size: 42 });
  const partition = input("partition", "Partition", { size: 7, pattern: "\\d*" });
  const tail = h("input", { type: "checkbox", name: "live", checked: query.has("live"), onchange: () => form.requestSubmit() });
  const results = h("div");
  const onsubmit = (event) => {
    event?.preventDefault();
    if (tail.checked) from.value = "";
    from.disabled = tail.checked;
    history.replaceState(null, "", `${href("topics", topic)}?${new URLSearchParams([...new FormData(form)].filter(([, value]) => value))}`);
    const request = { topic, search: search.value, from: from.value.trim(), partition: partition.value ? +partition.value : null };
    results.replaceChildren(tail.checked ? following(request) : paged(request));
  };
  const form = h("form.row", { onsubmit }, search, from, partition, h("label", tail, " Live tail"), h("button", "Search"));
  onsubmit();
  return Object.assign(h(".stack", form, results), { reload: onsubmit });
}

function recordTable(topic, records, none) {
  return table(COLUMNS, records, { none, onclick: (record) => show(topic, record) });
}

function paged(request) {
  const cursors = [null];
  return live(async (element) => {
    const page = await api("records", { ...request, cursor: cursors.at(-1) });
    const turn = (label, move) => button(label, "small", () => (move(), element.reload()));
    const summary = `${counted(page.records.length, "record")}, ${request.from ? "oldest" : "newest"} first`;
    return card(
      [
        h("span.muted", summary, request.search && `; searched ${counted(page.scanned, "record")}`),
        h(".row.end", cursors.length > 1 && turn("Back", () => cursors.pop()), page.cursor && turn(request.search ? "Search further" : "Next", () => cursors.push(page.cursor))),
      ],
      recordTable(request.topic, page.records, page.cursor ? "No match so far." : "No records."),
    );
  }, 0);
}

function following(request) {
  let [records, after, skipped] = [[], null, false];
  return live(async () => {
    const page = await api("records", { ...request, after });
    skipped ||= Boolean(after && page.cursor);
    [records, after] = [[...page.records, ...records].slice(0, TAIL_ROWS), page.ends];
    const note = skipped ? "Live. Records arrive faster than the page shows them, so some are skipped." : "Live, newest first";
    return card(h("span.muted", note), recordTable(request.topic, records, "Waiting for records…"));
  }, 700);
}

async function show(topic, listed) {
  let record = listed;
  if (record.value?.cut || record.key?.cut) {
    const page = await api("records", { topic, partition: record.partition, from: `${record.offset}`, limit: 1 }).catch(() => null);
    if (page?.records[0]?.offset === record.offset) record = page.records[0];
  }
  const part = (title, data) => field(data ? `${title} (${data.format}, ${bytes(data.bytes)})` : title, content(data));
  dialog(`Partition ${record.partition}, offset ${record.offset}`, [
    h("span.muted", `${time(record.timestamp)} (${record.timestamp} ms)`),
    part("Key", record.key),
    part("Value", record.value),
    record.headers.map(([name, value]) => part(`Header ${name}`, value)),
  ]);
}

export function produce(name, done) {
  const fields = [
    field("Key", h("input", { name: "key", placeholder: "None" })),
    field("Value", h("textarea", { name: "value", rows: 7 })),
    h("label", h("input", { type: "checkbox", name: "tombstone" }), " Send a tombstone instead of the value"),
    field("Headers, one name=value per line", h("textarea", { name: "headers", rows: 2 })),
    field("Partition", h("input", { name: "partition", type: "number", min: 0, placeholder: "By key" })),
  ];
  dialog(`Produce to ${name}`, fields, "Send", async (form) => {
    const partition = form.partition ? +form.partition : null;
    const sent = await api("produce", { name, key: form.key || null, value: form.tombstone ? null : form.value, headers: pairs(form.headers), partition });
    toast(`Written to partition ${sent.partition} at offset ${sent.offset}.`);
    done();
  });
}
