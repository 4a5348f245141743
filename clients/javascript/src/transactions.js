// Transactions and snapshots of strict keys, and the loop that combines the two.

import { setTimeout as sleep } from "node:timers/promises";

import { checkStrictContext, identityHeaders, listOf, nameBytes, optionsOf, refuse, secondsOf } from "./arguments.js";
import { blobOf, valueFields } from "./bulk.js";
import { Misunderstood } from "./check.js";
import { ConditionNotMet, InvalidRequest, StarlingError } from "./errors.js";
import { bytesOf, fetchedOfJson, jsonOf } from "./objects.js";
import { conflictPause } from "./retry.js";
import { updated } from "./updates.js";

/**
 * @typedef {import("./index.js").Key} Key
 * @typedef {import("./bulk.js").Options} Options
 * @typedef {import("./attempt.js").Verified} Verified
 * @typedef {import("./retry.js").Router} Router
 * @typedef {ReturnType<Router["deadline"]>} Deadline
 * @typedef {string} Address The JSON members `type`, `bucket` and `key`. As text, an address can be the key of a Map.
 * @typedef {{ actions: Map<Address, Options>, hasEnded: boolean, reads?: Map<Address, Read> }} Draft
 * @typedef {import("./index.js").Fetched & { context: string }} Read
 */

/** @type {WeakMap<object, import("./strict.js").Target>} Each strict bucket registers its private fields here. */
export const strictTargets = new WeakMap();

class Actions {
  #router;
  #draft;

  /**
   * @param {Router} router
   * @param {Draft} draft
   */
  constructor(router, draft) {
    this.#router = router;
    this.#draft = draft;
  }

  /** @type {(bucket: object, key: Key, value: unknown, options?: Options) => this} */
  put(bucket, key, value, options = {}) {
    const { ttl, contentType, contentEncoding, metadata, ...conditions } = optionsOf(options);
    const read = this.#draft.reads?.get(addressOf(this.#router, bucket, key));
    const stored = updated(read, value, { contentType, contentEncoding, metadata });
    const fields = valueFields(stored, ttl ?? (read?.exists ? "keep" : undefined));
    return this.#push(bucket, key, { action: "put", ...fields }, conditions);
  }

  /** @type {(bucket: object, key: Key, conditions?: Options) => this} */
  delete(bucket, key, conditions = {}) {
    return this.#push(bucket, key, { action: "delete" }, conditions);
  }

  /** @type {(bucket: object, key: Key, by?: number | bigint, options?: Options) => this} */
  add(bucket, key, by = 1, options = {}) {
    if (typeof options !== "object") throw new TypeError("the bounds are options: pass { min, max }");
    const { min, max, ttl, ...conditions } = options;
    if (![by, min ?? 0, max ?? 0].every((integer) => Number.isSafeInteger(integer) || typeof integer === "bigint")) {
      throw new TypeError("an amount and its bounds are safe integers or bigints");
    }
    // The node refuses a null bound.
    const bounds = { min: min ?? undefined, max: max ?? undefined };
    return this.#push(bucket, key, { action: "add", by, ...bounds, ttl: secondsOf(ttl)?.toString() }, conditions);
  }

  /** @type {(bucket: object, key: Key, conditions?: Options) => this} */
  check(bucket, key, conditions = {}) {
    return this.#push(bucket, key, { action: "check" }, conditions);
  }

  /** @type {(bucket: object, key: Key, fields: Options, conditions: Options) => this} */
  #push(bucket, key, fields, conditions) {
    const { context, ifAbsent, ifExists, ...unknown } = optionsOf(conditions);
    refuse(unknown);
    checkStrictContext(context);
    const [actions, address] = [openActions(this.#draft), addressOf(this.#router, bucket, key)];
    if (actions.has(address)) {
      throw new InvalidRequest(`action ${actions.size + 1} has the key of an earlier action: combine the two`);
    }
    actions.set(address, { ...fields, context, if_absent: ifAbsent || undefined, if_exists: ifExists || undefined });
    return this;
  }
}

export class Transaction extends Actions {
  #send;

  /**
   * @param {Router} router
   * @param {Options} options
   */
  constructor(router, options) {
    const { name, idempotencyKey, timeout, ...unknown } = optionsOf(options);
    refuse(unknown);
    const draft = { actions: new Map(), hasEnded: false };
    super(router, draft);
    this.#send = () => commit(router, end(draft), router.deadline(timeout), { name, idempotencyKey });
  }

