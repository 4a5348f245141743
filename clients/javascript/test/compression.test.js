// Values that are stored with zstd, which Node supports since 22.15.

import assert from "node:assert/strict";
import { test } from "node:test";
import zlib from "node:zlib";

import { Client } from "../src/index.js";
import { VALUE_HEADERS, serve } from "./servers.js";

const skip = !zlib.zstdCompressSync && "this release of Node has no zstd";
const NUMBERS = Array.from({ length: 100_000 }, (_, number) => number).join();
/** "figs" in a frame with a checksum. */
const FIGS = Buffer.from("KLUv/SQEIQAAZmlnc0HgXQs=", "base64");
const SKIPPABLE_FRAME = Buffer.from([0x50, 0x2a, 0x4d, 0x18, 1, 0, 0, 0, 7]);

async function read(t, stored, options) {
  const headers = { ...VALUE_HEADERS, "content-encoding": "zstd" };
  const { url } = await serve(t, (_, response) => response.writeHead(200, headers).end(stored));
  const bucket = new Client(url, { timeout: 60_000, ...options }).bucket("b");
  const [{ value, contentEncoding }] = (await bucket.get("k")).siblings;
  return [Buffer.from(value), contentEncoding];
}

test("a zstd value is decompressed if Node can, and is marked otherwise", async (t) => {
  const expected = skip ? [FIGS, "zstd"] : [Buffer.from("figs"), undefined];
  for (const options of [{}, { fetch }]) assert.deepEqual(await read(t, FIGS, options), expected);
});

test("all frames of a zstd value are read", { skip }, async (t) => {
  const texts = [NUMBERS, "", "a".repeat(1 << 20)];
  const frames = texts.map((text) => zlib.zstdCompressSync(text));
  const [value] = await read(t, Buffer.concat([SKIPPABLE_FRAME, ...frames, FIGS]));
  assert.ok(value.toString() === `${texts.join("")}figs`);
});

test("a zstd value that was stored cut off is not returned in part", { skip }, async (t) => {
  const whole = zlib.zstdCompressSync(NUMBERS);
  const parts = [5, whole.length / 2, -1].map((end) => whole.subarray(0, end));
  for (const stored of [...parts, FIGS.subarray(0, -1)]) {
    await assert.rejects(read(t, stored), { name: "InvalidRequest", message: /does not match its Content-Encoding/ });
  }
});
