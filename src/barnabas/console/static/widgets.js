// The parts that pages are made of.

import { h, render } from "./dom.js";
import { number } from "./format.js";

const MAX_ROWS = 500;
const TONES = { running: "good", stable: "good", empty: "", paused: "warn", failed: "bad", error: "bad", dead: "bad" };

export const href = (...parts) => "#/" + parts.map(encodeURIComponent).join("/");
export const link = (section, name) => h("a", { href: href(section, name), title: name }, name);
export const heading = (title, ...actions) => h(".row", h("h1", title), h(".row.end", actions));
export const card = (title, ...body) => h("section.card", title && h(".row", typeof title === "string" ? h("h2", title) : title), body);
export const empty = (...text) => h(".empty", text);
export const badge = (text, tone = TONES[text.toLowerCase()] ?? "warn") => h(`span.badge.${tone}`, text);
export const stat = (label, value, tone = "") => h(`.card.stat.${tone}`, h("span.muted", label), h("b", value));
export const field = (label, control) => h("label.field", label, control);
export const colour = (index) => `c${index % 8}`;
export const searchBox = (label, oninput) => h("input", { type: "search", placeholder: label, "aria-label": label, oninput });
export const contains = (text, box) => text.toLowerCase().includes(box.value.toLowerCase());

/** `options` are [value, label] pairs. */
export function select(attributes, options, chosen) {
  return h("select", attributes, options.map(([value, label]) => h("option", { value, selected: value === chosen }, label)));
}

/** `columns` are [title, cell of a row, class]. */
export function table(columns, rows, { none = "Nothing here yet.", onclick } = {}) {
  if (!rows.length) return empty(none);
  const line = (row) => {
    const open = onclick && { tabindex: 0, class: "clickable", onclick: () => onclick(row), onkeydown: (event) => event.key === "Enter" && event.target === event.currentTarget && (event.preventDefault(), onclick(row)) };
    return h("tr", open ?? {}, columns.map(([, cell, kind = ""]) => h(`td.${kind}`, [cell(row)])));
  };
  const head = h("thead", h("tr", columns.map(([title, , kind = ""]) => h(`th.${kind}`, title))));
  return h(
    ".table",
    h("table", head, h("tbody", rows.slice(0, MAX_ROWS).map(line))),
    rows.length > MAX_ROWS && empty(`The first ${MAX_ROWS} of ${number(rows.length)} rows.`),
  );
}

export function toast(text, failed = false) {
  const element = h(failed ? ".failed" : "div", text);
  document.getElementById("toasts").append(element);
  setTimeout(() => element.remove(), failed ? 10_000 : 4000);
}

/** A button that is disabled while `action` runs, and shows its error. */
export function button(label, classes, action) {
  const onclick = async (event) => {
    const element = event.currentTarget;
    event.stopPropagation();
    element.disabled = true;
    try {
      await action();
    } catch (error) {
      toast(error.message, true);
    }
    element.disabled = false;
  };
  return h(`button.${classes}`, { type: "button", onclick }, label);
}

/** A modal form. `submit` gets its fields by name; the dialog stays open if that throws. */
export function dialog(title, body, label, submit) {
  const problem = h("div");
  const confirm = label && h("button.primary", label);
  const onsubmit = async (event) => {
    event.preventDefault();
    if (!confirm) return;
    confirm.disabled = true;
    try {
      await submit(Object.fromEntries([...event.target.elements].map((each) => [each.name, each.type === "checkbox" ? each.checked : each.value])));
      element.close();
    } catch (error) {
      render(problem, h(".error", error.message));
    }
    confirm.disabled = false;
  };
  const cancel = button(label ? "Cancel" : "Close", "end", () => element.close());
  const element = h("dialog", h("form.stack", { onsubmit }, h("h2", title), body, problem, h(".row", cancel, confirm)));
  element.addEventListener("close", () => element.remove());
  document.body.append(element);
  element.showModal();
}

/** Lines of `name=value` as pairs. */
export function pairs(text) {
  return text
    .split("\n")
    .filter((line) => line.trim() && !line.trim().startsWith("#"))
    .map((line) => {
      const at = line.indexOf("=");
      if (at < 1) throw new Error(`Write name=value, not: ${line}`);
      return [line.slice(0, at).trim(), line.slice(at + 1).trim()];
    });
}

/** A partition's replicas: the leader filled, those out of sync dashed. */
export function replicas({ partition, leader, replicas: nodes, isr }) {
  const tone = leader < 0 ? "bad" : isr.length < nodes.length ? "warn" : "";
  const title = `Partition ${partition}: leader ${leader < 0 ? "none" : leader}, in sync ${isr.join(", ") || "none"}`;
  const role = (node) => (node === leader ? "leader" : isr.includes(node) && leader >= 0 ? "" : "behind");
  return h(`span.partition.${tone}`, { title }, h("small", partition), nodes.map((node) => replica(node, role(node))));
}

export const replica = (node, role = "") => h(`span.replica.${colour(node + 7)}.${role}`, node);
