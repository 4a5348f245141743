// Secondary indexes over scripted answers.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Client, InvalidRequest, NoSuchIndex } from "../src/index.js";

const PAGES = [page("a", "1"), page("", "2", { may_be_incomplete: true }), page("bc", "3")];
const error = (code, kind) => () => new Response("no", { status: code, headers: { "x-starling-error": kind } });

function page(keys, next, more) {
  const entries = Array.from(keys, (key) => ({ key: { utf8: key }, deleted: false, cursor: "c", term: ["TERM"] }));
  return JSON.stringify({ entries, count: keys.length, next, ...more });
}

function status(records, built = false) {
  const nodes = [{ node: "n1", percent: 7, records, problem: null }];
  const index = { name: "i", fields: ["x"], ready: built, built, percent: 7, nodes };
  return JSON.stringify({ changed: false, indexes: [index] });
}

/** An answer is a body, or a function that returns a response. */
function scripted(...answers) {
  const queries = [];
  async function fetch(url) {
    queries.push(new URL(url).searchParams);
    const answer = answers.shift();
    return typeof answer === "string" ? new Response(answer) : answer();
  }
  return { bucket: new Client("node.invalid", { fetch, timeout: 60_000 }).bucket("b"), queries };
}

async function all(items) {
  const found = [];
  for await (const item of items) found.push(item);
  return found;
}

test("a query pages until its limit, and keeps the flag of any page", async () => {
  const { bucket, queries } = scripted(...PAGES, ...PAGES, page("a", null));
  const query = bucket.query("i", { limit: 3 });
  const keys = query.keys();
  assert.deepEqual(await all(keys), ["a", "b", "c"]);
  assert.deepEqual(queries.map((sent) => `${sent.get("cursor")} ${sent.get("limit")}`), ["null 3", "1 2", "2 2"]);
  assert.deepEqual([await query.count(), query.mayBeIncomplete], [3, true]);
  assert.deepEqual((await all(query.pages())).map(({ entries, next }) => [entries[0].key, next]), [["a", undefined]]);
  assert.deepEqual([keys.mayBeIncomplete, query.mayBeIncomplete], [true, false]);
});

test("values are exact in both directions, and falsy bounds are not dropped", async () => {
  const lookalike = '{"term":[1]}\\';
  const json = `-9007199254740993,9007199254740991,0.1,${JSON.stringify(lookalike)},"7",null,false`;
  const equal = [-9007199254740993n, 9007199254740991, 0.1, lookalike, "7", null, false];
  const { bucket, queries } = scripted(page([lookalike], null).replace('"TERM"', `${json},0.12e52,0.1e-50`));
  const [{ key, term }] = await all(bucket.query("i", { equal, from: 0, through: false, prefix: "" }));
  assert.deepEqual([key, term], [lookalike, [...equal, 12n * 10n ** 50n, 1e-51]]);
  const sent = ["equal", "from", "to", "through", "prefix"].map((name) => queries[0].get(name));
  assert.deepEqual(sent, [`[${json}]`, "0", null, "false", ""]);
});

test("bad arguments are refused before any request", async () => {
  const { bucket } = scripted();
  const refuses = (kind) => (options) => assert.throws(() => bucket.query("i", options), kind);
  [NaN, Infinity, 2 ** 53, "\ud800"].map((from) => ({ from })).forEach(refuses(InvalidRequest));
  [{ to: 1, through: 1 }, { limit: 0 }].forEach(refuses(InvalidRequest));
  ["ann", undefined, [undefined], [new Date()], [[1]]].map((equal) => ({ equal })).forEach(refuses(TypeError));
  ["ann", false, 0, null, [], { r: 1 }, { prefix: 1 }].forEach(refuses(TypeError));
  await assert.rejects(bucket.createIndex("i", "city"), /TypeError.*array of strings/);
});

test("null is refused as a bound, because it would match only null", () => {
  for (const bound of ["from", "to", "through"]) {
    assert.throws(() => scripted().bucket.query("i", { [bound]: null }), /TypeError.*leave it out/);
  }
});

test("a missing index is an error for a query, but not for a drop", async () => {
  const { bucket } = scripted(error(404, "no_such_index"), status(0));
  await assert.rejects(bucket.query("j").count(), NoSuchIndex);
  assert.equal(await bucket.dropIndex("j"), false);
});

test("the wait for a build outlasts slow progress and an error, but not a stall or a drop", async (t) => {
  let now = 0;
  t.mock.method(performance, "now", () => now);
  const late = (body) => () => {
    now += 61_000;
    return new Response(body);
  };
  const create = (answers, options) => scripted(status(0), ...answers).bucket.createIndex("i", ["x"], options);
  assert.equal((await create([], { wait: false })).built, false);
  assert.ok((await create([late(status(1)), error(500, "internal"), status(2, true)])).built);
  await assert.rejects(create([late(status(0))]), /IndexBuilding.*no progress at 7 %/);
  await assert.rejects(create(['{"indexes":[]}']), NoSuchIndex);
});
