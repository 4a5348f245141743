// A real node behind a proxy that alters requests and answers. tests/interop/test_javascript.py starts the node.

import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import { buffer } from "node:stream/consumers";
import { test } from "node:test";
import zlib from "node:zlib";

import { Client, InvalidRequest, OutcomeUnknown, UnexpectedAnswer } from "../src/index.js";
import { serve } from "./servers.js";

assert.ok(process.env.TEST_CLUSTER_URLS, "there is no cluster: run `pytest tests/interop/test_javascript.py`");
const node = process.env.TEST_CLUSTER_URLS;
const timeout = 60_000;
const resolve = (siblings) => siblings.map((sibling) => sibling.text).sort().join();
const direct = new Client(node, { timeout }).bucket("altered", { resolve });
const CHECK = "x-starling-check";

await direct.put("one", "figs", { metadata: { shop: "north" }, ttl: 3_600_000 });
await direct.put("packed", zlib.gzipSync("figs"), { contentEncoding: "gzip" });
await direct.put("two", "apples");
await direct.put("two", zlib.gzipSync("pears"), { contentEncoding: "gzip" });

/** `asks` and `answers` alter their argument. With `isOld`, the node seems to be of a release without the check. */
async function behind(t, { asks, answers, isOld, ...options }) {
  const { url } = await serve(t, async (incoming, outgoing) => {
    const request = { method: incoming.method, path: incoming.url, headers: incoming.headers };
    asks?.(request);
    if (isOld) delete request.headers[CHECK];
    const [response] = await once(http.request(node, request).end(await buffer(incoming)), "response");
    const answer = { status: response.statusCode, headers: response.headers, body: await buffer(response) };
    for (const name of ["content-length", "transfer-encoding", ...(isOld ? [CHECK] : [])]) delete answer.headers[name];
    answers?.(answer);
    outgoing.writeHead(answer.status, answer.headers).end(answer.body);
  });
  const client = new Client(url, { timeout, ...options });
  return { client, bucket: client.bucket("altered", { resolve }) };
}

const without = (name) => (message) => delete message.headers[name];
const page = (status, body, headers) => (answer) => Object.assign(answer, { status, headers: { ...headers }, body });
const cutOff = (answer) => (answer.body = answer.body.subarray(0, -8));
const halve = (answer) => (answer.body = answer.body.subarray(0, answer.body.length / 2));

function compress(answer) {
  if (answer.body.length === 0) return;
  answer.body = zlib.gzipSync(answer.body);
  answer.headers["content-encoding"] = [answer.headers["content-encoding"], "gzip"].filter(Boolean).join(", ");
  if (answer.headers.etag) answer.headers.etag = `W/${answer.headers.etag}`;
  answer.headers["content-type"] += "; charset=utf-8";
}

for (const [setting, options] of Object.entries({
  "a new node": {},
  "an old node": { isOld: true },
  "a new node and the application's fetch": { fetch },
})) {
  test(`compression changes no result, with ${setting}`, async (t) => {
    const { client, bucket } = await behind(t, { ...options, answers: compress });
    const texts = ["one", "packed", "two", "none"].map(async (key) => (await bucket.get(key)).text);
    assert.deepEqual(await Promise.all(texts), ["figs", "figs", "apples,pears", undefined]);
    assert.equal((await bucket.keys({ prefix: "o" }).next()).value, "one");
    assert.ok((await client.buckets()).includes("altered"));
    const refused = bucket.put("one", "a", { ifAbsent: true });
    await assert.rejects(refused, { name: "ConditionNotMet", message: /has a value/ });
  });

  test(`a page of the proxy is no result, with ${setting}`, async (t) => {
    const unexpected = [UnexpectedAnswer, OutcomeUnknown];
    for (const [answers, ofRead, ofWrite] of [
      [page(200, "<html>Welcome</html>", { "content-type": "text/html" }), ...unexpected],
      [page(200, '{"keys": [1], "buckets": {}}', { "content-type": "application/json" }), ...unexpected],
      [page(300, ""), ...unexpected],
      [page(302, "", { location: "/login" }), InvalidRequest, InvalidRequest],
      [page(404, "<html>Not Found</html>"), InvalidRequest, InvalidRequest],
    ]) {
      const { client, bucket } = await behind(t, { ...options, answers });
      const reads = [() => bucket.get("one"), () => bucket.delete("one"), () => bucket.keys().next()];
      for (const read of [...reads, () => client.buckets()]) await assert.rejects(read, ofRead);
      await assert.rejects(bucket.put(t.name, "a"), ofWrite);
    }
  });

  for (const [alteration, key, answers, error = UnexpectedAnswer] of [
    ["no context", "one", without("x-riak-vclock")],
    ["no kind of error", "none", without("x-starling-error"), InvalidRequest],
    ["no content type", "two", without("content-type")],
    ["siblings that are cut off", "two", cutOff],
    ["no body of siblings", "two", (answer) => (answer.body = "")],
    ["an unknown compression", "two", (answer) => (answer.headers["content-encoding"] = "lz4")],
    ["compression that is cut off", "two", (answer) => [compress(answer), halve(answer)]],
    ["the status 204", "one", (answer) => (answer.status = 204)],
  ]) {
    test(`an answer with ${alteration} fails an update, with ${setting}`, async (t) => {
      const { bucket } = await behind(t, { ...options, answers });
      await assert.rejects(bucket.update(key, () => assert.fail("it was taken for a result")), error);
    });
  }
}

test("siblings without their parts are an error", async (t) => {
  const { bucket } = await behind(t, { asks: without("accept") });
  await assert.rejects(bucket.get("two"), { name: "UnexpectedAnswer", message: /multipart/ });
});

for (const [alteration, key, answers] of [
  ["no metadata", "one", without("x-riak-meta-shop")],
  ["no expiry", "one", without("x-starling-expires-at")],
  ["no stored encoding", "packed", without("content-encoding")],
  ["another content type", "one", (answer) => (answer.headers["content-type"] = "text/html")],
  ["another body", "one", (answer) => (answer.body = "fogs")],
  ["compression that its header hides", "packed", (answer) => (answer.body = zlib.gzipSync(answer.body))],
]) {
  test(`the check finds an answer with ${alteration}`, async (t) => {
    const { bucket } = await behind(t, { answers });
    await assert.rejects(bucket.get(key), { name: "UnexpectedAnswer", message: /any proxy/ });
  });
}

test("the check finds an answer from a cache", async (t) => {
  let cached;
  const { bucket } = await behind(t, { answers: (answer) => Object.assign(answer, (cached ??= answer)) });
  await bucket.get("none");
  await assert.rejects(bucket.get("one"), { name: "UnexpectedAnswer", message: /another request/ });
});

test("a write that has lost a part is refused", async (t) => {
  const { context } = await direct.put(t.name, "first");
  const withoutTtl = (request) => (request.path = request.path.replace(/&ttl=\w+/, ""));
  for (const asks of [withoutTtl, ...["x-riak-vclock", "x-riak-meta-a_b", "idempotency-key"].map(without)]) {
    const { bucket } = await behind(t, { asks });
    await assert.rejects(bucket.put(t.name, "a", { context, ttl: 60_000, metadata: { a_b: "c" } }), InvalidRequest);
  }
  assert.equal((await direct.get(t.name)).text, "first");
});

test("a proxy that drops the check is noticed", async (t) => {
  const { bucket } = await behind(t, { asks: without(CHECK) });
  await assert.rejects(bucket.get("one"), { name: "UnexpectedAnswer", message: /lost its header X-Starling/ });
  await assert.rejects(bucket.put(t.name, "a"), OutcomeUnknown);
});
