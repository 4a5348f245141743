// Reads and counts the keys that a secondary index finds.

import { optionsOf, refuse } from "./arguments.js";
import { entriesOf } from "./bulk.js";
import { InvalidRequest } from "./errors.js";
import { FEATURE, checkIndexName } from "./indexes.js";
import { listingOf, withoutLength } from "./listing.js";
import { jsonOf } from "./objects.js";
import { checkLimit, checkPage, flagOf, readPages, sendPage } from "./paging.js";
import { checkedText, quoteTermNumbers, scalarJson, termOf } from "./terms.js";

/**
 * @typedef {import("./attempt.js").Verified} Verified
 * @typedef {import("./bulk.js").Options} Options
 * @typedef {Awaited<ReturnType<typeof pageOf>>} Page
 */

export class Query {
  #target;
  #query;
  #timeout;
  #allowIncomplete;
  #latestUse = { mayBeIncomplete: false };

  /**
   * @param {import("./bulk.js").Target} target
   * @param {string} index
   * @param {Options} options
   */
  constructor(target, index, options) {
    // `optionsOf` accepts falsy values, so `query("by-paid", false)` would match every key.
    if (Object.prototype.toString.call(options) !== "[object Object]") {
      throw new TypeError("the values of a query are an option: call query(index, { equal: [value] })");
    }
    const { reverse, limit, cursor, timeout, allowIncomplete, ...conditions } = options;
    checkIndexName(index);
    checkLimit(limit, "query");
    const selection = { index, ...conditionsOf(conditions), reverse: flagOf(reverse) };
    this.#target = target;
    this.#query = { type: target.type, bucket: target.name, ...selection, limit, cursor };
    this.#timeout = timeout;
    this.#allowIncomplete = allowIncomplete;
    withoutLength(this);
  }

  get mayBeIncomplete() {
    return this.#latestUse.mayBeIncomplete;
  }

  [Symbol.asyncIterator]() {
    return this.entries();
  }

  entries(options = {}) {
    return this.#list(contentsOf(options), (page) => page.entries);
  }

  keys() {
    return this.#list({ contexts: false }, (page) => page.entries.map(({ key }) => key));
  }

  pages(options = {}) {
    return this.#list(contentsOf(options), (page) => [page]);
  }

  async count() {
    let total = 0;
    for await (const count of this.#list({ count: true, contexts: false }, (page) => [page.count])) total += count;
    return total;
  }

  /**
   * @template T
   * @param {import("./paging.js").Contents} contents
   * @param {(page: Page) => T[]} itemsOf
   */
  #list(contents, itemsOf) {
    const pages = readPages(this.#query, contents, async (query) => {
      const page = await this.#page(query);
      return { ...page, items: itemsOf(page) };
    });
    const listing = listingOf(pages);
    this.#latestUse = listing;
    return listing;
  }

  /**
   * @param {Options} query
   * @returns {Promise<Page>}
   */
  #page(query) {
    const { router } = this.#target;
    const request = { method: "GET", path: "/v1/query", headers: {}, body: undefined, feature: FEATURE };
    const interpret = (/** @type {Verified} */ response) => pageOf(response, query.cursor, this.#target);
    const deadline = router.deadline(this.#timeout);
    return sendPage(this.#allowIncomplete, (parameters) =>
      router.send({ ...request, query: { ...query, ...parameters } }, deadline, interpret),
    );
  }
}

/** @param {Options} conditions */
function conditionsOf(conditions) {
  const { equal, from, to, through, prefix, leftOut, ...unknown } = conditions;
  refuse(unknown);
  // Refuse `equal: undefined` too. Otherwise an unset variable would make the query match every key.
  if ("equal" in conditions && !Array.isArray(equal)) {
    throw new TypeError('`equal` is an array with the values of the leading fields, such as ["ann"]');
  }
  if (to !== undefined && through !== undefined) throw new InvalidRequest("a query takes `to` or `through`, not both");
  if (prefix !== undefined && typeof prefix !== "string") throw new TypeError("the prefix of a query is a string");
  const bounds = Object.entries({ from, to, through }).filter(([, bound]) => bound !== undefined);
  // A bound matches only values of its own type, so an unset variable would hide every other value.
  if (bounds.some(([, bound]) => bound === null)) {
    throw new TypeError("null is not a bound: leave it out, or pass undefined. To find null, pass it in `equal`");
  }
  return {
    equal: equal?.length ? `[${Array.from(equal, scalarJson).join()}]` : undefined,
    ...Object.fromEntries(bounds.map(([name, bound]) => [name, scalarJson(bound)])),
    prefix: prefix && checkedText(prefix),
    left_out: leftOut ? "true" : undefined,
  };
}

/** @param {Options} options */
function contentsOf(options) {
  const { values = true, contexts = true, ...unknown } = optionsOf(options);
  refuse(unknown);
  return { values, contexts };
}

/**
 * @param {Verified} response
 * @param {string | undefined} cursor
 * @param {import("./bulk.js").Target} target
 */
async function pageOf(response, cursor, target) {
  const page = jsonOf(response, quoteTermNumbers);
  checkPage(page, cursor, "query");
  const found = await entriesOf(page, target);
  const entries = found.map((entry, at) => Object.assign(entry, { term: termOf(page.entries[at].term) }));
  return { entries, count: page.count, next: page.next ?? undefined, mayBeIncomplete: page.may_be_incomplete === true };
}
