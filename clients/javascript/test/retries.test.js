// The rules for retries that the shared failure scripts leave out, against scripted nodes.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:net";
import { test } from "node:test";
import { inspect } from "node:util";

import { Client, InvalidRequest, OutcomeUnknown } from "../src/index.js";
import { conflictPause } from "../src/retry.js";
import { serve, threeNodes } from "./servers.js";

const STATUSES = { not_found: 404, condition_not_met: 409, internal: 500 };

/** Three nodes that give the scripted answers in order, and then repeat the last one. */
function scripted(script, { urls = ["a:1", "b:1", "c:1"], ...options } = {}) {
  const requests = [];
  async function fetch(url, { method, headers, signal }) {
    const answer = script[Math.min(requests.length, script.length - 1)];
    const { protocol, hostname, searchParams } = new URL(url);
    requests.push({ method, protocol, hostname, searchParams, headers: new Headers(headers) });
    if (answer === "refuses") throw new TypeError("failed", { cause: { syscall: "connect", code: "ECONNREFUSED" } });
    if (answer === "resets") throw new TypeError("failed", { cause: { syscall: "read", code: "ECONNRESET" } });
    if (answer === "no majority") {
      const refusal = { status: 503, headers: { "x-starling-error": "quorum_not_met" } };
      return new Response("no majority\nNothing was done: try again.", refusal);
    }
    if (answer === "older") return new Response("", { status: 404, headers: { "x-starling-error": "invalid" } });
    if (answer === "silent") throw await once(signal, "abort");
    if (typeof answer === "number") return new Response(answer === 204 ? null : "secret", { status: answer });
    if (typeof answer === "object") return Response.json(answer);
    return new Response(answer, { status: STATUSES[answer] ?? 503, headers: { "x-starling-error": answer } });
  }
  const client = new Client(urls, { fetch, timeout: 60_000, ...options });
  return { requests, client, bucket: client.bucket("b") };
}

const distinct = (items) => new Set(items).size;

test("a read has no unknown outcome, and a silent node does not get the whole timeout", async () => {
  const { bucket } = scripted(["silent"], { timeout: 600 });
  await assert.rejects(bucket.get("k"), { name: "Unavailable", message: /no answer within 200 ms/ });
});

test("a refused connection means that nothing was written", async () => {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const bucket = new Client(`127.0.0.1:${server.address().port}`, { timeout: 60_000, fetch: refusedOnce }).bucket("b");
  await once(server.close(), "close");
  let attempts = 0;
  function refusedOnce(url, init) {
    return attempts++ ? new Response("", { status: 400 }) : fetch(url, init);
  }
  await assert.rejects(bucket.put("k", "a"), InvalidRequest);
  assert.equal(attempts, 2);
});

test("all attempts share the idempotency key, the trace and the deadline", async () => {
  const { bucket, requests } = scripted(["silent", "silent", 204], { patience: 10, traceparent: () => "00-trace" });
  await bucket.put("k", "a");
  const [first, second, third] = requests.map(({ searchParams }) => Number(searchParams.get("timeout")));
  assert.ok(60_000 > first && first > second && second > third);
  assert.ok(requests.every(({ headers }) => headers.get("traceparent") === "00-trace"));
  const keys = () => distinct(requests.map(({ headers }) => headers.get("idempotency-key")));
  assert.equal(keys(), 1);
  await bucket.put("k", "a");
  assert.equal(keys(), 2);
});

test("a login is sent over https by default, and in plain text to loopback", async () => {
  for (const [login, header] of [
    [{ user: "al", password: "p:ä" }, "Basic YWw6cDrDpA=="],
    [{ token: "stl_1\n" }, "Bearer stl_1"],
  ]) {
    for (const urls of ["a:1", "http://127.0.0.1:1", "http://[::1]:1", "http://localhost:1"]) {
      const { bucket, requests } = scripted([204], { urls, ...login });
      await bucket.put("k", "a");
      const [{ protocol, headers }] = requests;
      assert.deepEqual([protocol, headers.get("authorization")], [urls === "a:1" ? "https:" : "http:", header]);
      assert.doesNotMatch(inspect(bucket, { depth: null, showHidden: true }), /YWw6|p:ä|stl_1/);
    }
  }
});

test("unsafe or incomplete security options are refused without showing them", () => {
  const notPem = new URL(import.meta.url);
  for (const [options, message] of [
    [{ urls: ["https://a:1", "http://b:1"], token: "secret" }, /in plain text/],
    [{ urls: "http://127.0.0.1.example:1", user: "al", password: "secret" }, /in plain text/],
    [{ password: "secret" }, /either user and password/],
    [{ user: "al", password: "secret", token: "secret" }, /either user and password/],
    [{ user: "al:secret", password: "secret" }, /has no `:`/],
    [{ token: "secret\r\nx: y" }, /copy it again/],
    [{ keyFile: "secret" }, /give both/],
    [{ authorityFile: notPem }, /cannot use authorityFile/],
    [{ certificateFile: notPem, keyFile: "secret" }, /cannot use certificateFile/],
  ]) {
    const isRefusal = (error) =>
      error instanceof InvalidRequest && message.test(error.message) && !inspect(error).includes("secret");
    assert.throws(() => scripted([204], options), isRefusal);
  }
});

