// Counters, sets, maps and overwriting buckets, with a real cluster. tests/interop/test_javascript.py starts it.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Client, IncrementUnknown, InvalidRequest } from "../src/index.js";

assert.ok(process.env.TEST_CLUSTER_URLS, "there is no cluster: run `pytest tests/interop/test_javascript.py`");
const urls = process.env.TEST_CLUSTER_URLS.split(",");
// A busy machine must not fail a test.
const patient = { timeout: 60_000, patience: 60_000 };
const client = new Client(urls, patient);

const record = (fields) => Object.assign(Object.create(null), fields);
const mapOf = ({ counters, flags, registers, sets }) => {
  return { counters: record(counters), flags: new Set(flags), registers: record(registers), sets: record(sets) };
};

async function collect(iterable) {
  const items = [];
  for await (const item of iterable) items.push(item);
  return items;
}

test("a counter returns its new value, keeps its expiry, and restarts after a delete", async (t) => {
  const views = client.counters(t.name);
  assert.deepEqual(await views.get("k"), { value: 0, exists: false, context: undefined, expiresAt: undefined });
  const first = await views.add("k", 5, { ttl: 3_600_000 });
  const [second, read] = [await views.add("k", -1, { ttl: 60_000 }), await views.get("k")];
  assert.deepEqual([first.value, second.value, read.value, read.exists], [5, 4, 4, true]);
  assert.ok(Math.abs(first.expiresAt - Date.now() - 3_600_000) < 600_000);
  assert.deepEqual([second.expiresAt, read.expiresAt], [first.expiresAt, first.expiresAt]);
  const extended = await views.add("k", 1, { ttl: 7_200_000, extendTtl: true });
  assert.deepEqual([first.ttlIgnored, second.ttlIgnored, extended.ttlIgnored], [undefined, true, undefined]);
  assert.ok(extended.expiresAt > first.expiresAt);
  assert.ok(await views.delete("k", { w: "all" }));
  assert.equal((await views.add("k")).value, 1);
});

test("parallel increments add up", async (t) => {
  await Promise.all(Array.from({ length: 64 }, () => client.counters(t.name).add("k")));
  assert.equal((await client.counters(t.name).get("k")).value, 64);
});

test("a large counter is exact as a bigint, and an error as a number", async (t) => {
  const most = 2n ** 63n - 1n;
  const added = await client.counters(t.name).add("k", most);
  assert.throws(() => added.value, { name: "RangeError", message: /bigint: true/ });
  const exact = client.counters(t.name, { bigint: true });
  assert.deepEqual([(await exact.get("k")).value, (await collect(exact.scan()))[0].value], [most, most]);
  await assert.rejects(exact.add("k"), { name: "InvalidRequest", message: /64 bits/ });

  const [counters, registers] = [{ 'a":1': -most }, { text: '\\"7 \\', long: '"1'.repeat(200_000) }];
  const updated = await client.maps(t.name, { bigint: true }).update("k", { add: counters, set: registers });
  assert.deepEqual(updated.value, mapOf({ counters, registers }));
  const read = await client.maps(t.name).get("k");
  assert.throws(() => read.value, RangeError);
});

test("an addition to a set survives a removal that has not seen it", async (t) => {
  const tags = client.sets(t.name);
  const { value, context } = await tags.add("k", ["rust", "東京"]);
  assert.deepEqual(value, new Set(["rust", "東京"]));
  await tags.add("k", "rust");
  assert.deepEqual((await tags.remove("k", value, { context })).value, new Set(["rust"]));
  assert.deepEqual((await tags.remove("k", ["rust", "absent"])).value, new Set());
  assert.equal((await tags.get("k")).exists, false);
});

test("a map has fields of four types, with any names", async (t) => {
  const carts = client.maps(t.name);
  const [counters, registers] = [{ figs: 2, ["__proto__"]: 1 }, { figs: "enable" }];
  await carts.update("k", { add: counters, set: registers, enable: "gift", addTo: { a_b: ["a", "b"] } });
  const sets = { a_b: new Set("ab") };
  assert.deepEqual((await carts.get("k")).value, mapOf({ counters, registers, flags: ["gift"], sets }));
  const changes = { remove: ["figs", "__proto__"], disable: "gift", addTo: { a_b: "c" }, removeFrom: { a_b: "a" } };
  assert.deepEqual((await carts.update("k", changes)).value, mapOf({ sets: { a_b: new Set("bc") } }));
});

test("a map whose context is too long for a header is read and deleted", async (t) => {
  const carts = client.maps(t.name);
  await carts.update("k", { add: { ...Array(300).fill(1) } });
  const { context } = await carts.get("k");
  await carts.update("k", { enable: "later" });
  assert.ok(context.length > 4096 && (await carts.delete("k", { context })));
  assert.deepEqual((await carts.get("k")).value, mapOf({ flags: ["later"] }));
});

test("JSON.stringify shows sets and flags as arrays", async (t) => {
  assert.equal(JSON.stringify((await client.sets(t.name).add("k", ["a", "b"])).value), '["a","b"]');
  const { value } = await client.maps(t.name).update("k", { enable: "gift", addTo: { tags: "a" } });
  assert.equal(JSON.stringify(value), '{"counters":{},"flags":["gift"],"registers":{},"sets":{"tags":["a"]}}');
});

