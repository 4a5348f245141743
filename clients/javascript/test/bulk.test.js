// Scans, bulk gets and bulk writes against a real cluster. tests/interop/test_javascript.py starts it.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { inspect, promisify } from "node:util";
import zlib from "node:zlib";

import { BulkError, Client } from "../src/index.js";
import { serve } from "./servers.js";

assert.ok(process.env.TEST_CLUSTER_URLS, "there is no cluster: run `pytest tests/interop/test_javascript.py`");
const urls = process.env.TEST_CLUSTER_URLS.split(",");
const ALL_BYTES = Uint8Array.from({ length: 256 }, (_, byte) => byte);

// A busy machine must not fail a test.
const bucketOf = (name, fetch) => new Client(urls, { timeout: 60_000, patience: 60_000, fetch }).bucket(name);
const outcomes = (results) => results.map((result) => (result instanceof Error ? result.name : "ok"));
const puts = (keys) => keys.map((key) => ({ key, value: key }));
const asOlderNode = (url, init) => fetch(url.replace(/-many\?|scan\?/, "unknown?"), init);

async function collect(iterable) {
  const items = [];
  for await (const item of iterable) items.push(item);
  return items;
}

for (const [name, ownFetch] of [["current", undefined], ["older", asOlderNode]]) {
  test(`with ${name} nodes, each key gets what a single request would get`, async () => {
    const bucket = bucketOf(name, ownFetch);
    const { context } = await bucket.put("old", "v");
    const results = await bucket.putMany([
      { key: ALL_BYTES, value: ALL_BYTES, contentType: "image/png", metadata: { City: "東京" }, ttl: 3_600_000 },
      { key: "packed", value: zlib.gzipSync("plain"), contentEncoding: "gzip" },
      { key: "twice", value: "a" },
      { key: "twice", value: "" },
      { key: "old", delete: true, context },
      { key: "twice", value: "c", ifAbsent: true },
      { key: "", value: "v" },
    ], { returnErrors: true });
    assert.deepEqual(outcomes(results), [...Array(5).fill("ok"), "ConditionNotMet", "InvalidRequest"]);
    assert.ok(results[0].context && results[0].expiresAt > new Date());

    const keys = [ALL_BYTES, "packed", "twice", "old", "absent", "packed"];
    const fetched = await bucket.getMany(keys, { r: "all" });
    assert.deepEqual(fetched, await Promise.all(keys.map((key) => bucket.get(key, { r: "all" }))));
    assert.deepEqual(fetched.map(({ siblings }) => siblings.length), [1, 1, 2, 0, 0, 1]);
    assert.deepEqual([fetched[0].value, fetched[0].siblings[0].metadata], [ALL_BYTES, { city: "東京" }]);
    assert.equal(fetched[1].text, "plain");
  });
}

test("bulk calls throw while the cluster is down", async (t) => {
  const { url } = await serve(t, (_, answer) => answer.writeHead(503, { "x-starling-error": "unavailable" }).end());
  const bucket = new Client(url, { timeout: 300 }).bucket("b");
  await assert.rejects(bucket.putMany(puts(["a", "b"])), { name: "BulkError", message: /^2 of 2 writes failed/ });
  await assert.rejects(bucket.getMany(["a"]), { name: "BulkError", message: /^1 of 1 reads failed/ });
});

test("a bulk call throws after its last batch, with all results", async () => {
  const bucket = bucketOf("thrown");
  const conditional = { key: "a", value: "v", ifAbsent: true };
  const writes = [{ key: "a", value: "v", metadata: { pin: "secret" } }, ...puts([""]), conditional, ...puts(["b"])];
  const ofWrites = await bucket.putMany(writes).catch((error) => error);
  assert.ok(ofWrites instanceof BulkError);
  assert.match(ofWrites.message, /^1 of 4 writes failed.*results\[1\] is InvalidRequest/);
  assert.deepEqual(outcomes(ofWrites.results), ["ok", "InvalidRequest", "ConditionNotMet", "ok"]);
  assert.equal(ofWrites.cause, ofWrites.results[1]);
  assert.deepEqual(outcomes(await bucket.putMany([conditional])), ["ConditionNotMet"]);

  const ofReads = await bucket.getMany(["a", "", "b"]).catch((error) => error);
  assert.deepEqual(outcomes(ofReads.results), ["ok", "InvalidRequest", "ok"]);
  assert.doesNotMatch(inspect(ofReads, { depth: null }), /secret/);
  assert.deepEqual(outcomes(await bucket.getMany(["a", ""], { returnErrors: true })), ["ok", "InvalidRequest"]);
});

