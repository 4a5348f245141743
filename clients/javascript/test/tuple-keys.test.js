// Keys that are made of parts. The clients for Rust and Python are tested with the same fixture.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { InvalidRequest, keyPrefix, makeKey, sortKey, sortKeyPrefix, splitKey } from "../src/index.js";

const FIXTURE = JSON.parse(readFileSync(new URL("../../../tests/fixtures/tuple-keys.json", import.meta.url), "utf8"));
const TYPES = { text: "string", integer: "bigint", time: "date" };
const PARSERS = { text: String, integer: BigInt, time: (text) => new Date(Number(text)) };

test("keys have the pinned bytes, and split into their parts", () => {
  for (const [key, described] of FIXTURE.keys) {
    const parts = described.map(([kind, text]) => PARSERS[kind](text));
    const types = described.map(([kind]) => TYPES[kind]);
    assert.equal(makeKey(...parts), key);
    assert.deepEqual(splitKey(key, ...types), parts);
    assert.deepEqual(splitKey(Buffer.from(key), ...types), parts);
  }
});

test("a sort key has the pinned bytes after the group", () => {
  for (const [key, described] of FIXTURE.keys) {
    const later = described.slice(1).map(([kind, text]) => PARSERS[kind](text));
    const expected = key.split("/").slice(1).join("/");
    if (expected) assert.deepEqual([sortKey(...later), sortKeyPrefix(...later)], [expected, `${expected}#`]);
  }
  assert.equal(sortKeyPrefix(""), "#");
  assert.throws(() => sortKey(""), InvalidRequest);
});

test("a key with another spelling or other parts is not split", () => {
  for (const [key, second] of [...FIXTURE.mismatches, [Buffer.from("g/\xff", "latin1"), "text"]]) {
    assert.throws(() => splitKey(key, "string", TYPES[second]), InvalidRequest, String(key));
  }
});

test("a prefix ends with its separator", () => {
  assert.equal(keyPrefix("a/b"), "a%2Fb/");
  assert.equal(keyPrefix("ann", "open"), "ann/open#");
});

test("numbers make the same keys as bigints, and are never rounded", () => {
  assert.equal(makeKey(-9, -0, 10), makeKey(BigInt(-9), BigInt(0), BigInt(10)));
  assert.deepEqual(splitKey(makeKey(-9, 10), "number", "number"), [-9, 10]);
  assert.throws(() => splitKey("00009007199254740993", "number"), /split it as "bigint"/);
});

test("a time with microseconds is never rounded, and can be split as a string", () => {
  const key = "g/1970-01-01T00:00:00.000001Z";
  assert.throws(() => splitKey(key, "string", "date"), /split it as "string"/);
  assert.equal(makeKey(...splitKey(key, "string", "string")), key);
});

test("parts beyond the limits are refused", () => {
  assert.ok(makeKey("é".repeat(1024)));
  const integers = [1.5, NaN, 2 ** 53, BigInt("18446744073709551616"), BigInt("-9223372036854775809")];
  const times = [NaN, -62135596800001, 253402300800000].map((milliseconds) => new Date(milliseconds));
  for (const part of ["", `${"é".repeat(1024)}a`, "\udcff", ...integers, ...times]) {
    assert.throws(() => makeKey(part), InvalidRequest);
  }
  for (const part of [true, null, undefined, ["a", 1], Buffer.from("a")]) {
    assert.throws(() => makeKey("g", part), TypeError);
  }
  assert.throws(() => splitKey("g/1", "string", "float"), TypeError);
});