test("a number in place of the options is refused", async (t) => {
  const reads = { get: ["k"], delete: ["k"], keys: [], scan: [], watch: [] };
  const ofLocks = { withLock: ["k", String], tryAcquire: ["k", "me", 1000], renew: ["k", 1], release: ["k", 1] };
  const calls = [
    [client, { bucket: ["b"], counters: ["b"], maps: ["b"], buckets: [] }],
    [client.bucket(t.name), { ...reads, put: ["k", "v"], update: ["k", String], getMany: [[]], putMany: [[]] }],
    [client.counters(t.name), { ...reads, add: ["k", 1] }],
    [client.locks(t.name), { ...ofLocks, show: ["k"] }],
  ];
  for (const [target, methods] of calls) {
    for (const [method, values] of Object.entries(methods)) {
      const call = async () => (await target[method](...values, 1000))?.next?.();
      await assert.rejects(call, /^TypeError: the options are an object/, method);
    }
  }
  assert.throws(() => new Client(urls, 1000), TypeError);
  for (const none of [false, 0, ""]) await client.bucket(t.name).put("k", "v", none);
});

test("an unknown increment advises only what this client offers", async (t) => {
  const text = "n2 timed out\nTo ask whether it has counted, add confirm=true and Idempotency-Key: 1f\n";
  const advise = async () => new Response(text, { status: 503, headers: { "x-starling-error": "increment_unknown" } });
  const added = new Client(urls, { ...patient, fetch: advise }).counters(t.name).add("k");
  await assert.rejects(added, /^IncrementUnknown: .*Repeat it only if.*(\n.*n2 timed out)+$/);
});

test("a malformed call writes nothing", async (t) => {
  const carts = client.maps(t.name);
  const malformed = [{ add: { a: 1.5 } }, { add: { a: 2 ** 53 } }, { add: new Map([["a", 1]]) }, { set: { a: 1 } }];
  for (const changes of [...malformed, { remove: 7 }, { increment: {} }]) {
    await assert.rejects(carts.update("k", { enable: "gift", ...changes }), TypeError);
  }
  await assert.rejects(carts.update("k", { add: { a: 2n ** 63n } }), InvalidRequest);
  await assert.rejects(carts.update("k", { enable: "\ud800" }), InvalidRequest);
  await assert.rejects(carts.update("k", { add: { a: 1 } }, { idempotencyKey: "again" }), InvalidRequest);
  await assert.rejects(client.sets(t.name).add("k", "a", "b"), /as a list/);
  await assert.rejects(client.bucket(t.name).ensureOverwriting(1000), TypeError);
  await assert.rejects(client.bucket(t.name).ensureOverwriting({ ttl: NaN }), InvalidRequest);
  assert.equal((await carts.get("k")).exists, false);
});

test("each type lists its own keys", async (t) => {
  const keys = ["..", "a/b c", Uint8Array.of(255)];
  for (const key of keys) await client.counters(t.name).add(key, 1, { w: "all" });
  assert.deepEqual(await collect(client.counters(t.name).keys()), keys);
  assert.deepEqual(await collect(client.sets(t.name).keys()), []);
  assert.ok((await client.buckets({ type: "counters" })).includes(t.name));
  assert.ok(!(await client.buckets()).includes(t.name));
});

test("a watch has typed values", { timeout: 120_000 }, async (t) => {
  const props = { method: "PUT", headers: { "content-type": "application/json" }, body: '{"props":{"feed":true}}' };
  assert.ok((await fetch(`${urls[0]}/types/sets/buckets/tags/props`, props)).ok);
  const tags = new Client(urls[0], patient).sets("tags");
  await tags.add("k", "a", { w: "all" });
  for await (const { events } of tags.watch({ start: "start", signal: t.signal })) {
    const change = events.find(({ type }) => type === "change");
    if (change) return assert.deepEqual([change.key, change.value, change.deleted], ["k", new Set("a"), false]);
  }
});

for (const laterWrites of [0, 40]) {
  test(`an increment whose answer is lost counts once, after ${laterWrites} later writes`, async (t) => {
    let attempts = 0;
    const loseTheFirst = async (url, request) => {
      const answer = await fetch(url, request);
      if (attempts++ > 0) return answer;
      for (let count = 0; count < laterWrites; count++) await client.counters(t.name).add("k");
      throw new Error("lost");
    };
    const added = new Client(urls, { ...patient, fetch: loseTheFirst }).counters(t.name).add("k", 100);
    if (laterWrites > 0) await assert.rejects(added, IncrementUnknown);
    else assert.equal((await added).value, 100);
    assert.equal((await client.counters(t.name).get("k")).value, 100 + laterWrites);
  });
}

test("the error for siblings names both ways out, and overwriting ends them", async () => {
  const sessions = client.bucket("shop/sessions é");
  for (const value of "ab") await sessions.put("k", value);
  const read = await sessions.get("k");
  assert.throws(() => read.value, { name: "UnresolvedSiblings", message: /`resolve`.*`ensureOverwriting/ });
  await Promise.all(urls.map(() => sessions.ensureOverwriting({ ttl: 1_800_000 })));
  await sessions.ensureOverwriting();
  const { expiresAt } = await sessions.put("k", "c");
  assert.ok(Math.abs(expiresAt - Date.now() - 1_800_000) < 600_000);
  assert.equal((await sessions.get("k")).text, "c");
});
