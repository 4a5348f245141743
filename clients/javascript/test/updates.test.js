// A read-modify-write keeps all that the caller did not change. tests/interop/test_javascript.py starts the cluster.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Client } from "../src/index.js";

assert.ok(process.env.TEST_CLUSTER_URLS, "there is no cluster: run `pytest tests/interop/test_javascript.py`");
const [url] = process.env.TEST_CLUSTER_URLS.split(",");
// A busy machine must not fail a test.
const client = new Client(url, { timeout: 60_000, patience: 60_000 });
const DESCRIBED = {
  "content-type": "application/ld+json",
  link: '</buckets/people/keys/bob>; riaktag="friend"',
  "x-riak-meta-shop": "north",
  "x-riak-index-city_bin": "Bern, 47.37,8.54",
  "x-riak-index-age_int": "41",
  "x-starling-field-schema": "2, 2",
};

async function store(path) {
  assert.ok((await fetch(`${url}${path}?ttl=3600`, { method: "PUT", headers: DESCRIBED, body: "[1]" })).ok);
  return describe(path);
}

async function describe(path) {
  const { headers } = await fetch(url + path, { method: "HEAD" });
  const names = [...Object.keys(DESCRIBED), "x-starling-expires-at"];
  return Object.fromEntries(names.map((name) => [name, headers.get(name)]));
}

function transact(bucket, change, options) {
  return client.transactWith([[bucket, "k"]], ([read], t) => t.put(bucket, "k", change(read), options));
}

for (const [kind, type] of [["bucket", "default"], ["strict", "strict"]]) {
  test(`an update keeps index entries and links, in a ${type} bucket`, async () => {
    const bucket = client[kind]("updated");
    const path = `/types/${type}/buckets/updated/keys/k`;
    const before = await store(path);
    await bucket.update("k", (value) => value);
    await bucket.updateJson("k", (items) => [...items, 2]);
    assert.deepEqual([(await bucket.get("k")).json, await describe(path)], [[1, 2], before]);
    await bucket.update("k", (value) => value, { metadata: {} });
    assert.deepEqual(await describe(path), { ...before, "x-riak-meta-shop": null });
  });
}

test("an update keeps the terms of all siblings, and the type of the chosen one", async () => {
  const path = "/buckets/merged/keys/k";
  await store(path);
  const headers = { "content-type": "text/csv", "x-riak-index-city_bin": "Chur, Bern" };
  await fetch(url + path, { method: "PUT", headers, body: "1,2" });
  const resolve = (siblings) => siblings.find(({ text }) => text === "[1]");
  await client.bucket("merged", { resolve }).update("k", (value) => value);
  const after = await describe(path);
  assert.deepEqual(after["x-riak-index-city_bin"].split(", ").sort(), ["47.37,8.54", "Bern", "Chur"]);
  assert.deepEqual([after["x-riak-index-age_int"], after["content-type"]], ["41", DESCRIBED["content-type"]]);
});

test("transactWith keeps all that a put does not give", async () => {
  const bucket = client.strict("transacted");
  const path = "/types/strict/buckets/transacted/keys/k";
  const before = await store(path);
  await transact(bucket, () => [2]);
  assert.deepEqual([(await bucket.get("k")).json, await describe(path)], [[2], before]);
  await transact(bucket, () => "4", { ttl: "never", contentType: "text/csv", metadata: {} });
  const given = { "x-starling-expires-at": null, "content-type": "text/csv", "x-riak-meta-shop": null };
  assert.deepEqual(await describe(path), { ...before, ...given });
});

test("transactWith keeps the encoding only of the same compressed bytes", async () => {
  const bucket = client.strict("compressed");
  await bucket.put("k", "opaque", { contentEncoding: "lz4" });
  for (const [change, encoding] of [[({ value }) => value, "lz4"], [() => "plain", undefined]]) {
    await transact(bucket, change);
    assert.equal((await bucket.get("k")).siblings[0].contentEncoding, encoding);
  }
});

test("a number that stays in its place keeps its digits", async () => {
  const bucket = client.strict("digits");
  const textOf = (count) => `{"rate":[0.12345678901234567890123,1.0,"1.0"],"price":19.90,"count":${count}}`;
  const increment = (json) => ({ ...json, count: json.count + 1 });
  await bucket.put("k", textOf("1.0"));
  await bucket.updateJson("k", increment);
  assert.equal((await bucket.get("k")).text, textOf("2"));
  await transact(bucket, ({ json }) => increment(json));
  assert.equal((await bucket.get("k")).text, textOf("3"));
});
