// The data browser: the overview of all buckets, or one bucket with its rows, its indexes and the selected object.

import { report, settingsReport, url } from "./api.js";
import { TYPES } from "./bucket-types.js";
import {
  BUCKET_TYPES,
  bucketId,
  bucketLabel,
  bucketOf,
  bucketOfId,
  holdsItems,
  isMergeable,
  propertiesOf,
} from "./buckets.js";
import { printable, toText, utf8 } from "./bytes.js";
import { byId, html, render } from "./dom.js";
import { plural } from "./format.js";
import * as indexes from "./indexes.js";
import { itemKeyFor } from "./item-keys.js";
import { itemRowOf, itemTable } from "./item-rows.js";
import { isEncoded, keyFor } from "./key-parts.js";
import { feedPrefix, loadPage } from "./listing.js";
import { drawFeedNote, followFeed } from "./live.js";
import { may, mayWriteAny, namedBuckets } from "./login.js";
import * as objectView from "./object-view.js";
import * as overview from "./overview.js";
import { enteredRange, isRange, showRangeForm } from "./range.js";
import { dataLink } from "./route.js";
import { openRowsOnClick, rowTable } from "./rows.js";
import { completeness, offerIncomplete, showSloppyChoice } from "./sloppy.js";
import * as statement from "./statement.js";
import * as tableDefinition from "./table-definition.js";
import { keySchemaOf, loadTable } from "./tables.js";
import { empty, notice } from "./widgets.js";

/** A listing asks many nodes, so it is repeated only in one of this many rounds. */
const LISTING_ROUNDS = 3;
/** A page with large values is loaded again less often. */
const LARGE_PAGE_ROUNDS = 30;
const TYPING_PAUSE_MS = 200;

let route = {};
let [buckets, rules, keys] = [{}, {}, {}];
/** The names of the typed buckets, by type. */
const typedBuckets = new Map();
let drawnIds;
let typing;
/** The numbers of the last listing that was requested, and of the one that is shown. */
let [requestedListing, shownListing] = [0, 0];

for (const { name, noun, values, hasRanges } of TYPES) {
  const label = hasRanges ? `ordered ${noun}` : noun;
  if (values !== "lock" && values !== "item") byId("new-key").querySelector("select").add(new Option(label, name));
}
openRowsOnClick(byId("keys"));
byId("bucket").addEventListener("change", ({ target }) => (location.hash = dataLink(bucketOfId(target.value))));
byId("prefix").addEventListener("input", ({ target }) => {
  clearTimeout(typing);
  const search = () => {
    typing = undefined;
    if (!byId("data-view").hidden) location.replace(dataLink({ ...route, prefix: utf8(target.value), after: null }));
  };
  typing = setTimeout(search, TYPING_PAUSE_MS);
});
byId("range").addEventListener("submit", (event) => {
  event.preventDefault();
  const next = { type: route.type, bucket: route.bucket, key: route.key, ...enteredRange(route) };
  // In a range, the prefix applies to the sort key and not to the whole key.
  location.hash = dataLink({ ...next, prefix: isRange(next) === isRange(route) ? route.prefix : null });
});
byId("new-key").addEventListener("submit", (event) => {
  event.preventDefault();
  const { type, bucket, key, parts } = Object.fromEntries(new FormData(event.target));
  byId("new-key").open = false;
  location.hash = dataLink({ type, bucket, key: utf8(parts ? keyFor(key) : key) });
});
byId("new-key-title").addEventListener("click", () => {
  const { type, bucket, key, parts } = byId("new-key").querySelector("form").elements;
  [type.value, bucket.value, key.value] = [route.type ?? "default", route.bucket ?? "", ""];
  parts.checked = Boolean(keys.value?.rows.some((row) => isEncoded(row.key)));
  // The form does not offer locks.
  type.value ||= "default";
});

export function show(next) {
  const previous = route;
  route = next;
  if (listingOf(route) !== listingOf(previous)) keys = {};
  const prefix = route.prefix ? (toText(route.prefix) ?? printable(route.prefix)) : "";
  if (typing === undefined && byId("prefix").value !== prefix) byId("prefix").value = prefix;
  byId("prefix-field").hidden = !route.bucket;
  byId("selection").hidden = !(route.bucket && route.key);
  byId("close").href = listingOf(route);
  showSloppyChoice(route);
  showRangeForm(route);
  indexes.show(route);
  tableDefinition.show(route);
  statement.show(route);
  render(byId("prefix-label"), isRange(route) ? "Sort key prefix" : "Key prefix");
  document.title = `${route.bucket ? bucketLabel(route) : "Data"} · Starling`;
  objectView.show(route.bucket && route.key ? { type: route.type, bucket: route.bucket, key: route.key } : null);
  draw();
}

export async function refresh(round, signal, isPaused) {
  if (route.bucket) await loadTable(route, signal);
  // The user may have typed the values of an item's key into the URL, or opened them as a prefix.
  const schema = route.key && keySchemaOf(route);
  const key = schema ? itemKeyFor(schema, route.key) : route.key;
  if (key !== route.key) return location.replace(dataLink({ ...route, key }));
  await objectView.refresh(signal);
  // Without an object, this request is the one that notices a node that has gone.
  rules = await settingsReport("v1/buckets", signal);
  const reload = () => Promise.all([loadKeys(signal), objectView.refresh(signal)]);
  const followed = { ...route, prefix: feedPrefix(route) };
  if (route.bucket && rules.value && !isPaused) followFeed(followed, rules.value, reload, signal);
  if (round % LISTING_ROUNDS !== 0) return;
  const isDue = !keys.value?.isLarge || round % LARGE_PAGE_ROUNDS === 0;
  if (!route.bucket) await overview.refresh(signal);
  else if (may("list", route.bucket) && isDue) await loadKeys(signal);
  await loadBuckets(signal);
  draw();
  await indexes.refresh(signal);
  await tableDefinition.refresh(signal);
}

