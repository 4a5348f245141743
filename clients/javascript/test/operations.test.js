// The client against a real cluster. tests/interop/test_javascript.py starts it, and names it in the environment.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import zlib from "node:zlib";

import { Client, ConditionNotMet, InvalidRequest, OutcomeUnknown, UnresolvedSiblings } from "../src/index.js";

assert.ok(process.env.TEST_CLUSTER_URLS, "there is no cluster: run `pytest tests/interop/test_javascript.py`");
const urls = process.env.TEST_CLUSTER_URLS.split(",");
// A busy machine must not fail a test.
const timeout = 60_000;
const client = new Client(urls, { timeout, patience: timeout });

const ALL_BYTES = Uint8Array.from({ length: 256 }, (_, byte) => byte);
const bytes = (text) => new TextEncoder().encode(text);
const text = (value) => new TextDecoder().decode(value);
const union = (siblings) => [...new Set(siblings.flatMap((sibling) => sibling.text.split(",")))].sort().join();
const starling = (...args) => promisify(execFile)("starling", args);

async function collect(iterable) {
  const items = [];
  for await (const item of iterable) items.push(item);
  return items;
}

async function eventually(what, isTrue) {
  const deadline = performance.now() + 120_000;
  while (!(await isTrue())) {
    assert.ok(performance.now() < deadline, `waited in vain until ${what}`);
    await sleep(20);
  }
}

/** Delivers all requests, and loses the answers to some writes. */
function losesAnswers(isLost) {
  let writes = 0;
  return async (url, init) => {
    const response = await fetch(url, init);
    if (init.method !== "GET" && isLost(writes++)) throw new TypeError("lost");
    return response;
  };
}

test("a key exists while it has a value", async (t) => {
  const bucket = client.bucket(t.name);
  const exist = (reads) => reads.map((read) => read.exists);
  assert.equal((await bucket.get("k")).exists, false);
  for (const value of ["", "a sibling"]) {
    await bucket.put("k", value, { w: "all" });
    assert.equal((await bucket.get("k")).exists, true);
  }
  assert.deepEqual(exist(await bucket.getMany(["k", "other"])), [true, false]);
  assert.deepEqual(exist(await collect(bucket.scan({ values: false }))), [true]);
  await bucket.delete("k", { w: "all" });
  assert.equal((await bucket.get("k")).exists, false);
  assert.deepEqual(exist(await collect(bucket.scan({ tombstones: true }))), [false]);
});

test("a value comes back with its content type and metadata", async (t) => {
  const bucket = client.bucket(t.name);
  await bucket.put("k", ALL_BYTES, { contentType: "image/png", metadata: { City: "Zürich: 東京 à", empty: "" } });
  const [sibling] = (await bucket.get("k", { r: "all" })).siblings;
  assert.deepEqual([sibling.value, sibling.contentType], [ALL_BYTES, "image/png"]);
  assert.deepEqual(sibling.metadata, { city: "Zürich: 東京 à", empty: "" });
  assert.ok(Math.abs(sibling.lastModified - Date.now()) < 300_000);
});

test("an empty value differs from no value", async (t) => {
  const bucket = client.bucket(t.name);
  const { siblings, context, value, text } = await bucket.get("k");
  assert.deepEqual([siblings, context, value, text], [[], undefined, undefined, undefined]);
  await bucket.put("k", "");
  assert.equal((await bucket.get("k")).text, "");
});

test("siblings are resolved and replaced by their context", async (t) => {
  const bucket = client.bucket(t.name);
  await bucket.put("k", "milk");
  assert.deepEqual(await bucket.put("k", "figs"), { context: undefined, siblingCount: 2, expiresAt: undefined });
  await assert.rejects(bucket.update("k", text), UnresolvedSiblings);
  const read = await client.bucket(t.name, { resolve: union }).get("k");
  const { context } = await bucket.put("k", read.value, { context: read.context });
  assert.equal((await bucket.get("k")).text, "figs,milk");
  assert.equal((await bucket.put("k", "tea", { context })).siblingCount, 1);
});

test("siblings keep their bytes and their metadata", async (t) => {
  const bucket = client.bucket(t.name);
  const values = [bytes(""), bytes("\r\n"), bytes("\r\n\r\n--\r\n"), ALL_BYTES];
  const written = values.map((value, number) => ({ value, metadata: { number: `${number}: à`, empty: "" } }));
  for (const { value, metadata } of written) await bucket.put("k", value, { metadata });
  const found = (await bucket.get("k")).siblings.map(({ value, metadata }) => ({ value, metadata }));
  assert.deepEqual(new Set(found), new Set(written));
});

test("a concurrent delete is no sibling", async (t) => {
  const bucket = client.bucket(t.name);
  const { context } = await bucket.put("k", "old");
  await Promise.all([bucket.put("k", "a"), bucket.put("k", "b")]);
  assert.equal(await bucket.delete("k", { context }), true);
  assert.deepEqual((await bucket.get("k")).siblings.map((sibling) => sibling.text).sort(), ["a", "b"]);
});

