// The secondary indexes of a bucket with the state of their builds, and a form that queries one of them.

import { bodyOf, parse, report, request, url } from "./api.js";
import { bucketId, propertiesOf } from "./buckets.js";
import { fromJson, printable, utf8 } from "./bytes.js";
import { byId, html, render } from "./dom.js";
import { isJson, parseExactly } from "./json.js";
import { may } from "./login.js";
import { currentRoute, dataLink } from "./route.js";
import { badge, empty, notice, scroller, table } from "./widgets.js";

/** @typedef {{node: string, percent: number | null, problem: string | null}} Build */
/** @typedef {{name: string, fields: string[], ready: boolean, built: boolean, percent: number, nodes: Build[]}} Index */
/** @typedef {{entries: {key: object, term: unknown[]}[], next: string | null, may_be_incomplete?: true}} Page */

const PAGE_SIZE = 50;
const card = /** @type {HTMLElement} */ (byId("indexes"));
const form = /** @type {HTMLFormElement} */ (byId("query"));

/** @type {import("./buckets.js").Bucket} */
let shown = { bucket: "" };
/** @type {{value?: {indexes?: Index[]}, error?: string}} */
let listing = {};
/**
 * The latest query. It runs only on request, because it asks every node.
 * @type {{parameters: object, page?: Page, error?: string} | undefined}
 */
let query;

form.addEventListener("submit", (event) => {
  event.preventDefault();
  run(enteredQuery());
});
byId("matches")?.addEventListener("click", ({ target }) => {
  if (target instanceof HTMLButtonElement && query?.page) run({ ...query.parameters, cursor: query.page.next });
});

/** @param {{type?: string, bucket?: string}} route */
export function show({ type, bucket = "" }) {
  if (bucketId({ type, bucket }) !== bucketId(shown)) {
    [shown, listing, query] = [{ type, bucket }, {}, undefined];
    form.reset();
  }
  draw();
}

/** @param {AbortSignal} signal */
export async function refresh(signal) {
  if (!shown.bucket || !propertiesOf(shown)?.hasIndexes) return;
  listing = await report(url("v1/indexes", shown), signal, undefined);
  draw();
}

function enteredQuery() {
  const entered = new FormData(form);
  /** @param {string} name */
  const text = (name) => String(entered.get(name) ?? "");
  const [from, through] = [text("from"), text("through")].map((it) => (!it || isJson(it) ? it : JSON.stringify(it)));
  const equal = isJson(`[${text("equal")}]`) ? `[${text("equal")}]` : JSON.stringify([text("equal")]);
  return { ...shown, index: text("index"), equal, from, through, prefix: text("prefix"), reverse: text("order") };
}

/**
 * The answer goes into an object of its own, so a late answer cannot replace a newer query.
 * @param {object} parameters
 */
async function run(parameters) {
  /** @type {NonNullable<typeof query>} */
  const own = { parameters };
  query = own;
  draw();
  try {
    const answer = await request(url("v1/query", { ...parameters, limit: PAGE_SIZE, values: "false" }));
    own.page = parse(await bodyOf(answer), parsePage);
  } catch (error) {
    own.error = /** @type {Error} */ (error).message;
  }
  draw();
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

function draw() {
  const indexes = listing.value?.indexes ?? [];
  card.hidden = indexes.length === 0 && !listing.error;
  form.hidden = indexes.length === 0 || !may("list", shown.bucket) || !may("read", shown.bucket);
  const list = indexes.length > 0 && table("Indexes", ["Name", "Fields", "State"], indexes.map(indexRow));
  render(byId("index-list"), listing.error ? notice("warn", listing.error) : list);
  const options = indexes.map(({ name }) => html("option", { "data-key": name }, name));
  if (!listing.error) render(form.elements.namedItem("index"), options);
  render(byId("matches"), matches());
}

/** @param {Index} index */
function indexRow({ name, fields, ready, built, percent, nodes }) {
  const progress = `${ready ? "Ready" : "Not ready"}, ${percent}% built`;
  const state = built && percent === 100 ? badge("good", "Ready") : badge("busy", progress);
  const troubled = nodes.filter((build) => build.problem || build.percent === null);
  const problems = troubled.map(({ node, problem }) => html("p.muted", `${node}: ${problem ?? "no answer"}`));
  const cells = [name, fields.join(", ") || "X-Riak-Index-*", [state, problems]].map((cell) => html("td", cell));
  return html("tr", { "data-key": name }, cells);
}

function matches() {
  if (!query) return null;
  if (query.error) return notice("warn", query.error);
  const more = html("button", { type: "button" }, "Next matches");
  // While a page loads, the button that led to it keeps the focus.
  if (!query.page) return [empty("Loading…"), "cursor" in query.parameters && more];
  const { entries, next, may_be_incomplete: mayBeIncomplete } = query.page;
  const none = next || "cursor" in query.parameters ? "This page has no matches." : "No key matches.";
  return [
    mayBeIncomplete && notice("warn", "Some nodes are unreachable, so recent writes may be missing."),
    entries.length > 0 ? scroller("Matches", table("Matches", ["Key", "Term"], entries.map(matchRow))) : empty(none),
    next && more,
  ];
}

/** @param {Page["entries"][number]} entry */
function matchRow(entry) {
  const key = fromJson(entry.key);
  const link = html("a.key", { href: dataLink({ ...currentRoute(), ...shown, key }) }, printable(key));
  return html("tr", html("td", link), html("td", printable(utf8(entry.term.join(", ")))));
}
