// Reads an object with its siblings, and replaces, updates or deletes it.
//
// A sibling is `{headers, bytes, size, tag, isDeleted}`. Header values stay as `fetch` has them, one character for each
// byte, so that they are written back unchanged. A proxy may hide the size and the tag of a value without siblings.
//
// The sibling of an item also has `item`, which is its parsed DynamoDB JSON, and `text`, which has its plain values.
//
// A counter, a set or a map has one sibling, `{headers, value}`. Its context can be too large for a header.

import { bodyOf, misunderstood, nodeTime, parse, received, request, url } from "./api.js";
import { holdsItems, isMergeable } from "./buckets.js";
import { hex, toByteString, utf8 } from "./bytes.js";
import { itemText } from "./item-text.js";
import { parseExactly } from "./json.js";
import { quorumOf } from "./sloppy.js";
import { keySchemaOf } from "./tables.js";

/** Of a plain value without siblings, the page loads no more than it can show. */
export const PREVIEW_BYTES = 64 * 1024;

/** The start of a request id that continues with its date. */
const DATED = "57a1d0c5";
const STORED_HEADER = /^(content-type|content-encoding|link|x-riak-meta-.*|x-riak-index-.*|x-starling-field-.*)$/;

export const objectUrl = ({ type, bucket, key }, parameters) => url("v1/object", { type, bucket, key, ...parameters });

/** `{context, siblings, isDeleted}`. A key without a value has no siblings. */
export async function readObject(target, signal) {
  if (isMergeable(target)) return readTyped(target, signal);
  const options = { signal, headers: { accept: "multipart/mixed" }, expected: [200, 300, 404] };
  const answer = await request(objectUrl(target, quorumOf(target)), options);
  const { headers } = answer;
  const siblings = await siblingsOf(answer, target);
  signal?.throwIfAborted();
  return { context: headers.get("x-riak-vclock"), siblings, isDeleted: headers.has("x-riak-deleted") };
}

/**
 * Replaces `object`, and keeps its expiry. `ttl` applies only if the object has no value. Fails with 409 or 412 if the
 * key has changed or expired since `object` was read.
 */
export async function putObject(target, object, { bytes, headers: stored, ttl }, attempt) {
  const isNew = object.siblings.length === 0;
  const condition = isNew ? { "if-none-match": "*" } : ifUnchanged(object);
  const headers = new Headers({ ...condition, ...headersOf(attempt) });
  for (const [name, value] of stored) {
    if (STORED_HEADER.test(name)) headers.set(name, value);
  }
  const options = { method: "PUT", headers, body: bytes, expected: [204] };
  return request(objectUrl(target, { ttl: isNew ? ttl : "keep", ...quorumOf(target) }), options);
}

/** A mergeable key loses what `object` shows, and keeps later additions. Other keys have the conditions of a put. */
export function deleteObject(target, object, attempt) {
  const headers = headersOf(attempt);
  const options = { method: "DELETE", headers, expected: [204] };
  if (isMergeable(target)) {
    return request(typedUrl(target), { ...options, body: JSON.stringify({ context: object.context }) });
  }
  return request(objectUrl(target, quorumOf(target)), { ...options, headers: { ...headers, ...ifUnchanged(object) } });
}

/** Sends an operation to a counter, a set or a map. */
export function updateObject(target, body) {
  const headers = { "content-type": "application/json", ...headersOf({ id: newRequestId(), isFirst: true }) };
  return request(typedUrl(target), { method: "POST", headers, body, expected: [204] });
}

/** By the date in the id, a key knows whether it can judge a retry. */
export function newRequestId() {
  const random = Array.from(crypto.getRandomValues(new Uint8Array(6)), hex).join("");
  return DATED + nodeTime().toString(16).padStart(12, "0") + random;
}

const headersOf = ({ id, isFirst }) => ({
  "idempotency-key": id,
  "x-starling-first-attempt": String(isFirst),
  "x-starling-retry": String(!isFirst),
});

const ifUnchanged = ({ context }) => ({ "x-riak-if-not-modified": context, "if-match": "*" });

const typedUrl = (target) => url("v1/datatype", { ...target, ...quorumOf(target) });

