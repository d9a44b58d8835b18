// The record browser.

import { api, live } from "../api.js";
import { h, render } from "../dom.js";
import { bytes, content, counted, number, preview, time, writtenWith, zone } from "../format.js";
import { numberKey, table } from "../table.js";
import { button, card, copy, dialog, formatSelect, href, offlineNote, save, toast } from "../widgets.js";
import { produce } from "./produce.js";

const OFFLINE = "Records there are not shown.";
const TAIL_ROWS = 200;
const PAGE_ROWS = 50;
const DOWNLOAD_CHARS = 200_000_000;
const COLUMNS = [
  ["Time", (record) => time(record.timestamp), "time", (record) => record.timestamp],
  ["Partition", (record) => record.partition, "number"],
  ["Offset", (record) => record.offset, "number"],
  ["Key", (record) => preview(record.key), "key"],
  ["Value", (record) => preview(record.value), "wide"],
];

export function recordsTab(topic, query) {
  const input = (name, label, attributes) => h("input", { name, value: query.get(name), placeholder: label, "aria-label": label, ...attributes });
  const search = input("search", "Search keys, values and headers", { class: "grow", type: "search" });
  const where = input("where", "Filter: amount > 10 or _key = a1", { size: 34, title: "Fields of the value, _key, and _headers.NAME" });
  const columns = input("columns", "Columns: id, customer.name", { size: 26 });
  const title = `beginning, an offset, -100 (the last 100), -1h, or a time such as 2026-01-31 12:00 (${zone()})`;
  const from = input("from", "From: offset, -1h or a time", { size: 27, title });
  const until = input("until", "Until", { size: 27, title });
  const formats = ["Key", "Value"].map((part) => formatSelect(part, query, () => form.requestSubmit()));
  const partition = input("partition", "Partition", { size: 7, pattern: "\\d*" });
  const tail = h("input", { type: "checkbox", name: "live", checked: query.has("live"), onchange: () => form.requestSubmit() });
  const results = h("div");
  const typed = () => ({ topic, search: search.value.trim(), where: where.value.trim(), columns: columns.value.split(",").map((each) => each.trim()).filter(Boolean), from: from.value.trim(), until: until.value.trim(), zone: zone(), partition: partition.value ? +partition.value : null, key_format: formats[0].value, value_format: formats[1].value });
  let request;
  /** Runs the search if the form has been edited since, and returns the request that the form has. */
  const current = () => {
    if (!form.reportValidity()) return null;
    if (JSON.stringify(typed()) !== JSON.stringify(request)) onsubmit();
    return request;
  };
  const onsubmit = (event) => {
    event?.preventDefault();
    if (tail.checked) from.value = until.value = "";
    from.disabled = until.disabled = tail.checked;
    history.replaceState(null, "", `${href("topics", topic)}?${new URLSearchParams([...new FormData(form)].filter(([, value]) => value && value !== "auto"))}`);
    request = typed();
    results.replaceChildren(tail.checked ? following(request) : paged(request, current));
  };
  const form = h("form.filters", { onsubmit }, h(".row", search, where, columns, h("button", "Search")), h(".row", from, until, partition, formats, h("label", tail, " Live tail")));
  onsubmit();
  return Object.assign(h(".stack", form, results), { reload: onsubmit });
}

/**
 * A table of records, one to a line. A click opens a record beneath its line, and another closes it.
 * `show` returns the table for some records, and keeps those open that were open before.
 */
export function recordTable(request, usual = COLUMNS) {
  const key = (cell) => (/^-?(0|[1-9]\d*)(\.\d+)?$/.test(cell) ? numberKey(cell) : cell);
  const chosen = request.columns.map((name, at) => [name, (record) => record.readable_cells[at] ?? "–", "field", (record) => key(record.readable_cells[at])]);
  const columns = chosen.length ? [...usual.slice(0, -1), ...chosen] : usual;
  const opened = new WeakMap(); // for a listed record, a function that draws its details
  let [shown, element] = [{ records: [] }, null];
  const draw = () => table(columns, shown.records, { none: shown.none, onclick: toggle, details: (record) => opened.get(record)?.() });
  const redraw = () => element?.isConnected && render(element, draw());
  async function toggle(record) {
    element = document.querySelector(".records");
    if (opened.delete(record)) return redraw();
    opened.set(record, () => h("span.muted", "Loading…"));
    redraw();
    const { topic, key_format, value_format } = request;
    const loaded = await api("record", { topic, partition: record.partition, offset: record.offset, log: record.log, key_format, value_format }).then(
      (whole) => () => details(topic, whole),
      (error) => () => h(".error", error.message),
    );
    if (opened.has(record)) opened.set(record, loaded);
    redraw();
  }
  return {
    hasOpen: () => shown.records.some((record) => opened.has(record)),
    show(records, none) {
      shown = { records, none };
      const problem = records.flatMap((record) => [record.key?.problem, record.value?.problem]).find(Boolean);
      return [problem && h(".warning", `Some records did not decode: ${problem}`), h(".records", draw())];
    },
  };
}

