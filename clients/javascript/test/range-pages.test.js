// Ranges over scripted pages.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Client, Denied, InvalidRequest, UnexpectedAnswer } from "../src/index.js";

const PAGES = [page("a", "1"), page("", "2"), page("bc", "3")];

function page(keys, next) {
  const entries = Array.from(keys, (key) => ({ key: { utf8: key }, deleted: false, context: "AA==", cursor: key }));
  return { entries, count: keys.length, next };
}

function scripted(...answers) {
  const queries = [];
  async function fetch(url) {
    queries.push(new URL(url).searchParams);
    return Response.json(answers.shift());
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
  for (const name of ["from", "to", "prefix"]) assert.throws(() => bucket.range("g", { [name]: 9 }), /sortKey/);
  assert.throws(() => client.bucket("b").range("g"), InvalidRequest);
});