test("a deleted key has a context for the next write", async (t) => {
  const bucket = client.bucket(t.name);
  assert.equal(await bucket.delete("k"), false);
  await Promise.all([bucket.put("k", "a"), bucket.put("k", "b")]);
  assert.deepEqual([await bucket.delete("k"), await bucket.delete("k")], [true, false]);
  assert.ok((await bucket.get("k")).context);
  await bucket.update("k", (value) => value ?? "again");
  assert.equal((await bucket.get("k")).text, "again");
});

test("conditions refuse a writer that has not seen the key", async (t) => {
  const bucket = client.bucket(t.name);
  const { context } = await bucket.put("k", "a", { ifUnchanged: true });
  await bucket.put("k", "b", { context, ifUnchanged: true });
  for (const condition of [{ ifAbsent: true }, { ifUnchanged: true }, { ifUnchanged: true, context }]) {
    await assert.rejects(bucket.put("k", "c", condition), ConditionNotMet);
  }
  await assert.rejects(bucket.delete("k", { context, ifUnchanged: true }), ConditionNotMet);
  assert.equal((await bucket.get("k")).text, "b");
});

test("a value expires", async (t) => {
  const bucket = client.bucket(t.name);
  await bucket.put("k", "a", { ttl: 50 });
  await eventually("the value has expired", async () => !(await bucket.get("k")).value);
});

test("an update keeps the expiry, the content type and the metadata", async (t) => {
  const bucket = client.bucket(t.name);
  const { expiresAt } = await bucket.put("k", "1", { ttl: 3_600_000, contentType: "a/b", metadata: { by: "Zoë" } });
  assert.ok(Math.abs(expiresAt - Date.now() - 3_600_000) < 300_000);
  await bucket.update("k", async (value) => `${text(value)},2`);
  const [kept] = (await bucket.get("k")).siblings;
  assert.deepEqual([kept.text, kept.contentType, kept.metadata], ["1,2", "a/b", { by: "Zoë" }]);
  assert.deepEqual(kept.expiresAt, expiresAt);
  await bucket.update("k", text, { ttl: "never", metadata: {} });
  const [changed] = (await bucket.get("k")).siblings;
  assert.deepEqual([changed.expiresAt, changed.metadata], [undefined, {}]);
});

test("concurrent updates lose no increment", async (t) => {
  const bucket = client.bucket(t.name);
  await Promise.all(Array.from({ length: 20 }, () => bucket.update("k", (value) => String(Number(text(value)) + 1))));
  assert.equal((await bucket.get("k")).text, "20");
});

test("compressed values read the same alone and as siblings", async (t) => {
  const bucket = client.bucket(t.name, { resolve: union });
  const read = async (key) => (await bucket.get(key)).siblings.map((one) => [one.text, one.contentEncoding]);
  const compressors = { gzip: zlib.gzipSync, deflate: zlib.deflateSync, br: zlib.brotliCompressSync };
  for (const [contentEncoding, compress] of Object.entries(compressors)) {
    await bucket.put(contentEncoding, compress("figs"), { contentEncoding });
    assert.deepEqual(await read(contentEncoding), [["figs", undefined]]);
    await bucket.put(contentEncoding, "milk");
    await bucket.update(contentEncoding, (value) => `${text(value)},tea`);
    assert.deepEqual(await read(contentEncoding), [["figs,milk,tea", undefined]]);
  }
});

test("a value that cannot be decompressed is not updated, and can be deleted", async (t) => {
  const bucket = client.bucket(t.name);
  for (const contentEncoding of ["lz4", "gzip", "br"]) {
    await bucket.put(contentEncoding, "this is not compressed", { contentEncoding });
    await assert.rejects(bucket.update(contentEncoding, text), InvalidRequest);
  }
  assert.equal((await bucket.get("lz4")).siblings[0].contentEncoding, "lz4");
  assert.equal(await bucket.delete("gzip"), true);
});

test("a value that was stored cut off is not returned in part", async (t) => {
  const bucket = client.bucket(t.name);
  const whole = zlib.gzipSync(Array.from({ length: 20_000 }, (_, number) => number).join());
  await bucket.put("k", whole.subarray(0, whole.length / 2), { contentEncoding: "gzip" });
  await assert.rejects(bucket.get("k"), { name: "InvalidRequest", message: /does not match its Content-Encoding/ });
});

test("a large value keeps metadata that is not ASCII", async (t) => {
  const bucket = client.bucket(t.name);
  await bucket.put("k", new Uint8Array(1 << 20), { metadata: { city: "Zürich 東京" } });
  const [{ value, metadata }] = (await bucket.get("k")).siblings;
  assert.deepEqual([value.length, metadata], [1 << 20, { city: "Zürich 東京" }]);
});

