// The box that runs a PartiQL statement on a table.
//
// A statement runs only when the user asks for it. It never enters the URL, so no link or reload can run a write.

import { LoggedOut, Refused, dynamodb } from "./api.js";
import { holdsItems } from "./buckets.js";
import { byId, html, render } from "./dom.js";
import { plural } from "./format.js";
import { itemKeyOf } from "./item-keys.js";
import { itemTable } from "./item-rows.js";
import { may } from "./login.js";
import { newRequestId } from "./objects.js";
import { dataLink } from "./route.js";
import { fieldsOfItem, openRowsOnClick } from "./rows.js";
import { quoted, setTables } from "./statement-names.js";
import { bucketOfTable, keySchemaOf, loadTable } from "./tables.js";
import { empty, notice } from "./widgets.js";

/** @typedef {{TableName: string, IndexName?: string, Operation: string, Key: string[], Columns?: string[]}} Plan */
/** @typedef {{plan: Plan, items: import("./item-text.js").Item[], next?: string}} Page */
/**
 * One page of a statement. It is under way until it has a `page` or an `error`.
 * @typedef {{text: string, token?: string, page?: Page, error?: Error}} Run
 */

const PAGE_SIZE = 50;
/** `Limit` counts the items before the filter. The limit grows up to this number while too few items match. */
const MAX_LIMIT = 1000;
/** A page ends after this many requests, so that a rare match does not scan a whole table unasked. */
const MAX_REQUESTS = 10;
/** How much of a line is shown before and after a mistake. */
const CONTEXT_CHARACTERS = 60;
const SELECT = /^(?:\s|--.*\n|\/\*(?:(?!\*\/)[^])*\*\/)*select\b/i;
/** @type {Record<string, string>} */
const WRITTEN = { PutItem: "Inserted.", UpdateItem: "Updated.", DeleteItem: "Deleted, if the item existed." };

const form = /** @type {HTMLElement} */ (byId("statement"));
const box = /** @type {HTMLTextAreaElement} */ (byId("statement-text"));

/** @type {any} */
let route = {};
/** The text that the dashboard has put into the box. Only this text is ever replaced. */
let example = "";
/** @type {Run | undefined} */
let shown;

box.addEventListener("keydown", (event) => {
  if (event.key !== "Enter" || !(event.ctrlKey || event.metaKey)) return;
  event.preventDefault();
  if (!event.repeat) submit();
});
// The second click of a double click must not repeat a write.
byId("statement-run")?.addEventListener("click", ({ detail: clicks }) => clicks > 1 || submit());
byId("statement-close")?.addEventListener("click", () => {
  shown = undefined;
  box.focus();
  draw();
});
byId("statement-next")?.addEventListener("click", () => {
  if (shown?.page?.next) run({ text: shown.text, token: shown.page.next });
});
openRowsOnClick(byId("statement-rows"));
// The user may have edited one of the rows.
document.addEventListener("written", () => {
  if (shown?.page && isRead(shown.page.plan)) run({ ...shown });
});

/**
 * The result stays while the user opens its items, and goes when the user turns to other rows.
 * @param {any} next The route.
 */
export function show(next) {
  const isOtherListing = dataLink({ ...next, key: null }) !== dataLink({ ...route, key: null });
  const opensItem = next.key && holdsItems(next) && next.bucket === shown?.page?.plan.TableName;
  if (isOtherListing && !opensItem && !isWriting()) shown = undefined;
  route = next;
  if (box.value === example && !shown) {
    example = holdsItems(route) && route.bucket ? `SELECT * FROM ${quoted(route.bucket)}` : "";
    box.value = example;
  }
  draw();
}

/**
 * Shows the box for a table, and in the overview of a cluster that has tables.
 * @param {string[]} tables
 */
export function offer(tables) {
  const usable = (route.bucket ? [route.bucket] : tables).some((name) => may("read", name) || may("write", name));
  form.hidden = !shown && !(usable && (!route.bucket || holdsItems(route)));
  setTables(tables);
}

function submit() {
  if (box.value.trim() && !isWriting()) run({ text: box.value });
}

const isWriting = () => Boolean(shown && !shown.page && !shown.error && !SELECT.test(shown.text));

/** @param {Plan} plan */
const isRead = (plan) => !(plan.Operation in WRITTEN);

/**
 * The answer goes into an object of its own, so a late answer cannot replace a newer result.
 * @param {Run} own
 */
async function run(own) {
  shown = own;
  draw();
  try {
    const page = await loadPage(own);
    // Without the definition, the rows only lack their links. A write that has succeeded must not look failed.
    await loadTable(bucketOfTable(page.plan.TableName)).catch(() => {});
    Object.assign(own, { page });
    if (!isRead(page.plan)) document.dispatchEvent(new Event("written"));
  } catch (error) {
    Object.assign(own, { page: undefined, error });
    const place = placeOf(own);
    if (place && own === shown && box.value === own.text) {
      box.focus();
      box.setSelectionRange(place.offset, place.offset);
    }
  }
  draw();
}

