// The form that queries a secondary index. It has an input for each field, and bounds for the first empty field.
//
// The number 7 does not match the text "7", and a group can be stored encoded. So an input can have several readings.
// The query uses the first reading that matches a key, and says which one that was.

import { Refused, bodyOf, parse, request, url } from "./api.js";
import { printable, utf8 } from "./bytes.js";
import { byId, html, render } from "./dom.js";
import { isJson, parseExactly } from "./json.js";
import { groupsFor, unquoted } from "./key-parts.js";
import { may } from "./login.js";
import { currentRoute } from "./route.js";
import { openRowsOnClick, rowOf, rowTable } from "./rows.js";
import { completeness, offerIncomplete } from "./sloppy.js";
import { empty, notice } from "./widgets.js";

/** @typedef {{name: string, fields: string[]}} Index */
/** @typedef {{equal: string[], from?: string, through?: string, prefix?: string}} Conditions JSON, except `prefix`. */
/** @typedef {{entries: {key: object, term: any[]}[], next: string | null, may_be_incomplete?: true}} Page */
/**
 * @typedef {object} Query
 * @property {object} target The bucket, the index and the direction.
 * @property {Conditions} conditions
 * @property {string[]} notes
 * @property {string | null} [cursor]
 * @property {Page & {rows: import("./rows.js").Row[]}} [page]
 * @property {string} [error]
 */

const PAGE_SIZE = 50;
const INCOMPLETE = "Matches may be missing: some nodes are unreachable, or values exceed the limits of the index.";
const BOUNDS = ["from", "through", "prefix"];
/** The index `riak` has no fields. Its terms are the name and the value of a header `X-Riak-Index-*`. */
const RIAK_FIELDS = ["header", "value"];
const form = /** @type {HTMLFormElement} */ (byId("query"));

/** @type {import("./buckets.js").Bucket} */
let bucket = { bucket: "" };
/** @type {Index[]} */
let indexes = [];
/**
 * The latest query. It runs only on request, because it asks every node.
 * @type {Query | undefined}
 */
let query;

form.addEventListener("input", drawForm);
form.addEventListener("submit", (event) => {
  event.preventDefault();
  const target = { ...bucket, index: input("index").value, reverse: input("reverse").checked };
  run({ target, conditions: { equal: [] }, notes: [] }, readConditions);
});
openRowsOnClick(byId("matches"));
byId("matches")?.addEventListener("click", ({ target }) => {
  if (target instanceof HTMLButtonElement && query?.page) run({ ...query, cursor: query.page.next, page: undefined });
});

/** @param {import("./buckets.js").Bucket} shown */
export function resetQuery(shown) {
  bucket = shown;
  query = undefined;
  form.reset();
}

/** @param {Index[]} listed */
export function drawQuery(listed) {
  indexes = listed;
  form.hidden = indexes.length === 0 || !may("list", bucket.bucket) || !may("read", bucket.bucket);
  const options = indexes.map(({ name }) => html("option", { "data-key": name }, name));
  render(input("index"), options);
  drawForm();
  render(byId("matches"), matches());
}

function drawForm() {
  const fields = chosenFields();
  const labels = fields.map((field) =>
    html("label", { "data-key": field }, shown(field), html("input", { type: "text" })),
  );
  render(byId("query-fields"), labels);
  const inputs = fieldInputs();
  const open = inputs.findIndex(({ value }) => !value);
  inputs.forEach((field, at) => {
    const isGap = at === open && inputs.slice(at).some(({ value }) => value);
    field.setCustomValidity(isGap ? "A query needs the values of the leading fields. Fill in this field too." : "");
  });
  for (const name of BOUNDS) {
    // A bound that the user has typed is never dropped. Without an empty field, it stays visible and is refused.
    input(name).disabled = open === -1 && !input(name).value;
    input(name).setCustomValidity(open === -1 ? "Clear this bound, or the value of the last field." : "");
    render(input(name).parentElement?.querySelector("bdi"), shown(fields.at(open) ?? ""));
  }
}

/**
 * The answer goes into an object of its own, so a late answer cannot replace a newer query.
 * @param {Query} own
 * @param {(query: Query) => Promise<void>} [prepare]
 */
async function run(own, prepare) {
  query = own;
  render(byId("matches"), matches());
  try {
    await prepare?.(own);
    const page = await ask(own.target, own.conditions, { cursor: own.cursor, limit: PAGE_SIZE });
    Object.assign(own, { page: { ...page, rows: page.entries.map((entry) => rowOf(entry, bucket)) } });
  } catch (error) {
    Object.assign(own, { error: /** @type {Error} */ (error).message });
  }
  render(byId("matches"), matches());
}

