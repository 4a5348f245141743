// The operations on many keys: scans, bulk gets and bulk writes.

import { checkStrictContext, listOf, nameBytes, optionsOf, partitionParameters, refuse } from "./arguments.js";
import { primariesOf, secondsOf, valueHeaders } from "./arguments.js";
import { sendInBatches } from "./batches.js";
import { isStrictType } from "./bucket-types.js";
import { Misunderstood } from "./check.js";
import { BulkError, ConditionNotMet, InvalidRequest } from "./errors.js";
import { isJson } from "./json.js";
import { fetchedOfJson, jsonOf, keyOf, valueBytes } from "./objects.js";
import { contextReader, flagOf, sendPage } from "./paging.js";
import { prefixOf, withParts } from "./parts.js";

/** The result of every delete. A node without bulk requests reports nothing else about a delete. */
const DELETED = Object.freeze({ context: undefined, siblingCount: 0, expiresAt: undefined });

/**
 * @typedef {import("./batches.js").Item} Item
 * @typedef {import("./attempt.js").Verified} Verified
 * @typedef {Record<string, any>} Options index.d.ts lists them.
 * @typedef {object} Target
 * @property {import("./retry.js").Router} router
 * @property {Uint8Array} name
 * @property {string} [type] Undefined for plain buckets, because older nodes refuse the parameter.
 * @property {unknown} [resolve]
 * @property {any} bucket
 */

/**
 * Requests the next page while the caller works on the current one.
 * @param {Target} target
 * @param {Options} options
 */
export async function* scanPages(target, options) {
  const { router, type, name } = target;
  const { prefix = "", values = true, clocks, tombstones, partitions, cursor, ...rest } = optionsOf(options);
  const { pageSize, allowIncomplete, ...unknown } = rest;
  refuse(unknown);
  const { sent, matches } = prefixOf(prefix);
  const query = {
    type,
    bucket: name,
    prefix: sent,
    values: flagOf(values),
    tombstones: flagOf(tombstones),
    ...partitionParameters(partitions),
    limit: pageSize,
  };
  /** @type {(from: string | undefined, hasClocks: boolean) => ReturnType<typeof pageOf>} */
  const send = (from, hasClocks) => {
    const ofPage = { ...query, clocks: flagOf(hasClocks), cursor: from };
    const get = { method: "GET", path: "/v1/scan", headers: {}, body: undefined };
    const interpret = (/** @type {Verified} */ response) => pageOf(response, from, target);
    const deadline = router.deadline();
    return sendPage(allowIncomplete, (parameters) =>
      router.send({ ...get, query: { ...ofPage, ...parameters } }, deadline, interpret, refuseOlderNode),
    );
  };
  const readPage = contextReader({ values, contexts: clocks });
  const request = (/** @type {string | undefined} */ from) => readPage((hasClocks) => send(from, hasClocks));
  for (let page = await request(cursor); ; ) {
    const ahead = page.next ? request(page.next) : undefined;
    // The caller may end the scan before it reaches the next page, or its error.
    ahead?.catch(() => {});
    yield { ...page, items: page.items.filter(({ key }) => matches(key)) };
    if (!ahead) return;
    page = await ahead;
  }
}

/**
 * @param {Target} target
 * @param {Iterable<string | Uint8Array>} keys
 * @param {Options} options
 */
export async function getMany({ router, type, name, resolve, bucket }, keys, options) {
  const { r, pr: given, sloppy, timeout, returnErrors, ...unknown } = optionsOf(options);
  refuse(unknown);
  const pr = primariesOf(type, given, sloppy);
  if (typeof keys === "string") throw new TypeError("`keys` is a list of keys, not one key");
  const items = Array.from(listOf(keys, "keys"), nameBytes).map((key) => ({
    json: JSON.stringify(blobOf(key)),
    interpret: (/** @type {any} */ result) => fetchedOfJson(result?.siblings, result?.context, resolve),
    sendAlone: () => bucket.get(key, { r, pr, timeout }),
    failures: [],
  }));
  const route = { path: "/v1/get-many", listName: "keys", query: { type, bucket: name, r, pr }, timeout };
  const results = await sendInBatches(router, route, items);
  return returnErrors ? results : checked(results, "reads");
}

/**
 * @param {Target} target
 * @param {Iterable<Options>} writes
 * @param {Options} options
 */
export async function putMany({ router, type, name, bucket }, writes, options) {
  const { w, pw: given, sloppy, regions, timeout, returnErrors, ...unknown } = optionsOf(options);
  refuse(unknown);
  const pw = primariesOf(type, given, sloppy);
  const shared = { w, pw, regions, timeout };
  const items = Array.from(listOf(writes, "writes"), (write) => itemOf(bucket, write, shared, isStrictType(type)));
  const route = { path: "/v1/put-many", listName: "writes", query: { type, bucket: name, w, pw, regions }, timeout };
  const results = await sendInBatches(router, route, items);
  return returnErrors ? results : checked(results, "writes");
}

/**
 * Like `putMany` with `returnErrors`, but each result counts the siblings that have survived the delete.
 * @param {Target} target
 * @param {{ key: string | Uint8Array, context: string | undefined }[]} entries
 * @param {Options} options
 */
export function deleteMany({ router, type, name, bucket }, entries, { w, pw, timeout }) {
  const items = entries.map(({ key, context }) => ({
    ...itemOf(bucket, { key, context, delete: true }, { w, pw, timeout }, isStrictType(type)),
    interpret: writtenOf,
  }));
  const route = { path: "/v1/put-many", listName: "writes", query: { type, bucket: name, w, pw }, timeout };
  return /** @type {Promise<(Error | { siblingCount: number })[]>} */ (sendInBatches(router, route, items));
}

