// The subjects of the schema registry, their versions as diffs, and their compatibility levels.

import { api, live } from "../api.js";
import { h, render } from "../dom.js";
import { table } from "../table.js";
import { badge, button, card, contains, dialog, empty, field, heading, href, link, pairs, searchBox, select, stat, toast } from "../widgets.js";

const LINES = { "+": "added", "-": "removed", "@": "muted" };
const MEANINGS = "BACKWARD: a new schema reads the data of the latest version. FORWARD: the reverse. FULL: both. TRANSITIVE: for all versions. Existing versions are not checked again.";

export function schemasPage({ name, query }) {
  return name ? subjectPage(name, query) : listPage();
}

function listPage() {
  const columns = [
    ["Subject", (row) => link("schemas", row.name)],
    ["Type", (row) => row.type],
    ["Latest version", (row) => row.version, "number"],
    ["Id", (row) => row.id, "number"],
  ];
  let [found, filtering] = [null, false];
  const search = searchBox("Filter subjects", () => ((filtering = true), body.reload()));
  const body = live(async () => {
    if (!(await api("status")).schema_registry) return card(null, empty("Start the console with ", h("code", "--schema-registry URL"), ", or a node with ", h("code", "--registry --console"), "."));
    if (!filtering || !found) found = await api("subjects");
    filtering = false;
    const title = [h("span.muted", `Default level: ${found.level}`), button("Set default level", "small.end.write.needs-set_level", () => setLevel(null, found, body.reload))];
    return card(title, table(columns, found.subjects.filter((row) => contains(row.name, search)), { none: "No subjects." }));
  }, 10_000);
  return [heading("Schemas", search, button("Register schema", "primary.write.needs-register_schema", () => register("", {}, body.reload))), body];
}

function subjectPage(name, query) {
  const go = (wanted) => (location.hash = `${href("schemas", name)}?${new URLSearchParams(wanted)}`);
  let found = null;
  const body = live(async () => {
    found = await api("subject", { name, version: +query.get("version") || null, against: +query.get("against") || null });
    const { version, against, diff, references } = found;
    const choice = (label, numbers, chosen, onchange) => select({ class: "small", "aria-label": label, onchange: ({ target }) => onchange(target.value) }, numbers.map((each) => [each, `Version ${each}`]), chosen);
    const others = found.versions.filter((each) => each !== version);
    const lines = diff?.map((line) => h(`div.${LINES[line[0]] ?? ""}`, line));
    const used = [["Name", (row) => row.name], ["Subject", (row) => h("a", { href: `${href("schemas", row.subject)}?version=${row.version}` }, row.subject)], ["Version", (row) => row.version, "number"]];
    return [
      h(".stats", stat("Type", found.type), stat("Version", version), stat("Id", found.id), stat(found.inherited ? "Level (default)" : "Level", found.level)),
      diff && card([h("h2", `Changes in version ${version}, compared with`), choice("Compared with", others, against, (each) => go({ version, against: each }))], diff.length ? h("pre.diff", lines) : empty("No difference.")),
      card([h("h2", "Schema"), choice("Version", found.versions, version, (each) => go({ version: each }))], h("pre.schema", found.text)),
      references.length > 0 && card("References", table(used, references)),
    ];
  }, 0);
  const action = (label, classes, open) => button(label, classes, () => found && open(name, found, body.reload));
  return [heading(name, action("Delete", "danger.write.needs-delete_schema", remove), action("Set level", "write.needs-set_level", setLevel), action("New version", "primary.write.needs-register_schema", register)), body];
}

function register(subject, { type, text, references = [] }, done) {
  const name = h("input", { name: "subject", value: subject, required: true, placeholder: "orders-value" });
  const kind = select({ name: "type" }, [["AVRO", "Avro"], ["PROTOBUF", "Protobuf"], ["JSON", "JSON Schema"]], type);
  const verdict = h(".verdict");
  const schema = h("textarea", { name: "schema", rows: 14, required: true, spellcheck: "false" }, text);
  const links = h("textarea", { name: "references", rows: 2 }, references.map((each) => `${each.name}=${each.subject}:${each.version}`).join("\n"));
  const reference = ([name, target]) => {
    const [, subject, version] = target.match(/^(.+):(\d+)$/) ?? [];
    if (!subject) throw new Error(`Write SUBJECT:VERSION, not: ${target}`);
    return { name, subject, version: +version };
  };
  const request = () => ({ name: name.value.trim(), content: { schemaType: kind.value, schema: schema.value, references: pairs(links.value).map(reference) } });
  const check = button("Check", "small", async () => {
    render(verdict);
    const problems = await api("check_schema", request());
    render(verdict, problems.length ? problems.map((each) => h(".error", each)) : badge("Compatible", "good"));
  });
  const fields = [h(".pair", field("Subject", name), field("Type", kind)), field("Schema", schema), field("References, one NAME=SUBJECT:VERSION per line", links), h(".row", check), verdict];
  dialog("Register a schema", fields, "Register", async () => {
    toast(`Registered with id ${await api("register_schema", request())}.`);
    location.hash = href("schemas", request().name);
    done();
  });
}

function remove(name, { version, versions }, done) {
  const which = select({ name: "version" }, [[version, `Version ${version}`], ["", "All versions"]], version);
  const effect = h(".warning", "Stored records stay readable. Producers that look the schema up will fail, and new versions are not checked against it.");
  const submit = async (form) => {
    await api("delete_schema", { name, version: +form.version || null });
    toast("Deleted.");
    const stays = form.version && versions.length > 1;
    if (stays && location.hash === href("schemas", name)) done();
    else location.hash = stays ? href("schemas", name) : href("schemas");
  };
  dialog(`Delete from ${name}`, [field("Delete", which), effect], "Delete schema", submit, "danger");
}

function setLevel(name, { level, levels, inherited }, done) {
  const options = [...(name ? [["", "The default level"]] : []), ...levels.map((each) => [each, each])];
  const fields = [field("Compatibility level", select({ name: "level" }, options, inherited ? "" : level)), h(".help", MEANINGS)];
  dialog(name ? `Level of ${name}` : "Default level of all subjects", fields, "Save", async (form) => {
    await api("set_level", { name, level: form.level || null });
    toast("The level is saved.");
    done();
  });
}
