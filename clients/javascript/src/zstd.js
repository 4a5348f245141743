// Decompresses zstd (RFC 8878), which Node supports since 22.15.
//
// Some releases of Node return a part of a frame that is cut off, and ignore all frames after the first. So this file
// finds the frames itself.

import { promisify } from "node:util";
import zlib from "node:zlib";

const MAGIC = 0xfd2fb528;
/** The magic number of a skippable frame. Its last four bits may have any value. */
const SKIPPABLE_MAGIC = 0x184d2a50;
const RUN_LENGTH_BLOCK = 1;

const { zstdDecompress } = /** @type {any} */ (zlib);

export const HAS_ZSTD = zstdDecompress !== undefined;

/** @param {Buffer} bytes */
export function isZstd(bytes) {
  return bytes.length >= 4 && (bytes.readUInt32LE() === MAGIC || isSkippable(bytes));
}

/**
 * @param {Buffer} bytes
 * @param {number} maxOutputLength
 */
export async function decompressZstd(bytes, maxOutputLength) {
  const parts = [];
  while (bytes.length > 0) {
    const length = frameLength(bytes);
    if (length > bytes.length) throw new RangeError("a zstd frame is cut off");
    const part = await promisify(zstdDecompress)(bytes.subarray(0, length), { maxOutputLength });
    parts.push(part);
    maxOutputLength -= part.length;
    bytes = bytes.subarray(length);
  }
  return Buffer.concat(parts);
}

/**
 * @param {Buffer} bytes
 * @throws {RangeError} If the bytes do not begin with a frame, or end within a header.
 */
function frameLength(bytes) {
  if (!isZstd(bytes)) throw new RangeError("the bytes are not zstd");
  if (isSkippable(bytes)) return 8 + bytes.readUInt32LE(4);
  const flags = bytes.readUInt8(4);
  const [windowBytes, checksumBytes] = [flags & 0x20 ? 0 : 1, flags & 0x04 ? 4 : 0];
  const [dictionaryIdBytes, contentSizeBytes] = [[0, 1, 2, 4][flags & 3], [1 - windowBytes, 2, 4, 8][flags >> 6]];
  let length = 5 + windowBytes + dictionaryIdBytes + contentSizeBytes;
  for (let isLast = false; !isLast; ) {
    const block = bytes.readUIntLE(length, 3);
    isLast = (block & 1) === 1;
    length += 3 + (((block >> 1) & 3) === RUN_LENGTH_BLOCK ? 1 : block >> 3);
  }
  return length + checksumBytes;
}

/** @param {Buffer} bytes */
function isSkippable(bytes) {
  return (bytes.readUInt32LE() & ~0xf) === SKIPPABLE_MAGIC;
}
