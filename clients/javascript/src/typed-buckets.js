// Buckets of counters, sets and maps. Scans and the feed show each of their keys as one JSON value. retry.js has
// the rule for retrying an increment.

import { nameBytes, optionsOf, primariesOf, refuse, secondsOf, writeHeaders, writeQuorums } from "./arguments.js";
import { InvalidRequest } from "./errors.js";
import { withCompleteness, withoutLength } from "./listing.js";
import { bytesOf, wasDeleted } from "./objects.js";
import { counterUpdate, mapUpdate, setUpdate, stringifyExactly } from "./typed-updates.js";
import { readOf, typedOf, updatedOf } from "./typed-values.js";

/** The name of a method that only this module can call. */
const SEND = Symbol("send");
/** A delete sends a longer context in its body. Proxies limit headers, but X-Starling-Check protects only headers. */
const MAX_CONTEXT_HEADER = 4096;

/**
 * @typedef {import("./index.js").Key} Key
 * @typedef {import("./bulk.js").Options} Options
 * @typedef {import("./attempt.js").Verified} Verified
 */

class TypedBucket {
  #target;
  #format;

  /**
   * @param {import("./bulk.js").Target & { type: string }} target
   * @param {Options} options
   */
  constructor(target, options) {
    const { bigint = false, ...unknown } = optionsOf(options);
    refuse(unknown);
    this.#target = target;
    this.#format = { type: target.type, bigint };
  }

  /**
   * @param {Key} key
   * @param {Options} options
   */
  async get(key, options = {}) {
    const { r, pr, sloppy, timeout, ...unknown } = optionsOf(options);
    refuse(unknown);
    const { router, type } = this.#target;
    const request = this.#request("GET", key, { r, pr: primariesOf(type, pr, sloppy) });
    const interpret = (/** @type {Verified} */ response) => readOf(this.#format, response);
    return router.send(request, router.deadline(timeout), interpret);
  }

  /**
   * @param {Key} key
   * @param {Options} options
   */
  async delete(key, options = {}) {
    const { context, idempotencyKey, w, pw, sloppy, regions, timeout, ...unknown } = optionsOf(options);
    refuse(unknown);
    const quorums = writeQuorums(this.#target.type, { w, pw, sloppy });
    const deadline = this.#target.router.deadline(timeout);
    // Without a context, an attempt that waits in a paused node would delete later updates.
    const seen = context || (await this.get(key, { pr: quorums.pr, timeout })).context;
    if (!seen) return false;
    const fits = seen.length <= MAX_CONTEXT_HEADER;
    const request = {
      ...this.#request("DELETE", key, { ...quorums, regions }),
      headers: writeHeaders({ context: fits ? seen : undefined, idempotencyKey }),
      body: fits ? undefined : bytesOf(JSON.stringify({ context: seen })),
    };
    return this.#target.router.send(request, deadline, wasDeleted);
  }

  keys(options = {}) {
    return this.#target.bucket.keys(options);
  }

  scan(options = {}) {
    const entries = this.#target.bucket.scan(options);
    return withCompleteness(withoutLength(this.#typedEntries(entries, options)), entries);
  }

  /**
   * @param {AsyncIterable<any>} entries
   * @param {object} options
   */
  async *#typedEntries(entries, options) {
    // Without values, each key would read as empty.
    if ("values" in optionsOf(options)) refuse({ values: true });
    for await (const entry of entries) yield typedOf(this.#format, entry);
  }

  async *watch(options = {}) {
    const typed = (/** @type {any} */ event) => (event.type === "change" ? typedOf(this.#format, event) : event);
    for await (const page of this.#target.bucket.watch(options)) yield { ...page, events: page.events.map(typed) };
  }

  /**
   * @param {Key} key
   * @param {import("./typed-updates.js").Update} update
   * @param {Options} options
   */
  [SEND](key, { body, hasIncrement }, options) {
    if (typeof options !== "object") throw new TypeError("the options are an object: pass several elements as a list");
    const { context, ttl, extendTtl = false, idempotencyKey, ...rest } = options;
    const { r, w, pw, sloppy, regions, timeout, ...unknown } = rest;
    refuse(unknown);
    if (typeof extendTtl !== "boolean") throw new TypeError("extendTtl is true or false: pass the duration as ttl");
    if (hasIncrement && idempotencyKey !== undefined) {
      throw new InvalidRequest("an idempotencyKey does not make it safe to repeat an increment: leave it out");
    }
    const { router, type } = this.#target;
    const expiry = { ttl: secondsOf(ttl), extend_ttl: extendTtl ? "true" : undefined };
    const quorums = writeQuorums(type, { w, pw, sloppy });
    const request = {
      ...this.#request("POST", key, { returnbody: "true", ...expiry, r, ...quorums, regions }),
      headers: { ...writeHeaders({ idempotencyKey }), "content-type": "application/json" },
      body: bytesOf(stringifyExactly(context ? { ...body, context } : body)),
      isUpdate: true,
      hasIncrement,
    };
    const interpret = (/** @type {Verified} */ response) => updatedOf(this.#format, response);
    return router.send(request, router.deadline(timeout), interpret);
  }

  /**
   * @param {string} method
   * @param {Key} key
   * @param {Options} parameters
   */
  #request(method, key, parameters) {
    const { type, name } = this.#target;
    const query = { type, bucket: name, key: nameBytes(key), ...parameters };
    return { method, path: "/v1/datatype", query, headers: {}, body: undefined, feature: type };
  }
}

export class Counters extends TypedBucket {
  /**
   * @param {Key} key
   * @param {number | bigint} by
   */
  async add(key, by = 1, options = {}) {
    return this[SEND](key, counterUpdate(by), options);
  }
}

export class Sets extends TypedBucket {
  /**
   * @param {Key} key
   * @param {import("./index.js").Strings} elements
   */
  async add(key, elements, options = {}) {
    return this[SEND](key, setUpdate("add_all", elements), options);
  }

  /**
   * @param {Key} key
   * @param {import("./index.js").Strings} elements
   */
  async remove(key, elements, options = {}) {
    return this[SEND](key, setUpdate("remove_all", elements), options);
  }
}

export class Maps extends TypedBucket {
  /**
   * @param {Key} key
   * @param {import("./index.js").MapChanges} changes
   */
  async update(key, changes, options = {}) {
    return this[SEND](key, mapUpdate(changes), options);
  }
}
