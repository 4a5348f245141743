// Removes a Content-Encoding, whether a writer has stored it or a proxy has added it.

import { promisify } from "node:util";
import zlib from "node:zlib";

import { HAS_ZSTD, decompressZstd, isZstd } from "./zstd.js";

/** The maximum size of an answer, and of a value after decompression. */
export const MAX_BYTES = 1 << 30;

/** @typedef {(bytes: zlib.InputType, options?: zlib.ZlibOptions) => Promise<Buffer>} Decompressor */

const [inflate, inflateRaw] = [promisify(zlib.inflate), promisify(zlib.inflateRaw)];
/** @type {Map<string, Decompressor>} */
const DECOMPRESSORS = new Map([
  ["gzip", promisify(zlib.gunzip)],
  ["x-gzip", promisify(zlib.gunzip)],
  // Some programs send raw deflate data, without the zlib header.
  ["deflate", (bytes, options) => inflate(bytes, options).catch(() => inflateRaw(bytes, options))],
  ["br", promisify(zlib.brotliDecompress)],
]);
if (HAS_ZSTD) DECOMPRESSORS.set("zstd", (bytes) => decompressZstd(/** @type {Buffer} */ (bytes), MAX_BYTES));

/** @param {string | undefined} encoding */
export function canDecompress(encoding) {
  return codingsOf(encoding).every((coding) => DECOMPRESSORS.has(coding));
}

/**
 * @param {Buffer} compressed
 * @param {string | undefined} encoding
 * @returns {Promise<Buffer | undefined>} Undefined if a coding is unknown, or the bytes are cut off or damaged.
 */
export async function decompress(compressed, encoding) {
  /** @type {Buffer | undefined} */
  let bytes = compressed;
  for (const coding of codingsOf(encoding).reverse()) {
    bytes = await DECOMPRESSORS.get(coding)?.(bytes, { maxOutputLength: MAX_BYTES }).catch(() => undefined);
    if (!bytes) return undefined;
  }
  return bytes;
}

/**
 * `fetch` removes the encodings that it knows, and cannot be told not to. It may not know zstd.
 * @param {Buffer} body
 * @param {string | undefined} encoding
 */
export function isRemovedByFetch(body, encoding) {
  return encoding === "zstd" ? !isZstd(body) : canDecompress(encoding) && !codingsOf(encoding).includes("zstd");
}

/** @param {string | undefined} encoding */
function codingsOf(encoding = "") {
  const codings = encoding.split(",").map((coding) => coding.trim().toLowerCase());
  return codings.filter((coding) => coding !== "" && coding !== "identity");
}
