// The overview of all buckets and tables, largest first. `starling bucket list` shows the same report.

import { settingsReport } from "./api.js";
import { bucketId, bucketOf } from "./buckets.js";
import { printable, utf8 } from "./bytes.js";
import { byId, html, render } from "./dom.js";
import { duration, moment, number, plural, size } from "./format.js";
import { dataLink } from "./route.js";
import { openRowsOnClick, records } from "./rows.js";
import { bar, empty, heading, notice } from "./widgets.js";

/** @typedef {import("./buckets.js").Bucket} Bucket */
/** @typedef {{keys: number, bytes: number, accuracy: "exact" | "estimated" | "at_least"}} Size */
/**
 * A bucket that is newer than the sample has only its name and its type.
 * @typedef {object} Row
 * @property {string} bucket
 * @property {string} [bucket_type]
 * @property {Size | null} [size] Null if the user may not list the bucket.
 * @property {number} [replicas]
 * @property {string} [siblings]
 * @property {string[]} [settings]
 * @property {string[]} [indexes]
 * @property {string[]} [linked_to]
 * @property {string | null} [backed_up_at]
 */
/** @typedef {{age_ms: number, missing_partitions: number, buckets: Row[]}} Overview */

/** The nodes sample at most once a minute, but rules and indexes can change at any time. */
const INTERVAL_MS = 15_000;
/** The report has up to 10,000 rows. A button adds this many to the table. */
const PAGE_SIZE = 100;
const TITLES = ["Bucket", "Type", "Size", "Keys", "Rules", "Indexes", "Linked to", "Backed up"];
const ACCURACY = { exact: "", estimated: "about ", at_least: "at least " };
/** @type {Record<string, string>} */
const SIBLINGS = {
  keep: "keeps siblings",
  "last-write-wins": "last write wins",
  merge: "merges",
  none: "linearizable",
};

const card = /** @type {HTMLElement} */ (byId("overview"));
const filter = /** @type {HTMLInputElement} */ (byId("overview-filter"));

/** @type {{value?: {overview?: Overview}, error?: string, mayBeStale?: boolean, at: number}} */
let latest = { at: -Infinity };
/** @type {Bucket[]} */
let listed = [];
let limit = PAGE_SIZE;

filter.addEventListener("input", () => {
  limit = PAGE_SIZE;
  draw();
});
openRowsOnClick(card);
card.addEventListener("click", ({ target }) => {
  if (!(target instanceof HTMLButtonElement)) return;
  limit += PAGE_SIZE;
  draw();
});

/** @param {Bucket[] | null} buckets The buckets that have keys now. Null hides the overview. */
export function show(buckets) {
  card.hidden = !buckets;
  listed = buckets ?? [];
  if (buckets) draw();
}

/** @param {AbortSignal} signal */
export async function refresh(signal) {
  if (isFresh()) return;
  const answer = await settingsReport("v1/buckets?overview=true", signal);
  latest = { ...answer, at: performance.now() };
  draw();
}

const isFresh = () => latest.value && performance.now() - latest.at < INTERVAL_MS;

function draw() {
  const overview = latest.value?.overview;
  const sampled = overview?.buckets ?? [];
  const ids = new Set(sampled.map((row) => bucketId(bucketOf(row))));
  const newer = listed.filter((bucket) => !ids.has(bucketId(bucket)));
  const rows = [...sampled, ...newer.map(({ bucket, type }) => ({ bucket, bucket_type: type ?? undefined }))];
  const age = overview && duration(overview.age_ms + performance.now() - latest.at);
  const missing = overview?.missing_partitions;
  render(
    byId("overview-title"),
    heading(overview ? plural(rows.length, "bucket") : "Buckets", age && `largest first, sampled ${age} ago`),
    latest.error && notice("warn", latest.error),
    latest.mayBeStale && notice("warn", "The node reaches no majority, so rules and settings may be out of date."),
    missing ? notice("warn", `The sample lacks ${plural(missing, "partition")}, so the sizes may be too low.`) : null,
  );
  render(byId("overview-rows"), latest.value || latest.error ? matching(rows) : empty("Loading…"));
}

/** @param {Row[]} rows */
function matching(rows) {
  if (rows.length === 0) {
    return latest.value && empty("There is no data yet. `starling put carts alice apples` writes a key.");
  }
  const words = filter.value.toLowerCase().split(/\s+/);
  const found = rows.filter((row) => {
    const text = `${row.bucket} ${typeName(row)}`.toLowerCase();
    return words.every((word) => text.includes(word));
  });
  if (found.length === 0) return empty("No bucket has such a name or type.");
  const largest = Math.max(...rows.map((row) => row.size?.bytes ?? 0));
  const lines = found.slice(0, limit).map((row) => lineOf(row, largest));
  return [
    records("Buckets", TITLES, lines),
    found.length > limit && html("button", { type: "button" }, `Show more (${number(found.length - limit)} left)`),
  ];
}

/**
 * @param {Row} row
 * @param {number} largest The bytes of the largest bucket.
 */
function lineOf(row, largest) {
  const { replicas, siblings = "", settings = [], indexes = [], linked_to: links = [], backed_up_at: backup } = row;
  const href = dataLink(/** @type {any} */ (bucketOf(row)));
  const rules = replicas ? [plural(replicas, "replica"), SIBLINGS[siblings] ?? siblings, ...settings] : [];
  const age = backup && duration(Math.max(Date.now() - Date.parse(backup), 0));
  const backedUp = backup ? html("span", { title: moment(new Date(backup)) }, `${age} ago`) : backup === null && "no";
  return html(
    "tr",
    { "data-key": href, "data-link": href },
    html("th", { scope: "row" }, html("a.key", { href }, printable(utf8(row.bucket)))),
    html("td", typeName(row)),
    sizeCells(row.size, largest),
    [rules, indexes, links].map((names) => html("td", html("bdi.names", printable(utf8(names.join(", ")))))),
    html("td", backedUp),
  );
}

/**
 * @param {Size | null | undefined} sample
 * @param {number} largest
 */
function sizeCells(sample, largest) {
  if (!sample) return html("td.amount.muted", { colspan: 2 }, sample === null ? "no permission" : "not sampled yet");
  const accuracy = () => html("span.muted", ACCURACY[sample.accuracy]);
  return [
    html("td.amount", accuracy(), size(sample.bytes), bar(sample.bytes / largest)),
    html("td.amount", accuracy(), number(sample.keys)),
  ];
}

/** @param {Row} row */
const typeName = (row) => row.bucket_type ?? "plain";
