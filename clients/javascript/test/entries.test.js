// Entries have their contexts and their parts, and parts select entries. tests/interop/test_javascript.py starts the
// cluster, and turns on the feed of the bucket `prefixes`.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Client, ConditionNotMet, InvalidRequest, makeKey } from "../src/index.js";

assert.ok(process.env.TEST_CLUSTER_URLS, "there is no cluster: run `pytest tests/interop/test_javascript.py`");
const urls = process.env.TEST_CLUSTER_URLS.split(",");
const clientOf = (fetch) => new Client(urls, { timeout: 60_000, patience: 60_000, fetch });
const client = clientOf();
const NOON = new Date("2026-12-30T12:00:00.001Z");
const GROUP = "Globex Inc/EU";

async function collect(items, convert = (item) => item) {
  const found = [];
  for await (const item of items) found.push(convert(item));
  return found;
}

const partsOf = (entries) => collect(entries, ({ parts }) => parts);
const putAll = (bucket, tuples) => bucket.putMany(tuples.map((parts) => ({ key: makeKey(...parts), value: [] })));

test("the context of an entry guards a write", async () => {
  const jobs = client.orderedStrict("guarded");
  await jobs.createIndex("by-state", ["state"]);
  const range = jobs.range("g");
  const query = jobs.query("by-state", { equal: ["new"] });
  for (const entries of [range, range.entries({ values: false }), query, jobs.scan(), jobs.scan({ values: false })]) {
    await jobs.put("g/1", { state: "new" });
    const [{ key, context }] = await collect(entries);
    await jobs.put(key, { state: "mine" }, { context });
    await assert.rejects(jobs.put(key, {}, { context }), ConditionNotMet);
    await assert.rejects(client.transaction().put(jobs, key, {}, { context }).commit(), ConditionNotMet);
    assert.ok((await jobs.putMany([{ key, value: {}, context }]))[0] instanceof ConditionNotMet);
  }
});

test("a strict entry without a context cannot make a write unconditional", async () => {
  const jobs = client.orderedStrict("unguarded");
  await jobs.createIndex("by-state", ["state"]);
  await jobs.put("g/1", { state: "new" });
  const listings = [jobs.range("g"), jobs.query("by-state")].map((selection) => selection.entries({ contexts: false }));
  for (const entries of [jobs.scan({ clocks: false }), ...listings]) {
    const [{ key, context }] = await collect(entries);
    await assert.rejects(jobs.put(key, { state: "mine" }, { context }), /context is empty/);
  }
});

test("the context of a scanned set spares a later addition", async () => {
  const sets = client.sets("scanned");
  await sets.add(makeKey("ann", 9), "old");
  const [{ key, context, parts }] = await collect(sets.scan({ prefix: ["ann"] }));
  await sets.add(key, "new");
  await sets.delete(key, { context });
  assert.deepEqual([parts, [...(await sets.get(key)).value]], [["ann", 9], ["new"]]);
});

test("keys, counts and an explicit false ask for no contexts", async () => {
  const asked = [];
  const bucket = clientOf((url, init) => asked.push(url) && fetch(url, init)).ordered("no-contexts");
  await bucket.createIndex("i", ["n"]);
  for (const selection of [bucket.range("g"), bucket.query("i")]) {
    await Promise.all([collect(selection.keys()), collect(selection.entries({ contexts: false })), selection.count()]);
  }
  await collect(bucket.scan({ clocks: false }));
  assert.doesNotMatch(asked.join(), /(contexts|clocks)=true/);
});

test("parts select whole parts of a range", async () => {
  const bucket = client.ordered("whole-parts");
  const all = [["op"], ["open"], ["open", 9], ["open", 9, "a"], ["open", 10], ["open door", 1], ["opened", 1]];
  await putAll(bucket, all.map((parts) => [GROUP, ...parts]));
  const found = (options) => collect(bucket.range([GROUP], options), ({ parts }) => parts.slice(1));
  assert.deepEqual(await found(), all);
  assert.deepEqual(await found({ prefix: ["open"] }), all.slice(1, 5));
  assert.deepEqual(await found({ prefix: ["open", 9], reverse: true }), [["open", 9, "a"], ["open", 9]]);
  assert.deepEqual(await found({ prefix: ["open"], from: ["open", 9], to: ["open", 10] }), all.slice(2, 4));
  await assert.rejects(async () => found({ prefix: ["open"], from: 9 }), /must begin with the parts of the prefix/);
  assert.deepEqual(await found({ prefix: "open" }), all.slice(1));
  const [last] = await collect(bucket.range([GROUP], { reverse: true }));
  assert.deepEqual(await found({ from: last.sortKey }), [["opened", 1]]);
  await assert.rejects(bucket.range([GROUP], { to: last.parts }).delete(), /only the sort key/);
  assert.equal((await bucket.range([GROUP], { prefix: ["open"] }).delete()).deleted, 4);
});

