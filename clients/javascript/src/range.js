// Reads, counts and deletes neighbouring keys of one group.

import { optionsOf, primariesOf, refuse } from "./arguments.js";
import { isStrictType } from "./bucket-types.js";
import { deleteMany, entriesOf } from "./bulk.js";
import { ConditionNotMet, InvalidRequest, OutcomeUnknown, QuorumNotMet, StarlingError } from "./errors.js";
import { listingOf, withCompleteness, withoutLength } from "./listing.js";
import { jsonOf } from "./objects.js";
import { checkLimit, checkPage, flagOf, readPages, sendPage } from "./paging.js";
import { boundsOf, checkIntegerBound, groupBytes, isWholeKey } from "./parts.js";

/**
 * @typedef {import("./attempt.js").Verified} Verified
 * @typedef {import("./bulk.js").Options} Options
 * @typedef {Awaited<ReturnType<typeof pageOf>>} Page
 */

export class Range {
  #target;
  #query;
  #timeout;
  #isComplete;
  #allowIncomplete;
  #latestUse = { mayBeIncomplete: false };
  /** A whole key often lies beyond all sort keys, so a delete would take the whole group. */
  #hasWholeKeyAsBound;
  #firstPartOfFrom;

  /**
   * @param {import("./bulk.js").Target} target
   * @param {import("./index.js").Parts} group
   * @param {Options} options
   */
  constructor(target, group, options) {
    const { from, to, prefix, reverse, limit, cursor, ...rest } = optionsOf(options);
    const { r, pr: given, sloppy, timeout, complete, allowIncomplete, ...unknown } = rest;
    refuse(unknown);
    const pr = primariesOf(target.type, given, sloppy);
    checkLimit(limit, "range");
    const selection = { group: groupBytes(group), ...boundsOf({ from, to, prefix }), reverse: flagOf(reverse) };
    this.#hasWholeKeyAsBound = [from, to].some((bound) => isWholeKey(bound, selection.group));
    this.#firstPartOfFrom = Array.isArray(from) ? from[0] : from;
    this.#target = target;
    this.#query = { type: target.type, bucket: target.name, ...selection, limit, cursor, r, pr };
    this.#timeout = timeout;
    this.#isComplete = Boolean(complete);
    this.#allowIncomplete = Boolean(allowIncomplete);
    withoutLength(this);
  }

  get mayBeIncomplete() {
    return this.#latestUse.mayBeIncomplete;
  }

  [Symbol.asyncIterator]() {
    return this.entries();
  }

  /** @param {Options} options */
  entries(options = {}) {
    const { values = true, contexts, ...unknown } = optionsOf(options);
    refuse(unknown);
    return this.#list({ values, contexts }, (page) => page.entries);
  }

  keys() {
    return this.#list({ contexts: false }, (page) => page.entries.map(({ key }) => key));
  }