/**
 * @param {Run} own
 * @returns {Promise<Page>}
 */
async function loadPage(own) {
  const items = [];
  let next = own.token;
  for (let requests = 1; ; requests += 1) {
    const limit = Math.min(PAGE_SIZE * 4 ** (requests - 1), MAX_LIMIT);
    const parameters = { Statement: own.text, NextToken: next, Limit: limit, ReturnPlan: true, RefuseLookalikes: true };
    const response = await dynamodb("ExecuteStatement", parameters, undefined, newRequestId());
    items.push(...response.Items);
    next = response.NextToken;
    const isEnough = items.length >= PAGE_SIZE || requests === MAX_REQUESTS || own !== shown;
    if (!next || isEnough) return { plan: response.Plan, items, next };
  }
}

function draw() {
  const { page, error, token } = shown ?? {};
  const isPending = Boolean(shown && !page && !error);
  // The rows of a SELECT take the place of the listing.
  reveal("keys", !(page ? isRead(page.plan) : isPending && !isWriting()));
  reveal("statement-close", shown && !isWriting());
  // While a page loads, the button that led to it keeps the focus.
  reveal("statement-next", page?.next || (isPending && token));
  render(byId("statement-outcome"), shown && outcomeOf(shown));
  render(byId("statement-rows"), page && page.items.length > 0 && rowsOf(page));
}

/**
 * @param {string} id
 * @param {unknown} isShown
 */
function reveal(id, isShown) {
  /** @type {HTMLElement} */ (byId(id)).hidden = !isShown;
}

/** @param {Run} own */
function outcomeOf(own) {
  const { page, error, token } = own;
  if (error) return failureOf(own, error);
  if (!page) return empty("Running…");
  const { plan, items, next } = page;
  if (!isRead(plan)) return html("div", { "data-key": plan.Operation }, notice("good", WRITTEN[plan.Operation]));
  const kind = plan.IndexName ? "index" : "table";
  const reason = `it has no = or IN on the ${kind}'s partition key`;
  const warning = `This statement scans the ${kind} \`${plan.IndexName ?? plan.TableName}\`, because ${reason}.`;
  const more = next ? " More may follow." : "";
  const count = `${plural(items.length, "row")}${token || next ? " on this page" : ""}.${more}`;
  return [plan.Operation === "Scan" && notice("warn", warning), html("p.reading.muted", { "data-key": count }, count)];
}

/**
 * @param {Run} own
 * @param {Error} error
 */
function failureOf(own, error) {
  const isNodeAnswer = error instanceof Refused && error.kind && !/InternalServerError|Unavailable/.test(error.kind);
  const isUnknown = !SELECT.test(own.text) && !isNodeAnswer && !(error instanceof LoggedOut);
  const advice = isUnknown ? "\nThe write may have been applied. Read the item before you run it again." : "";
  const place = placeOf(own);
  const quotation = place && html("pre.quotation", place.before, html("mark", place.at), place.after);
  return html("div", { "data-key": error.message }, notice("bad", messageOf(own, error) + advice), quotation);
}

/**
 * DynamoDB's message for a missing table does not name the table.
 * @param {Run} own
 * @param {Error} error
 */
function messageOf({ text }, { message }) {
  const table = text.match(/\b(?:from|into|update)\s+("[^"]+"|\w+)/i)?.[1];
  return table && message === "Requested resource not found" ? `There is no table ${table}.` : message;
}

/**
 * The text around the line and column at the end of the error's message. The node counts code points, but a text area
 * counts UTF-16 code units.
 * @param {Run} own
 */
function placeOf({ text, error }) {
  const [, line, column] = (error?.message.match(/\(line (\d+), column (\d+)\)$/) ?? []).map(Number);
  const lines = text.split("\n");
  if (!line || line > lines.length) return null;
  const characters = [...lines[line - 1]];
  const before = characters.slice(0, column - 1);
  const rest = characters.slice(column - 1, column + CONTEXT_CHARACTERS).join("");
  const at = rest.match(/^(?:[\p{L}\p{N}_]+|.)/u)?.[0] ?? " ";
  const offset = [...lines.slice(0, line - 1), before.join("")].join("\n").length;
  return { offset, before: before.slice(-CONTEXT_CHARACTERS).join(""), at, after: rest.slice(at.length) };
}

/** @param {Page} page */
function rowsOf({ plan, items }) {
  const table = bucketOfTable(plan.TableName);
  // A named column can hold any value under the name of a key attribute, so only the rows of `*` link to their items.
  const schema = plan.Columns ? undefined : keySchemaOf(table);
  const rows = items.map((item) => ({ fields: fieldsOfItem(item), key: schema && itemKeyOf(schema, item) }));
  const key = plan.Key.filter((name) => rows[0].fields.has(name));
  const isOpenTable = holdsItems(route) && route.bucket === table.bucket;
  return itemTable("Rows", rows, { key, columns: plan.Columns }, isOpenTable ? route : table);
}
