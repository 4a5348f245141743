// Sends the operations of strict keys: exact arithmetic, and the single calls of locks.

import { inspect } from "node:util";

import { identityHeaders, nameBytes, optionsOf, refuse, secondsOf } from "./arguments.js";
import { Misunderstood } from "./check.js";
import { LockHeld, OutOfBounds } from "./errors.js";
import { expectStatus } from "./objects.js";

/**
 * @typedef {import("./index.js").Key} Key
 * @typedef {import("./bulk.js").Options} Options
 * @typedef {Pick<import("./bulk.js").Target, "router" | "type" | "name">} Target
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
  const { digits, headers } = await operate(target, "add", key, query, options, "value");
  return { value: isBig ? BigInt(digits) : Number(digits), ttlIgnored: "x-starling-ttl-ignored" in headers };
}

/**
 * @param {Target} target
 * @param {string} path
 * @param {Key} key
 * @param {Options} parameters
 * @param {Options} options
 * @param {string} [field] The integer in the answer, if the answer has a body.
 * @returns {Promise<{ digits: string, headers: Verified["headers"] }>}
 */
export async function operate({ router, type, name }, path, key, parameters, options, field) {
  const { idempotencyKey, timeout, ...unknown } = optionsOf(options);
  refuse(unknown);
  const request = {
    method: "POST",
    path: `/v1/${path}`,
    // The path implies the other types, and older nodes refuse the parameter.
    query: { type: type === "ordered-strict" ? type : undefined, bucket: name, key: nameBytes(key), ...parameters },
    headers: identityHeaders(idempotencyKey),
    body: undefined,
    feature: "strict buckets",
    isStrict: true,
  };
  const interpret = (/** @type {Verified} */ answer) => ({ digits: digitsOf(answer, field), headers: answer.headers });
  try {
    return await router.send(request, router.deadline(timeout), interpret);
  } catch (error) {
    const subject = `${quote(key)} in the bucket ${quote(name)}`;
    if (error instanceof LockHeld) throw new LockHeld(`the lock is held: ${subject}`);
    if (!(error instanceof OutOfBounds)) throw error;
    const { min = "-2**63", max = "2**63 - 1" } = parameters;
    throw new OutOfBounds(`the sum would be out of bounds (min ${min}, max ${max}): nothing was added to ${subject}`);
  }
}

/**
 * Quotes a name for a message, and escapes its control characters.
 * @param {Key} name
 */
export function quote(name) {
  return inspect(Buffer.from(name).toString(), { breakLength: Infinity, colors: false });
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
