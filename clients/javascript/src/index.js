// A client for Starling's HTTP interface. index.d.ts documents it.
//
// This file says which requests an operation sends, and retry.js to which nodes. The client does not know the ring,
// because any node serves any key.

import { setTimeout as sleep } from "node:timers/promises";

import { nameBytes, optionsOf, primariesOf, refuse, secondsOf } from "./arguments.js";
import { valueHeaders, writeHeaders, writeQuorums } from "./arguments.js";
import { BUCKET_TYPES, isOrderedType, isStrictType } from "./bucket-types.js";
import { getMany, putMany, scanPages } from "./bulk.js";
import { ConditionNotMet, InvalidRequest } from "./errors.js";
import { Failover } from "./failover.js";
import { createIndex, dropIndex, listIndexes } from "./indexes.js";
import { decodeJson, describe, isJson } from "./json.js";
import { listingOf } from "./listing.js";
import { Locks } from "./locks.js";
import { bytesOf, valueBytes } from "./objects.js";
import { bucketsOf, contextOf, expectStatus, fetchedOf, pageOf, wasDeleted, writtenOf } from "./objects.js";
import { sendPage } from "./paging.js";
import { prefixOf } from "./parts.js";
import { Query } from "./query.js";
import { Range } from "./range.js";
import { Router, conflictPause, repeatableChange } from "./retry.js";
import { Security } from "./security.js";
import { add } from "./strict.js";
import { Transaction, snapshot, strictTargets, transactWith } from "./transactions.js";
import { Counters, Maps, Sets } from "./typed-buckets.js";
import { updated } from "./updates.js";
import { watch } from "./watch.js";

export { newIdempotencyKey } from "./arguments.js";
export * from "./errors.js";
export { keyPrefix, makeKey, sortKey, sortKeyPrefix, splitKey } from "./tuple-keys.js";

export class Client {
  /** The router of this client's own region. */
  #region;
  #router;

