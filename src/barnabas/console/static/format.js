// Numbers, times and record contents as text.

import { h } from "./dom.js";

const FULL = new Intl.NumberFormat("en", { maximumFractionDigits: 2 });
const SMALL = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const COMPACT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const JSON_TOKEN = /"(?:[^"\\]|\\.)*"\s*:?|\{\s*\}|\[\s*\]|[{}[\],]|[^\s{}[\],"]+/g;

export const number = (value) => (value == null ? "–" : (Math.abs(value) < 1 ? SMALL : FULL).format(value));
export const compact = (value) => COMPACT.format(value);
export const rate = (value) => `${compact(Math.round(10 * (value ?? 0)) / 10)}/s`;
export const clock = (ms) => new Date(ms).toLocaleTimeString("en-GB");
export const time = (ms) => (ms < 0 ? "–" : new Date(ms).toLocaleString("sv-SE"));
export const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;

export function bytes(size) {
  if (size == null) return "–";
  const power = Math.min(4, Math.floor(Math.log2(size || 1) / 10));
  return `${+(size / 1024 ** power).toFixed(1)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/** A key or value on one line. */
export const preview = (data) => (data ? h("span.mono", data.text.slice(0, 300)) : h("span.muted", "null"));

/** A key or value in full. JSON is indented token by token, which keeps large numbers exact. */
export function content(data) {
  if (!data) return h("pre.muted", "null");
  if (data.format !== "json" || data.text.length > 100_000 || !isJson(data.text)) {
    return h("pre", data.text, data.cut && h("span.muted", ` … (${bytes(data.bytes)} in all)`));
  }
  let depth = 0;
  const newline = () => "\n" + "  ".repeat(Math.min(depth, 40));
  const tokens = data.text.match(JSON_TOKEN).map((token) => {
    if (token === "{" || token === "[") return depth++, token + newline();
    if (token === "}" || token === "]") return depth--, newline() + token;
    if (token === ",") return token + newline();
    if (token.endsWith(":")) return h("span.json-key", token + " ");
    return h(token[0] === '"' ? "span.json-string" : "span.json-literal", token.trim());
  });
  return tokens.length > 20_000 ? h("pre", data.text) : h("pre", tokens);
}

function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}
