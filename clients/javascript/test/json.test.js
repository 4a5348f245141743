// Objects and arrays are stored as JSON, and read back equal. tests/interop/test_javascript.py starts the cluster.

import assert from "node:assert/strict";
import { test } from "node:test";
import { runInNewContext } from "node:vm";

import { Client, InvalidRequest, NotJson } from "../src/index.js";

assert.ok(process.env.TEST_CLUSTER_URLS, "there is no cluster: run `pytest tests/interop/test_javascript.py`");
const urls = process.env.TEST_CLUSTER_URLS.split(",");
const clientOf = (fetch) => new Client(urls, { timeout: 60_000, patience: 20_000, fetch });
const client = clientOf();
const DOCUMENT = { city: 'Zürich "7" 😀', n: [1, 2n ** 64n + 1n, -(10n ** 30n), 0.1, 1e300, true, null], empty: {} };
const isDiscreet = (kind) => (error) => error instanceof kind && !error.message.includes("secret") && !error.cause;

test("every write takes JSON, and every read returns it", async () => {
  const bucket = client.orderedStrict("json-everywhere");
  await bucket.put("g/put", DOCUMENT);
  await bucket.putMany([{ key: "g/many", value: DOCUMENT }]);
  await bucket.update("g/update", () => DOCUMENT);
  await client.transaction().put(bucket, "g/transaction", DOCUMENT).commit();
  const reads = [await bucket.get("g/put"), ...(await bucket.getMany(["g/put"]))];
  reads.push(...(await client.snapshot([[bucket, "g/put"]])));
  for await (const entry of bucket.range("g")) reads.push(entry);
  assert.equal(reads.length, 7);
  for (const { json, siblings } of reads) {
    assert.deepEqual([json, siblings[0].json, siblings[0].contentType], [DOCUMENT, DOCUMENT, "application/json"]);
  }
  await bucket.put("k", { at: new Date(0), gone: undefined, foreign: runInNewContext("({ a: [1] })") });
  assert.equal((await bucket.get("k")).text, '{"at":"1970-01-01T00:00:00.000Z","foreign":{"a":[1]}}');
  assert.equal((await bucket.get("missing")).json, undefined);
});

test("a change of the parsed value is not lost", async () => {
  const bucket = client.strict("json-changed");
  await bucket.put("k", { state: "new" });
  const read = await bucket.get("k");
  read.json.state = "done";
  await bucket.put("k", read.json, { context: read.context });
  assert.deepEqual((await bucket.get("k")).json, { state: "done" });
});

test("what would not read back equal is refused before it is sent", async () => {
  let requests = 0;
  const offline = clientOf(() => void requests++);
  const bucket = offline.strict("b");
  const cycle = [];
  cycle.push(cycle);
  const invalid = [NaN, -Infinity, 2 ** 53, "secret\ud800", { "secret\ud800": 1 }, cycle, new Date(NaN)];
  const mistyped = [undefined, Array(1), new Set(), new Map(), () => {}, Symbol("secret"), new (class {})()];
  mistyped.push(Buffer.from("secret"), Promise.resolve(), new Error("secret"));
  for (const [kind, items] of [[InvalidRequest, invalid], [TypeError, mistyped]]) {
    for (const value of items.map((item) => ({ secret: [item] }))) {
      await assert.rejects(bucket.put("k", value), isDiscreet(kind));
      await assert.rejects(bucket.putMany([{ key: "a", value: "a" }, { key: "k", value }]), kind);
      assert.throws(() => offline.transaction().put(bucket, "k", value), kind);
    }
  }
  for (const value of [null, undefined, 7, new Date(), new ArrayBuffer(1)]) {
    await assert.rejects(bucket.put("k", value), TypeError);
  }
  await assert.rejects(bucket.put("k", Promise.resolve({})), /await it first/);
  await assert.rejects(bucket.put("k", {}, { contentEncoding: "gzip" }), /does not compress/);
  assert.equal(requests, 0);
});

test("large integers keep their digits through an update", async () => {
  const bucket = client.strict("json-integers");
  await bucket.put("k", '{"__proto__": [9007199254740993, 1e+16, 9007199254740993.0, 1.5e300, -0.25, "1"]}');
  await bucket.updateJson("k", (value) => value);
  const expected = '{"__proto__":[9007199254740993,10000000000000000,9007199254740993,1.5e300,-0.25,"1"]}';
  assert.equal((await bucket.get("k")).text, expected);
});

test("a value that is not JSON is an error that does not quote it", async () => {
  const bucket = client.strict("json-malformed");
  for (const value of ["secret", '["secret", NaN]', "", "[1e999]", Buffer.from('"secret\xff"', "latin1")]) {
    await bucket.put("k", value);
    await assert.rejects(async () => (await bucket.get("k")).json, isDiscreet(NotJson));
    await assert.rejects(bucket.updateJson("k", () => ({})), NotJson);
  }
  await assert.rejects(async () => (await bucket.scan({ values: false }).next()).value.json, /values: false/);
});

test("concurrent updates all count, must return the whole value, and keep only a type of JSON", async () => {
  const bucket = client.strict("json-updates");
  await Promise.all([1, 2, 3].map(() => bucket.updateJson("k", async (old = []) => [...old, 1])));
  for (const change of [(items) => items.push(1), () => {}, JSON.stringify]) {
    await assert.rejects(bucket.updateJson("k", change), /whole new object/);
  }
  assert.deepEqual((await bucket.get("k")).json, [1, 1, 1]);
  for (const [contentType, kept] of [["text/plain", "application/json"], Array(2).fill("application/ld+json; v=1")]) {
    await bucket.put("k", "[]", { contentType });
    await bucket.updateJson("k", (value) => value);
    assert.equal((await bucket.get("k")).siblings[0].contentType, kept);
  }
});

test("resolve returns JSON or a sibling", async () => {
  await client.bucket("json-siblings").putMany([[1], [2]].map((value) => ({ key: "k", value })), { w: "all" });
  const merged = async (resolve) => (await client.bucket("json-siblings", { resolve }).get("k")).json;
  assert.deepEqual(await merged((siblings) => siblings.flatMap(({ json }) => json).sort()), [1, 2]);
  assert.deepEqual(await merged((siblings) => siblings.find(({ json }) => json[0] === 2)), [2]);
  for (const resolve of [(siblings) => siblings, async () => []]) await assert.rejects(merged(resolve), TypeError);
});

test("a later attempt sends the object as it was", async () => {
  const value = { n: 1 };
  const older = clientOf((url, init) => {
    value.n = 2;
    return url.includes("put-many") ? new Response("", { status: 404 }) : fetch(url, init);
  });
  await older.bucket("json-attempts").putMany([{ key: "k", value }]);
  const [{ json, contentType }] = (await client.bucket("json-attempts").get("k")).siblings;
  assert.deepEqual([json, contentType], [{ n: 1 }, "application/json"]);
});
