// Reloads the data view as soon as the feed of its bucket reports a change.
//
// The feed only says when to reload. The stream is closed at its first change, a new stream begins from `now`, and then
// the view reloads. So no change is missed, and a busy bucket does not send all its values to the browser.
//
// The browser authenticates an `EventSource` like any other request, with its password or its certificate.

import { LoggedOut, Unreachable, url } from "./api.js";
import { BUCKET_TYPES, bucketId, bucketOf } from "./buckets.js";
import { byId, html, render } from "./dom.js";
import { may } from "./login.js";

/** @typedef {import("./buckets.js").Bucket} Bucket */
/** @typedef {Bucket & {prefix?: Uint8Array, key?: Uint8Array}} Route */
/** @typedef {{setting: string, value: string | null}} Setting */
/** @typedef {{buckets: {bucket: string, bucket_type?: string, settings: Setting[]}[]}} Buckets */

/** A reload asks many nodes, so two reloads are at least this far apart. */
const MIN_INTERVAL_MS = 1000;
/** Over HTTP/1.1, a node notices a closed stream only when it sends. A short wait frees the node's slot sooner. */
const WAIT_MS = 2000;

/**
 * The signal of the view whose feed is being followed.
 * @type {AbortSignal | null}
 */
let following = null;

/**
 * Follows the feed until `signal` is aborted, if the feed is on and is not followed yet. After a permanent failure, the
 * next call begins again.
 * @param {Route} route
 * @param {Buckets} buckets The answer of `/v1/buckets`.
 * @param {() => Promise<unknown>} reload
 * @param {AbortSignal} signal
 */
export function followFeed(route, buckets, reload, signal) {
  if (following === signal || !mayFollow(route.bucket) || !hasFeed(route, buckets)) return;
  following = signal;
  const { type, bucket } = route;
  const target = url("v1/feed", { type, bucket, prefix: prefixOf(route), limit: 1, wait: WAIT_MS });
  follow(target, reload, signal).finally(() => {
    if (following === signal) following = null;
  });
}

/**
 * Says whether the view is live, or how to make it live.
 * @param {Partial<Bucket>} route
 * @param {Buckets | undefined} buckets
 */
export function drawFeedNote({ type, bucket }, buckets) {
  render(byId("feed"), bucket && buckets && mayFollow(bucket) ? noteOf({ type, bucket }, buckets) : null);
}

/**
 * @param {string} target
 * @param {() => Promise<unknown>} reload
 * @param {AbortSignal} signal
 */
async function follow(target, reload, signal) {
  /** @param {unknown} error */
  const noteFailure = (error) => {
    // If the node or the login is gone, the next regular refresh says so.
    if (!(signal.aborted || error instanceof Unreachable || error instanceof LoggedOut)) throw error;
  };
  let hasChanged = true;
  while (hasChanged && !signal.aborted) {
    /** @type {Promise<unknown>[]} */
    const pending = [new Promise((resolve) => setTimeout(resolve, MIN_INTERVAL_MS))];
    hasChanged = await awaitChange(target, () => pending.push(reload().catch(noteFailure)), signal);
    await Promise.all(pending);
  }
}

/**
 * Opens a stream, and closes it at its first change. After a temporary failure, the browser resumes the stream.
 * @param {string} target
 * @param {() => unknown} onFirstCursor The stream reports every write that begins after this call.
 * @param {AbortSignal} signal
 * @returns {Promise<boolean>} False if the stream has failed for good, or if `signal` was aborted.
 */
function awaitChange(target, onFirstCursor, signal) {
  return new Promise((resolve) => {
    const source = new EventSource(target);
    /** @param {Event} event */
    const close = (event) => {
      if (event.type === "error" && source.readyState !== EventSource.CLOSED) return;
      source.close();
      signal.removeEventListener("abort", close);
      resolve(event.type === "change" || event.type === "reset");
    };
    source.addEventListener("cursor", onFirstCursor, { once: true });
    for (const type of ["change", "reset", "failure", "error"]) source.addEventListener(type, close);
    signal.addEventListener("abort", close);
  });
}

/**
 * The longest prefix that covers both the listed keys and the shown key.
 * @param {Route} route
 */
function prefixOf({ prefix, key }) {
  if (!prefix || !key) return prefix;
  const end = prefix.findIndex((byte, index) => byte !== key[index]);
  return end === -1 ? prefix : prefix.subarray(0, end);
}

/**
 * @param {Bucket} bucket
 * @param {Buckets} buckets
 */
function noteOf({ type, bucket }, buckets) {
  if (hasFeed({ type, bucket }, buckets)) return "The feed is on, so changes appear at once.";
  // A user may paste the command, so it contains no name that a shell would interpret.
  const name = /^\w[\w.-]*$/.test(bucket) ? bucket : "BUCKET";
  const flag = type && BUCKET_TYPES.includes(type) ? ` --type ${type}` : "";
  return ["To see changes at once, turn the feed on: ", html("code", `starling bucket set ${name}${flag} --feed on`)];
}

/** @param {string} bucket */
function mayFollow(bucket) {
  return may("read", bucket) && may("list", bucket);
}

/**
 * @param {Bucket} bucket
 * @param {Buckets} buckets
 */
function hasFeed(bucket, { buckets }) {
  const settings = buckets.find((other) => bucketId(bucketOf(other)) === bucketId(bucket))?.settings ?? [];
  return settings.some(({ setting, value }) => setting === "feed" && value === "on");
}