test("an integer or a Date is one part, and bad parts are refused", async () => {
  const bucket = client.ordered("one-part");
  await putAll(bucket, [[7, NOON], [NOON, 0], [NOON, -1]]);
  assert.deepEqual(await partsOf(bucket.range(7n, { from: NOON })), [[7, NOON]]);
  assert.deepEqual(await partsOf(bucket.range(NOON, { to: 0 })), [[NOON, -1]]);
  assert.throws(() => bucket.range(["acme", "open"]), /range\(\[first\], \{ prefix/);
  for (const name of ["from", "to", "prefix"]) {
    for (const parts of [[], 1.5]) assert.throws(() => bucket.range("g", { [name]: parts }), InvalidRequest);
    for (const parts of [[undefined], true]) assert.throws(() => bucket.range("g", { [name]: parts }), TypeError);
  }
});

test("an integer as the lower bound does not select handwritten numbers", async () => {
  const bucket = client.ordered("handwritten");
  await bucket.put("g/1", "");
  await assert.rejects(collect(bucket.range("g", { from: 9 })), /number as text/);
  await assert.rejects(bucket.range("g", { from: [9] }).delete(), /number as text/);
  assert.ok((await bucket.get("g/1")).exists);
});

test("parts select whole parts of a listing, a scan and a watch", async () => {
  const bucket = client.bucket("prefixes");
  const all = [["a b"], ["a b", "x"], ["a b", "x", 1], ["a b", "xy"], ["a bc", "x"]];
  await putAll(bucket, all);
  for (const [prefix, expected] of [[["a b"], all.slice(0, 4)], [["a b", "x"], all.slice(1, 3)]]) {
    const keys = expected.map((parts) => makeKey(...parts));
    assert.deepEqual(await collect(bucket.keys({ prefix, pageSize: 1 })), keys);
    assert.deepEqual((await partsOf(bucket.scan({ prefix }))).sort(), expected);
    const changed = new Set();
    for await (const { events } of bucket.watch({ prefix, start: "start" })) {
      for (const { parts } of events.filter(({ type }) => type === "change")) changed.add(makeKey(...parts));
      if (events.some(({ type }) => type === "scanned")) break;
    }
    assert.deepEqual([...changed].sort(), keys);
  }
});

test("the parts of an entry make its key again, and are not enumerable", async () => {
  const bucket = client.strict("decoded");
  async function entryOf(key) {
    await bucket.put(key, "");
    return (await bucket.scan({ prefix: key }).next()).value;
  }
  const texts = ["a/b#c %", "", "x/y", "9", "9".repeat(20), "2026-12-30T10:00:00.000001Z"];
  for (const parts of [[-(2n ** 63n), 2n ** 53n, 2 ** 53 - 1, NOON], texts]) {
    assert.deepEqual((await entryOf(makeKey(...parts))).parts, parts);
  }
  const binary = Uint8Array.of(98, 47, 255);
  for (const [key, sortKey] of [["c d/1/2", "1/2"], ["e#f", undefined], [binary, binary.slice(2)]]) {
    const entry = await entryOf(key);
    assert.deepEqual([entry.sortKey, { ...entry }.key], [sortKey, key]);
    assert.throws(() => entry.parts, InvalidRequest);
  }
});

test("an argument that would silently count as empty is refused", async () => {
  const bucket = client.orderedStrict("b");
  for (const listing of [bucket.range("g"), bucket.query("i"), bucket.keys(), client.sets("b").scan()]) {
    assert.throws(() => Array.from(listing), /for await/);
  }
  for (const items of [bucket.keys(), Promise.resolve([]), { key: "k", value: "v" }]) {
    for (const call of [bucket.getMany(items), bucket.putMany(items), client.snapshot(items)]) {
      await assert.rejects(call, /is an array/);
    }
  }
  for (const options of [NOON, new Map(), Promise.resolve({})]) {
    assert.throws(() => bucket.range("g", options), /options are an object/);
  }
  await assert.rejects(bucket.put("k", "v", { metadata: new Map([["a", "b"]]) }), /plain object/);
  assert.throws(() => bucket.query("i", { from: NOON }), /toISOString/);
});