  async count() {
    let total = 0;
    for await (const count of this.#list({ count: true, contexts: false }, (page) => [page.count])) total += count;
    return total;
  }

  /**
   * Deletes with contexts, because a delayed attempt of `DELETE /v1/range` could delete later writes.
   * @param {Options} options
   */
  async delete(options = {}) {
    const { w, pw: given, sloppy, allowIncomplete, ...unknown } = optionsOf(options);
    refuse(unknown);
    const { type } = this.#target;
    const isSloppyRange = this.#query.pr === 0 && given === undefined && !isStrictType(type);
    const pw = primariesOf(type, given, sloppy || isSloppyRange);
    const pr = this.#query.pr ?? (pw === 0 ? 0 : undefined);
    if (this.#query.limit !== undefined) {
      const message = "a range with a limit cannot be deleted, because a retry would delete further keys: use bounds";
      throw new InvalidRequest(message);
    }
    if (this.#hasWholeKeyAsBound) {
      const advice = "give only the sort key, such as entry.sortKey or sortKey(...laterParts)";
      throw new InvalidRequest(`the bounds of a delete must not begin with the group: ${advice}`);
    }
    const counts = { deleted: 0, changed: 0 };
    const isAllowed = Boolean(allowIncomplete) || this.#allowIncomplete;
    /** @type {QuorumNotMet | undefined} */
    let refusal;
    const readPage = async (/** @type {Options} */ query) => {
      try {
        if (!isAllowed && !refusal) return await this.#completePage({ ...query, pr }, false);
      } catch (error) {
        if (!(error instanceof QuorumNotMet)) throw error;
        // Delete the keys that can be reached before reporting that others may be left.
        refusal = error;
      }
      return this.#completePage({ ...query, pr }, true);
    };
    const pages = this.#list({ contexts: true }, (page) => [page], readPage);
    let mayHaveDeleted = false;
    try {
      for await (const { entries } of pages) {
        const results = await deleteMany(this.#target, entries, { w, pw, timeout: this.#timeout });
        mayHaveDeleted ||= !results.every(isRefusal);
        for (const result of results) {
          if (result instanceof Error && !(result instanceof ConditionNotMet)) throw result;
          if (result instanceof Error || result.siblingCount > 0) counts.changed++;
          else counts.deleted++;
        }
      }
      if (refusal && pages.mayBeIncomplete) throw refusal;
    } catch (error) {
      throw mayHaveDeleted && error instanceof StarlingError ? partlyDeleted(error) : error;
    }
    // A result that is printed or copied must not look complete.
    return pages.mayBeIncomplete ? { ...counts, mayBeIncomplete: true } : withCompleteness(counts, pages);
  }

  /**
   * @template T
   * @param {import("./paging.js").Contents} contents
   * @param {(page: Page) => T[]} itemsOf
   * @param {(query: Options) => Promise<Page>} readPage
   */
  #list(contents, itemsOf, readPage = (query) => this.#readPage(query)) {
    const pages = readPages(this.#query, contents, async (query) => {
      const page = await readPage(query);
      checkIntegerBound(this.#firstPartOfFrom, page.entries);
      return { ...page, items: itemsOf(page) };
    });
    const listing = listingOf(pages);
    this.#latestUse = listing;
    return listing;
  }

  /** @param {Options} query */
  #readPage(query) {
    if (this.#isComplete) return this.#completePage(query, this.#allowIncomplete);
    return this.#page(query, this.#target.router.deadline(this.#timeout), this.#allowIncomplete);
  }

  /**
   * @param {Options} query
   * @param {boolean} allowIncomplete
   */
  async #completePage(query, allowIncomplete) {
    const deadline = this.#target.router.deadline(this.#timeout);
    try {
      return await this.#page({ ...query, complete: "true" }, deadline, allowIncomplete);
    } catch (error) {
      // A node of 0.1.4 refuses the parameter. Any other invalid request is refused again below.
      if (!(error instanceof InvalidRequest)) throw error;
    }
    // A linearizable read of strict keys is complete without the parameter.
    const isLinearizable = isStrictType(query.type) && !["1", "one"].includes(String(query.r));
    return { ...(await this.#page(query, deadline, allowIncomplete)), mayBeIncomplete: !isLinearizable };
  }

  /**
   * @param {Options} query
   * @param {import("./failover.js").Deadline} deadline
   * @param {boolean} allowIncomplete
   * @returns {Promise<Page>}
   */
  #page(query, deadline, allowIncomplete) {
    const { router } = this.#target;
    const request = { method: "GET", path: "/v1/range", headers: {}, body: undefined, feature: "ranges" };
    const interpret = (/** @type {Verified} */ response) => pageOf(response, query.cursor, this.#target);
    return sendPage(allowIncomplete, (parameters) =>
      router.send({ ...request, query: { ...query, ...parameters } }, deadline, interpret),
    );
  }
}

/** @param {unknown} result */
function isRefusal(result) {
  return result instanceof Error && !(result instanceof OutcomeUnknown);
}

/**
 * Removes "Nothing was done" from the cause's message, because earlier requests may have deleted keys.
 * @param {Error} cause
 */
function partlyDeleted(cause) {
  const reason = cause.message.replace(/;? ?Nothing was (done|written).*/g, "");
  return new OutcomeUnknown(`the range may be partly deleted, and repeating the call continues: ${reason}`, "");
}

/**
 * @param {Verified} response
 * @param {string | undefined} cursor
 * @param {import("./bulk.js").Target} target
 */
async function pageOf(response, cursor, target) {
  const page = jsonOf(response);
  checkPage(page, cursor, "range");
  const entries = await entriesOf(page, target);
  return { entries, count: page.count, next: page.next, mayBeIncomplete: page.may_be_incomplete === true };
}