  async commit() {
    return this.#send();
  }
}

/**
 * @param {Router} router
 * @param {Iterable<[object, Key]>} keys
 * @param {Options} options
 */
export function snapshot(router, keys, options) {
  return read(router, addressesOf(router, keys), deadlineOf(router, options));
}

/**
 * @template T
 * @param {Router} router
 * @param {Iterable<[object, Key]>} keys
 * @param {(values: object[], actions: Actions) => T | Promise<T>} decide
 * @param {Options} options
 */
export async function transactWith(router, keys, decide, options) {
  const [addresses, deadline] = [addressesOf(router, keys), deadlineOf(router, options)];
  for (let conflicts = 1; ; conflicts++) {
    const began = performance.now();
    const values = await read(router, addresses, deadline);
    const reads = new Map(addresses.map((address, index) => [address, values[index]]));
    const draft = { actions: new Map(), hasEnded: false, reads };
    const result = await decide(values, new Actions(router, draft));
    const actions = end(draft);
    if (actions.size === 0) return result;
    for (const [address, { context }] of reads) requireUnchanged(actions, address, context);
    try {
      await commit(router, actions, deadline, {});
      return result;
    } catch (error) {
      if (!(error instanceof StarlingError) || error.action === undefined) throw error;
      if (!isConflict(error, actions, reads)) {
        // The failed action may have been computed from an outdated value.
        const latest = await read(router, addresses, deadline);
        if (latest.every(({ context }, index) => context === values[index].context)) throw error;
      }
    }
    const pause = conflictPause(conflicts, performance.now() - began, deadline);
    // A commit that begins just before the deadline would end with an unknown outcome.
    if (pause + deadline.patience >= deadline.left()) {
      throw new ConditionNotMet("other writers have changed the keys in every round. Nothing was done: try again.");
    }
    await sleep(pause);
  }
}

/** @type {(actions: Draft["actions"], address: Address, context: string) => void} */
function requireUnchanged(actions, address, context) {
  const action = actions.get(address) ?? { action: "check" };
  if ((action.context ?? context) !== context) {
    throw new InvalidRequest("transactWith sets the context of each key that it has read: leave yours out");
  }
  actions.set(address, { ...action, context });
}

/**
 * If the snapshot met the application's own condition, only a change of the key can have failed the action.
 * @type {(error: unknown, actions: Draft["actions"], reads: Map<Address, Read>) => boolean}
 */
function isConflict(error, actions, reads) {
  if (!(error instanceof ConditionNotMet) || error.action === undefined) return false;
  const [address, failed] = [...actions][error.action];
  const value = reads.get(address);
  return value !== undefined && !(value.exists ? failed.if_absent : failed.if_exists);
}

/** @type {(router: Router, actions: Draft["actions"], deadline: Deadline, identity: Options) => Promise<object>} */
async function commit(router, actions, deadline, { name, idempotencyKey }) {
  if (actions.size === 0) return { repeated: false };
  const list = Array.from(actions, ([address, fields]) => `{${address},${membersOf(fields)}}`);
  const json = `{${[...membersOf({ name: name ?? undefined }), `"actions":[${list}]`]}}`;
  const request = { ...requestOf("/v1/transact", json, identityHeaders(idempotencyKey)), isStrict: true };
  return router.send(request, deadline, committedOf);
}

/** @param {Verified} response */
function committedOf(response) {
  const { committed, repeated } = jsonOf(response) ?? {};
  if (committed !== true) throw new Misunderstood("the answer is not the outcome of a transaction");
  return { repeated };
}

/** @type {(router: Router, addresses: Address[], deadline: Deadline) => Promise<Read[]>} */
function read(router, addresses, deadline) {
  const request = requestOf("/v1/snapshot", `{"keys":[${addresses.map((address) => `{${address}}`)}]}`, {});
  return router.send(request, deadline, (/** @type {Verified} */ response) => {
    const results = jsonOf(response)?.results;
    if (!Array.isArray(results) || results.length !== addresses.length || !results.every((one) => one?.context)) {
      throw new Misunderstood("the answer does not have the results of the requested keys");
    }
    return Promise.all(results.map(({ siblings, context }) => fetchedOfJson(siblings, context, undefined)));
  });
}

/**
 * @param {string} path
 * @param {string} json
 * @param {object} identity
 */
function requestOf(path, json, identity) {
  const headers = { "content-type": "application/json", ...identity };
  return { method: "POST", path, query: {}, headers, body: bytesOf(json), feature: "transactions", hasJsonVerdict: true };
}

/** @param {Draft} draft */
function end(draft) {
  const actions = openActions(draft);
  draft.hasEnded = true;
  return actions;
}

/** @param {Draft} draft */
function openActions({ actions, hasEnded }) {
  if (hasEnded) throw new InvalidRequest("this transaction has ended: begin a new one");
  return actions;
}

/** @type {(router: Router, options: Options) => Deadline} */
function deadlineOf(router, options) {
  const { timeout, ...unknown } = optionsOf(options);
  refuse(unknown);
  return router.deadline(timeout);
}

/** @type {(router: Router, keys: Iterable<[object, Key]>) => Address[]} */
function addressesOf(router, keys) {
  return Array.from(listOf(keys, "keys"), ([bucket, key]) => addressOf(router, bucket, key));
}

/** @type {(router: Router, bucket: object, key: Key) => Address} */
function addressOf(router, bucket, key) {
  const target = strictTargets.get(bucket);
  // Another client's bucket may belong to another cluster.
  if (target?.router !== router) {
    throw new TypeError("transactions and snapshots take buckets from `strict` or `orderedStrict` of the same client");
  }
  const { type, name } = target;
  return membersOf({ type, bucket: Buffer.from(name).toString(), key: blobOf(nameBytes(key)) }).join();
}

/**
 * The members of a JSON object. `JSON.stringify` would refuse a bigint.
 * @param {Options} fields
 */
function membersOf(fields) {
  const given = Object.entries(fields).filter(([, value]) => value !== undefined);
  return given.map(([name, value]) => `"${name}":${typeof value === "bigint" ? value : JSON.stringify(value)}`);
}
