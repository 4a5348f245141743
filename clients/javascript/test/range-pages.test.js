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
  const { bucket, queries } = scripted(...PAGES, ...PAGES, PAGES[0], results(0), ...PAGES.slice(1), results(1, 0));
  const [three, keys] = [bucket.range("g", { limit: 3 }), []];
  for await (const key of three.keys()) keys.push(key);
  assert.deepEqual(keys, ["a", "b", "c"]);
  const asked = queries.map((query) => [query.get("cursor"), query.get("limit")]);
  assert.deepEqual(asked, [[null, "3"], ["1", "2"], ["2", "2"]]);
  assert.equal(await three.count(), 3);
  assert.deepEqual(await three.delete(), { deleted: 2, changed: 1 });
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
