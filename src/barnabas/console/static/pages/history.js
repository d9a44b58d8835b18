// The events of one key of an event store.

import { api, live } from "../api.js";
import { h } from "../dom.js";
import { number, preview, time } from "../format.js";
import { button, card, empty, formatSelect, href } from "../widgets.js";
import { recordTable } from "./records.js";

const COLUMNS = [
  ["Version", (event) => event.version, "number"],
  ["Time", (event) => time(event.timestamp), "time", (event) => event.timestamp],
  ["Value", (event) => preview(event.value), "wide"],
];

const base64 = (text) => btoa(String.fromCharCode(...new TextEncoder().encode(text).slice(0, 256)));

/** The address has the key as `key`, or as `base64` if it is not text. */
export function historyTab(name, query) {
  const key = h("input.grow", { name: "key", type: "search", required: true, value: query.get("key"), placeholder: "Key", "aria-label": "Key" });
  const format = formatSelect("Value", query, () => (isEdited() && key.value ? form.requestSubmit() : show()));
  const isEdited = () => key.value !== (query.get("key") ?? "").replace(/[\r\n]/g, "");
  const results = h("div");
  function show() {
    format.value === "auto" ? query.delete("value_format") : query.set("value_format", format.value);
    history.replaceState(null, "", `${href("topics", name, "history")}?${query}`);
    const text = query.get("key") ?? "";
    const bytes = query.get("base64") ?? base64(text);
    results.replaceChildren(bytes ? paged({ name, key: bytes, value_format: format.value }, base64(text.trim())) : card(null, empty("Enter a key to see its events.")));
  }
  const onsubmit = (event) => {
    event.preventDefault();
    query = new URLSearchParams({ key: key.value });
    show();
  };
  const form = h("form.filters", { onsubmit }, h(".row", key, format, h("button", "Show")));
  show();
  return h(".stack.store", form, results);
}

/** A pasted key often has a space at its end, so `trimmed` is shown if the key as typed has no events. */
function paged(request, trimmed) {
  const list = recordTable({ topic: request.name, value_format: request.value_format, columns: [] }, COLUMNS);
  const untils = [null];
  return live(async (element) => {
    const { version, events } = await api("history", { ...request, until: untils.at(-1) });
    if (!version && trimmed && trimmed !== request.key) {
      request.key = trimmed;
      return void setTimeout(element.reload);
    }
    const turn = (label, move) => button(label, "small", () => (move(), element.reload()));
    const older = events.at(-1)?.version - 1;
    const actions = h(".row.end", untils.length > 1 && turn("Newer", () => untils.pop()), older > 0 && turn("Older", () => untils.push(older)));
    return card([h("span.muted", `The key is at version ${number(version)}. Newest first.`), actions], list.show(events, "This key has no events."));
  }, 0);
}
