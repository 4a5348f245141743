// Sends a request to a second node while the first attempt keeps running, and probes silent nodes. silence.js decides
// when.

import { isPlainType } from "./bucket-types.js";
import { CONTEXT } from "./objects.js";
import { Attempt, TICK } from "./silence.js";
import { SMALL_BODY_BYTES } from "./transport.js";
import { Watchdog } from "./watchdog.js";

/** The key that a probe reads. It need not exist. */
export const PROBE_KEY = "starling-probe";
/** In milliseconds. */
const PROBE_TIMEOUT = 2000;
/** A range or a query with a higher limit is not hedged, because reading its keys would look like silence. */
const MAX_HEDGED_KEYS = 100;
const CONDITIONS = ["if-match", "if-none-match", "x-riak-if-not-modified"];

/**
 * @typedef {import("./silence.js").SilenceDetector} SilenceDetector
 * @typedef {import("./attempt.js").Failure} Failure
 * @typedef {{ result?: unknown, failure?: Failure }} Outcome
 * @typedef {{ node: string, watchdog: Watchdog, outcome: Promise<Outcome> }} Running
 */

/**
 * Whether two attempts may run at once, and a late answer says something about the node that was asked.
 * @param {{ method: string, path: string, query: Record<string, any>, headers: Record<string, unknown>,
 *   body?: Uint8Array }} request
 */
export function mayHedge({ method, path, query, headers, body }) {
  if ([query.r, query.pr, query.w, query.pw].includes("all") || query.complete) return false;
  if (path === "/v1/range" || path === "/v1/query") return query.limit <= MAX_HEDGED_KEYS;
  if (method === "GET") return path === "/v1/object" || path === "/v1/datatype";
  if (path !== "/v1/object" || !isPlainType(query.type) || query.regions > 1) return false;
  if (CONDITIONS.some((name) => headers[name] !== undefined)) return false;
  return method === "DELETE" ? Boolean(headers[CONTEXT]) : (body?.length ?? 0) <= SMALL_BODY_BYTES;
}

/**
 * Returns the outcome of the hedge if that succeeds first, and otherwise the outcome of the first attempt.
 * @param {SilenceDetector} detector
 * @param {Attempt["kind"]} kind
 * @param {Running} first
 * @param {{ preferred: () => string[], start: (node: string) => Running,
 *   askForReceipt: () => Promise<Outcome>, mayBeApplied: (failure: Failure) => boolean }} hedges
 * @returns {Promise<Outcome & { hedge?: { node: string, hasWon: boolean, failure?: Failure } }>}
 */
export async function race(detector, kind, first, { preferred, start, askForReceipt, mayBeApplied }) {
  /** @type {Running | undefined} */
  const second = await new Promise((resolve, reject) => {
    /** @type {string | undefined} */
    let node;
    /** @param {Attempt} late */
    const onLate = (late) => {
      if (node) return;
      node = detector.hedge(late, preferred());
      if (node) resolve(start(node));
    };
    observe(detector, kind, first, onLate).then(() => resolve(undefined), reject);
  });
  if (!second) return first.outcome;
  try {
    let onLate = () => {};
    const hedged = observe(detector, kind, second, () => onLate());
    const winner = await Promise.race([
      first.outcome.then(async ({ failure }) => (failure && !(await hedged).failure ? second : first)),
      hedged.then(({ failure }) => (failure ? first : second)),
    ]);
    const outcome = await winner.outcome;
    if (winner === first && !outcome.failure) detector.clear(first.node);
    let ended = outcome.failure ? await hedged : undefined;
    if (kind === "writes" && !outcome.failure) {
      ended = await Promise.race([hedged, new Promise((resolve) => (onLate = () => resolve(undefined)))]);
      if (!ended || (ended.failure && mayBeApplied(ended.failure))) {
        // The hedge may wake in a paused node. Unless a receipt makes the hedge harmless, wait for the hedge.
        if ((await askForReceipt()).failure) ended = await hedged;
      }
    }
    return { ...outcome, hedge: { node: second.node, hasWon: winner === second, failure: ended?.failure } };
  } finally {
    for (const { watchdog } of [first, second]) if (watchdog.isWaiting) watchdog.cancel();
  }
}

/**
 * Tells the detector whether a node serves. The read fails if the node is cut off, and the ping if its disk hangs.
 * @param {SilenceDetector} detector
 * @param {import("./transport.js").Transport} transport
 * @param {{ node: string, bucketQuery: string, headers: [string, string][] }} target
 */
export async function probe(detector, transport, { node, bucketQuery, headers }) {
  const urls = [`${node}/v1/object?${bucketQuery}&key=${PROBE_KEY}&r=quorum`, `${node}/ping?writes`];
  const [began, watchdog] = [performance.now(), new Watchdog(PROBE_TIMEOUT, PROBE_TIMEOUT)];
  const request = { method: "GET", headers, noteConnected() {} };
  let isBack = true;
  for (const url of urls) {
    if (isBack) isBack = await transport(url, request, watchdog).then(passesProbe, () => false);
  }
  watchdog.stop();
  detector.noteProbe(node, urls.length, isBack ? performance.now() - began : undefined);
}

/**
 * Overload is not silence. Nor is a denial, which a user who may only write gets.
 * @param {import("./transport.js").Answer} answer
 */
function passesProbe({ status, headers }) {
  return status < 500 || headers.get("x-starling-error") === "overloaded";
}

/**
 * Reports the progress of an attempt to the detector, and returns the attempt's outcome.
 * @param {SilenceDetector} detector
 * @param {Attempt["kind"]} kind
 * @param {Running} running
 * @param {(late: Attempt) => void} [onLate] Called at each tick while the attempt is late.
 */
async function observe(detector, kind, { node, watchdog, outcome }, onLate) {
  const [attempt, began] = [new Attempt(node, kind), performance.now()];
  watchdog.onProgress = () => (attempt.ticks = 0);
  const tick = () => watchdog.isWaiting && detector.tick(attempt) && onLate?.(attempt);
  // Count the tick only after pending I/O, because the answer may have arrived while this process was busy.
  const timer = setInterval(() => setImmediate(tick), TICK);
  let servedIn;
  try {
    if (!(await outcome).failure) servedIn = performance.now() - began;
    return outcome;
  } finally {
    clearInterval(timer);
    detector.end(attempt, servedIn);
  }
}
