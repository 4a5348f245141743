// The data browser: a bucket, its keys with a prefix or in a range, its indexes, and the selected object.

import { report, url } from "./api.js";
import { TYPES } from "./bucket-types.js";
import { BUCKET_TYPES, bucketId, bucketLabel, bucketOf, bucketOfId, isMergeable, propertiesOf } from "./buckets.js";
import { fromJson, printable, toQuery, toText, utf8 } from "./bytes.js";
import { byId, html, render } from "./dom.js";
import { plural } from "./format.js";
import * as indexes from "./indexes.js";
import { drawFeedNote, followFeed } from "./live.js";
import { may, mayWriteAny, namedBuckets } from "./login.js";
import * as objectView from "./object-view.js";
import { asKeyPage, enteredRange, isRange, rangeUrl, showRangeForm } from "./range.js";
import { dataLink } from "./route.js";
import * as tableDefinition from "./table-definition.js";
import { empty, notice } from "./widgets.js";

const PAGE_SIZE = 50;
/** A listing asks many nodes, so it is repeated only in one of this many rounds. */
const LISTING_ROUNDS = 3;
const TYPING_PAUSE_MS = 200;

let route = {};
let [buckets, rules, keys] = [{}, {}, {}];
/** The names of the typed buckets, by type. */
const typedBuckets = new Map();
let typing;
/** The numbers of the last listing that was requested, and of the one that is shown. */
let [requestedListing, shownListing] = [0, 0];

for (const { name, noun, values, hasRanges } of TYPES) {
  const label = hasRanges ? `ordered ${noun}` : noun;
  if (values !== "lock" && values !== "item") byId("new-key").querySelector("select").add(new Option(label, name));
}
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
  const { type, bucket, key } = Object.fromEntries(new FormData(event.target));
  byId("new-key").open = false;
  location.hash = dataLink({ type, bucket, key: utf8(key) });
});
byId("new-key-title").addEventListener("click", () => {
  const { type, bucket, key } = byId("new-key").querySelector("form").elements;
  [type.value, bucket.value, key.value] = [route.type ?? "default", route.bucket ?? "", ""];
  // The form does not offer locks and items.
  type.value ||= "default";
});

export function show(next) {
  const previous = route;
  route = next.bucket ? next : { ...next, ...knownBuckets()[0] };
  if (listingOf(route) !== listingOf(previous)) keys = {};
  const prefix = route.prefix ? (toText(route.prefix) ?? printable(route.prefix)) : "";
  if (typing === undefined && byId("prefix").value !== prefix) byId("prefix").value = prefix;
  showRangeForm(route);
  indexes.show(route);
  tableDefinition.show(route);
  render(byId("prefix-label"), isRange(route) ? "Sort key prefix" : "Key prefix");
  document.title = `${route.bucket ? bucketLabel(route) : "Data"} · Starling`;
  objectView.show(route.bucket && route.key ? { type: route.type, bucket: route.bucket, key: route.key } : null);
  draw();
}

export async function refresh(round, signal, isPaused) {
  await objectView.refresh(signal);
  // Without an object, this request is the one that notices a node that has gone.
  rules = await report("v1/buckets", signal);
  const reload = () => Promise.all([loadKeys(signal), objectView.refresh(signal)]);
  if (route.bucket && rules.value && !isPaused) followFeed(route, rules.value, reload, signal);
  if (round % LISTING_ROUNDS !== 0) return;
  if (route.bucket && may("list", route.bucket)) await loadKeys(signal);
  await loadBuckets(signal);
  if (!route.bucket && knownBuckets().length > 0) location.replace(dataLink({ ...route, ...knownBuckets()[0] }));
  draw();
  await indexes.refresh(signal);
  await tableDefinition.refresh(signal);
}

async function loadBuckets(signal) {
  const list = (path) => report(url(path, { buckets: "true" }), signal);
  const plain = await list("buckets");
  for (const type of plain.error ? [] : BUCKET_TYPES) {
    // During a rolling upgrade, nodes refuse to list the buckets of a new type. No such bucket exists yet.
    const { value } = await list(`types/${type}/buckets`);
    if (value?.buckets) typedBuckets.set(type, value.buckets);
  }
  buckets = plain;
}

