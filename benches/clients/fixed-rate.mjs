// Sends gets and puts at a fixed rate, for the scenario `clients` of starling-baseline, which reads the output.
//
// Usage: fixed-rate.mjs RATE SECONDS VALUE_BYTES ADDRESS...

import { randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";

import { Client, StarlingError } from "../../clients/javascript/src/index.js";

/** Each key has one worker, with one request in flight. */
const KEYS = Array.from({ length: 64 }, (_, number) => `user${number}`);
/** A request fails if it has not started this long after the end of the run. */
const DRAIN_SECONDS = 10;

const [rate, seconds, valueBytes] = process.argv.slice(2, 5).map(Number);
const bucket = new Client(process.argv.slice(5)).bucket("compare");
const value = randomBytes(valueBytes);
/** @type {Map<string, string | undefined>} */
const contexts = new Map();
/** @type {string[]} */
const lines = [];
/** The number of requests that workers have taken from the schedule. */
let taken = 0;

/** @returns {Promise<void>} */
async function main() {
  for (const key of KEYS) await put(key);
  console.log("started");
  const start = performance.now();
  await Promise.all(KEYS.map((key) => work(key, start)));
  console.log(lines.join("\n"));
}

/**
 * @param {string} key
 * @param {number} start The beginning of the schedule, in the milliseconds of `performance.now()`.
 * @returns {Promise<void>}
 */
async function work(key, start) {
  const millisSince = (/** @type {number} */ second) => performance.now() - start - second * 1000;
  for (let number = taken++; number < rate * seconds; number = taken++) {
    const operation = number % 2 ? "put" : "get";
    const due = number / rate;
    // A timer can fire a little early.
    while (millisSince(due) < 0) await sleep(Math.max(1, -millisSince(due)));
    const isTooLate = millisSince(seconds + DRAIN_SECONDS) > 0;
    const outcome = isTooLate ? "failed" : await outcomeOf(operation === "get" ? bucket.get(key) : put(key));
    lines.push(`${operation} ${due} ${millisSince(due)} ${outcome}`);
  }
}

/**
 * @param {string} key
 * @returns {Promise<void>}
 */
async function put(key) {
  const context = contexts.get(key) ?? (await bucket.get(key)).context;
  // If the put fails, the next put has to read the key.
  contexts.delete(key);
  contexts.set(key, (await bucket.put(key, value, { context })).context);
}

/**
 * @param {Promise<unknown>} request
 * @returns {Promise<"ok" | "failed">}
 */
async function outcomeOf(request) {
  try {
    await request;
    return "ok";
  } catch (error) {
    if (error instanceof StarlingError) return "failed";
    throw error;
  }
}

main();
