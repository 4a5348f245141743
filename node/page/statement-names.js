// Offers the names of tables and indexes below the statement box, while the cursor is where such a name belongs.

import { byId, html, render } from "./dom.js";
import { bucketOfTable, indexNamesOf, loadTable } from "./tables.js";

const MAX_NAMES = 12;
/** A keyword, then possibly a table with its dot, and then the beginning of a name. */
const SLOT = /\b(?:from|into|update)\s+(?:("[^"]+"|\w+)\.)?("[\w.-]*|[\w-]*)$/i;

const box = /** @type {HTMLTextAreaElement} */ (byId("statement-text"));

/** @type {string[]} */
let tables = [];

for (const type of ["input", "keyup", "click"]) box.addEventListener(type, offerNames);
byId("statement-names")?.addEventListener("click", ({ target }) => {
  const slot = slotAtCursor();
  if (!(target instanceof HTMLButtonElement) || !slot) return;
  box.setRangeText(quoted(target.value), slot.start, slot.end, "end");
  box.focus();
  drawNames();
});

/** @param {string[]} names */
export function setTables(names) {
  tables = names;
  drawNames();
}

/**
 * The name, in double quotes if a statement needs them. The name of a table or an index contains no quote.
 * @param {string} name
 */
export const quoted = (name) => (/^[a-z]\w*$/i.test(name) ? name : `"${name}"`);

async function offerNames() {
  drawNames();
  const table = slotAtCursor()?.table;
  if (!table || !tables.includes(table)) return;
  // If the node or the login is gone, the next refresh says so.
  await loadTable(bucketOfTable(table)).then(drawNames, () => {});
}

function drawNames() {
  const slot = slotAtCursor();
  const names = !slot ? [] : slot.table ? indexNamesOf(slot.table) : tables;
  const matching = names.filter((name) => name.toLowerCase().startsWith(slot?.word.toLowerCase() ?? ""));
  const offered = slot && names.includes(slot.word) ? [] : matching.slice(0, MAX_NAMES);
  const buttons = offered.map((name) => html("button", { type: "button", "data-key": name, value: name }, name));
  render(byId("statement-names"), buttons, offered.length > 0 && matching.length > MAX_NAMES && html("span", "…"));
}

/** The name at the cursor. `table` is set if the name is that of an index. */
function slotAtCursor() {
  const cursor = box.selectionEnd;
  const [isSlot, table, begun] = box.value.slice(0, cursor).match(SLOT) ?? [];
  if (!isSlot) return null;
  const ending = begun.startsWith('"') ? /^[\w.-]*"?/ : /^(?:"[\w.-]*"|[\w-]*)/;
  const rest = box.value.slice(cursor).match(ending)?.[0] ?? "";
  const word = begun.replace('"', "");
  return { table: table?.replaceAll('"', ""), word, start: cursor - begun.length, end: cursor + rest.length };
}
