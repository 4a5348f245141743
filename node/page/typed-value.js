// Shows a counter, a set or a map. A button has the operation that it sends as `data-removal`, or the content for the
// form of updates as `data-field`.

import { printable, utf8 } from "./bytes.js";
import { html } from "./dom.js";
import { moment, plural } from "./format.js";
import { facts, scroller, table } from "./widgets.js";

/**
 * @param {string} type The type of the bucket.
 * @param {{headers: Headers, value: any}} sibling The value is Riak's JSON, with its numbers as strings.
 * @param {boolean} hasButtons
 */
export function typedValue(type, { headers, value }, hasButtons) {
  const expiry = headers.get("x-starling-expires-at");
  return html(
    "div.typed",
    type === "counters" && html("p.counter", exact(value)),
    type === "sets" && scroller("Set", elementList(value, null, hasButtons)),
    type === "maps" && scroller("Map", fieldTable(value, hasButtons)),
    facts([
      ["Size", type !== "counters" && plural(Object.keys(value).length, type === "sets" ? "element" : "field")],
      ["Expires", expiry && moment(new Date(expiry))],
    ]),
  );
}

/**
 * @param {string[]} elements
 * @param {string | null} field The set's name in the JSON of a map.
 * @param {boolean} hasButtons
 */
function elementList(elements, field, hasButtons) {
  const items = elements.map((element) => {
    const removal = { remove_all: [element] };
    const button = hasButtons && removeButton(element, field ? { update: { [field]: removal } } : removal);
    return html("li", { "data-key": element }, exact(element), button);
  });
  return html("ul.elements", items);
}

/**
 * @param {Record<string, string | boolean | string[]>} fields
 * @param {boolean} hasButtons
 */
function fieldTable(fields, hasButtons) {
  const names = Object.keys(fields).sort();
  const rows = names.map((field) => fieldRow(field, fields[field], hasButtons));
  return table("Fields", ["Field", "Value", html("span.unseen", "Actions")], rows);
}

/**
 * @param {string} field The name and the type, as in `figs_counter`.
 * @param {string | boolean | string[]} value
 * @param {boolean} hasButtons
 */
function fieldRow(field, value, hasButtons) {
  const end = field.lastIndexOf("_");
  const [name, type] = [field.slice(0, end), field.slice(end + 1)];
  const operand = type === "register" ? value : "";
  // An input would drop line ends.
  const isEditable = type !== "flag" && !/[\r\n]/.test(`${name}${operand}`);
  const edit = { "aria-label": `Edit ${type} ${name}`, "data-field": JSON.stringify({ name, type, operand }) };
  const buttons = [isEditable && html("button", edit, "Edit"), removeButton(`${type} ${name}`, { remove: [field] })];
  const content = Array.isArray(value) ? elementList(value, field, hasButtons) : exact(String(value));
  return html(
    "tr",
    { "data-key": field },
    html("th", { scope: "row" }, exact(name), " ", html("small", type)),
    html("td", content),
    html("td", hasButtons && buttons),
  );
}

/**
 * @param {string} name
 * @param {object} operation
 */
function removeButton(name, operation) {
  const label = `Remove ${name}`;
  return html("button", { "aria-label": label, title: label, "data-removal": JSON.stringify(operation) }, "×");
}

/** @param {string} text */
function exact(text) {
  return text ? html("span.key", { "data-key": text }, printable(utf8(text))) : html("small", "(empty)");
}