/**
 * Returns the fields that are missing in both of two responses, each with similar names. An
 * argument is null if its response searched no records.
 */
function stillMissing(before, now) {
  if (!before || !now) return before ?? now;
  return Object.fromEntries(Object.entries(before).filter(([path]) => Object.hasOwn(now, path)).map(([path, near]) => [path, near.length ? near : now[path]]));
}

function missingNote(missing, uncompared) {
  const lines = Object.entries(missing ?? {}).map(([path, near]) => `None of the searched records has the field "${path}". ${near.length ? `Did you mean "${near.join('" or "')}"?` : "Filters and columns take fields of a JSON value, _key and _headers.NAME."}`);
  for (const [path, value] of Object.entries(uncompared)) if (value) lines.push(`The filter cannot be compared with "${path}", which has values such as ${value}. Write it in that form.`);
  return lines.length > 0 && h(".warning", lines.join("\n"));
}

/**
 * Shows records page by page. A search keeps sending requests until the page is full, the topic
 * ends, or the user stops it. Each action calls `current` first, so that none uses an outdated search.
 */
function paged(request, current) {
  const [searches, list] = [Boolean(request.search || request.where), recordTable(request)];
  let [cursors, topic_id, partial, stopped, calls, missing, uncompared] = [[null], null, null, false, 0, null, {}];
  return live(async (element) => {
    const before = partial ?? { records: [], scanned: 0, cursor: cursors.at(-1) };
    const call = ++calls;
    let page = before;
    if (!stopped) {
      page = await api("records", { ...request, cursor: before.cursor, topic_id, limit: PAGE_ROWS - before.records.length });
      if (call !== calls) return null; // a later reload has drawn the page
      if (page.topic_id !== topic_id) [cursors, topic_id, missing] = [[null], page.topic_id, null];
      else page = { ...page, records: [...before.records, ...page.records], scanned: before.scanned + page.scanned };
      [missing, uncompared] = [stillMissing(missing, page.missing), { ...uncompared, ...page.uncompared }];
    }
    const running = !stopped && Boolean(page.cursor) && page.records.length < PAGE_ROWS;
    partial = page;
    if (running) setTimeout(element.reload);
    const turn = (label, move) => button(label, "small", () => current() === request && (([partial, stopped] = [null, false]), move(), element.reload()));
    const summary = `${counted(page.records.length, "record")}, ${request.from ? "oldest" : "newest"} first`;
    const progress = page.cursor ? `; ${counted(page.left, "record")} not searched yet` : "; searched to the end";
    const actions = running
      ? [h("progress", { value: page.scanned, max: page.scanned + page.left }), button("Stop", "small", () => ((stopped = true), element.reload()))]
      : [button("Download", "small", () => current() && download(current())), cursors.length > 1 && turn("Back", () => cursors.pop()), page.cursor && turn(searches ? "Search further" : "Next", () => cursors.push(page.cursor))];
    return card([h("span.muted", summary, searches && progress), h(".row.end", actions)], offlineNote(page.offline, OFFLINE), missingNote(missing, uncompared), list.show(page.records, page.cursor ? "No match so far." : "No records."));
  }, 0);
}

/** Shows new records as they arrive. It pauses while a record is open, which would otherwise move away. */
function following(request) {
  const list = recordTable(request);
  let [records, after, skipped, topic_id, missing, uncompared, offline] = [[], null, false, null, null, {}, []];
  return live(async () => {
    const page = !list.hasOpen() && (await api("records", { ...request, after, topic_id }));
    const paused = !page || list.hasOpen();
    if (!paused) {
      if (page.topic_id !== topic_id) [records, after, skipped, topic_id, missing] = [[], null, false, page.topic_id, null];
      [missing, uncompared] = [stillMissing(missing, page.missing), { ...uncompared, ...page.uncompared }];
      skipped ||= Boolean(after && page.cursor);
      [records, after, offline] = [[...page.records, ...records].slice(0, TAIL_ROWS), page.ends, page.offline];
    }
    const note = paused ? "Paused while a record is open" : skipped ? "Live. Records arrive faster than the page shows them, so some are skipped." : "Live, newest first";
    return card(h("span.muted", note), offlineNote(offline, OFFLINE), missingNote(missing, uncompared), list.show(records, "Waiting for records…"));
  }, 700);
}