async function readTyped(target, signal) {
  const answer = await request(typedUrl(target), { signal, expected: [200, 404] });
  const { value, context } = parse(await bodyOf(answer), parseExactly) ?? {};
  signal?.throwIfAborted();
  if (answer.response.status === 404) return { context: null, siblings: [], isDeleted: false };
  if (!context) throw misunderstood("the answer has no context");
  return { context, siblings: [{ headers: answer.headers, value }], isDeleted: false };
}

async function siblingsOf(answer, target) {
  const { response, headers } = answer;
  if (response.status === 404) return [];
  if (!headers.has("x-riak-vclock")) throw misunderstood("the answer has no X-Riak-Vclock");
  if (response.status === 200) return [await (holdsItems(target) ? itemOf(answer, target) : onlyValueOf(answer))];
  const [, boundary] = headers.get("content-type")?.match(/boundary="?([^";\s]+)/) ?? [];
  const siblings = partsOf(await bodyOf(answer), boundary).map(parsePart);
  if (siblings.length < 2) throw misunderstood("an answer with siblings has fewer than two parts");
  return siblings;
}

/** A part of an item cannot be parsed, so an item is always loaded whole. */
async function itemOf(answer, target) {
  const bytes = await bodyOf(answer);
  const item = parse(bytes);
  const text = itemText(item, keySchemaOf(target)?.map(({ name }) => name) ?? []);
  return { ...siblingOf(answer.headers, bytes, bytes.length), item, text };
}

/** Behind a proxy that compresses, only the whole value tells its size. */
async function onlyValueOf(answer) {
  const { response, headers } = answer;
  const size = headers.has("content-length") ? Number(headers.get("content-length")) : null;
  if (headers.has("content-encoding") || size > PREVIEW_BYTES) return siblingOf(headers, await preview(response), size);
  const bytes = await bodyOf(answer);
  return siblingOf(headers, bytes, bytes.length);
}

function siblingOf(headers, bytes, size) {
  return {
    headers,
    bytes,
    size,
    tag: headers.get("etag")?.replace(/^W\/|"/g, ""),
    isDeleted: headers.has("x-riak-deleted"),
  };
}

/** The browser decodes the Content-Encoding of a single value. Null if the value does not have that encoding. */
async function preview(response) {
  const reader = response.body.getReader();
  const bytes = new Uint8Array(PREVIEW_BYTES + 1);
  const isEncoded = response.headers.has("content-encoding");
  for (let length = 0; length < bytes.length; ) {
    const chunk = await received(reader.read()).catch((error) => (isEncoded ? null : Promise.reject(error)));
    if (chunk === null) return null;
    if (chunk.done) return bytes.subarray(0, length);
    bytes.set(chunk.value.subarray(0, bytes.length - length), length);
    length += chunk.value.length;
  }
  await reader.cancel();
  return bytes;
}

function partsOf(body, boundary) {
  const delimiter = utf8(`\r\n--${boundary}`);
  const parts = [];
  let start = indexOf(body, delimiter, 0) + delimiter.length;
  for (let end; (end = indexOf(body, delimiter, start)) !== -1; start = end + delimiter.length) {
    parts.push(body.subarray(start + "\r\n".length, end));
  }
  const isClosed = toByteString(body.subarray(start, start + 2)) === "--";
  if (!boundary || !isClosed) throw misunderstood("an answer with siblings is cut off, or is not multipart/mixed");
  return parts;
}

function parsePart(part) {
  const blankLine = utf8("\r\n\r\n");
  const end = indexOf(part, blankLine, 0);
  const lines = toByteString(part.subarray(0, end)).split("\r\n");
  const bytes = part.subarray(end + blankLine.length);
  return siblingOf(new Headers(lines.map((line) => line.match(/^([^:]+):(.*)$/s).slice(1))), bytes, bytes.length);
}

function indexOf(bytes, pattern, from) {
  for (let at = bytes.indexOf(pattern[0], from); at !== -1; at = bytes.indexOf(pattern[0], at + 1)) {
    if (pattern.every((byte, offset) => bytes[at + offset] === byte)) return at;
  }
  return -1;
}
