// The configs of a topic or a broker. A change that can delete records needs a confirmation.

import { api, live } from "../api.js";
import { h, render } from "../dom.js";
import { table } from "../table.js";
import { badge, button, card, contains, dialog, field, searchBox, select, toast } from "../widgets.js";

/** The configs that can only be set for one broker. */
const PER_BROKER = /^(listener|advertised\.listeners|ssl\.|sasl\.|principal\.builder|cordoned\.)/;

/** The tab that lists and edits configs. `kind` is "topic" or "broker". */
export function configsTab(kind, name) {
  const apply = async (target, configs) => {
    await api(`configure_${kind}`, { name: target, configs });
    toast(`${Object.keys(configs)} is changed.`);
    body.reload();
  };
  const change = async (config, value, target, ask) => {
    const configs = { [config.name]: value };
    const losses = await api("preview_configs", { kind, name: target, configs });
    const action = () => apply(target, configs);
    if (losses.length) dialog("This change can delete records", h(".stack.scroll", losses.map((text) => h(".error", text))), "Change and delete", action, "danger");
    else if (ask) dialog(`Reset ${config.name}`, h("span", ask), "Reset to the default", action);
    else await action();
  };
  const holder = (config) => (config.for_all ? "default" : name);
  const reset = (config) => change(config, null, holder(config), config.for_all ? "The value is removed for all brokers." : `The value is removed from this ${kind}.`);
  const edit = (config) => {
    const meaning = h("span.muted", config.meaning);
    const oninput = async ({ target: { value } }) => {
      const text = config.examples && (await api("config_meaning", { name: config.name, value }).catch(() => ""));
      if (value === input.value) render(meaning, text);
    };
    const input = config.type === "boolean" ? select({ name: "value" }, [["true", "true"], ["false", "false"]], config.value) : h("input", { name: "value", value: config.value, type: config.sensitive ? "password" : "text", autocomplete: "off", oninput });
    // Brokers whose defaults differ keep different records. But a broker's own value overrides the common one.
    const isOwn = PER_BROKER.test(config.name) || !(config.default || config.for_all);
    const scope = kind === "broker" && field("For", select({ name: "target" }, [["default", "All brokers"], [name, `Only broker ${name}`]], isOwn ? name : "default"));
    const fields = [config.help && h("span.muted", plain(config.help)), field(config.examples ? `Value, or with a unit: ${config.examples}` : "Value", input), meaning, scope];
    dialog(config.name, fields, "Save", (form) => change(config, form.value, form.target ?? name));
  };
  const columns = [
    ["Name", (config) => [h("div", config.name), config.help && h(".help", plain(config.help))], "wrap", (config) => config.name],
    ["Value", value, "wrap"],
    ["Source", (config) => (config.default ? h("span.muted", config.source) : badge(config.source, "good"))],
    ["", (config) => (config.read_only ? h("span.muted", "Read-only") : [!config.default && button("Reset", `small.write.needs-configure_${kind}`, () => reset(config)), " ", button("Edit", `small.write.needs-configure_${kind}`, () => edit(config))]), "number"],
  ];
  const search = searchBox("Filter configs", () => body.reload());
  const body = live(async () => card(null, table(columns, (await api(`${kind}_configs`, { name })).filter((config) => contains(config.name, search)), { none: "No such config." })), 2000);
  return Object.assign(h(".stack", h(".row", search), body), { reload: body.reload });
}

/** Strips the HTML tags that Apache Kafka's config descriptions contain. */
const plain = (help) => help.replace(/<\/?(code|a|p|br|b|i|em|ul|ol|li|pre)\b[^>]*>/g, "");

function value(config) {
  if (config.value == null) return h("span.muted", config.sensitive ? "Hidden" : "Not set");
  return [h("span.mono", config.value), h(".help", config.meaning)];
}