const bytesOf = (base64) => Uint8Array.from(atob(base64), (char) => char.charCodeAt(0));

/**
 * Converts stored bytes to the form that `barnabas consume --format json` prints and `barnabas
 * produce` reads. That is text if they are UTF-8, and otherwise {base64}.
 */
function lossless(base64) {
  try {
    return base64 && new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytesOf(base64));
  } catch {
    return { base64 };
  }
}

function jsonLine(topic, { partition, offset, timestamp, stored }) {
  const rest = JSON.stringify({ key: lossless(stored.key), value: lossless(stored.value), headers: stored.headers.map(([name, data]) => [name, lossless(data)]) });
  return `{"topic":${JSON.stringify(topic)},"partition":${partition},"offset":${offset},"timestamp":${timestamp},${rest.slice(1)}\n`;
}

/** Downloads every record that a search finds, oldest first. Closing the dialog cancels the download. */
async function download(request) {
  const status = h(".stack", "Reading…");
  dialog("Download", status);
  const [lines, offline] = [[], new Set()];
  let [page, size] = [{}, 0];
  try {
    do {
      const { cursor, topic_id } = page;
      page = await api("records", { ...request, columns: [], stored: true, limit: 200, cursor, topic_id });
      if (topic_id && topic_id !== page.topic_id) throw new Error("The topic was deleted and created again. Nothing was saved.");
      page.offline.forEach((each) => offline.add(each));
      for (const record of page.records) {
        const { partition, offset, log } = record;
        lines.push(jsonLine(request.topic, record.stored ? record : await api("record", { topic: request.topic, partition, offset, log })));
        if ((size += lines.at(-1).length) > DOWNLOAD_CHARS) throw new Error("The result is over 200 MB. Narrow the search, or use barnabas consume --format json.");
        if (!status.isConnected) return;
      }
      render(status, `${counted(lines.length, "record")} found, ${number(page.left)} left to read…`);
    } while (page.cursor && status.isConnected);
  } catch (error) {
    return render(status, h(".error", error.message));
  }
  if (!status.isConnected) return;
  save(`${request.topic}.jsonl`, new Blob(request.from ? lines : lines.reverse()));
  render(status, `Saved ${counted(lines.length, "record")}.`, offlineNote([...offline], "Records there are missing."));
}

/** A whole record, with its headers and the actions on it. */
function details(topic, record) {
  const { partition, offset, timestamp, key, value, headers, stored } = record;
  const again = () => produce(topic, () => document.querySelector("form.filters")?.requestSubmit(), record);
  const isEvent = stored.key && headers.some(([name]) => name === "barnabas.version") && !document.querySelector(".stack.store");
  const openHistory = () => (location.hash = `${href("topics", topic, "history")}?${new URLSearchParams(lossless(stored.key).base64 ? { base64: stored.key } : { key: lossless(stored.key) })}`);
  const line = () => jsonLine(topic, record);
  const file = `${topic}-${partition}-${offset}`;
  const copying = (label, text) => button(label, "small", () => copy(text()).then(() => toast("Copied.")));
  const part = (title, data, ...actions) => h(".part", h(".row", h("span.muted", data ? `${title} (${[data.format, writtenWith(data), bytes(data.bytes)].filter(Boolean).join(", ")})` : title), data && h(".row.end", actions)), data?.problem && h(".warning", data.problem), content(data));
  return h(
    ".stack",
    h(".row", h("span.muted", `Partition ${partition}, offset ${offset}, ${time(timestamp)} (@${timestamp})`), h(".row.end", isEvent && button("History of this key", "small", openHistory), button("Edit and send again", "small.write.needs-produce", again), copying("Copy record", line), button("Download record", "small", () => save(`${file}.json`, line())))),
    part("Key", key, copying("Copy key", () => key.text)),
    part("Value", value, copying("Copy value", () => value.text), button("Download value", "small", () => save(`${file}.value`, bytesOf(stored.value)))),
    headers.length > 0 && h(".headers", headers.map(([name, data]) => part(`Header ${name}`, data))),
  );
}
