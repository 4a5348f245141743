// Sends the operations of strict keys: exact arithmetic, and the single calls of locks.

import { nameBytes, refuse, secondsOf, strictIdentity } from "./arguments.js";
import { Misunderstood } from "./check.js";
import { expectStatus } from "./objects.js";

/**
 * @typedef {import("./index.js").Key} Key
 * @typedef {import("./bulk.js").Options} Options
 * @typedef {Pick<import("./bulk.js").Target, "router" | "name">} Target
 * @typedef {import("./attempt.js").Verified} Verified
 */

/**
 * The sum has the type of `by`. For a number, the default bounds keep the sum exact.
 * @param {Target} target
 * @param {Key} key
 * @param {number | bigint} by
 * @param {Options} options
 */
export async function add(target, key, by, { min, max, ttl, ...options }) {
  const isBig = typeof by === "bigint";
  const bounds = isBig ? { min, max } : { min: min ?? Number.MIN_SAFE_INTEGER, max: max ?? Number.MAX_SAFE_INTEGER };
  const integers = Object.entries({ by, ...bounds }).filter(([, integer]) => integer !== undefined);
  if (!integers.every(([, integer]) => Number.isSafeInteger(integer) || (isBig && typeof integer === "bigint"))) {
    throw new TypeError("an amount and its bounds are safe integers: for more, pass the amount as a bigint");
  }
  const query = { ...Object.fromEntries(integers.map(([name, integer]) => [name, `${integer}`])), ttl: secondsOf(ttl) };
  const sum = await operate(target, "add", key, query, options, "value");
  return isBig ? BigInt(sum) : Number(sum);
}

/**
 * @param {Target} target
 * @param {string} path
 * @param {Key} key
 * @param {Options} parameters
 * @param {Options} options
 * @param {string} [field] The integer in the answer, if the answer has a body.
 * @returns {Promise<string>} The digits of that integer.
 */
export function operate({ router, name }, path, key, parameters, { idempotencyKey, timeout, ...unknown }, field) {
  refuse(unknown);
  const request = {
    method: "POST",
    path: `/v1/${path}`,
    query: { bucket: name, key: nameBytes(key), ...parameters },
    headers: strictIdentity(idempotencyKey),
    body: undefined,
    feature: "strict buckets",
  };
  return router.send(request, router.deadline(timeout), (/** @type {Verified} */ answer) => digitsOf(answer, field));
}

/**
 * `JSON.parse` would round a large integer.
 * @param {Verified} answer
 * @param {string} [field]
 */
function digitsOf(answer, field) {
  expectStatus(answer, [field ? 200 : 204]);
  if (!field) return "";
  const [, digits] = answer.body.toString().match(`"${field}":(-?\\d+)[,}]`) ?? [];
  if (!digits) throw new Misunderstood(`the answer has no ${field}`);
  return digits;
}
