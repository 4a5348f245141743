// The checkboxes with which the user accepts weaker results: a sloppy quorum, and incomplete lists.

import { isMergeable, propertiesOf } from "./buckets.js";
import { byId } from "./dom.js";

/** @typedef {{type?: string | null}} Bucket */

const field = /** @type {HTMLElement} */ (byId("sloppy-field"));
const checkbox = /** @type {HTMLInputElement} */ (byId("sloppy"));
const incompleteField = /** @type {HTMLElement} */ (byId("incomplete-field"));
const incomplete = /** @type {HTMLInputElement} */ (byId("incomplete"));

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

/** The parameter of a listing or a query that states the user's choice. */
export const completeness = () => (incomplete.checked ? { allow_incomplete: true } : {});

/**
 * Shows the checkbox once a node has refused an incomplete list, and names it in the node's message.
 * @param {string} message
 */
export function offerIncomplete(message) {
  const parameter = "allow_incomplete=true";
  if (message.includes(parameter)) incompleteField.hidden = false;
  return message.replace(parameter, "“Incomplete lists”");
}

/**
 * Strict keys, locks and items always need a majority of their primaries.
 * @param {Bucket} bucket
 */
const hasFallbacks = (bucket) => propertiesOf(bucket)?.values === "siblings" || isMergeable(bucket);