test("only the keys that may be retried are sent again, and unanswered gets are asked again", async () => {
  const [sent, errors] = [[], { full: "overloaded", refused: "invalid", unknown: "outcome_unknown" }];
  const bucket = bucketOf("retries", async (url, init) => {
    const { results } = await (await fetch(url, init)).json();
    if (url.includes("get-many")) return Response.json({ results: results.slice(0, 1) });
    sent.push(results.map(({ key }) => key.utf8).join());
    for (const result of results) result.error = errors[result.key.utf8] && { kind: errors[result.key.utf8] };
    delete errors.full;
    return Response.json({ results });
  });
  const results = await bucket.putMany(puts(["fine", ...Object.keys(errors)]), { returnErrors: true });
  assert.deepEqual(outcomes(results), ["ok", "ok", "InvalidRequest", "OutcomeUnknown"]);
  assert.deepEqual(sent.slice(0, 3), ["fine,full,refused,unknown", "full,unknown", "unknown"]);
  await bucketOf("retries").put("unknown", "unknown", { idempotencyKey: results[3].idempotencyKey });
  assert.deepEqual((await bucket.getMany(["full", "unknown"])).map(({ text }) => text), ["full", "unknown"]);
  assert.deepEqual(outcomes(await bucketOf("retries").getMany(Array(1001).fill("absent"))), Array(1001).fill("ok"));
});

test("a scan reads ahead, and resumes after any entry", { timeout: 120_000 }, async () => {
  const bucket = bucketOf("scanned");
  const keys = Array.from({ length: 20 }, (_, number) => `k${number}`);
  await bucket.putMany(puts([...keys, "other"]));
  const entries = await collect(bucket.scan({ prefix: "k", pageSize: 6 }));
  assert.deepEqual(entries.map(({ text }) => text).sort(), [...keys].sort());
  assert.deepEqual(await collect(bucket.scan({ prefix: "k", cursor: entries[8].cursor })), entries.slice(9));

  await new Promise((noteReadAhead, fail) => {
    const seen = [];
    const watched = bucketOf("scanned", async (url, init) => {
      if (seen.length > 0) noteReadAhead();
      const response = await fetch(url, init);
      seen.push(...(await response.clone().json()).entries);
      return response;
    });
    watched.scan({ pageSize: 1 }).next().catch(fail);
  });

  const deletes = (entries) => entries.map(({ key, context }) => ({ key, context, delete: true }));
  await assert.rejects(bucket.putMany(deletes(await collect(bucket.scan({ clocks: false })))), /needs the context/);
  await bucket.putMany(deletes(await collect(bucket.scan({ prefix: "k", values: false }))));
  assert.deepEqual((await collect(bucket.scan())).map(({ key }) => key), ["other"]);
  await assert.rejects(collect(bucketOf("scanned", asOlderNode).scan()), /does not offer scans/);
});

test("a scan takes only a pair of integers as partitions", async () => {
  const bucket = bucketOf("partitioned");
  for (const partitions of [5, 0, null, "05", [], [5], [0, 1, 2], [0, undefined], [0, 1.5], Array(2)]) {
    await assert.rejects(collect(bucket.scan({ partitions })), { name: "TypeError", message: /inclusive pair/ });
  }
  await bucket.put("k", "v");
  const [entry] = await collect(bucket.scan());
  const partition = Number.parseInt(entry.cursor, 10);
  assert.deepEqual(await collect(bucket.scan({ partitions: [partition, partition] })), [entry]);
});

test("a node that is killed during a bulk write loses and doubles nothing", async () => {
  let isKilled = false;
  const bucket = bucketOf("killed", async (url, init) => {
    if (isKilled) return fetch(url, init);
    isKilled = true;
    const kill = promisify(execFile)("starling", ["local", "kill", `${urls.indexOf(new URL(url).origin) + 1}`]);
    await Promise.all([fetch(url, init).catch(() => {}), kill]);
    throw new TypeError("lost");
  });
  const keys = Array.from({ length: 200 }, (_, number) => `k${number}`);
  assert.deepEqual(outcomes(await bucket.putMany(puts(keys))), Array(200).fill("ok"));
  assert.deepEqual((await bucket.getMany(keys)).map(({ text }) => text), keys);
});

test("a listing may be incomplete if its first page says so", async () => {
  let flagsNextAnswer = false;
  const flagging = async (url, init) => {
    const response = await fetch(url, init);
    if (!flagsNextAnswer) return response;
    flagsNextAnswer = false;
    return Response.json({ ...(await response.json()), may_be_incomplete: true });
  };
  const client = new Client(urls, { timeout: 60_000, patience: 60_000, fetch: flagging });
  await client.bucket("flagged").putMany(puts(["a", "b"]));
  for (const isFlagged of [false, true]) {
    for (const [bucket, count] of [[client.bucket("flagged"), 2], [client.sets("flagged"), 0]]) {
      for (const listing of [bucket.keys({ pageSize: 1 }), bucket.scan({ pageSize: 1 })]) {
        flagsNextAnswer = isFlagged;
        assert.deepEqual([(await collect(listing)).length, listing.mayBeIncomplete], [count, isFlagged]);
      }
    }
    flagsNextAnswer = isFlagged;
    assert.equal((await client.buckets()).mayBeIncomplete, isFlagged);
  }
});
