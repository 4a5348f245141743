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
  return withCompleteness(withoutLength(items()), seen);
}

/**
 * Makes `length` throw. Otherwise `Array.from` would take an async iterable for an empty list.
 * @template {object} T
 * @param {T} iterable
 */
export function withoutLength(iterable) {
  const get = () => {
    throw new TypeError("a listing, a range or a query is not an array: read it with `for await`");
  };
  return Object.defineProperty(iterable, "length", { get });
}
