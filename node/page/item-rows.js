// Shows items as rows of plain values, with a column for each attribute. The attributes of the key come first.

import { html } from "./dom.js";
import { plural } from "./format.js";
import { attributesOf } from "./item-keys.js";
import { dataLink } from "./route.js";
import { MAX_COLUMNS, cell, fieldsOfItem, jsonCell, namesByFrequency, records } from "./rows.js";

/**
 * @typedef {object} ItemRow
 * @property {Map<string, string>} fields The plain text of each attribute.
 * @property {Uint8Array} [key] The item key. Without it, the row cannot be opened.
 * @property {string} [remark] Why the row has only the attributes of its key.
 */

/**
 * A row of a listing. If its item is not loaded, the row still has the values of its key.
 * @param {import("./rows.js").Row} row
 * @param {import("./tables.js").KeySchema} schema
 * @returns {ItemRow}
 */
export function itemRowOf({ key, values: [value] }, schema) {
  return { key, fields: value?.fields ?? fieldsOfItem(attributesOf(schema, key) ?? {}), remark: value?.remark };
}

/**
 * @param {string} label
 * @param {ItemRow[]} rows
 * @param {{key: string[], columns?: string[] | null}} names Without `columns`, frequent attributes follow the key.
 * @param {any} route A row links to this route with its own key.
 */
export function itemTable(label, rows, names, route) {
  const all = names.columns ?? [...new Set([...names.key, ...namesByFrequency(rows)])];
  const columns = names.columns ?? all.slice(0, MAX_COLUMNS);
  const omitted = all.length - columns.length;
  const hasRemarks = rows.some(({ remark }) => remark);
  const titles = [...columns.map((name) => cell(name)), ...(hasRemarks ? ["Note"] : [])];
  const lines = rows.map((row) => lineOf(row, columns, hasRemarks, route));
  const note = `${plural(omitted, "attribute")} did not fit. Open an item, or name the attributes in a SELECT.`;
  return [records(label, titles, lines), omitted > 0 && html("p.reading.muted", note)];
}

/**
 * @param {ItemRow} row
 * @param {string[]} columns
 * @param {boolean} hasRemarks
 * @param {any} route
 */
function lineOf({ fields, key, remark }, columns, hasRemarks, route) {
  const [first, ...others] = columns.map((name) => jsonCell(fields.get(name)));
  const href = key && dataLink({ ...route, key });
  const isOpen = href === dataLink(route);
  const link = href && html("a", { href, "aria-current": isOpen && "true" }, first ?? cell("(a long key)", "muted"));
  return html(
    "tr",
    { "data-key": href, "data-link": href, class: isOpen && "open" },
    html("th", { scope: "row" }, link ?? first),
    others.map((content) => html("td", content)),
    hasRemarks && html("td", remark && cell(remark, "muted")),
  );
}
