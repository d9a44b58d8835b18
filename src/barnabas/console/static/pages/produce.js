// The form that produces a record: a new one, or an edited copy.

import { api } from "../api.js";
import { h } from "../dom.js";
import { dialog, field, pairs, toast } from "../widgets.js";

const EDITABLE = ["text", "json", "registry"];
const base64 = (text) => btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(""));

/**
 * The form fields that select a schema. `part` is "Key" or "Value". The default is the topic's
 * latest schema.
 */
function schemaFields(part, schemas) {
  const name = part.toLowerCase();
  const schema = h("input", { name: `${name}_schema`, value: schemas[name], placeholder: "None: send the text as it is" });
  return h(".pair", field(`${part} schema, as SUBJECT:VERSION`, schema), field("Protobuf message", h("input", { name: `${name}_message`, placeholder: "The first" })));
}

/**
 * Opens the form. If it copies an `original` record, the parts that the user leaves unchanged are
 * sent as their stored bytes.
 */
export async function produce(name, done, original = null) {
  const schemas = await api("topic_schemas", { name }).catch((error) => ({ problem: error.message }));
  for (const part of ["key", "value"]) if (schemas && original?.[part] && original[part].format !== "registry") delete schemas[part];
  const locked = (data) => Boolean(data) && !EDITABLE.includes(data.format);
  const partition = h("input", { name: "partition", type: "number", min: 0, placeholder: "By key", value: original?.partition });
  const key = h("input", { name: "key", placeholder: "None", value: original?.key?.text, readonly: locked(original?.key), oninput: () => original && (partition.value = "") });
  const value = h("textarea", { name: "value", rows: 7, readonly: locked(original?.value) }, original?.value?.text);
  const lines = original?.headers.map(([name, data]) => `${name}=${data?.text ?? ""}`.replace(/[\r\n]/g, " ")) ?? [];
  const before = { key: key.value, value: value.value };
  const fields = [
    original && h(".help", "This adds a record, which every group will read. Binary keys and values cannot be edited."),
    field("Key", key),
    field("Value", value),
    schemas?.problem && h(".warning", schemas.problem),
    schemas && [schemaFields("Key", schemas), schemaFields("Value", schemas), h(".help", "With a schema, type the key or value as JSON.")],
    h("label", h("input", { type: "checkbox", name: "tombstone", checked: original?.value === null }), " Send a tombstone instead of the value"),
    field("Headers, one name=value per line", h("textarea", { name: "headers", rows: 2 }, lines.join("\n"))),
    field("Partition", partition),
  ];
  dialog(`Produce to ${name}`, fields, "Send", async (form) => {
    const encoded = (part, text) => {
      const [schema, message] = [form[`${part}_schema`]?.trim(), form[`${part}_message`]?.trim()];
      if (message && !schema) throw new Error(`A Protobuf message needs a schema. Name the ${part}'s schema, or clear the message.`);
      if (original?.[part] && !message && form[part] === before[part] && (schema ?? "") === (schemas?.[part] ?? "")) return { [part]: null, [`${part}_bytes`]: original.stored[part] };
      if (original?.[part]?.format === "registry" && !schema) throw new Error(`The ${part} was written with a schema. Name the one to use.`);
      return { [part]: text, [`${part}_schema`]: schema ? { schema, message: message || null } : null };
    };
    const unused = [...lines];
    const header = (line) => {
      const at = unused.indexOf(line);
      if (at < 0) return pairs(line).map(([name, text]) => [name, base64(text)]);
      unused[at] = null;
      return [original.stored.headers[at]];
    };
    // A text area turns every line end into LF, so restore CRLF if the original value had it.
    const text = original?.value?.text?.includes("\r\n") ? form.value.replace(/\r?\n/g, "\r\n") : form.value;
    const sent = await api("produce", {
      name,
      partition: form.partition ? +form.partition : null,
      ...encoded("key", form.key || null),
      ...(form.tombstone ? { value: null } : encoded("value", text)),
      header_bytes: form.headers.split("\n").flatMap(header),
    });
    toast(`Written to partition ${sent.partition} at offset ${sent.offset}.`);
    done();
  });
}
