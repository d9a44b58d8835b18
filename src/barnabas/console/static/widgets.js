// The widgets that all pages share: cards, buttons, dialogs and so on.

import { h, render } from "./dom.js";

const FORMATS = ["auto", "text", "latin-1", "json", "short", "integer", "long", "float", "double", "boolean", "windowed", "msgpack", "otlp-logs", "hex", "base64", "registry"];
const TONES = { running: "good", stable: "good", empty: "", paused: "warn", failed: "bad", error: "bad", dead: "bad" };

/** Shortens a long name in the middle, because long names often differ only at their end. */
const shortened = (name, letters = [...name]) => (letters.length > 56 ? [...letters.slice(0, 26), "…", ...letters.slice(-24)].join("") : name);

export const href = (...parts) => "#/" + parts.map(encodeURIComponent).join("/");
export const link = (section, name) => h("a", { href: href(section, name), title: name }, shortened(name));
export const heading = (title, ...actions) => h(".row", h("h1", title), h(".row.end", actions));
export const card = (title, ...body) => h("section.card", title && h(".row", typeof title === "string" ? h("h2", title) : title), body);
export const empty = (...text) => h(".empty", text);
export const badge = (text, tone = TONES[text.toLowerCase()] ?? "warn") => h(`span.badge.${tone}`, text);
export const stat = (label, value, tone = "") => h(`.card.stat.${tone}`, h("span.muted", label), h("b", value));
export const field = (label, control) => h("label.field", label, control);
/** A caption above content that is no control. In a label, each click would press the first button. */
export const captioned = (caption, ...content) => h(".part", h("span.muted", caption), content);
export const colour = (index) => `c${index % 8}`;
export const searchBox = (label, oninput) => h("input", { type: "search", placeholder: label, "aria-label": label, oninput });
export const contains = (text, box) => text.toLowerCase().includes(box.value.trim().toLowerCase());

/** A select element. `options` are [value, label] pairs, and `chosen` is the selected value. */
export function select(attributes, options, chosen) {
  return h("select", attributes, options.map(([value, label]) => h("option", { value, selected: value === chosen }, label)));
}

/** A select element for the format in which records are decoded. `part` is "Key" or "Value". */
export function formatSelect(part, query, onchange) {
  const name = `${part.toLowerCase()}_format`;
  return select({ name, "aria-label": `${part} format`, onchange }, FORMATS.map((each) => [each, `${part}: ${each}`]), query.get(name));
}

/** A row of tabs. `pages` are [path after #/, title, optional class], and `active` is the current path. */
export const tabs = (pages, active) => h(".tabs", pages.map(([path, title, needs]) => h(path === active ? "a.active" : "a", { href: `#/${path}`, class: needs }, title)));

export function offlineNote(partitions, effect) {
  const subject = partitions.length === 1 ? `Partition ${partitions} is` : `Partitions ${partitions.join(", ")} are`;
  return partitions.length > 0 && h(".warning", `${subject} offline. ${effect}`);
}

export function save(name, ...parts) {
  const url = URL.createObjectURL(new Blob(parts, { type: "application/octet-stream" }));
  h("a", { href: url, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60_000);
}

export async function copy(text) {
  if (navigator.clipboard) return navigator.clipboard.writeText(text);
  // A page served over plain HTTP has no clipboard API.
  document.addEventListener("copy", (event) => (event.clipboardData.setData("text/plain", text), event.preventDefault()), { once: true });
  if (!document.execCommand("copy")) throw new Error("The browser does not allow copying.");
}

export function toast(text, failed = false) {
  const element = h(failed ? ".failed" : "div", text);
  const toasts = document.getElementById("toasts");
  toasts.append(element);
  // Show the popover again, because it appears above an open dialog only if it was shown last.
  if (toasts.togglePopover) toasts.togglePopover(false), toasts.togglePopover(true);
  setTimeout(() => element.remove(), failed ? 10_000 : 4000);
}

/** A button that is disabled while `action` runs. If `action` throws, a toast shows the error. */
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

/**
 * Opens a modal form. `submit` receives the fields by name. If it throws, the dialog stays open and
 * shows the error.
 */
export function dialog(title, body, label, submit, tone = "") {
  const problem = h("div");
  const confirm = label && h(`button.primary.${tone}`, label);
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
  // Ignore Enter in a field, because it would submit a form that is only half filled in.
  const onkeydown = (event) => event.key === "Enter" && event.target.matches("input, select") && event.preventDefault();
  // A verdict, such as "Compatible", was about what the form held before.
  const oninput = () => element.querySelectorAll(".verdict").forEach((each) => render(each));
  const cancel = button(label ? "Cancel" : "Close", "end", () => element.close());
  const element = h("dialog", h("form.stack", { onsubmit, onkeydown, oninput }, h(".row", h("h2", title), Boolean(document.body.dataset.cluster) && badge(document.body.dataset.cluster, "")), body, problem, h(".row", cancel, confirm)));
  element.addEventListener("close", () => element.remove());
  document.body.append(element);
  element.showModal();
}

/** Parses lines of `name=value` into [name, value] pairs. Only blank lines are skipped. */
export function pairs(text) {
  return text
    .split("\n")
    .filter((line) => line.trim())
    .map((line) => {
      const at = line.indexOf("=");
      if (at < 0 || !line.slice(0, at).trim()) throw new Error(`Write name=value, not: ${line}`);
      return [line.slice(0, at).trim(), line.slice(at + 1).trim()];
    });
}

/** Throws if a name occurs twice, because an object would keep only its last value. */
export function refuseRepeats(names) {
  const repeated = names.find((name, at) => names.indexOf(name) < at);
  if (repeated !== undefined) throw new Error(`${repeated} is set twice. Remove one of them.`);
}

/** How `settings` reads a text, for the field's label. */
export const SETTINGS = "one name=value per line (a line that starts with # is a comment)";

/** Parses lines of `name=value` into an object. They may be pasted from a properties file. */
export function settings(text) {
  const found = pairs(text.replace(/^\s*#.*/gm, ""));
  refuseRepeats(found.map(([name]) => name));
  return Object.fromEntries(found);
}

/** Draws a partition's replicas. The leader is filled, and out-of-sync replicas are dashed. */
export function replicas({ partition, leader, replicas: nodes, isr, under_replicated }) {
  const tone = leader < 0 ? "bad" : under_replicated ? "warn" : "";
  const title = `Partition ${partition}: leader ${leader < 0 ? "none" : leader}, in sync ${isr.join(", ") || "none"}`;
  const role = (node) => (node === leader ? "leader" : isr.includes(node) && leader >= 0 ? "" : "behind");
  return h(`span.partition.${tone}`, { title }, h("small", partition), nodes.map((node) => replica(node, role(node))));
}

export const replica = (node, role = "") => h(`span.replica.${colour(node + 7)}.${role}`, node);
