// The results of reads and writes, and how responses state them.

import { promisify } from "node:util";
import zlib from "node:zlib";

import { UnresolvedSiblings } from "./errors.js";

export const CONTEXT = "x-riak-vclock";
export const METADATA_PREFIX = "x-riak-meta-";

// fetch removes these from a response, and cannot be told not to. So they are removed from its parts too.
const DECOMPRESSORS = new Map([
  ["gzip", promisify(zlib.gunzip)],
  ["x-gzip", promisify(zlib.gunzip)],
  ["deflate", promisify(zlib.inflate)],
  ["br", promisify(zlib.brotliDecompress)],
]);
const ZSTD_MAGIC = Buffer.from([0x28, 0xb5, 0x2f, 0xfd]);
const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

class Sibling {
  constructor(headers, { value, contentEncoding }) {
    const fields = Object.entries(headers).filter(([name]) => name.startsWith(METADATA_PREFIX));
    this.value = bytesOf(value);
    this.contentType = headers["content-type"];
    this.contentEncoding = contentEncoding;
    this.metadata = Object.fromEntries(fields.map(([name, text]) => [name.slice(METADATA_PREFIX.length), text]));
    this.lastModified = new Date(headers["last-modified"]);
    this.expiresAt = expiryOf(headers);
  }

  get text() {
    return UTF8.decode(this.value);
  }
}

class Fetched {
  #resolve;
  #merged;

  constructor(siblings, context, resolve) {
    this.siblings = siblings;
    this.context = context;
    this.#resolve = resolve;
  }

  get value() {
    if (this.siblings.length <= 1) return this.siblings[0]?.value;
    if (!this.#resolve) {
      const advice = "give the bucket a `resolve` function, or merge `siblings`";
      throw new UnresolvedSiblings(`the key has ${this.siblings.length} siblings: ${advice}`);
    }
    return (this.#merged ??= bytesOf(this.#resolve(this.siblings)));
  }

  get text() {
    return this.value && UTF8.decode(this.value);
  }
}

/** A copy, so that all attempts of a write send the same bytes. */
export function bytesOf(value) {
  if (typeof value === "string") return new TextEncoder().encode(value);
  if (value instanceof Uint8Array) return new Uint8Array(value);
  throw new TypeError(`a key or a value is a string or a Uint8Array, not ${typeof value}`);
}

/** fetch has one character for each byte of a header, and the bytes are UTF-8. */
export function headersOf(fields) {
  const decode = ([name, value]) => [name.toLowerCase(), Buffer.from(value, "latin1").toString()];
  return Object.fromEntries(Array.from(fields, decode));
}

export async function fetchedOf(response, resolve) {
  const { status, headers, body } = response;
  const siblings = status === 200 ? [new Sibling(headers, leftByFetch(body, headers["content-encoding"]))] : [];
  for (const part of status === 300 ? partsOf(response) : []) {
    if (part.headers["x-riak-deleted"]) continue;
    siblings.push(new Sibling(part.headers, await decompress(part.body, part.headers["content-encoding"])));
  }
  return new Fetched(siblings, headers[CONTEXT], resolve);
}

export function writtenOf({ headers }) {
  const siblingCount = Number(headers["x-starling-siblings"] ?? 1);
  return { context: headers[CONTEXT], siblingCount, expiresAt: expiryOf(headers) };
}

function* partsOf({ headers, body }) {
  const delimiter = `\r\n--${headers["content-type"].split("boundary=")[1]}`;
  let start = body.indexOf(delimiter) + delimiter.length;
  for (let end; (end = body.indexOf(delimiter, start)) >= 0; start = end + delimiter.length) {
    const blankLine = body.indexOf("\r\n\r\n", start);
    const lines = body.toString("latin1", start, blankLine).split("\r\n").slice(1);
    const fields = lines.map((line) => line.match(/^(.*?): ?(.*)$/).slice(1));
    yield { headers: headersOf(fields), body: body.subarray(blankLine + 4, end) };
  }
}

/** The value of a whole response, and the encoding that it still has. Only newer releases of Node remove zstd. */
function leftByFetch(value, encoding) {
  const isRemoved =
    encoding === "zstd" ? !ZSTD_MAGIC.equals(value.subarray(0, ZSTD_MAGIC.length)) : canDecompress(encoding);
  return { value, contentEncoding: isRemoved ? undefined : encoding };
}

export function canDecompress(encoding) {
  return codingsOf(encoding).every((coding) => DECOMPRESSORS.has(coding));
}

/** The value of a part, and the encoding that it still has. */
export async function decompress(stored, encoding) {
  const unchanged = { value: stored, contentEncoding: encoding };
  let value = stored;
  for (const coding of codingsOf(encoding).reverse()) {
    value = await DECOMPRESSORS.get(coding)?.(value).catch(() => undefined);
    if (!value) return unchanged;
  }
  return { value, contentEncoding: undefined };
}

function codingsOf(encoding = "identity") {
  const codings = encoding.toLowerCase().split(",");
  return codings.join() === "identity" ? [] : codings.map((coding) => coding.trim());
}

function expiryOf(headers) {
  const moment = headers["x-starling-expires-at"];
  return moment ? new Date(moment) : undefined;
}
