// Sloppy quorums, incomplete pages and the ids of writes, as the requests that a node receives.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";

import { Client, ConcurrentWrite, QuorumNotMet, RequestForgotten, TooFewPrimaries } from "../src/index.js";

const PATIENT = { timeout: 60_000, patience: 60_000 };
const WRITTEN = { sibling_count: 0 };
const REFUSALS = Array(3).fill("quorum_not_met");

/** A client, and the requests that it has sent. */
function recorded(node = process.env.TEST_CLUSTER_URLS, send = fetch) {
  const requests = [];
  function record(url, options) {
    const { pathname: path, searchParams: query } = new URL(url);
    requests.push({ method: options.method, path, query, headers: new Headers(options.headers) });
    return send(url, options);
  }
  return { client: new Client(node, { fetch: record, ...PATIENT }), requests };
}

/** A client whose node gives these answers: the kind of an error, or JSON. The last answer repeats. */
function scripted(...answers) {
  return recorded("node.invalid", async () => {
    const answer = answers.length > 1 ? answers.shift() : answers[0];
    if (typeof answer === "object") return Response.json(answer);
    const status = { invalid: 400, not_found: 404, concurrent_write: 409 }[answer] ?? 503;
    return new Response("n2 is down", { status, headers: { "x-starling-error": answer } });
  });
}

function page(keys, isFlagged = false) {
  const entries = Array.from(keys, (key) => ({ key: { utf8: key }, deleted: false, context: "AA==", cursor: key }));
  return { entries, count: keys.length, next: null, may_be_incomplete: isFlagged };
}

async function count(listing) {
  const items = [];
  for await (const item of listing) items.push(item);
  return items.length;
}

const allowances = (requests) => requests.map(({ query }) => query.get("allow_incomplete"));

async function callEverything(client, name, options) {
  const plain = client.ordered(name);
  await plain.put("g/a", "1", options);
  await plain.update("g/a", (value) => `${Buffer.from(value)}2`, options);
  assert.equal((await plain.get("g/a", options)).text, "12");
  await plain.updateJson("g/b", () => [1], options);
  assert.equal((await plain.putMany([{ key: "g/c", value: "3" }], options))[0].siblingCount, 1);
  assert.equal((await plain.getMany(["g/c"], options))[0].text, "3");
  assert.ok(await plain.delete("g/c", options));
  assert.equal(await plain.range("g", options).count(), 2);
  assert.equal((await plain.range("g", { to: "b" }).delete(options)).deleted, 1);
  assert.equal((await plain.range("g", options).delete()).deleted, 1);
  assert.equal((await client.counters(name).add("k", 1, options)).value, 1);
  assert.equal((await client.counters(name).get("k", options)).value, 1);
  assert.ok(await client.counters(name).delete("k", options));
  await client.sets(name).add("k", ["a", "b"], options);
  assert.deepEqual((await client.sets(name).remove("k", "a", options)).value, new Set("b"));
  await client.maps(name).update("k", { add: { n: 1 } }, options);
}

test("every request of a sloppy call needs no primary", async () => {
  const { client, requests } = recorded();
  await callEverything(client, "sloppy", { sloppy: true });
  for (const { path, query, headers } of requests) {
    assert.equal(query.get(headers.has("idempotency-key") ? "pw" : "pr"), "0", `${path}?${query}`);
  }
});

test("a default call names no option, and each write is a dated first attempt", async () => {
  const { client, requests } = recorded();
  const began = Date.now();
  await callEverything(client, "default", {});
  for (const { query } of requests) assert.ok(!["pr", "pw", "allow_incomplete"].some((name) => query.has(name)));
  const writes = requests.filter(({ method, path }) => method !== "GET" && path !== "/v1/get-many");
  for (const { headers } of writes) {
    const date = parseInt(headers.get("idempotency-key").match(/^57a1d0c5([0-9a-f]{12})[0-9a-f]{12}$/)[1], 16);
    assert.ok(began <= date && date <= Date.now());
    assert.deepEqual([headers.get("x-starling-first-attempt"), headers.get("x-starling-retry")], ["true", null]);
  }
  assert.equal(new Set(writes.map(({ headers }) => headers.get("idempotency-key"))).size, writes.length);
});

test("sloppy is refused beside primaries, as text, and for strict keys", async () => {
  const { client, requests } = scripted("invalid");
  const refusal = /InvalidRequest.*sloppy/;
  await assert.rejects(client.bucket("b").get("k", { pr: 1, sloppy: true }), refusal);
  await assert.rejects(client.bucket("b").delete("k", { pw: 2, sloppy: true }), refusal);
  await assert.rejects(client.bucket("b").put("k", "v", { sloppy: "false" }), refusal);
  await assert.rejects(client.strict("b").put("k", "v", { sloppy: true }), refusal);
  await assert.rejects(client.strict("b").getMany(["k"], { sloppy: true }), refusal);
  assert.throws(() => client.orderedStrict("b").range("g", { sloppy: true }), refusal);
  assert.deepEqual(requests, []);
});