function knownBuckets() {
  const lists = [[undefined, buckets.value?.buckets ?? []], ...typedBuckets];
  const listed = lists.flatMap(([type, names]) => names.map((bucket) => ({ type, bucket })));
  const unlisted = namedBuckets().filter((name) => !listed.some(({ bucket }) => bucket === name));
  return [...listed, ...unlisted.map((bucket) => ({ type: undefined, bucket }))];
}

function listingOf(shown) {
  if (isRange(shown)) return rangeUrl(shown, PAGE_SIZE);
  const { type, bucket, prefix, after } = shown;
  return url("v1/keys", { type, bucket, prefix, after, limit: PAGE_SIZE });
}

async function loadKeys(signal) {
  const number = ++requestedListing;
  const answer = await report(listingOf(route), signal);
  if (answer.value?.entries) answer.value = asKeyPage(answer.value);
  // The feed and the regular refresh both list the keys, and their answers can overtake each other.
  if (number > shownListing) [keys, shownListing] = [answer, number];
  draw();
}

function draw() {
  const selected = route.bucket ? bucketId(route) : "";
  const ids = [...new Set([...knownBuckets().map(bucketId), selected].filter(Boolean))];
  render(
    byId("bucket"),
    ids.map((id) => html("option", { "data-key": id, value: id }, bucketLabel(bucketOfId(id)))),
  );
  if (byId("bucket").value !== selected) byId("bucket").value = selected;
  byId("new-key").hidden = !mayWriteAny();
  render(byId("bucket-rules"), route.bucket && rules.value && describeRules(rules.value));
  render(byId("keys"), route.bucket ? [keyList(), pages()] : withoutBucket());
  drawFeedNote(route, rules.value);
}

function describeRules({ buckets, others }) {
  const ofType = isMergeable(route) ? "merges concurrent updates" : "linearizable";
  if (!propertiesOf(route)?.hasRules) return `${plural(others.replicas, "replica")}, ${ofType}`;
  const { replicas, siblings } = buckets.find((other) => bucketId(bucketOf(other)) === route.bucket) ?? others;
  return `${plural(replicas, "replica")}, ${siblings === "keep" ? "keeps siblings" : "last write wins"}`;
}

function withoutBucket() {
  if (buckets.error) return notice("warn", buckets.error);
  if (buckets.value && !may("list")) {
    return empty("You may list no bucket that has keys. To open a key, end the URL with `#/data?bucket=B&key=K`.");
  }
  if (!buckets.value) return empty("Loading…");
  if (!buckets.value.buckets) return notice("warn", "The answer is not a list of buckets: check any proxy.");
  return empty("There is no data yet. `starling put carts alice apples` writes a key.");
}

function keyList() {
  const error = may("list", route.bucket) ? keys.error : "You may not list this bucket. Enter a whole key above.";
  if (error) {
    // A read needs fewer nodes than a listing.
    const direct =
      route.prefix && html("a", { href: dataLink({ ...route, key: route.prefix }) }, "Open the prefix as a key");
    return [notice("warn", error), !isRange(route) && direct];
  }
  if (!keys.value) return empty("Loading…");
  if (keys.value.keys.length === 0) {
    if (keys.value.next) return empty("This page has only deleted or expired keys.");
    if (isRange(route) && !route.after) return empty("This range has no keys.");
    return empty(route.after ? "No more keys." : route.prefix ? "No key has this prefix." : "This bucket has no keys.");
  }
  const item = (key) => {
    const href = dataLink({ ...route, key });
    const link = html("a.key", { href, "aria-current": href === dataLink(route) && "true" }, printable(key));
    return html("li", { "data-key": toQuery({ key }) }, link);
  };
  return html("ul", { "aria-label": "Keys" }, keys.value.keys.map(fromJson).map(item));
}

function pages() {
  const link = (name, after) => html("a", { "data-key": name, href: dataLink({ ...route, after }) }, name);
  // While a page loads, the link that led to it keeps the focus.
  const next = keys.value ? keys.value.next && fromJson(keys.value.next) : route.after;
  return html("div.pages", route.after && link("First page", null), next && link("Next page", next));
}