async function loadBuckets(signal) {
  const list = (path) => report(url(path, { buckets: true, ...completeness() }), signal);
  const plain = await list("buckets");
  for (const type of plain.error ? [] : BUCKET_TYPES) {
    // During a rolling upgrade, nodes refuse to list the buckets of a new type. No such bucket exists yet.
    const { value } = await list(`types/${type}/buckets`);
    if (value?.buckets) typedBuckets.set(type, value.buckets);
  }
  buckets = plain;
}

function listedBuckets() {
  const lists = [[undefined, buckets.value?.buckets ?? []], ...typedBuckets];
  return lists.flatMap(([type, names]) => names.map((bucket) => ({ type, bucket })));
}

function knownBuckets() {
  const listed = listedBuckets();
  const unlisted = namedBuckets().filter((name) => !listed.some(({ bucket }) => bucket === name));
  return [...listed, ...unlisted.map((bucket) => ({ type: undefined, bucket }))];
}

const listingOf = (shown) => dataLink({ ...shown, key: null });

async function loadKeys(signal) {
  const number = ++requestedListing;
  const answer = await loadPage(route, signal);
  // The feed and the regular refresh both list the keys, and their answers can overtake each other.
  if (number > shownListing) [keys, shownListing] = [answer, number];
  draw();
}

function draw() {
  const selected = route.bucket ? bucketId(route) : "";
  const ids = [...new Set(["", ...knownBuckets().map(bucketId), selected])];
  const option = (id) => html("option", { "data-key": id, value: id }, bucketLabel(bucketOfId(id)) || "All buckets");
  // There can be many thousands of buckets.
  if (ids.join("\n") !== drawnIds) render(byId("bucket"), ids.map(option));
  drawnIds = ids.join("\n");
  if (byId("bucket").value !== selected) byId("bucket").value = selected;
  byId("new-key").hidden = !mayWriteAny() || holdsItems(route);
  statement.offer(listedBuckets().flatMap((listed) => (holdsItems(listed) ? listed.bucket : [])));
  const doubt = rules.mayBeStale ? " (may be out of date: the node reaches no majority)" : "";
  render(byId("bucket-rules"), route.bucket && rules.value && describeRules(rules.value) + doubt);
  render(byId("keys"), route.bucket ? [remarks(), keyList(), pages()] : listingProblem());
  overview.show(route.bucket ? null : listedBuckets());
  drawFeedNote(route, rules.value);
}

function describeRules({ buckets, others }) {
  const ofType = isMergeable(route) ? "merges concurrent updates" : "linearizable";
  if (!propertiesOf(route)?.hasRules) return `${plural(others.replicas, "replica")}, ${ofType}`;
  const { replicas, siblings } = buckets.find((other) => bucketId(bucketOf(other)) === route.bucket) ?? others;
  return `${plural(replicas, "replica")}, ${siblings === "keep" ? "keeps siblings" : "last write wins"}`;
}

function listingProblem() {
  if (buckets.error) return notice("warn", offerIncomplete(buckets.error));
  if (buckets.value?.may_be_incomplete) return notice("warn", "Some nodes are unreachable, so buckets may be missing.");
  if (buckets.value && !may("list") && listedBuckets().length === 0) {
    return empty("You may list no bucket that has keys. To open a key, end the URL with `#/data?bucket=B&key=K`.");
  }
  const isForeign = buckets.value && !buckets.value.buckets;
  return isForeign && notice("warn", "The answer is not a list of buckets: check any proxy.");
}

function remarks() {
  const { notes = [], mayBeIncomplete } = keys.value ?? {};
  return [
    notes.map((note) => html("p.reading.muted", note)),
    mayBeIncomplete && notice("warn", "Some nodes are unreachable, so recent writes may be missing."),
  ];
}

function keyList() {
  const error = may("list", route.bucket) ? keys.error : "You may not list this bucket. Enter a whole key above.";
  if (error) {
    // A read needs fewer nodes than a listing.
    const direct =
      route.prefix && html("a", { href: dataLink({ ...route, key: route.prefix }) }, "Open the prefix as a key");
    return [notice("warn", offerIncomplete(error)), !isRange(route) && direct];
  }
  if (!keys.value) return empty("Loading…");
  if (keys.value.rows.length === 0) {
    if (keys.value.next) return empty("This page has only deleted or expired keys.");
    if (isRange(route) && !route.after) return empty("This range has no keys.");
    return empty(route.after ? "No more keys." : route.prefix ? "No key has this prefix." : "This bucket has no keys.");
  }
  const schema = keySchemaOf(route);
  if (!schema) return rowTable("Keys", keys.value.rows, route);
  const rows = keys.value.rows.map((row) => itemRowOf(row, schema));
  return itemTable("Items", rows, { key: schema.map(({ name }) => name) }, route);
}

function pages() {
  const link = (name, after) => html("a", { "data-key": name, href: dataLink({ ...route, after }) }, name);
  // While a page loads, the link that led to it keeps the focus.
  const next = keys.value ? keys.value.next : route.after;
  return html("div.pages", route.after && link("First page", null), next && link("Next page", next));
}