test("a delete that finds nothing has succeeded if an earlier attempt may have been applied", async () => {
  assert.equal(await scripted(["resets", "not_found"]).bucket.delete("k", { context: "AA==" }), true);
  assert.equal(await scripted(["refuses", "not_found"]).bucket.delete("k", { context: "AA==" }), false);
});

test("an update with an unknown outcome does not begin again", async () => {
  const { bucket, requests } = scripted(["not_found", "resets", "condition_not_met"]);
  await assert.rejects(bucket.update("k", () => "a"), OutcomeUnknown);
  assert.deepEqual(requests.map(({ method }) => method), ["GET", "PUT", "PUT"]);
});

test("an empty page does not end a listing", async () => {
  const { bucket, requests } = scripted([{ keys: [], next: { utf8: "a" } }, "resets", { keys: [{ utf8: "b" }] }]);
  assert.equal((await bucket.keys().next()).value, "b");
  assert.deepEqual(requests.map(({ searchParams }) => searchParams.get("after")), [null, "a", "a"]);
});

test("a listing that repeats a page ends", async () => {
  const keys = scripted([{ keys: [{ utf8: "a" }], next: { utf8: "a" } }]).bucket.keys();
  assert.equal((await keys.next()).value, "a");
  await assert.rejects(keys.next(), { name: "UnexpectedAnswer" });
});

test("a wrong address is refused at once", () => {
  for (const urls of [undefined, [], "", "ftp://a", "a:port", "http://user:secret@a"]) {
    assert.throws(() => new Client(urls), { name: "InvalidRequest", message: /such as http:..127.0.0.1:7480$/ });
  }
});

test("an update that has waited longer pauses less", (t) => {
  t.mock.method(Math, "random", () => 0.5);
  const [first, second, late] = [1, 2, 100].map((count) => conflictPause(count, 5, { left: () => 5000, patience: 1 }));
  assert.ok(first > second && second > late && late > 0);
});

const confirmations = (requests) => requests.map(({ searchParams }) => searchParams.get("confirm") === "true");

for (const [script, name] of [
  [["older"], "InvalidRequest"],
  [["resets", "older"], "IncrementUnknown"],
  [[{ value: "secret" }], "IncrementUnknown"],
]) {
  test(`an increment fails with ${name} after ${inspect(script)}`, async () => {
    const error = await scripted(script).client.maps("b").update("k", { add: { figs: 1 } }).catch((error) => error);
    assert.deepEqual([error.name, error instanceof OutcomeUnknown], [name, false]);
    assert.doesNotMatch(error.message, /secret|idempotency/);
  });
}

test("an update without an increment is retried like a put", async () => {
  const { client, requests } = scripted(["outcome_unknown"]);
  await assert.rejects(client.maps("b").update("k", { set: { coupon: "X" }, remove: "figs" }), OutcomeUnknown);
  assert.deepEqual(confirmations(requests), [false, false, false]);
});

test("an increment waits for a slow node, and is only confirmed after a kept connection is reset", async (t) => {
  const confirms = [];
  const { url } = await serve(t, (request, response) => {
    confirms.push(request.url.includes("confirm=true"));
    if (confirms.length === 2) request.socket.resetAndDestroy();
    else setTimeout(() => response.writeHead(204).end(), 200);
  });
  const views = new Client(threeNodes(url), { timeout: 60_000, patience: 20 }).counters("b");
  assert.equal((await views.add("k")).value, undefined);
  await views.add("k");
  assert.deepEqual(confirms, [false, false, true]);
});

test("an addition to a set waits for a slow node", async (t) => {
  let requests = 0;
  const { url } = await serve(t, (_, response) => {
    requests += 1;
    setTimeout(() => response.writeHead(204).end(), 200);
  });
  await new Client(threeNodes(url), { timeout: 60_000, patience: 20 }).sets("b").add("k", "figs");
  assert.equal(requests, 1);
});

test("an increment has not counted if the TLS handshake never ends", async (t) => {
  const server = createServer((socket) => socket.on("error", () => {}).resume()).listen(0, "127.0.0.1");
  t.after(() => server.close());
  await once(server, "listening");
  const views = new Client(`https://127.0.0.1:${server.address().port}`, { timeout: 300 }).counters("b");
  await assert.rejects(views.add("k"), { name: "Unavailable" });
});

test("a failure to ensure overwriting says what to do", async () => {
  await assert.rejects(scripted(["internal"]).bucket.ensureOverwriting(), /change is not confirmed. It is safe to/);
  await assert.rejects(scripted(["older"]).bucket.ensureOverwriting(), /upgrade all nodes/);
});

test("an unknown outcome of a transaction does not say that nothing was done", async () => {
  const { client } = scripted(["resets", "no majority"]);
  const error = await client.transaction().add(client.strict("b"), "k").commit().catch((thrown) => thrown);
  assert.match(error.message, /^outcome unknown.*same actions under the same name.*this attempt did nothing/s);
  assert.doesNotMatch(error.message, /Nothing was done/);
});

test("transactWith sends no commit after its timeout", async (t) => {
  const { client, requests } = scripted([{ results: [{ siblings: [], context: "AA==" }] }]);
  const bucket = client.strict("b");
  const slow = (_, actions) => {
    const later = performance.now() + 60_000;
    t.mock.method(performance, "now", () => later);
    actions.add(bucket, "k");
  };
  await assert.rejects(client.transactWith([[bucket, "k"]], slow), { name: "Unavailable" });
  assert.equal(requests.length, 1);
});
