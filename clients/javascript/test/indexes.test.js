// Secondary indexes against a real cluster. tests/interop/test_javascript.py starts it.

import assert from "node:assert/strict";
import { describe, it } from "node:test";

import { Client, IndexExists, NoSuchIndex } from "../src/index.js";

assert.ok(process.env.TEST_CLUSTER_URLS, "there is no cluster: run `pytest tests/interop/test_javascript.py`");
const client = new Client(process.env.TEST_CLUSTER_URLS.split(","), { timeout: 60_000, patience: 60_000 });
const BIG = 2n ** 64n + 1n;
const VALUES = {
  "g/a": `{"x":null,"y":${BIG}}`,
  "g/b": `{"x":null,"y":${BIG + 1n}}`,
  "g/c": '{"x":false,"y":0.1}',
  "g/d": '{"x":"é +&","y":0}',
  "g/e": "text",
};

describe("a cluster builds, queries and drops an index", { concurrency: true }, () => {
  for (const kind of ["bucket", "strict", "ordered", "orderedStrict"]) {
    it(kind, async () => {
      const bucket = client[kind]("indexed");
      async function keys(options) {
        let found = "";
        for await (const key of bucket.query("i", options).keys()) found += key.at(-1);
        return found;
      }
      await bucket.putMany(Object.entries(VALUES).map(([key, value]) => ({ key, value })));
      assert.ok((await bucket.createIndex("i", ["x", "y"])).built);
      assert.deepEqual((await bucket.indexes()).map(({ fields }) => fields), [["x", "y"]]);
      await assert.rejects(bucket.createIndex("i", ["y"]), IndexExists);
      assert.equal(await keys({ equal: [null], to: BIG + 1n }), "a");
      assert.equal(await keys({ equal: [null], reverse: true }), "ba");
      assert.equal(await keys({ equal: [false, 0.1] }), "c");
      assert.equal(await keys({ prefix: "é +" }), "d");
      assert.equal(await keys({ leftOut: true }), "e");
      const { value: first } = await bucket.query("i").entries({ contexts: true }).next();
      assert.deepEqual([first.term, first.text, typeof first.context], [[null, BIG], VALUES["g/a"], "string"]);
      assert.deepEqual([await keys({ cursor: first.cursor, limit: 2 }), await bucket.query("i").count()], ["bc", 4]);
      assert.deepEqual([await bucket.dropIndex("i"), await bucket.dropIndex("i")], [true, false]);
      await assert.rejects(bucket.query("missing").count(), NoSuchIndex);
    });
  }
});
