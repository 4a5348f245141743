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
 * The parameters that state the user's choice. A fallback without a copy does not count towards a read, and the
 * dashboard's puts and deletes read first. So they need `r=one` to work with a single primary.
 * @param {Bucket} bucket
 */
export const quorumOf = (bucket) => (checkbox.checked && hasFallbacks(bucket) ? { sloppy: true, r: "one" } : {});

/**
 * Strict keys, locks and items always need a majority of their primaries.
 * @param {Bucket} bucket
 */
const hasFallbacks = (bucket) => propertiesOf(bucket)?.values === "siblings" || isMergeable(bucket);
