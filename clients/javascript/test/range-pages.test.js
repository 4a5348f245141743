// Ranges over scripted pages.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Client, Denied, InvalidRequest, UnexpectedAnswer } from "../src/index.js";

const PAGES = [page("a", "1"), page("", "2"), page("bc", "3")];
/** How a node of 0.1.4 answers `complete=true`. */
const REFUSAL = Symbol("refusal");

function page(keys, next) {
  const entries = Array.from(keys, (key) => ({ key: { utf8: key }, deleted: false, context: "AA==", cursor: key }));
  return { entries, count: keys.length, next };
}

function scripted(...answers) {
  const queries = [];
  async function fetch(url) {
    queries.push(new URL(url).searchParams);
    const answer = answers.shift();
    if (answer !== REFUSAL) return Response.json(answer);
    return new Response("there is no parameter complete", { status: 400, headers: { "x-starling-error": "invalid" } });
  }
  const client = new Client("node.invalid", { fetch });
  return { client, bucket: client.ordered("b"), queries };
}

test("a range continues over an empty page until its limit", async () => {
  const results = (...counts) => ({ results: counts.map((count) => ({ sibling_count: count })) });
  const deletion = [PAGES[0], results(0), PAGES[1], page("bc", null), results(1, 0)];
  const { bucket, queries } = scripted(...PAGES, ...PAGES, ...deletion);
  const [three, keys] = [bucket.range("g", { limit: 3 }), []];
  for await (const key of three.keys()) keys.push(key);
  assert.deepEqual(keys, ["a", "b", "c"]);
  const asked = queries.map((query) => [query.get("cursor"), query.get("limit")]);
  assert.deepEqual(asked, [[null, "3"], ["1", "2"], ["2", "2"]]);
  assert.equal(await three.count(), 3);
  await assert.rejects(three.delete(), /InvalidRequest.*use bounds/);
  await assert.rejects(bucket.range("g", { to: "g/1" }).delete(), /InvalidRequest.*only the sort key/);
  assert.deepEqual(await bucket.range("g").delete(), { deleted: 2, changed: 1 });
});

test("each use of a complete range says whether any of its pages may be incomplete", async () => {
  const flagged = [{ ...page("", "1"), may_be_incomplete: true }, page("", null)];
  const { bucket, queries } = scripted(...flagged, page("", null), ...flagged, page("", null));
  const range = bucket.range("g", { complete: true });
  const keys = range.keys();
  await keys.next();
  assert.deepEqual([keys.mayBeIncomplete, range.mayBeIncomplete], [true, true]);
  assert.deepEqual([await range.count(), range.mayBeIncomplete, keys.mayBeIncomplete], [0, false, true]);
  assert.deepEqual([await range.count(), range.mayBeIncomplete], [0, true]);
  await bucket.range("g").count();
  assert.deepEqual(queries.map((query) => query.get("complete")), [...Array(5).fill("true"), null]);
});

test("a delete reads a complete range, and shows its flag only if that is set", async () => {
  const flagged = { ...page("a", "1"), may_be_incomplete: true };
  const { bucket, queries } = scripted(flagged, { results: [{ sibling_count: 0 }] }, page("", null), page("", null));
  const result = await bucket.range("g").delete();
  assert.deepEqual(result, { deleted: 1, changed: 0, mayBeIncomplete: true });
  assert.equal((await bucket.range("g").delete()).mayBeIncomplete, false);
  assert.deepEqual(queries.map((query) => query.get("complete")), ["true", null, "true", "true"]);
});

test("a delete gives its node time to wait for silent members", async () => {
  let requests = 0;
  function fetch(_url, { signal }) {
    requests += 1;
    return sleep(50, Response.json(page("", null)), { signal });
  }
  const client = new Client(["a.invalid", "b.invalid"], { fetch, patience: 1, timeout: 60_000 });
  await client.ordered("b").range("g").delete();
  assert.equal(requests, 1);
});

test("a page that an older node refuses is read again, and is flagged unless it is linearizable", async () => {
  const cases = [["ordered", "all", true], ["orderedStrict", undefined, false], ["orderedStrict", 1, true]];
  for (const [kind, r, isFlagged] of [...cases, ["orderedStrict", "one", true]]) {
    const { client, queries } = scripted(REFUSAL, page("", "1"), page("", null));
    assert.equal((await client[kind]("b").range("g", { r }).delete()).mayBeIncomplete, isFlagged);
    const asked = queries.map((query) => [query.get("cursor"), query.get("complete")]);
    assert.deepEqual(asked, [[null, "true"], [null, null], ["1", "true"]]);
  }
  await assert.rejects(scripted(REFUSAL, REFUSAL).bucket.range("g").delete(), InvalidRequest);
});

test("an error after a delete is an unknown outcome", async () => {
  const [done, denied] = [{ sibling_count: 0 }, { error: { kind: "denied", message: "no; Nothing was done." } }];
  const { bucket } = scripted(page("ab", null), { results: [denied, done] }, PAGES[0], { results: [done] }, PAGES[0]);
  await assert.rejects(bucket.range("g").delete(), /OutcomeUnknown.*repeating the call continues.*no$/);
  await assert.rejects(bucket.range("g").delete(), /OutcomeUnknown.*requested page/s);
});

test("a stuck cursor, a failed delete and bad options are errors", async () => {
  const denied = { results: [{ error: { kind: "denied", message: "no" } }] };
  const { client, bucket } = scripted(page("", "1"), page("", "1"), page("a", null), denied);
  await assert.rejects(bucket.range("g").count(), UnexpectedAnswer);
  await assert.rejects(bucket.range("g").delete(), Denied);
  await assert.rejects(bucket.range("g").delete({ to: "c" }), TypeError);
  for (const limit of [0, -1, 1.5, "3"]) assert.throws(() => bucket.range("g", { limit }), InvalidRequest);
  for (const options of [{ until: "c" }, { to: null }, "c"]) assert.throws(() => bucket.range("g", options), TypeError);
  assert.throws(() => client.bucket("b").range("g"), InvalidRequest);
});
