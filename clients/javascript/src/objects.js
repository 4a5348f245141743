// The results of reads and writes, and how responses state them.

import { Misunderstood } from "./check.js";
import { canDecompress, decompress } from "./compression.js";
import { InvalidRequest, UnresolvedSiblings } from "./errors.js";
import { decodeJson, describe, encodeJson, isJson } from "./json.js";
import { withCompleteness } from "./listing.js";

export const CONTEXT = "x-riak-vclock";
export const METADATA_PREFIX = "x-riak-meta-";
/** Only native clients store fields with other names. */
export const FIELD_PREFIX = "x-starling-field-";
export const BAD_ENCODING = "the value does not match its Content-Encoding: check any proxy, or delete the key";

const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** A read puts this link to the bucket before the stored links. */
const LINK_TO_BUCKET = /^<[^>]*>; rel="up"(, |$)/;

class Sibling {
  #json;
  #keptHeaders;

  /** @type {(sibling: any) => [string, string][]} The links, index entries and native fields, for an update. */
  static keptHeadersOf = (sibling) => sibling.#keptHeaders;

  constructor(headers, { value, contentEncoding }) {
    const fields = Object.entries(headers).filter(([name]) => name.startsWith(METADATA_PREFIX));
    this.value = bytesOf(value);
    this.contentType = headers["content-type"];
    this.contentEncoding = contentEncoding;
    this.metadata = Object.fromEntries(fields.map(([name, text]) => [name.slice(METADATA_PREFIX.length), text]));
    this.lastModified = new Date(headers["last-modified"]);
    this.expiresAt = expiryOf(headers);
    this.#keptHeaders = Object.entries(headers).filter(([name]) => /^x-(riak-index|starling-field)-/.test(name));
    const links = headers.link?.replace(LINK_TO_BUCKET, "");
    if (links) this.#keptHeaders.push(["link", links]);
    if (!this.contentType || Number.isNaN(this.lastModified.getTime())) {
      throw new Misunderstood("a value has lost its Content-Type or its Last-Modified");
    }
  }

  get text() {
    return UTF8.decode(this.value);
  }

  get json() {
    return (this.#json ??= decodeJson(this.value));
  }
}

export const { keptHeadersOf } = Sibling;

/** @param {string} field */
const headerOf = (field) => (/^(meta|index)-/.test(field) ? "x-riak-" : FIELD_PREFIX) + field;

class Fetched {
  #resolve;
  #merged;
  /** Without this cache, `read.json.state = "done"` would change a copy, and a put of `read.json` would miss it. */
  #json;

  constructor(siblings, context, resolve) {
    this.siblings = siblings;
    this.context = context;
    this.#resolve = resolve;
  }

  /** @returns {boolean} */
  get exists() {
    // The entries of a scan have `deleted`, and have no siblings if the scan leaves out the values.
    return this.siblings.length > 0 || ("deleted" in this && !this.deleted);
  }

  get value() {
    if (this.siblings.length <= 1) return this.siblings[0]?.value;
    if (!this.#resolve) {
      throw new UnresolvedSiblings(
        `the key has ${this.siblings.length} siblings, from concurrent writes. To merge them, give the bucket a ` +
          "`resolve` function. To keep only the latest write, call `ensureOverwriting()` on the bucket. " +
          "Counters, sets and maps merge by themselves (docs/guide/buckets.md)",
      );
    }
    if (!this.#merged) {
      const merged = this.#resolve(this.siblings);
      this.#merged = valueBytes(merged instanceof Sibling ? merged.value : merged);
    }
    return this.#merged;
  }

  get text() {
    return this.value && UTF8.decode(this.value);
  }

