// Checks the updates of counters, sets and maps, and writes their JSON.

import { refuse } from "./arguments.js";
import { InvalidRequest } from "./errors.js";

const FIELD_TYPES = ["counter", "flag", "register", "set"];

/** @typedef {{ body: object, hasIncrement: boolean }} Update */

/**
 * @param {unknown} by
 * @returns {Update}
 */
export function counterUpdate(by) {
  return { body: { increment: amountOf(by) }, hasIncrement: true };
}

/**
 * @param {"add_all" | "remove_all"} action
 * @param {unknown} elements
 * @returns {Update}
 */
export function setUpdate(action, elements) {
  return { body: { [action]: stringsOf(elements) }, hasIncrement: false };
}

/**
 * @param {import("./index.js").MapChanges} changes
 * @returns {Update}
 */
export function mapUpdate({ add, set, enable = [], disable = [], addTo, removeFrom, remove = [], ...unknown }) {
  refuse(unknown);
  const increments = entriesOf(add).map(([name, by]) => [`${name}_counter`, amountOf(by)]);
  const update = Object.fromEntries([
    ...increments,
    ...entriesOf(set).map(([name, text]) => [`${name}_register`, { assign: stringOf(text) }]),
    ...stringsOf(enable).map((name) => [`${name}_flag`, "enable"]),
    ...entriesOf(addTo).map(([name, elements]) => [`${name}_set`, { add_all: stringsOf(elements) }]),
  ]);
  for (const [name, elements] of entriesOf(removeFrom)) {
    update[`${name}_set`] = { ...update[`${name}_set`], remove_all: stringsOf(elements) };
  }
  const removed = [
    ...stringsOf(remove).flatMap((name) => FIELD_TYPES.map((type) => `${name}_${type}`)),
    ...stringsOf(disable).map((name) => `${name}_flag`),
  ];
  return { body: { update, remove: removed }, hasIncrement: increments.length > 0 };
}

/**
 * Like JSON.stringify, which refuses a bigint.
 * @param {any} part
 * @returns {string}
 */
export function stringifyExactly(part) {
  if (typeof part === "bigint") return String(part);
  if (typeof part !== "object" || Array.isArray(part)) return JSON.stringify(part);
  return `{${Object.entries(part).map(([name, value]) => `${JSON.stringify(name)}:${stringifyExactly(value)}`)}}`;
}

/** @param {any} by */
function amountOf(by) {
  if (typeof by !== "bigint" && !Number.isSafeInteger(by)) {
    throw new TypeError("an increment is a safe integer or a bigint");
  }
  const amount = BigInt(by);
  if (BigInt.asIntN(64, amount) !== amount) throw new InvalidRequest("an increment is an integer of 64 bits");
  return amount;
}

/** @param {object} fields */
function entriesOf(fields = {}) {
  // A Map has no properties, so its changes would be dropped silently.
  if (typeof fields !== "object" || Symbol.iterator in fields) {
    throw new TypeError("add, set, addTo and removeFrom are plain objects, with a property for each field");
  }
  return Object.entries(fields).map(([name, change]) => [stringOf(name), change]);
}

/** @param {any} strings */
function stringsOf(strings) {
  const isList = typeof strings !== "string" && strings?.[Symbol.iterator];
  return Array.from(isList ? strings : [strings], stringOf);
}

/** @param {unknown} text */
function stringOf(text) {
  if (typeof text !== "string") {
    throw new TypeError(`an element, a register or the name of a field is a string, not ${typeof text}`);
  }
  if (/\p{Surrogate}/u.test(text)) {
    throw new InvalidRequest("a string has a lone surrogate: sets and maps hold only UTF-8 text");
  }
  return text;
}
