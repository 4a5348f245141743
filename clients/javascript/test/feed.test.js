// A watch against a real cluster. tests/interop/test_javascript.py starts it.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { promisify } from "node:util";

import { Client } from "../src/index.js";

assert.ok(process.env.TEST_CLUSTER_URLS, "there is no cluster: run `pytest tests/interop/test_javascript.py`");
const urls = process.env.TEST_CLUSTER_URLS.split(",");
const address = process.env.TEST_CLUSTER_ADDRESS;

// A busy machine must not fail a test.
const bucketAt = (url) => new Client(url, { timeout: 60_000, patience: 60_000 }).bucket("watched");

/** The events up to the page with the last one, and the cursor of that page. */
async function readUntil(pages, isLast) {
  for (const events = []; ; ) {
    const { value: page } = await pages.next();
    events.push(...page.events);
    if (page.events.some(isLast)) return { events, cursor: page.cursor };
  }
}

test("a watch scans, follows changes, and resumes from a cursor at another node", { timeout: 120_000 }, async (t) => {
  const [bucket, options] = [bucketAt(urls[0]), { prefix: "a", signal: t.signal }];
  await assert.rejects(bucket.watch(options).next(), { name: "InvalidRequest", message: /--feed on/ });
  await bucket.put("a-old", "figs", { metadata: { shop: "north" }, w: "all" });
  await promisify(execFile)("starling", ["--node", address, "bucket", "set", "watched", "--feed", "on"]);

  const pages = bucket.watch({ ...options, start: "start" });
  const { events: scan } = await readUntil(pages, ({ type }) => type === "scanned");
  assert.deepEqual(scan.map(({ type, key }) => key ?? type), ["reset", "a-old", "scanned"]);
  assert.deepEqual(scan[1].siblings, (await bucket.get("a-old")).siblings);

  await bucket.put("other", "rye");
  await bucket.put("a-new", "oats");
  const { events, cursor } = await readUntil(pages, ({ key, text }) => key === "a-new" && text === "oats");
  assert.ok(events.every(({ key, clock }) => key.startsWith("a") && clock.length > 0));

  assert.ok(await bucket.delete("a-old", { context: scan[1].context }));
  const resumed = await readUntil(bucketAt(urls[1]).watch({ ...options, start: cursor }), ({ deleted }) => deleted);
  const { key, value } = resumed.events.find(({ deleted }) => deleted);
  assert.deepEqual([key, value], ["a-old", undefined]);
});
