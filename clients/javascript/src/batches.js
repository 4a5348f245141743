// Sends the requests of many keys in batches, one batch after another.
//
// The router repeats a batch as it repeats any request, but each repetition contains only the keys that may be retried.
// Each key keeps its own list of failures, so it gets the error that a single request would get.

import { identityHeaders } from "./arguments.js";
import { FailedAttempt } from "./attempt.js";
import { Misunderstood } from "./check.js";
import { OutcomeUnknown, StarlingError, Unavailable } from "./errors.js";
import { jsonOf } from "./objects.js";
import { FINAL_ERRORS, IDEMPOTENCY_KEY, errorOf, mayBeApplied } from "./retry.js";

const MAX_KEYS = 1000;
/** The most bytes of JSON in a batch, unless it has only one key. By default, nginx refuses a body above 1 MiB. */
const MAX_BYTES = 1_000_000;

/**
 * @typedef {import("./attempt.js").Failure} Failure
 * @typedef {object} Item The request of one key.
 * @property {string} json
 * @property {(result: any) => object | Promise<object>} interpret
 * @property {(idempotencyKey?: string) => Promise<object>} sendAlone
 * @property {(Failure & { node: string })[]} failures
 * @property {string} [writtenKey] Only for a write.
 * @property {string} [idempotencyKey] Only for a write. A write without one gets the id of its batch.
 * @property {boolean} [isStrict] Only for a write.
 * @property {object} [result] The result or the error, once the key is settled.
 * @typedef {{ path: string, listName: string, query: object, timeout: number | undefined }} Route
 */

/** The node is of a release without bulk requests. */
class NoSuchResource extends Error {}

/**
 * Returns the result or the error of each item.
 * @param {import("./retry.js").Router} router
 * @param {Route} route
 * @param {Item[]} items
 */
export async function sendInBatches(router, route, items) {
  for (let first = 0, isDown = false; first < items.length && !isDown; ) {
    if (items[first].result) first++;
    else isDown = await new Batch(batchFrom(items, first)).send(router, route);
  }
  const unsent = new Unavailable("not sent, because no node served an earlier key of this call. Nothing was done.");
  return items.map(({ result }) => result ?? unsent);
}

/**
 * A batch ends at its limits, and before the second write of a key.
 * @param {Item[]} items
 * @param {number} first
 */
function batchFrom(items, first) {
  const [batch, written] = [/** @type {Item[]} */ ([]), new Set()];
  let bytes = 0;
  for (const item of items.slice(first, first + MAX_KEYS).filter(({ result }) => !result)) {
    bytes += Buffer.byteLength(item.json) + 1;
    if (written.has(item.writtenKey) || (batch.length > 0 && bytes > MAX_BYTES)) break;
    batch.push(item);
    if (item.writtenKey !== undefined) written.add(item.writtenKey);
  }
  return batch;
}

/** One bulk request with all its attempts. */
class Batch {
  #pending;
  #isAnswered = false;
  /** @type {Failure[]} The failure of each pending key, if the latest answer has results. */
  #failures = [];

  /** @param {Item[]} items */
  constructor(items) {
    this.#pending = items;
  }

  /**
   * Returns true if no node serves the batch. Each further batch would then wait for its own deadline.
   * @param {import("./retry.js").Router} router
   * @param {Route} route
   */
  async send(router, { path, listName, query, timeout }) {
    const body = () => Buffer.from(`{"${listName}":[${this.#pending.map(({ json }) => json).join()}]}`);
    // The id is dated only now, because the earlier batches may have taken long. Each key remembers its ids
    // separately, so the writes can share one id.
    const { writtenKey, isStrict } = this.#pending[0];
    const identity = writtenKey === undefined ? undefined : identityHeaders();
    for (const item of this.#pending) item.idempotencyKey ??= identity?.[IDEMPOTENCY_KEY];
    const headers = { "content-type": "application/json", ...identity };
    const request = { method: "POST", path, query, headers, body, isStrict };
    const deadline = router.deadline(timeout);
    try {
      await router.send(request, deadline, this.#interpret.bind(this), this.#note.bind(this));
      return false;
    } catch (error) {
      if (error instanceof NoSuchResource) return sendEachAlone(this.#pending);
      if (!(error instanceof StarlingError)) throw error;
      for (const item of this.#pending) {
        item.result = item.failures.length > 0 ? errorOf(item.failures, item) : error;
      }
      return (error instanceof Unavailable || error instanceof OutcomeUnknown) && !this.#isAnswered;
    }
  }

  /**
   * Settles the keys that have succeeded. If others have failed, the attempt counts as a failure.
   * @param {import("./attempt.js").Verified} response
   */
  async #interpret(response) {
    const [results, asked] = [jsonOf(response)?.results, this.#pending];
    // A node may answer only the first gets. The others go into the next batch.
    const least = asked[0].writtenKey === undefined ? 1 : asked.length;
    if (!Array.isArray(results) || results.length < least || results.length > asked.length) {
      throw new Misunderstood("the answer does not have the results of the requested keys");
    }
    const values = [];
    for (const [index, result] of results.entries()) {
      values.push(result?.error ? undefined : await asked[index].interpret(result));
    }
    values.forEach((value, index) => (asked[index].result = value));
    this.#pending = asked.slice(0, results.length).filter(({ result }) => !result);
    this.#failures = results.filter(({ error }) => error).map(({ error }) => failureOf(error));
    this.#isAnswered = true;
    const retried = this.#failures.filter(({ kind }) => !FINAL_ERRORS.has(kind));
    // This failure decides the retry. That retry must be marked if any of its writes may have been applied.
    const failure = retried.find(mayBeApplied) ?? retried[0] ?? this.#failures[0];
    if (failure) throw new FailedAttempt(failure);
  }

  /**
   * Records a failed attempt for each key, and keeps only the keys that may be retried.
   * @param {string} node
   * @param {Failure} failure
   */
  #note(node, failure) {
    if (failure.status === 404 && !this.#pending[0].isStrict) throw new NoSuchResource();
    for (const [index, item] of this.#pending.entries()) {
      const own = this.#failures[index] ?? failure;
      item.failures.push({ node, ...own });
      if (FINAL_ERRORS.has(own.kind)) item.result = errorOf(item.failures, item);
    }
    [this.#pending, this.#failures] = [this.#pending.filter(({ result }) => !result), []];
  }
}

/**
 * Sends single requests. Returns true if no node serves them.
 * @param {Item[]} items
 */
async function sendEachAlone(items) {
  let isDown = false;
  for (const item of items) {
    try {
      if (!isDown) item.result = await item.sendAlone(item.idempotencyKey);
    } catch (error) {
      if (!(error instanceof StarlingError)) throw error;
      [item.result, isDown] = [error, error.constructor === Unavailable];
    }
    // An earlier attempt of the batch, at another node, may have applied the write.
    const hasFailed = !item.result || item.result instanceof StarlingError;
    if (hasFailed && item.writtenKey !== undefined && item.failures.some(mayBeApplied)) {
      item.result = errorOf(item.failures, item);
    }
  }
  return isDown;
}

/**
 * @param {{ kind: string, message: string, retry_after?: number }} error
 * @returns {Failure}
 */
function failureOf({ kind, message, retry_after: seconds = 0 }) {
  return { kind, reason: String(message).replaceAll("\n", "; "), retryAfter: seconds * 1000 };
}
