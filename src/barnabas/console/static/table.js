// Tables. A click on a column's title sorts by that column, and the order is kept across refreshes.

import { h, render } from "./dom.js";
import { number } from "./format.js";

const PAGE_ROWS = 500;
const NAMES = new Intl.Collator("en", { numeric: true });
const views = new Map();
addEventListener("hashchange", () => views.clear());

/** The default sort key of a cell, for columns that define none. */
function sortKey(cell) {
  if (cell == null || typeof cell === "number") return cell;
  const text = typeof cell === "string" ? cell : h("div", [cell]).textContent;
  if (text === "–") return null;
  return /^-?[\d,]+$/.test(text) && /\d/.test(text) ? BigInt(text.replaceAll(",", "")) : text;
}

/** The sort key of a number, which may be text. It has every digit, where a double would tie. */
export function numberKey(value) {
  const [, whole, fraction = ""] = /^(-?\d+)(?:\.(\d{1,40}))?$/.exec(value) ?? [];
  return whole ? BigInt(whole + fraction.padEnd(40, "0")) : 1e40 * value;
}

function compare(a, b) {
  if (typeof a === "string" && typeof b === "string") return NAMES.compare(a, b);
  if (typeof a === "string" || typeof b === "string") return typeof a === "string" ? 1 : -1;
  return (a > b) - (a < b);
}

/** Sorts the rows by a column. Unknown values come last in both directions. */
function sorted(rows, [, cell, , key = (row) => sortKey(cell(row))], direction) {
  const keyed = rows.map((row) => [key(row), row]);
  keyed.sort(([a], [b]) => (a == null || b == null ? (a == null) - (b == null) : direction * compare(a, b)));
  return keyed.map(([, row]) => row);
}

/**
 * A sortable table. Each column is [title, cell function, CSS class, sort key function], and both
 * functions take a row. `id` distinguishes tables that have the same columns. `details` takes a row,
 * and returns what to show beneath it, or nothing while the row is closed.
 */
export function table(columns, rows, options = {}) {
  const { none = "Nothing here yet.", onclick, details, id = "" } = options;
  if (!rows.length) return h(".empty", none);
  const name = JSON.stringify([id, ...columns.map(([title]) => title)]);
  const view = views.get(name) ?? { column: -1, direction: 0, most: PAGE_ROWS };
  const change = (next) => (event) => {
    views.set(name, { ...view, ...next });
    render(event.currentTarget.closest(".table"), [...table(columns, rows, options).childNodes]);
  };
  const title = ([text, , kind = ""], column) => {
    const direction = column === view.column ? view.direction : 0;
    const first = kind === "number" ? -1 : 1;
    const next = direction === -first ? { column: -1 } : { column, direction: direction ? -first : first };
    const order = direction ? (direction > 0 ? "ascending" : "descending") : null;
    return h(`th.${kind}`, { "aria-sort": order }, text && h("button.sort", { type: "button", onclick: change(next) }, text));
  };
  const line = (row) => {
    const onkeydown = (event) => event.key === "Enter" && event.target === event.currentTarget && (event.preventDefault(), onclick(row));
    const beneath = details?.(row);
    const open = onclick && { tabindex: 0, class: "clickable", "aria-expanded": details && String(Boolean(beneath)), onclick: () => onclick(row), onkeydown };
    const cells = columns.map(([label, cell, kind = ""]) => h(`td.${kind}`, { "data-label": label }, [cell(row)]));
    return [h("tr", open ?? {}, cells), beneath && h("tr.details", h("td", { colspan: columns.length }, beneath))];
  };
  const ordered = view.column < 0 ? rows : sorted(rows, columns[view.column], view.direction);
  const more = h("button.small", { type: "button", onclick: change({ most: view.most + PAGE_ROWS }) }, "Show more");
  return h(
    ".table",
    h("table", h("thead", h("tr", columns.map(title))), h("tbody", ordered.slice(0, view.most).map(line))),
    rows.length > view.most && h(".empty", `The first ${number(view.most)} of ${number(rows.length)} rows. `, more),
  );
}
