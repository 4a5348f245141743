// Follows the change feed of a bucket. retry.js chooses the node, and this file outlasts longer outages.

import { setTimeout as sleep } from "node:timers/promises";

import { optionsOf, partitionParameters, refuse } from "./arguments.js";
import { Misunderstood } from "./check.js";
import { InvalidRequest, Unavailable, UnexpectedAnswer } from "./errors.js";
import { fetchedOfJson, jsonOf, keyOf } from "./objects.js";
import { prefixOf, withParts } from "./parts.js";
import { backOff } from "./retry.js";

/** The longest wait that a node accepts, in milliseconds. */
const MAX_WAIT = 60_000;

/**
 * @typedef {import("./attempt.js").Verified} Verified
 * @typedef {import("./attempt.js").Failure} Failure
 * @typedef {import("./bulk.js").Target} Target
 * @typedef {{ events: { type: string, key?: import("./index.js").Key }[], cursor: string, caughtUp: boolean }} Page
 */

/**
 * Has no read-ahead, so a caller that leaves its loop leaves no request behind.
 * @param {Target} target
 * @param {import("./bulk.js").Options} options
 */
export async function* watch(target, options) {
  const { prefix = "", start, partitions, limit, wait = 10_000, retryFor = 300_000, signal, ...unknown } =
    optionsOf(options);
  refuse(unknown);
  if (!(Number.isFinite(wait) && wait >= 0 && wait <= MAX_WAIT && typeof retryFor === "number" && retryFor >= 0)) {
    throw new InvalidRequest(`wait is 0 to ${MAX_WAIT} milliseconds, and retryFor is 0 or more milliseconds`);
  }
  const range = partitionParameters(partitions);
  const { type, name } = target;
  const { sent, matches } = prefixOf(prefix);
  const query = { type, bucket: name, prefix: sent, ...range, from: start ?? "now", limit };
  const request = { method: "GET", path: "/v1/feed", query, headers: {}, body: undefined, poll: { wait, signal } };
  for (;;) {
    // An abort ends a pause with an error of its own, so throw the signal's reason instead.
    const page = await nextPage(target, request, retryFor).finally(() => signal?.throwIfAborted());
    query.from = page.cursor;
    yield { ...page, events: page.events.filter(({ key }) => key === undefined || matches(key)) };
  }
}

/**
 * Repeats the request until it has failed for `retryFor`.
 * @param {Target} target
 * @param {any} request
 * @param {number} retryFor
 * @returns {Promise<Page>}
 */
async function nextPage({ router, resolve }, request, retryFor) {
  const interpret = (/** @type {Verified} */ response) => pageOf(response, resolve);
  const pauses = backOff();
  for (let giveUpAt = Infinity; ; ) {
    const isLongPoll = request.poll.node !== undefined;
    let asked = 0;
    let hasLoginEnded = false;
    /** @type {(node: string, failure: Failure) => void} */
    const noteFailure = (node, { status, kind, retryAfter }) => {
      if (status === 404 && kind !== "no_such_table") {
        throw new InvalidRequest(`${node} does not offer change feeds: check the URL, or upgrade it`);
      }
      asked = retryAfter || 0;
      hasLoginEnded = status === 401;
    };
    try {
      return await router.send(request, router.deadline(), interpret, noteFailure);
    } catch (error) {
      // A certificate may have expired during the wait. The next request has the current certificate.
      if (isLongPoll && hasLoginEnded) continue;
      giveUpAt = Math.min(giveUpAt, performance.now() + retryFor);
      const left = giveUpAt - performance.now();
      if (left <= 0 || !(error instanceof Unavailable) || error instanceof UnexpectedAnswer) throw error;
      await sleep(Math.min(asked + Number(pauses.next().value), left), undefined, { signal: request.poll.signal });
    }
  }
}

/**
 * @param {Verified} response
 * @param {unknown} resolve
 * @returns {Promise<Page>}
 */
async function pageOf(response, resolve) {
  const { events: entries, cursor, caught_up: caughtUp } = jsonOf(response) ?? {};
  if (!Array.isArray(entries) || !cursor || typeof cursor !== "string" || typeof caughtUp !== "boolean") {
    throw new Misunderstood("the answer is not a page of the feed");
  }
  const events = [];
  for (const entry of entries) events.push(await eventOf(entry, resolve));
  return { events, cursor, caughtUp };
}

/**
 * @param {any} entry
 * @param {unknown} resolve
 * @returns {Promise<Page["events"][number]>}
 */
async function eventOf(entry, resolve) {
  const type = entry?.type;
  if (type === "reset" || type === "scanned") return { type };
  if (type !== "change") throw new Misunderstood("the feed has an event of an unknown type");
  const fields = { type, key: keyOf(entry.key), deleted: entry.deleted, clock: entry.clock };
  return withParts(Object.assign(await fetchedOfJson(entry.siblings, entry.context, resolve), fields));
}
