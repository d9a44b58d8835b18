// Formats numbers, times and record contents for display.

import { h } from "./dom.js";

const COMPACT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const LAST_DAY_MS = Date.UTC(9998, 11, 31);
const JSON_FORMATS = ["json", "payload", "msgpack", "registry", "otlp-logs"];
const JSON_TOKEN = /"(?:[^"\\]|\\.)*"\s*:?|\{\s*\}|\[\s*\]|[{}[\],]|[^\s{}[\],"]+/g;
const [MAX_TOKENS, MAX_INDENT] = [20_000, 40];
const folded = new WeakMap(); // for a key or value, what is folded in it, so that a redraw keeps that

/**
 * Formats a number with every digit and with thousands separators. A number that a double cannot
 * hold is passed as text.
 */
export const number = (value) => (value == null ? "–" : String(value).replace(/^-?\d+/, (whole) => whole.replace(/\B(?=(\d{3})+$)/g, ",")));
/** Formats a number for a label, without the rounding noise in the last digits of a sum of doubles. */
export const rounded = (value) => number(typeof value === "number" && !Number.isInteger(value) ? +value.toPrecision(13) : value);
export const compact = (value) => COMPACT.format(value);
export const rate = (value) => (value == null ? "–" : value > 0 && value < 0.1 ? "< 0.1/s" : `${compact(Math.round(10 * value) / 10)}/s`);
export const lag = (row) => `${{ "at most": "≤ ", "at least": "≥ ", about: "≈ " }[row.bound] ?? ""}${number(row.lag)}`;
export const records = (topic) => `${topic.uncounted && topic.records != null ? "≥ " : ""}${number(topic.records)}`;
export const stored = (row) => `${row.unsized && row.size != null ? "≥ " : ""}${bytes(row.size)}`;
export const zone = () => Intl.DateTimeFormat().resolvedOptions().timeZone;

/**
 * Formats a timestamp in the browser's time zone, as in 2026-01-31 12:00:00.000-08:00. Every input
 * for a position accepts this format.
 */
export function time(ms) {
  if (ms < 0) return "–";
  if (ms >= LAST_DAY_MS) return `@${ms}`;
  const minutes = Math.trunc(-new Date(ms).getTimezoneOffset());
  const two = (part) => String(Math.floor(part)).padStart(2, "0");
  const offset = minutes ? `${minutes < 0 ? "-" : "+"}${two(Math.abs(minutes) / 60)}:${two(Math.abs(minutes) % 60)}` : "Z";
  return new Date(Math.round(ms) + 60_000 * minutes).toISOString().slice(0, -1).replace("T", " ") + offset;
}

/** `clock` and `minute` are shorter time formats for the axes of charts. */
export const clock = (ms) => time(ms).replace(/^\S+ /, "").replace(/\.\d+Z?/, " UTC");
export const minute = (ms) => time(ms).replace(/:\d\d\.\d+Z?/, " UTC");
export const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;

const SPANS = [["day", 86_400_000], ["hour", 3_600_000], ["minute", 60_000], ["second", 1000]];

/** Formats a duration in the largest unit that it reaches, with one decimal. */
export function span(ms) {
  const [unit, length] = SPANS.find(([, each]) => ms >= each) ?? SPANS.at(-1);
  return counted(+(ms / length).toFixed(1), unit);
}

export function bytes(size) {
  if (size == null) return "–";
  const power = Math.min(4, Math.floor(Math.log2(size || 1) / 10));
  return `${+(size / 1024 ** power).toFixed(1)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/** Replaces the Unicode escapes in JSON with their characters. Invisible characters stay escaped. */
function letters(json) {
  return json.replace(/\\ud[89ab][\da-f]{2}\\ud[c-f][\da-f]{2}|\\u[\da-f]{4}|\\./gi, (escape) => {
    const letter = escape.length > 2 ? JSON.parse(`"${escape}"`) : "\\";
    return /[\p{C}\p{Z}"\\]/u.test(letter) ? escape : letter;
  });
}

/** Shows a key or value on one line. */
export function preview(data) {
  if (!data) return h("span.muted", "null");
  const versions = Object.values(data.schema?.versions ?? {});
  const name = data.schema ? `${data.schema.type.toLowerCase()} ${versions.length === 1 ? `v${versions[0]}` : `id ${data.schema.id}`}` : data.format;
  const label = !["json", "text"].includes(data.format) && h(data.problem ? "span.format.problem" : "span.format", { title: data.problem ?? writtenWith(data), "data-format": name });
  const text = JSON_FORMATS.includes(data.format) ? letters((data.readable ?? data.text).slice(0, 900)) : data.text.slice(0, 300);
  return [label, h("span.mono", text)];
}

/** Names the registry's schema that wrote a key or value, if there is one. */
export const writtenWith = ({ schema }) => schema && [...Object.entries(schema.versions).map(([subject, version]) => `${subject} version ${version}`), `schema id ${schema.id}`].join(", ");

/** Shows a key or value in full, and beneath it the stored form if that differs. */
export function content(data) {
  if (!data) return h("pre.muted", "null");
  const closed = folded.get(data) ?? folded.set(data, new Set(["stored"])).get(data);
  if (data.readable == null) return indented(data, data.text, closed, 0);
  const onclick = () => closed.delete("stored") || closed.add("stored");
  return [indented(data, data.readable, closed, 0), h("details.stored", { open: !closed.has("stored") }, h("summary.muted", { onclick }, "As stored"), indented(data, data.text, closed, MAX_TOKENS))];
}

/** Indents JSON token by token, which keeps numbers exact. `closed` has `first` plus the index of each folded token. */
function indented(data, text, closed, first) {
  const tokens = JSON_FORMATS.includes(data.format) && text.length <= 100_000 && isJson(text) && letters(text).match(JSON_TOKEN);
  if (!tokens || tokens.length > MAX_TOKENS) return h("pre", text, data.cut && h("span.muted", ` … (${bytes(data.bytes)} in all)`));
  let [parent, parents] = [h("pre"), []];
  const newline = () => "\n" + "  ".repeat(Math.min(parents.length, MAX_INDENT));
  tokens.forEach((token, at) => {
    if (token === "{" || token === "[") {
      if (parents.push(parent) > MAX_INDENT) return parent.append(token + newline());
      const onclick = (event) => event.currentTarget.setAttribute("aria-expanded", closed.delete(first + at) || !closed.add(first + at));
      const inner = h("span", newline());
      parent.append(h("button.fold", { type: "button", "aria-label": "Fold", "aria-expanded": String(!closed.has(first + at)), onclick }), token, inner);
      parent = inner;
    } else if (token === "}" || token === "]") {
      const outer = parents.pop();
      parent.append(newline());
      (parent = outer).append(token);
    } else if (token === ",") parent.append(token + newline());
    else if (token.endsWith(":")) parent.append(h("span.json-key", token + " "));
    else parent.append(h(token[0] === '"' ? "span.json-string" : "span.json-literal", token.trim()));
  });
  return parent;
}

function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}