test("any bytes are a key and are listed", async () => {
  const bucket = client.bucket("../a js+ü");
  const longest = Uint8Array.from({ length: 2048 }, (_, index) => index);
  const keys = [longest, "%41", ".", "..", "A", "a+b &c=#", "a/b", "é", Uint8Array.of(255)];
  for (const key of keys) await bucket.put(key, "v");
  assert.deepEqual(await collect(bucket.keys({ pageSize: 1 })), keys);
  assert.deepEqual(await collect(bucket.keys({ prefix: "a", after: "a+c" })), ["a/b"]);
  assert.ok((await client.buckets()).includes("../a js+ü"));
});

test("invalid requests say why and quote no value", async (t) => {
  const bucket = client.bucket(t.name);
  const refusal = (reason) => (error) =>
    error instanceof InvalidRequest && error.message.includes(reason) && !error.message.includes("secret");
  for (const [options, reason] of [
    [{ w: 9 }, "9"],
    [{ ttl: 0 }, "ttl"],
    [{ timeout: 0 }, "timeout"],
    [{ context: "not a context" }, "base64"],
    [{ metadata: { a: "secret\r\nb: c" } }, "control character"],
    [{ metadata: { "a b": "secret" } }, "name"],
  ]) {
    await assert.rejects(bucket.put("k", "secret", options), refusal(reason));
  }
  await assert.rejects(bucket.delete(""), refusal("key"));
  await assert.rejects(bucket.get("\ud800"), refusal("surrogate"));
  await assert.rejects(bucket.put("k", new Uint8Array(9 << 20)), refusal("max_value_size"));
  await assert.rejects(bucket.put("k", "a", { ifabsent: true }), /there is no option ifabsent/);
  await assert.rejects(bucket.put("k", 1), TypeError);
});

test("a write whose answer is lost happens once", async (t) => {
  const bucket = new Client(urls, { timeout, fetch: losesAnswers((number) => number % 2 === 0) }).bucket(t.name);
  await bucket.put("plain", "a");
  await bucket.put("conditional", "a", { ifAbsent: true });
  await bucket.update("conditional", (value) => `${text(value)}b`);
  assert.deepEqual([(await bucket.get("plain")).text, (await bucket.get("conditional")).text], ["a", "ab"]);
  assert.equal(await bucket.delete("plain"), true);
});

test("a write with an unknown outcome can be repeated", async (t) => {
  const lossy = new Client(urls, { timeout: 500, fetch: losesAnswers(() => true) }).bucket(t.name);
  const unknown = await lossy.put("k", "a").catch((error) => error);
  assert.ok(unknown instanceof OutcomeUnknown);
  await client.bucket(t.name).put("k", "a", { idempotencyKey: unknown.idempotencyKey });
  assert.equal((await client.bucket(t.name).get("k", { r: "all" })).text, "a");
});

// A key remembers 8 replaced writes. An older one that has waited in a paused node would return as a sibling.
const LOG_LENGTH = 8;

for (const [fault, cure] of Object.entries({ kill: "start", pause: "resume" })) {
  test(`no write fails, is lost or happens twice after \`starling local ${fault}\``, async (t) => {
    const bucket = new Client(urls, { timeout }).bucket(t.name);
    const written = [[], [], [], []];
    let isRunning = true;

    // In each round, a writer appends to a log of its own and writes a new key without a context.
    async function write(entries, writer) {
      while (isRunning) {
        const entry = `${writer}-${entries.length} `;
        await bucket.update(`log ${writer} ${Math.floor(entries.length / LOG_LENGTH)}`, (log) => text(log) + entry);
        await bucket.put(entry, entry);
        entries.push(entry);
      }
    }
    function progress() {
      const goal = Math.max(...written.map((entries) => entries.length)) + 10;
      return eventually("all have written", () => !isRunning || written.every((entries) => entries.length >= goal));
    }
    async function disturb() {
      for (const command of [fault, cure]) {
        await progress();
        await starling("local", command, "2");
      }
      await progress();
    }

    const tasks = [...written.map(write), disturb()].map((task) => task.finally(() => (isRunning = false)));
    await Promise.allSettled(tasks);
    await Promise.all(tasks);
    for (const [writer, entries] of written.entries()) {
      for (let start = 0; start < entries.length; start += LOG_LENGTH) {
        const log = await bucket.get(`log ${writer} ${start / LOG_LENGTH}`);
        assert.equal(log.text, entries.slice(start, start + LOG_LENGTH).join(""));
      }
      for (const entry of entries) assert.equal((await bucket.get(entry)).text, entry);
    }
  });
}

test("one request at a time gets past a stopped process", { timeout: 120_000 }, async (t) => {
  await starling("local", "pause", "2");
  t.after(() => starling("local", "resume", "2"));
  // The client begins at the stopped node. The patience never ends on this clock, so only a hedge can leave that node.
  t.mock.method(Math, "random", () => 0.5);
  t.mock.method(performance, "now", () => 0);
  const bucket = new Client(urls, { timeout }).bucket(t.name);
  for (const key of "abcdef") {
    await bucket.put(key, "v");
    assert.equal((await bucket.get(key)).text, "v");
    assert.ok(await bucket.delete(key));
  }
});
