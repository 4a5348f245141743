// Shows the keys of a listing, a range or a query as a table, with a column for each top-level JSON field.

import { holdsItems } from "./buckets.js";
import { fromJson, printable, toByteString, toText, utf8 } from "./bytes.js";
import { html } from "./dom.js";
import { plural, size } from "./format.js";
import { plainText } from "./item-text.js";
import { compactJson, isJson, membersOf } from "./json.js";
import { keyLabel } from "./key-parts.js";
import { PREVIEW_BYTES } from "./objects.js";
import { dataLink } from "./route.js";
import { textOf } from "./value-text.js";
import { badge, scroller, table } from "./widgets.js";

/** @typedef {{key: object, siblings?: {value: object}[], term?: string[], error?: {message: string}}} Entry */
/** @typedef {{fields?: Map<string, string>, json?: string, text?: string, remark?: string}} Value Only one is set. */
/** @typedef {{key: Uint8Array, values: Value[], siblings: number, term?: string}} Row */

/** A note counts the fields beyond this limit. */
export const MAX_COLUMNS = 12;
/** Longer cells end with an ellipsis. */
const MAX_CELL_CHARACTERS = 100;
/** Each sibling has a line, up to this limit. The badge counts all siblings. */
const MAX_SIBLINGS = 3;

/**
 * @param {Entry} entry
 * @param {{type?: string | null}} bucket
 * @returns {Row}
 */
export function rowOf({ key, siblings, term, error }, bucket) {
  const values = siblings?.slice(0, MAX_SIBLINGS).map(({ value }) => valueOf(fromJson(value), bucket)) ?? [];
  if (error || siblings?.length === 0) values.push({ remark: error?.message ?? "deleted or expired" });
  return { key: fromJson(key), values, siblings: siblings?.length ?? 0, term: term?.join(", ") };
}

/**
 * @param {string} label
 * @param {Row[]} rows
 * @param {any} route A row links to this route with its own key.
 */
export function rowTable(label, rows, route) {
  const fields = namesByFrequency(rows.flatMap(({ values }) => values));
  const columns = fields.slice(0, MAX_COLUMNS);
  const hasValues = rows.some(({ values }) => values.length > 0);
  const titles = columns.length > 0 ? columns.map((name) => cell(name)) : hasValues ? ["Value"] : [];
  const lines = rows.map((row) => linesOf(row, columns, route));
  const omitted = fields.length - columns.length;
  return [
    records(label, ["Key", ...titles, ...(rows[0].term ? ["Term"] : [])], lines),
    omitted > 0 && html("p.reading.muted", `${plural(omitted, "field")} did not fit. Open a key to see its value.`),
  ];
}

/**
 * A table that scrolls. Each line names its target in `data-link`.
 * @param {string} label
 * @param {unknown[]} titles
 * @param {unknown[]} lines
 */
export function records(label, titles, lines) {
  const element = scroller(label, table(label, titles, lines));
  element.classList.add("records");
  return element;
}

/**
 * A click anywhere in a row follows the row's link, unless the user has selected text.
 * @param {HTMLElement | null} container
 */
export function openRowsOnClick(container) {
  container?.addEventListener("click", ({ target }) => {
    if (!(target instanceof Element) || target.closest("a") || !getSelection()?.isCollapsed) return;
    const link = target.closest("tr")?.dataset.link;
    if (link) location.hash = link;
  });
}

/**
 * @param {Uint8Array} bytes
 * @param {{type?: string | null}} bucket
 * @returns {Value}
 */
function valueOf(bytes, bucket) {
  if (holdsItems(bucket)) return { fields: fieldsOfItem(JSON.parse(toText(bytes) ?? "")) };
  const text = textOf({ bytes, isDeleted: false, headers: new Headers() });
  if (text === null) return { remark: `binary, ${size(bytes.length)}` };
  if (text === "") return { remark: "empty" };
  if (bytes.length > PREVIEW_BYTES) return { text: `${size(bytes.length)}: ${text}` };
  const fields = membersOf(text);
  if (!fields?.size) return isJson(text) ? { json: compactJson(text) } : { text };
  return { fields };
}

/** @param {import("./item-text.js").Item} item */
export const fieldsOfItem = (item) => new Map(Object.entries(item).map(([name, value]) => [name, plainText(value)]));

/**
 * The most frequent fields come first. Fields that are equally frequent keep their order.
 * @param {Value[]} values
 */
export function namesByFrequency(values) {
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const { fields } of values) {
    for (const name of fields?.keys() ?? []) counts.set(name, (counts.get(name) ?? 0) + 1);
  }
  return [...counts].sort(([, one], [, other]) => other - one).map(([name]) => name);
}

/**
 * @param {Row} row
 * @param {string[]} columns
 * @param {any} route
 */
function linesOf({ key, values, siblings, term }, columns, route) {
  const href = dataLink({ ...route, key });
  const isOpen = href === dataLink(route);
  const attributes = { href, title: printable(key), "aria-current": isOpen && "true" };
  const link = html("a.key", attributes, holdsItems(route) ? printable(key) : keyLabel(key));
  const rowspan = values.length > 1 && values.length;
  const head = html("th", { scope: "row", rowspan }, link, siblings > 1 && badge("warn", plural(siblings, "sibling")));
  const tail = term && html("td.muted", { rowspan }, cell(term, "literal"));
  const lines = values.length > 0 ? values.map((value) => cellsOf(value, columns)) : [[]];
  return lines.map((cells, line) => {
    const marks = { "data-key": `${line} ${toByteString(key)}`, "data-link": href, class: isOpen && "open" };
    return html("tr", marks, line === 0 ? [head, cells, tail] : cells);
  });
}

/**
 * A value without fields spans all columns.
 * @param {Value} value
 * @param {string[]} columns
 */
function cellsOf({ fields, json, text, remark }, columns) {
  if (fields) return columns.map((name) => html("td", jsonCell(fields.get(name))));
  const content = remark ? cell(remark, "muted") : text ? cell(text) : cell(json ?? "", "literal");
  return html("td", { colspan: columns.length || 1 }, content);
}

/**
 * A string keeps its quotes if it would otherwise look like a number, another value or a missing field.
 * @param {string | undefined} json
 */
export function jsonCell(json) {
  if (json === undefined) return null;
  const text = json.startsWith('"') ? JSON.parse(json) : "";
  const isAmbiguous = !text.trim() || isJson(text) || /^(<<.*>>|base64\(".*"\))$/.test(text);
  return isAmbiguous ? cell(json, "literal") : cell(text);
}

/**
 * @param {string} text
 * @param {string} [variant]
 */
export function cell(text, variant) {
  const start = printable(utf8(text.slice(0, MAX_CELL_CHARACTERS).replace(/\p{Surrogate}$/u, "")));
  const shown = text.length > MAX_CELL_CHARACTERS ? `${start}…` : start;
  return html("bdi.cell", { class: variant, title: shown }, shown);
}
