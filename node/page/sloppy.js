// The checkbox with which the user lets fallbacks count for the reads and writes of keys.

import { isMergeable, propertiesOf } from "./buckets.js";
import { byId } from "./dom.js";

/** @typedef {{type?: string | null}} Bucket */

const field = /** @type {HTMLElement} */ (byId("sloppy-field"));
const checkbox = /** @type {HTMLInputElement} */ (byId("sloppy"));

/** @param {Bucket & {bucket?: string | null}} route */
export function showSloppyChoice(route) {
  field.hidden = !route.bucket || !hasFallbacks(route);
}

/**
 * The parameters that state the user's choice.
 * @param {Bucket} bucket
 */
export const quorumOf = (bucket) => (checkbox.checked && hasFallbacks(bucket) ? { sloppy: true } : {});

/**
 * Strict keys, locks and items always need a majority of their primaries.
 * @param {Bucket} bucket
 */
const hasFallbacks = (bucket) => propertiesOf(bucket)?.values === "siblings" || isMergeable(bucket);
