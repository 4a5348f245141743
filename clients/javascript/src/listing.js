// The results of listings and scans, which say whether they may be incomplete.

/** @typedef {{ mayBeIncomplete: boolean }} Completeness */

/**
 * Adds `mayBeIncomplete`, which follows `source`. The property is not enumerable, so a list still equals a plain array.
 * @template {object} T
 * @param {T} result
 * @param {Completeness} source
 */
export function withCompleteness(result, source) {
  Object.defineProperty(result, "mayBeIncomplete", { get: () => source.mayBeIncomplete });
  return /** @type {T & Completeness} */ (result);
}

/**
 * The items of all pages. They may be incomplete if any page so far may be.
 * @template T
 * @param {AsyncIterable<{ items: T[] } & Completeness>} pages
 */
export function listingOf(pages) {
  const seen = { mayBeIncomplete: false };
  async function* items() {
    for await (const page of pages) {
      seen.mayBeIncomplete ||= page.mayBeIncomplete;
      yield* page.items;
    }
  }
  return withCompleteness(items(), seen);
}
