// Creates, lists and drops secondary indexes.

import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";

import { optionsOf, refuse } from "./arguments.js";
import { Misunderstood } from "./check.js";
import { IndexBuilding, NoSuchIndex, Unavailable, UnexpectedAnswer } from "./errors.js";
import { bytesOf, jsonOf } from "./objects.js";
import { backOff, repeatableChange } from "./retry.js";

export const FEATURE = "secondary indexes";
/** The wait for a build fails after this many milliseconds without progress. */
const STALL_TIMEOUT = 60_000;

/**
 * @typedef {import("./attempt.js").Verified} Verified
 * @typedef {import("./bulk.js").Options} Options
 * @typedef {import("./bulk.js").Target} Target
 * @typedef {import("./index.js").Index} Index
 */

/**
 * @param {Target} target
 * @param {string} name
 * @param {unknown} fields
 * @param {Options} options
 */
export async function createIndex(target, name, fields, options) {
  const { wait = true, timeout, ...unknown } = optionsOf(options);
  refuse(unknown);
  checkIndexName(name);
  if (!Array.isArray(fields) || !fields.every((field) => typeof field === "string")) {
    throw new TypeError('`fields` is an array of strings, such as ["address.city"]');
  }
  const { indexes } = await repeatableChange(send(target, "PUT", timeout, name, bytesOf(JSON.stringify({ fields }))));
  const index = named(name, indexes);
  return wait ? repeatableChange(waitUntilBuilt(target, index, timeout)) : index;
}

/**
 * @param {Target} target
 * @param {string} name
 * @param {Options} options
 */
export async function dropIndex(target, name, options) {
  const { timeout, ...unknown } = optionsOf(options);
  refuse(unknown);
  checkIndexName(name);
  return (await repeatableChange(send(target, "DELETE", timeout, name))).changed;
}

/**
 * @param {Target} target
 * @param {Options} options
 */
export async function listIndexes(target, options) {
  const { timeout, ...unknown } = optionsOf(options);
  refuse(unknown);
  return (await send(target, "GET", timeout)).indexes;
}

/** @param {unknown} name */
export function checkIndexName(name) {
  if (typeof name !== "string") throw new TypeError(`the name of an index is a string, not ${typeof name}`);
}

/**
 * @param {Target} target
 * @param {Index} index
 * @param {number | undefined} timeout
 */
async function waitUntilBuilt(target, index, timeout) {
  let giveUpAt = performance.now() + STALL_TIMEOUT;
  for (const pause of backOff()) {
    if (index.built) break;
    await sleep(pause);
    let latest;
    try {
      latest = named(index.name, await listIndexes(target, { timeout }));
    } catch (error) {
      const isTemporary = error instanceof Unavailable && !(error instanceof UnexpectedAnswer);
      if (isTemporary && performance.now() < giveUpAt) continue;
      throw error;
    }
    if (!isDeepStrictEqual(latest, index)) {
      [index, giveUpAt] = [latest, performance.now() + STALL_TIMEOUT];
    } else if (performance.now() >= giveUpAt) {
      const advice = "`starling index list` shows why";
      throw new IndexBuilding(`the index \`${index.name}\` makes no progress at ${index.percent} %: ${advice}`);
    }
  }
  return index;
}

/**
 * @param {string} name
 * @param {Index[]} indexes
 */
function named(name, indexes) {
  const found = indexes.find((index) => index.name === name);
  if (!found) throw new NoSuchIndex(`the index \`${name}\` was dropped during its build`);
  return found;
}

/**
 * @param {Target} target
 * @param {string} method
 * @param {number | undefined} timeout
 * @param {string} [name]
 * @param {Uint8Array} [body]
 * @returns {Promise<{ changed: boolean, indexes: Index[] }>}
 */
function send({ router, type, name: bucket }, method, timeout, name, body) {
  const headers = body ? { "content-type": "application/json" } : {};
  const request = { method, path: "/v1/indexes", query: { type, bucket, name }, headers, body, feature: FEATURE };
  const deadline = router.deadline(timeout);
  // The node waits for slow members.
  deadline.patience = Math.max(deadline.patience, deadline.left() / 2);
  return router.send(request, deadline, (/** @type {Verified} */ response) => {
    const reply = jsonOf(response);
    if (!Array.isArray(reply?.indexes) || (method !== "GET" && typeof reply.changed !== "boolean")) {
      throw new Misunderstood("the answer is not a list of indexes");
    }
    return { changed: reply.changed, indexes: reply.indexes.map(indexOf) };
  });
}

/**
 * @param {any} index
 * @returns {Index}
 */
function indexOf(index) {
  const { name, fields, ready, built, percent, nodes } = index ?? {};
  if (typeof built !== "boolean" || !Array.isArray(nodes) || !nodes.every(Boolean)) {
    throw new Misunderstood("an index in the answer is malformed");
  }
  return { name, fields, ready, built, percent, nodes: nodes.map(buildOf) };
}

/** @param {any} build */
function buildOf({ node, percent, records, problem }) {
  return { node, percent: percent ?? undefined, records: records ?? undefined, problem: problem ?? undefined };
}
