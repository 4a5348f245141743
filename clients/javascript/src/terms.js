// Converts the values of indexed fields to and from JSON, without rounding integers.

import { Misunderstood } from "./check.js";
import { InvalidRequest } from "./errors.js";

/** This never matches inside a stored value, because the quotes of a value are escaped. */
const TERM = /"term":\s*\[(?:"(?:[^"\\]|\\.)*"|[^"\]])*\]/gs;
const STRING_OR_NUMBER = /"(?:[^"\\]|\\.)*"|-?\d[\d.eE+-]*/gs;
const NUMBER = /^(-?\d+)(?:\.(\d+))?(?:e([+-]?\d{1,5}))?$/i;

/** @param {unknown} value */
export function scalarJson(value) {
  if (typeof value === "string") return JSON.stringify(checkedText(value));
  if (value === null || typeof value === "boolean" || typeof value === "bigint") return String(value);
  if (typeof value !== "number") {
    const given = value instanceof Date ? "a Date: pass toISOString(), which is how a put stores it" : typeof value;
    throw new TypeError(`a value in a query is a string, a number, a bigint, a boolean or null, not ${given}`);
  }
  if (!Number.isFinite(value)) {
    throw new InvalidRequest("a number in a query must be finite, because JSON has no NaN and no infinity");
  }
  if (Math.abs(value) > Number.MAX_SAFE_INTEGER) {
    throw new InvalidRequest("a number beyond Number.MAX_SAFE_INTEGER may have been rounded: pass a bigint");
  }
  return String(value);
}

/** @param {string} text */
export function checkedText(text) {
  if (/\p{Surrogate}/u.test(text)) {
    throw new InvalidRequest("a text in a query has a lone surrogate, but an index holds only valid Unicode");
  }
  return text;
}

/**
 * Rewrites each number in the terms of a page as `{ "digits": "…" }`, which `JSON.parse` cannot round.
 * @param {string} json
 */
export function quoteTermNumbers(json) {
  const quote = (/** @type {string} */ token) => (token.startsWith('"') ? token : `{"digits":"${token}"}`);
  return json.replace(TERM, (term) => term.replace(STRING_OR_NUMBER, quote));
}

/** @param {unknown} term Parsed after {@link quoteTermNumbers}. */
export function termOf(term) {
  if (!Array.isArray(term)) throw new Misunderstood("a match in the answer has no term");
  return term.map((value) => (value?.digits ? numberOf(value.digits) : value));
}

/** @param {string} json */
export function numberOf(json) {
  const [, whole, fraction = "", exponent = "0"] = json.match(NUMBER) ?? [];
  if (!whole) throw new Misunderstood("a term in the answer has a malformed number");
  const [number, zeros] = [Number(json), Number(exponent) - fraction.length];
  return zeros < 0 || Number.isSafeInteger(number) ? number : BigInt(whole + fraction + "0".repeat(zeros));
}