  get json() {
    if (this.exists && this.siblings.length === 0) {
      throw new InvalidRequest("this entry was read without its value: leave out `values: false`");
    }
    return this.value && (this.#json ??= decodeJson(this.value));
  }
}

/** The bytes to store for a string, bytes, a plain object or an array. */
export function valueBytes(value) {
  if (isJson(value)) return encodeJson(value);
  if (typeof value === "string" || value instanceof Uint8Array) return bytesOf(value);
  throw new TypeError(`a value is a string, a Uint8Array, a plain object or an array, not ${describe(value)}`);
}

/** A copy, so that all attempts of a write send the same bytes. */
export function bytesOf(value) {
  if (typeof value === "string") return new TextEncoder().encode(value);
  if (value instanceof Uint8Array) return new Uint8Array(value);
  throw new TypeError(`a key is a string or a Uint8Array, not ${typeof value}: for a key of parts, use makeKey`);
}

/** fetch has one character for each byte of a header, and the bytes are UTF-8. */
export function headersOf(fields) {
  const decode = ([name, value]) => [name.toLowerCase(), Buffer.from(value, "latin1").toString()];
  return Object.fromEntries(Array.from(fields, decode));
}

export async function fetchedOf(response, resolve) {
  const context = contextOf(response, [200, 300, 404]);
  if (response.status === 404) return new Fetched([], context, resolve);
  if (response.status === 200) return new Fetched([await onlyValueOf(response)], context, resolve);
  const siblings = [];
  for (const { headers, body } of partsOf(response)) {
    if (headers["x-riak-deleted"]) continue;
    const value = await decompress(body, headers["content-encoding"]);
    const asStored = { value: body, contentEncoding: headers["content-encoding"] };
    siblings.push(new Sibling(headers, value ? { value } : asStored));
  }
  if (siblings.length < 2) throw new Misunderstood("an answer with siblings has fewer than two values");
  return new Fetched(siblings, context, resolve);
}

/** The result of one key in the answer to a bulk request. */
export async function fetchedOfJson(entries, context, resolve) {
  if (!Array.isArray(entries)) throw new Misunderstood("the answer has no list of siblings");
  const siblings = [];
  for (const entry of entries) {
    const stored = bytesOf(keyOf(entry?.value));
    const { "content-type": type, "content-encoding": contentEncoding, link, ...fields } = entry.metadata ?? {};
    const headers = {
      ...Object.fromEntries(Object.entries(fields).map(([name, text]) => [headerOf(name), text])),
      "content-type": type ?? "application/octet-stream",
      link,
      // A single read shows no milliseconds.
      "last-modified": new Date(entry.written_at).setUTCMilliseconds(0),
      "x-starling-expires-at": entry.expires_at,
    };
    const value = await decompress(Buffer.from(stored.buffer), contentEncoding);
    siblings.push(new Sibling(headers, value ? { value } : { value: stored, contentEncoding }));
  }
  return new Fetched(siblings, context ?? undefined, resolve);
}

/** The context of a read. Only a key without a value may have none. */
export function contextOf(response, statuses) {
  expectStatus(response, statuses);
  const context = response.headers[CONTEXT];
  if (!context && (response.status !== 404 || response.headers["x-riak-deleted"])) {
    throw new Misunderstood(`an answer with status ${response.status} has no X-Riak-Vclock`);
  }
  return context;
}

export function writtenOf(response) {
  expectStatus(response, [204]);
  const { headers } = response;
  const siblingCount = Number(headers["x-starling-siblings"] ?? 1);
  return { context: headers[CONTEXT], siblingCount, expiresAt: expiryOf(headers) };
}

export function wasDeleted(response) {
  expectStatus(response, [204, 404]);
  return response.status === 204;
}

export function bucketsOf(response) {
  const { buckets, may_be_incomplete } = jsonOf(response) ?? {};
  if (Array.isArray(buckets) && buckets.every((name) => typeof name === "string")) {
    return withCompleteness(buckets, { mayBeIncomplete: may_be_incomplete === true });
  }
  throw new Misunderstood("the answer is not a list of buckets");
}

export function pageOf(response, after = new Uint8Array()) {
  const page = jsonOf(response);
  if (!Array.isArray(page?.keys)) throw new Misunderstood("the answer is not a list of keys");
  const next = page.next && keyOf(page.next);
  // A page that does not advance would make the listing endless.
  if (next && Buffer.compare(bytesOf(next), after) <= 0) throw new Misunderstood("the answer repeats a page of keys");
  return { items: page.keys.map(keyOf), next, mayBeIncomplete: page.may_be_incomplete === true };
}

export function expectStatus({ status }, statuses) {
  if (!statuses.includes(status)) throw new Misunderstood(`no node answers this request with status ${status}`);
}

async function onlyValueOf({ headers, body, encoding }) {
  if (!canDecompress(encoding)) return new Sibling(headers, { value: body, contentEncoding: encoding });
  const value = body.length === 0 ? body : await decompress(body, encoding);
  if (!value) throw new InvalidRequest(BAD_ENCODING);
  return new Sibling(headers, { value });
}

function* partsOf({ headers, body }) {
  const [, boundary] = headers["content-type"]?.match(/^multipart\/mixed\s*;.*?boundary="?([^";\s]+)/i) ?? [];
  const delimiter = `\r\n--${boundary}`;
  const malformed = () => new Misunderstood("an answer with siblings is cut off, or is not multipart/mixed");
  if (!boundary || body.indexOf(delimiter) !== 0) throw malformed();
  for (let start = delimiter.length; body.toString("latin1", start, start + 2) !== "--"; ) {
    const end = body.indexOf(delimiter, start);
    const blankLine = body.indexOf("\r\n\r\n", start);
    if (blankLine < 0 || blankLine + 4 > end) throw malformed();
    const lines = body.toString("latin1", start, blankLine).split("\r\n").slice(1);
    const fields = lines.map((line) => line.match(/^(.*?): ?(.*)$/)?.slice(1));
    if (fields.includes(undefined)) throw malformed();
    yield { headers: headersOf(fields), body: body.subarray(blankLine + 4, end) };
    start = end + delimiter.length;
  }
}

/** Undefined if it is not JSON. The error of the parser would quote the body. */
export function jsonOf(response, rewrite = (/** @type {string} */ json) => json) {
  expectStatus(response, [200]);
  try {
    return JSON.parse(rewrite(UTF8.decode(response.body)));
  } catch {
    return undefined;
  }
}

export function keyOf(blob) {
  if (typeof blob?.utf8 === "string") return blob.utf8;
  if (typeof blob?.base64 === "string") return bytesOf(Buffer.from(blob.base64, "base64"));
  throw new Misunderstood("the answer is not a list of keys");
}

export function expiryOf(headers) {
  const moment = headers["x-starling-expires-at"];
  return moment ? new Date(moment) : undefined;
}