/**
 * The entries in a page of a scan, a range or a query.
 * @param {{ entries: any[] }} page
 * @param {Target} target
 */
export async function entriesOf(page, { type, resolve }) {
  // A strict write refuses an empty context. With undefined, the write would overwrite any value.
  const noContext = isStrictType(type) ? "" : undefined;
  const entries = [];
  for (const entry of page.entries) {
    const fields = { key: keyOf(entry?.key), deleted: entry.deleted, clock: entry.clock, cursor: entry.cursor };
    const fetched = await fetchedOfJson(entry.siblings ?? [], entry.context ?? noContext, resolve);
    entries.push(withParts(Object.assign(fetched, fields)));
  }
  return entries;
}

/**
 * @param {Verified} response
 * @param {string | undefined} cursor
 * @param {Target} target
 */
async function pageOf(response, cursor, target) {
  const page = jsonOf(response);
  // A page that does not advance would make the scan endless.
  if (!Array.isArray(page?.entries) || page.next === undefined || (page.next && page.next === cursor)) {
    throw new Misunderstood("the answer is not the requested page of the scan");
  }
  const entries = await entriesOf(page, target);
  return { items: entries, next: page.next, mayBeIncomplete: page.may_be_incomplete === true };
}

/**
 * @param {string} node
 * @param {import("./attempt.js").Failure} failure
 */
function refuseOlderNode(node, { status }) {
  if (status === 404) throw new InvalidRequest(`${node} does not offer scans: upgrade it, or use keys and getMany`);
}

/**
 * Throws `BulkError` if a key has failed. A failed condition is an answer that the caller has asked for.
 * @param {object[]} results
 * @param {string} subject
 */
function checked(results, subject) {
  const errors = results.filter((result) => result instanceof Error && !(result instanceof ConditionNotMet));
  if (errors.length === 0) return results;
  const first = /** @type {Error} */ (errors[0]);
  const summary = `${errors.length} of ${results.length} ${subject} failed. Find them in this error's \`results\``;
  const detail = `results[${results.indexOf(first)}] is ${first.name}: ${first.message}`;
  throw new BulkError(`${summary}, or pass returnErrors: true. ${detail}`, results, { cause: first });
}

/**
 * @param {any} bucket
 * @param {Options} write
 * @param {Options} shared
 * @param {boolean} isStrict
 * @returns {Item}
 */
function itemOf(bucket, write, shared, isStrict) {
  const { key: name, delete: isDelete, context, ifUnchanged, idempotencyKey, ...rest } = write;
  if (isStrict) checkStrictContext(context);
  const key = nameBytes(name);
  const options = { context, ifUnchanged, ...shared };
  const condition = ifUnchanged ? "unchanged" : undefined;
  const fields = { key: blobOf(key), context, condition, idempotency_key: idempotencyKey };
  const item = { writtenKey: fields.key.base64, idempotencyKey, isStrict, failures: [] };
  if (isDelete) {
    refuse(rest);
    // Without a context, an attempt that waits in a paused node would delete values that are written later.
    if (!context) throw new InvalidRequest("a delete needs the context of a read, or of an entry");
    const json = JSON.stringify({ ...fields, delete: true });
    /** @type {Item["sendAlone"]} */
    const sendAlone = (id) => bucket.delete(key, { ...options, idempotencyKey: id }).then(() => DELETED);
    return { ...item, json, interpret: () => DELETED, sendAlone };
  }
  const { value, ifAbsent, ttl, contentType, contentEncoding, metadata, ...unknown } = rest;
  refuse(unknown);
  if (ifAbsent && ifUnchanged) throw new InvalidRequest("a put takes ifAbsent or ifUnchanged, not both");
  const headers = valueHeaders(value, { contentType, contentEncoding, metadata });
  const stored = valueFields({ body: valueBytes(value), headers }, ttl);
  const json = JSON.stringify({ ...fields, condition: ifAbsent ? "absent" : condition, ...stored });
  // Keep the bytes for a single put, because the caller may have changed its object by then.
  const kept = isJson(value) ? Buffer.from(stored.value.base64, "base64") : value;
  const ofValue = { ifAbsent, ttl, contentType: stored.metadata["content-type"], contentEncoding, metadata };
  /** @type {Item["sendAlone"]} */
  const sendAlone = (id) => bucket.put(key, kept, { ...options, ...ofValue, idempotencyKey: id });
  return { ...item, json, interpret: writtenOf, sendAlone };
}

/** @param {any} result */
function writtenOf(result) {
  if (result?.sibling_count === undefined) throw new Misunderstood("the answer is not the result of a write");
  const expiresAt = result.expires_at ? new Date(result.expires_at) : undefined;
  return { context: result.context ?? undefined, siblingCount: result.sibling_count ?? 1, expiresAt };
}

/**
 * @param {{ body: Uint8Array, headers: Record<string, string | undefined> }} stored
 * @param {number | string | undefined} ttl
 */
export function valueFields({ body, headers }, ttl) {
  const fields = Object.entries(headers).map(([name, text]) => [name.replace(/^x-(riak|starling-field)-/, ""), text]);
  return { value: blobOf(body), ttl: secondsOf(ttl)?.toString(), metadata: Object.fromEntries(fields) };
}

/** @param {Uint8Array} bytes */
export function blobOf(bytes) {
  return { base64: Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString("base64") };
}
