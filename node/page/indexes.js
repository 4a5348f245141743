// The secondary indexes of a bucket, with the state of their builds.

import { report, url } from "./api.js";
import { bucketId, propertiesOf } from "./buckets.js";
import { byId, html, render } from "./dom.js";
import { drawQuery, resetQuery } from "./query.js";
import { badge, notice, table } from "./widgets.js";

/** @typedef {{node: string, percent: number | null, problem: string | null}} Build */
/** @typedef {{name: string, fields: string[], ready: boolean, built: boolean, percent: number, nodes: Build[]}} Index */

const card = /** @type {HTMLElement} */ (byId("indexes"));

/** @type {import("./buckets.js").Bucket} */
let shown = { bucket: "" };
/** @type {{value?: {indexes?: Index[]}, error?: string}} */
let listing = {};

/** @param {{type?: string, bucket?: string}} route */
export function show({ type, bucket = "" }) {
  if (bucketId({ type, bucket }) !== bucketId(shown)) {
    shown = { type, bucket };
    listing = {};
    resetQuery(shown);
  }
  draw();
}

/** @param {AbortSignal} signal */
export async function refresh(signal) {
  if (!shown.bucket || !propertiesOf(shown)?.hasIndexes) return;
  listing = await report(url("v1/indexes", shown), signal, undefined);
  draw();
}

function draw() {
  const indexes = listing.value?.indexes ?? [];
  card.hidden = indexes.length === 0 && !listing.error;
  const list = indexes.length > 0 && table("Indexes", ["Name", "Fields", "State"], indexes.map(indexRow));
  render(byId("index-list"), listing.error ? notice("warn", listing.error) : list);
  if (!listing.error) drawQuery(indexes);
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
