// Ordered buckets and ranges against a real cluster. tests/interop/test_javascript.py starts it.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Client, InvalidRequest, makeKey, sortKey } from "../src/index.js";

assert.ok(process.env.TEST_CLUSTER_URLS, "there is no cluster: run `pytest tests/interop/test_javascript.py`");
const urls = process.env.TEST_CLUSTER_URLS.split(",");
const clientOf = (fetch) => new Client(urls, { timeout: 60_000, patience: 60_000, fetch });
const client = clientOf();

async function texts(range) {
  const found = [];
  for await (const { text } of range) found.push(text);
  return found.join();
}

for (const [kind, type] of [["ordered", "ordered"], ["orderedStrict", "ordered-strict"]]) {
  test(`a range has bounds, a direction, a limit and a cursor: ${type}`, async () => {
    const bucket = client[kind]("range-options");
    const puts = (first) => [8, 9, 10, 11].map((number) => ({ key: makeKey(first, number), value: `${number}` }));
    await bucket.putMany(["a/b c", "a"].flatMap(puts));
    const range = (options) => bucket.range(makeKey("a/b c"), options);
    assert.equal(await texts(range({ r: "all", pr: "quorum" })), "8,9,10,11");
    assert.equal(await texts(range({ from: sortKey(9), to: sortKey(11), reverse: true })), "10,9");
    assert.equal(await texts(range({ prefix: sortKey(10).slice(0, -1) })), "10,11");
    const { value: first } = await range().entries({ values: false, contexts: true }).next();
    assert.ok(first.exists && first.context && first.siblings.length === 0);
    assert.equal(await texts(range({ cursor: first.cursor, limit: 2 })), "9,10");
    assert.deepEqual([await range().count(), await range({ limit: 3 }).count()], [4, 3]);
    assert.ok((await client.buckets({ type })).includes("range-options"));
    await assert.rejects(bucket.range("a/b").count(), InvalidRequest);
  });

  test(`deleting a range keeps a write that it has not seen: ${type}`, async () => {
    const bucket = client[kind]("range-deletes");
    await bucket.putMany([Buffer.from("g/a\xff", "latin1"), "g/b", "g/c"].map((key) => ({ key, value: "old" })));
    const overtaken = clientOf(async (url, init) => {
      if (url.includes("put-many")) await bucket.put("g/b", "new", { w: "all" });
      return fetch(url, init);
    });
    const counts = await overtaken[kind]("range-deletes").range("g", { to: "c" }).delete({ w: "all" });
    assert.deepEqual([counts, counts.mayBeIncomplete], [{ deleted: 1, changed: 1 }, false]);
    assert.equal(await texts(bucket.range("g")), "new,old");
  });
}

test("ordered buckets resolve, overwrite and add", async () => {
  const writes = ["a", "b"].map((value) => ({ key: "g/k", value }));
  const resolve = (siblings) => siblings.map(({ text }) => text).sort().join("");
  const [merged, overwriting] = [client.ordered("range-siblings", { resolve }), client.ordered("range-overwriting")];
  await merged.putMany(writes);
  assert.equal(await texts(merged.range("g")), "ab");
  await overwriting.ensureOverwriting({ ttl: 3_600_000 });
  assert.ok((await overwriting.putMany(writes, { w: "all" }))[1].expiresAt);
  assert.equal(await texts(overwriting.range("g")), "b");
  assert.equal(await client.orderedStrict("range-sums").add("g/k", 5), 5);
  assert.equal(await texts(client.orderedStrict("range-sums").range("g")), "5");
});