  constructor(nodes, options = {}) {
    const { timeout, patience, traceparent, fetch, authorityFile, certificateFile, keyFile, ...rest } =
      optionsOf(options);
    const { user, password, passwordFile, token, tokenFile, failover = [], failoverBuckets = [], ...unknown } = rest;
    refuse(unknown);
    const login = { user, password, passwordFile, token, tokenFile };
    const security = new Security({ authorityFile, certificateFile, keyFile, fetch }, login);
    if (!Array.isArray(failover) || !failover.every((other) => other instanceof Client)) {
      throw new TypeError("`failover` is an array with one Client for each other region");
    }
    this.#region = new Router(nodes, security, { timeout, patience, traceparent });
    const routers = [this, ...failover].map((client) => client.#region);
    this.#router = failover.length > 0 ? new Failover(routers, failoverBuckets) : this.#region;
  }

  bucket(name, options = {}) {
    const { resolve, ...unknown } = optionsOf(options);
    refuse(unknown);
    return new Bucket(this.#router, name, { resolve });
  }

  counters(name, options = {}) {
    return new Counters(this.#target("counters", name), options);
  }

  sets(name) {
    return new Sets(this.#target("sets", name), {});
  }

  maps(name, options = {}) {
    return new Maps(this.#target("maps", name), options);
  }

  strict(name) {
    return new StrictBucket(this.#router, name, { type: "strict" });
  }

  ordered(name, options = {}) {
    const { resolve, ...unknown } = optionsOf(options);
    refuse(unknown);
    return new Bucket(this.#router, name, { type: "ordered", resolve });
  }

  orderedStrict(name) {
    return new StrictBucket(this.#router, name, { type: "ordered-strict" });
  }

  table(name) {
    return new Bucket(this.#router, name, { type: "tables" });
  }

  locks(name = "locks") {
    return new Locks(this.#target("locks", name));
  }

  async buckets(options = {}) {
    const { type = "default", allowIncomplete, ...unknown } = optionsOf(options);
    refuse(unknown);
    if (!BUCKET_TYPES.includes(type)) throw new InvalidRequest(`a bucket type is one of ${BUCKET_TYPES.join(", ")}`);
    const path = type === "default" ? "/buckets" : `/types/${type}/buckets`;
    const deadline = this.#router.deadline();
    return sendPage(allowIncomplete, (parameters) => {
      const request = { method: "GET", path, query: { buckets: "true", ...parameters } };
      return this.#router.send(request, deadline, bucketsOf);
    });
  }

  transaction(options = {}) {
    return new Transaction(this.#router, options);
  }

  async snapshot(keys, options = {}) {
    return snapshot(this.#router, keys, options);
  }

  async transactWith(keys, decide, options = {}) {
    return transactWith(this.#router, keys, decide, options);
  }

  #target(type, name) {
    return { router: this.#router, type, name: nameBytes(name), bucket: new Bucket(this.#router, name, { type }) };
  }
}

class Bucket {
  #router;
  #type;
  #isStrict;
  #name;
  #resolve;

  constructor(router, name, { type, resolve }) {
    this.#router = router;
    this.#type = type;
    this.#isStrict = isStrictType(type);
    this.#name = nameBytes(name);
    this.#resolve = resolve;
  }

  async get(key, options = {}) {
    const { stale, r = stale ? "one" : undefined, pr, sloppy, timeout, ...unknown } = optionsOf(options);
    refuse(unknown);
    return this.#read(key, { r, pr: primariesOf(this.#type, pr, sloppy) }, this.#router.deadline(timeout));
  }

  async put(key, value, options = {}) {
    const { context, ifAbsent, ifUnchanged, idempotencyKey, ...rest } = optionsOf(options);
    const { contentType, contentEncoding, metadata, ttl, w, pw, sloppy, regions, timeout, ...unknown } = rest;
    refuse(unknown);
    const headers = {
      ...writeHeaders({ context, ifUnchanged, idempotencyKey }, this.#isStrict),
      ...valueHeaders(value, { contentType, contentEncoding, metadata }),
      "if-none-match": ifAbsent ? "*" : undefined,
    };
    const query = { ...writeQuorums(this.#type, { w, pw, sloppy }), regions, ttl: secondsOf(ttl) };
    const request = this.#request("PUT", key, query, headers, valueBytes(value));
    return this.#router.send(request, this.#router.deadline(timeout), writtenOf);
  }

  async update(key, change, options = {}) {
    const { ttl = "keep", contentType, metadata, r, w, sloppy, regions, timeout, ...unknown } = optionsOf(options);
    refuse(unknown);
    const query = { r, ...writeQuorums(this.#type, { w, sloppy }), regions, ttl: secondsOf(ttl) };
    const deadline = this.#router.deadline(timeout);
    for (let conflicts = 1; ; conflicts++) {
      const began = performance.now();
      const read = await this.#read(key, { r, pr: query.pr }, deadline);
      if (read.siblings.some((sibling) => sibling.contentEncoding)) {
        throw new InvalidRequest("the client cannot decompress this value: use get and put instead of update");
      }
      const stored = updated(read, await change(read.value), { contentType, metadata });
      const headers = {
        ...writeHeaders({ context: read.context, ifUnchanged: true }, this.#isStrict),
        ...stored.headers,
        // Otherwise a value that expires meanwhile would be written again, without its expiry.
        "if-match": read.siblings.length > 0 ? "*" : undefined,
      };
      const request = this.#request("PUT", key, query, headers, stored.body);
      try {
        return await this.#router.send(request, deadline, writtenOf);
      } catch (error) {
        const pause = conflictPause(conflicts, performance.now() - began, deadline);
        // A write that begins just before the deadline would end with an unknown outcome.
        if (!(error instanceof ConditionNotMet) || pause + deadline.patience >= deadline.left()) throw error;
        await sleep(pause);
      }
    }
  }

  async updateJson(key, change, options = {}) {
    const changeBytes = async (value) => {
      const changed = await change(value && decodeJson(value));
      // Refuse other JSON too. Otherwise `(items) => items.push("figs")` would replace the array with a number.
      if (isJson(changed)) return changed;
      throw new TypeError(`the function must return the whole new object or array, not ${describe(changed)}`);
    };
    return this.update(key, changeBytes, options);
  }

  async delete(key, options = {}) {
    const { context: given, ifUnchanged, idempotencyKey, ...rest } = optionsOf(options);
    const { w, pw, sloppy, regions, timeout, ...unknown } = rest;
    refuse(unknown);
    const quorums = writeQuorums(this.#type, { w, pw, sloppy });
    let context = given;
    const deadline = this.#router.deadline(timeout);
    if (!context && !ifUnchanged && !this.#isStrict) {
      // Without a context, an attempt that waits in a paused node would delete values that are written later.
      // The condition leaves out the value. HEAD would also leave out the text of an error.
      const read = this.#request("GET", key, { pr: quorums.pr }, { "if-none-match": "*" });
      context = await this.#router.send(read, deadline, (response) => contextOf(response, [200, 300, 304, 404]));
      if (!context) return false;
    }
    const headers = writeHeaders({ context, ifUnchanged, idempotencyKey }, this.#isStrict);
    const request = this.#request("DELETE", key, { ...quorums, regions }, headers);
    return this.#router.send(request, deadline, wasDeleted);
  }

  async ensureOverwriting(options = {}) {
    if (this.#isStrict) throw new InvalidRequest("a strict bucket has no siblings: leave this call out");
    if (typeof options !== "object") throw new TypeError("the TTL is an option: call ensureOverwriting({ ttl })");
    const { ttl, timeout = 30_000, ...unknown } = options;
    refuse(unknown);
    const request = {
      method: "PUT",
      path: `/v1/buckets/${encodeURIComponent(Buffer.from(this.#name).toString())}/overwriting`,
      query: { type: this.#type },
      headers: { "content-type": "application/json" },
      // Send the TTL as text, because JSON would turn NaN into null.
      body: bytesOf(JSON.stringify({ ttl: secondsOf(ttl)?.toString() })),
      feature: "ensureOverwriting",
    };
    const deadline = this.#router.deadline(timeout);
    await repeatableChange(this.#router.send(request, deadline, (response) => expectStatus(response, [204])));
  }

  keys(options = {}) {
    return listingOf(this.#keyPages(options));
  }

  async *#keyPages(options) {
    const { prefix = "", after: given, pageSize, allowIncomplete, ...unknown } = optionsOf(options);
    refuse(unknown);
    const { sent, matches } = prefixOf(prefix);
    let after = given;
    // A page may be empty and not the last.
    do {
      const start = after ? nameBytes(after) : undefined;
      const query = { type: this.#type, bucket: this.#name, prefix: sent, after: start, limit: pageSize };
      const deadline = this.#router.deadline();
      const page = await sendPage(allowIncomplete, (parameters) => {
        const request = { method: "GET", path: "/v1/keys", query: { ...query, ...parameters } };
        return this.#router.send(request, deadline, (response) => pageOf(response, start));
      });
      yield { ...page, items: page.items.filter(matches) };
      after = page.next;
    } while (after);
  }

  scan(options = {}) {
    return listingOf(scanPages(this.#target(), options));
  }

  range(group, options = {}) {
    if (!isOrderedType(this.#type)) {
      throw new InvalidRequest("only ordered buckets have ranges: use client.ordered or client.orderedStrict");
    }
    return new Range(this.#target(), group, options);
  }

  async createIndex(name, fields, options = {}) {
    return createIndex(this.#target(), name, fields, options);
  }

  async dropIndex(name, options = {}) {
    return dropIndex(this.#target(), name, options);
  }

  async indexes(options = {}) {
    return listIndexes(this.#target(), options);
  }

  query(index, options = {}) {
    return new Query(this.#target(), index, options);
  }

  watch(options = {}) {
    return watch(this.#target(), options);
  }

  async getMany(keys, options = {}) {
    return getMany(this.#target(), keys, options);
  }

  async putMany(writes, options = {}) {
    return putMany(this.#target(), writes, options);
  }

  #target() {
    return { router: this.#router, type: this.#type, name: this.#name, resolve: this.#resolve, bucket: this };
  }

  async #read(key, query, deadline) {
    const request = this.#request("GET", key, query, { accept: "multipart/mixed, */*" });
    return this.#router.send(request, deadline, (response) => fetchedOf(response, this.#resolve));
  }

  #request(method, key, query, headers, body) {
    // fetch would remove the keys `.` and `..` from a path.
    const named = { type: this.#type, bucket: this.#name, key: nameBytes(key) };
    const isStrict = this.#isStrict && method !== "GET";
    return { method, path: "/v1/object", query: { ...named, ...query }, headers, body, isStrict };
  }
}

class StrictBucket extends Bucket {
  #target;

  constructor(router, name, { type }) {
    super(router, name, { type });
    this.#target = { router, type, name: nameBytes(name) };
    strictTargets.set(this, this.#target);
  }

  async add(key, by = 1, options = {}) {
    return (await this.addDetailed(key, by, options)).value;
  }

  async addDetailed(key, by = 1, options = {}) {
    if (typeof options !== "object") throw new TypeError("the bounds are options: call add(key, by, { min, max })");
    return add(this.#target, key, by, options);
  }
}