test("every kind of page can allow an incomplete result", async () => {
  const { client, requests } = recorded();
  const orders = client.ordered("pages");
  await orders.put("g/a", { n: 1 });
  await orders.createIndex("by-n", ["n"]);
  requests.length = 0;
  const allow = { allowIncomplete: true };
  assert.ok((await client.buckets({ type: "ordered", ...allow })).includes("pages"));
  const selections = [orders.query("by-n", { equal: [1], ...allow }), orders.range("g", { complete: true, ...allow })];
  for (const listing of [orders.keys(allow), orders.scan(allow), ...selections]) assert.equal(await count(listing), 1);
  const tags = client.sets("pages");
  for (const listing of [tags.keys(allow), tags.scan(allow)]) assert.equal(await count(listing), 0);
  assert.equal((await orders.range("other").delete(allow)).deleted, 0);
  assert.deepEqual(new Set(allowances(requests)), new Set(["true"]));
});

test("a node that does not know allow_incomplete is asked without it", async () => {
  const { client, requests } = scripted("invalid", page("a", true));
  const entries = client.bucket("b").scan({ values: false, allowIncomplete: true });
  assert.deepEqual([await count(entries), entries.mayBeIncomplete], [1, true]);
  assert.deepEqual(allowances(requests), ["true", null]);
});

test("a range delete deletes what it reaches, and then fails", async () => {
  const deleteRange = ({ client }) => client.ordered("b").range("g").delete();
  const partly = scripted(...REFUSALS, page("a", true), { results: [WRITTEN] });
  await assert.rejects(deleteRange(partly), /OutcomeUnknown.*partly deleted.*n2 is down/s);
  assert.deepEqual(allowances(partly.requests), [null, null, null, "true", null]);
  assert.equal(partly.requests.at(-1).path, "/v1/put-many");
  await assert.rejects(deleteRange(scripted(...REFUSALS, page("", true))), QuorumNotMet);
  await assert.rejects(deleteRange(scripted("quorum_not_met")), QuorumNotMet);
});

test("a range delete succeeds if the second read is complete", async () => {
  const { client } = scripted(...REFUSALS, page("a"), { results: [WRITTEN] });
  assert.deepEqual(await client.ordered("b").range("g").delete(), { deleted: 1, changed: 0 });
});

test("an update does not start over after a concurrent write", async () => {
  const { client, requests } = scripted("not_found", "concurrent_write");
  await assert.rejects(client.bucket("b").update("k", () => "v"), /ConcurrentWrite.*resolve its siblings/);
  assert.deepEqual(requests.map(({ method }) => method), ["GET", "PUT"]);
});

test("a bulk retry is marked only if one of its writes may have been applied", async () => {
  const resultOf = (kind) => (kind ? { error: { kind, message: "n2 is down" } } : WRITTEN);
  const results = (...kinds) => ({ results: kinds.map(resultOf) });
  const { client, requests } = scripted(
    results(null, "too_few_primaries", "too_few_primaries", "concurrent_write"),
    results("too_few_primaries", "outcome_unknown"),
    results("too_few_primaries", null),
  );
  const writes = Array.from("abcd", (key) => ({ key, value: "v" }));
  const [, refused, , concurrent] = await client.bucket("b").putMany(writes, { returnErrors: true });
  assert.deepEqual(requests.map(({ headers }) => headers.get("x-starling-first-attempt")), ["true", "true", "false"]);
  assert.deepEqual([refused.constructor, concurrent.constructor], [TooFewPrimaries, ConcurrentWrite]);
  assert.match(refused.message, /sloppy: true.*n2 is down/s);
});

const PUTS = {
  single: (bucket, options) => bucket.put("k", "old", options),
  async bulk(bucket, options) {
    const [result] = await bucket.putMany([{ key: "k", value: "old", ...options }], { returnErrors: true });
    if (result instanceof Error) throw result;
  },
};

async function replaceOftenAndDelete(bucket) {
  for (let number = 0; number < 12; number++) await bucket.update("k", () => String(number));
  assert.ok(await bucket.delete("k"));
}

for (const [kind, put] of Object.entries(PUTS)) {
  test(`the late repetition of a ${kind} put is recognised or refused`, async () => {
    const { client, requests } = recorded();
    const bucket = client.bucket(`forgotten-${kind}`);
    await put(bucket, {});
    const idempotencyKey = requests[0].headers.get("idempotency-key");
    await replaceOftenAndDelete(bucket);
    await put(bucket, { idempotencyKey }).catch((error) => assert.ok(error instanceof RequestForgotten, error));
    await assert.rejects(put(bucket, { idempotencyKey: "57a1d0c5000000000001000000000001" }), RequestForgotten);
    assert.equal((await bucket.get("k")).exists, false);
  });

  test(`a key keeps a receipt of the caller's own idempotency key for a ${kind} put`, async () => {
    for (const idempotencyKey of ["order-17", randomUUID().replaceAll("-", "")]) {
      const bucket = recorded().client.bucket(`${kind}-${idempotencyKey}`);
      await put(bucket, { idempotencyKey });
      await replaceOftenAndDelete(bucket);
      await put(bucket, { idempotencyKey });
      assert.equal((await bucket.get("k")).exists, false);
    }
  });
}