/** @param {Query} own */
async function readConditions(own) {
  const fields = chosenFields();
  const values = fieldInputs().flatMap(({ value }) => value || []);
  const [from, through, prefix] = BOUNDS.map((name) => input(name).value);
  for (const [at, value] of values.entries()) {
    const texts = fields[at] === "$group" ? groupsFor(value).map(quoted) : [asJson(value), asText(value)];
    const readings = texts.map((json) => ({ equal: [...own.conditions.equal, json] }));
    await choose(own, readings, fields);
  }
  // All bounds must have one type, so `2026` is a text beside `2026-07`.
  const hasText = prefix || [from, through].some((typed) => typed && asJson(typed) === asText(typed));
  const readers = hasText ? [asText] : [asJson, asText];
  const bounds = readers.map((read) => ({ from: from && read(from), through: through && read(through) }));
  const start = prefix ? unquoted(prefix) : undefined;
  const readings = bounds.map((reading) => ({ ...own.conditions, ...reading, prefix: start }));
  await choose(own, readings, fields);
  own.notes.unshift(describe(own.conditions, fields));
}

/**
 * Takes the first reading that matches a key, or else the first of all. Notes name the other readings that match.
 * @param {Query} own
 * @param {Conditions[]} candidates
 * @param {string[]} fields
 */
async function choose(own, candidates, fields) {
  const readings = [...new Map(candidates.map((reading) => [JSON.stringify(reading), reading])).values()];
  const matching = [];
  for (const reading of readings.length > 1 ? readings : []) {
    const page = await ask(own.target, inOrderOfText(reading), { limit: 1, values: false }).catch((error) =>
      error instanceof Refused && error.kind === "invalid" ? null : Promise.reject(error),
    );
    if (page?.entries.length || page?.next) matching.push(reading);
  }
  Object.assign(own, { conditions: matching[0] ?? readings[0] });
  own.notes.push(...matching.slice(1).map((other) => `Other keys match ${describe(other, fields)}.`));
}

/**
 * The node refuses text bounds for numbers of different widths. That must not look as if no text were within the bounds.
 * @param {Conditions} reading
 * @returns {Conditions}
 */
function inOrderOfText(reading) {
  const hasTextBounds = (reading.from || reading.through)?.startsWith('"');
  return hasTextBounds ? { ...reading, prefix: reading.prefix ?? "" } : reading;
}

/**
 * @param {object} target
 * @param {Conditions} conditions
 * @param {object} paging
 * @returns {Promise<Page>}
 */
async function ask(target, conditions, paging) {
  const parameters = { ...target, ...conditions, equal: `[${conditions.equal.join()}]`, ...paging };
  // `url` leaves out empty parameters, but the prefix `""` asks for the order of text.
  const path = url("v1/query", { ...parameters, ...completeness() }) + (conditions.prefix === "" ? "&prefix=" : "");
  return parse(await bodyOf(await request(path)), parsePage);
}

/**
 * Returns each scalar of a term as JSON text, without rounding numbers.
 * @param {string} json
 */
function parsePage(json) {
  /** @type {Page[]} */
  const [page, exact] = [JSON.parse(json), parseExactly(json)];
  page.entries.forEach((entry, row) => {
    const digits = exact.entries[row].term;
    entry.term = entry.term.map((scalar, at) => (typeof scalar === "number" ? digits[at] : JSON.stringify(scalar)));
  });
  return page;
}

/**
 * @param {Conditions} conditions
 * @param {string[]} fields
 */
function describe({ equal, from, through, prefix }, fields) {
  const next = fields[equal.length];
  const bounds = [from && `${next} ≥ ${from}`, through && `${next} ≤ ${through}`];
  const all = [...equal.map((json, at) => `${fields[at]} = ${json}`), ...bounds];
  return shown([...all, prefix && `${next} begins with ${quoted(prefix)}`].filter(Boolean).join(" and "));
}

function matches() {
  if (!query) return null;
  const { page, error, cursor, notes, conditions } = query;
  if (error) return notice("warn", offerIncomplete(error));
  const more = html("button", { type: "button" }, "Next matches");
  // While a page loads, the button that led to it keeps the focus.
  if (!page) return [empty("Loading…"), cursor && more];
  const hint = conditions.equal.some((json) => json.includes(",")) ? " Each input takes a single value." : "";
  const none = page.next || cursor ? "This page has no matches." : `No key matches.${hint}`;
  return [
    notes.map((note) => html("p.reading.muted", note)),
    page.may_be_incomplete && notice("warn", INCOMPLETE),
    page.rows.length > 0 ? rowTable("Matches", page.rows, { ...currentRoute(), ...bucket }) : empty(none),
    page.next && more,
  ];
}

function chosenFields() {
  const fields = indexes.find(({ name }) => name === input("index").value)?.fields;
  return fields?.length === 0 ? RIAK_FIELDS : (fields ?? []);
}

const fieldInputs = () => Array.from(byId("query-fields")?.querySelectorAll("input") ?? []);

/** @param {string} name */
const input = (name) => /** @type {HTMLInputElement} */ (form.elements.namedItem(name));

/**
 * As in the CLI, a JSON scalar is read as JSON, and anything else as text.
 * @param {string} typed
 */
const asJson = (typed) => (/^\s*[^\s"[{]/.test(typed) && isJson(typed) ? typed.trim() : asText(typed));

/** @param {string} typed */
const asText = (typed) => quoted(unquoted(typed));

/** @param {string} text */
const quoted = (text) => JSON.stringify(text);

/** @param {string} text */
const shown = (text) => printable(utf8(text));
