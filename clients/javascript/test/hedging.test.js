// Hedges and probes. The clock stands still unless a test moves it, so only a hedge can leave a silent node.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { mayHedge } from "../src/hedging.js";
import { Client, OutcomeUnknown } from "../src/index.js";
import { Attempt, SilenceDetector, TICK } from "../src/silence.js";
import { VALUE_HEADERS, serve, threeNodes } from "./servers.js";

/** Two nodes that hold each request until the test answers it. */
async function heldNodes(t) {
  const [requests, probes, clock] = [[], [], { now: 0 }];
  t.mock.method(performance, "now", () => clock.now);
  const { server, url } = await serve(t, (request, response) => {
    const { url, headers, socket } = request.resume();
    const closed = new Promise((resolve) => socket.on("close", resolve));
    const answer = (status, kind) => {
      response.writeHead(status, { connection: "close", ...(kind && { "x-starling-error": kind }) }).end();
      return closed;
    };
    (/starling-probe|\/ping/.test(url) ? probes : requests).push({ node: url[1], url, headers, answer, closed });
  });
  async function take(queue = requests) {
    while (queue.length === 0) await once(server, "request");
    return queue.shift();
  }
  const client = new Client([`${url}/a`, `${url}/b`]);
  return { client, bucket: client.bucket("b"), take, probes, clock };
}

for (const winner of [0, 1]) {
  test(`a get takes the success of attempt ${winner}, and ends the other attempt`, async (t) => {
    const { bucket, take } = await heldNodes(t);
    const [get, ...attempts] = [bucket.get("k"), await take(), await take()];
    await attempts[winner].answer(404, "not_found");
    assert.deepEqual((await get).siblings, []);
    await attempts[1 - winner].closed;
  });

  for (const failure of [[403, "denied"], [503, "overloaded"], [409, "request_forgotten"], [304]]) {
    test(`attempt ${winner} succeeds after the other attempt has got ${failure}`, async (t) => {
      const { bucket, take } = await heldNodes(t);
      const [put, ...attempts] = [bucket.put("k", "v"), await take(), await take()];
      await attempts[1 - winner].answer(...failure);
      await attempts[winner].answer(204);
      if (winner === 0 && failure[0] === 304) await (await take()).answer(204);
      await put;
    });
  }
}

test("a write is still a first attempt after a refusal and a forgotten hedge", async (t) => {
  const { bucket, take } = await heldNodes(t);
  const [put, first, hedge] = [bucket.put("k", "v"), await take(), await take()];
  await hedge.answer(409, "request_forgotten");
  await first.answer(503, "too_few_primaries");
  const again = await take();
  assert.equal(again.headers["x-starling-first-attempt"], "true");
  await Promise.all([again.answer(204), put]);
});

test("ordered writes and short ranges are hedged", () => {
  const put = (type) => mayHedge({ method: "PUT", path: "/v1/object", query: { type }, headers: {} });
  const range = (query) => mayHedge({ method: "GET", path: "/v1/range", query, headers: {} });
  assert.deepEqual(["ordered", "ordered-strict"].map(put), [true, false]);
  assert.deepEqual([100, 101, undefined].map((limit) => range({ limit })), [true, false, false]);
  assert.equal(range({ limit: 100, complete: "true" }), false);
});

test("a silent node is avoided until it can read and write", async (t) => {
  const { bucket, take, probes, clock } = await heldNodes(t);
  const [put, first, hedge] = [bucket.put("k", "v"), await take(), await take()];
  assert.deepEqual([first, hedge].map(({ headers }) => headers["x-starling-retry"]), [undefined, "true"]);
  assert.deepEqual([first, hedge].map(({ headers }) => headers["x-starling-first-attempt"]), ["true", "false"]);
  assert.equal(first.headers["idempotency-key"], hedge.headers["idempotency-key"]);
  await Promise.all([hedge.answer(204), put]);
  async function nextNode() {
    const [put, request] = [bucket.put("k", "v", { ifAbsent: true }), await take()];
    await Promise.all([request.answer(204), put]);
    return request.node;
  }
  for (const status of [503, 200]) {
    clock.now += 60_000;
    for (let count = 0; count < 4; count++) assert.equal(await nextNode(), hedge.node);
    await (await take(probes)).answer(404, "not_found");
    const ping = await take(probes);
    assert.equal(ping.url, `/${first.node}/ping?writes`);
    await ping.answer(status);
  }
  assert.ok([await nextNode(), await nextNode(), await nextNode()].includes(first.node));
});

test("neither a pause of the client nor a slow download is hedged", async (t) => {
  t.mock.method(performance, "now", () => 0);
  let requests = 0;
  const { url } = await serve(t, async (_, response) => {
    requests++;
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10 * TICK);
    response.writeHead(200, VALUE_HEADERS);
    for (let count = 0; count < 20; count++) {
      response.write("x");
      await sleep(TICK / 2);
    }
    response.end();
  });
  await new Client(threeNodes(url)).bucket("b").get("k");
  assert.equal(requests, 1);
});

for (const isRefused of [false, true]) {
  test(`a write with a silent hedge ${isRefused ? "waits without" : "returns with"} a receipt`, async (t) => {
    const { bucket, take } = await heldNodes(t);
    const [deleted, first, hedge] = [bucket.delete("k", { context: "AA==" }), await take(), await take()];
    await first.answer(204);
    const again = await take();
    assert.deepEqual([again.node, again.headers["idempotency-key"]], [first.node, first.headers["idempotency-key"]]);
    assert.match(again.url, /&receipt_only=true/);
    assert.match(again.headers["x-starling-check"], /\?receipt_only/);
    if (isRefused) await again.answer(400, "invalid");
    assert.equal(await Promise.race([deleted, sleep(TICK, "waiting")]), "waiting");
    await (isRefused ? hedge : again).answer(204);
    assert.equal(await deleted, true);
  });
}

test("a delete that finds no value is retried if its hedge is silent", async (t) => {
  const { bucket, take } = await heldNodes(t);
  const [deleted, first] = [bucket.delete("k", { context: "AA==" }), await take(), await take()];
  await first.answer(404, "not_found");
  const retry = await take();
  await retry.answer(204);
  assert.deepEqual([retry.url, retry.headers["x-starling-retry"]], [first.url, "true"]);
  for (const name of ["idempotency-key", "x-riak-vclock"]) assert.equal(retry.headers[name], first.headers[name]);
  await (await take()).answer(204);
  assert.equal(await deleted, true);
});

for (const [retryAnswer, isDeleted] of [[[204], true], [[503, "outcome_unknown"], true], [[403, "denied"], false]]) {
  test(`a delete with a refused hedge returns ${isDeleted} if its retry gets ${retryAnswer[0]}`, async (t) => {
    const { bucket, take } = await heldNodes(t);
    const [deleted, first, hedge] = [bucket.delete("k", { context: "AA==" }), await take(), await take()];
    await first.answer(404, "not_found");
    await (await take()).answer(...retryAnswer);
    const receipt = await take();
    await receipt.answer(400, "invalid");
    await hedge.answer(503, "overloaded");
    assert.equal(await deleted, isDeleted);
  });
}

test("a refusal does not hide a hedge that may have been applied", async (t) => {
  const { bucket, take } = await heldNodes(t);
  const [rejected, first, hedge] = [assert.rejects(bucket.put("k", "v"), OutcomeUnknown), await take(), await take()];
  await Promise.all([hedge.answer(503, "outcome_unknown"), first.answer(403, "denied"), rejected]);
});

for (const write of [
  ({ bucket }) => bucket.put("k", "v", { ifAbsent: true }),
  ({ bucket }) => bucket.put("k", "v", { regions: 2 }),
  ({ bucket }) => bucket.put("k", "v", { w: "all" }),
  ({ bucket }) => bucket.put("k", new Uint8Array(65 << 10)),
  ({ bucket }) => bucket.delete("k", { context: "AA==", ifUnchanged: true }),
  ({ bucket }) => bucket.putMany([{ key: "k", value: "v" }]),
  ({ client }) => client.strict("b").put("k", "v"),
  ({ client }) => client.counters("b").add("k"),
]) {
  test(`${write} is not hedged, but marks its retry`, async (t) => {
    const [nodes, observed] = [await heldNodes(t), t.mock.method(SilenceDetector.prototype, "end")];
    const [done, first] = [write(nodes).catch(() => {}), await nodes.take()];
    await first.answer(502);
    const retry = await nodes.take();
    await Promise.all([retry.answer(403), done]);
    assert.deepEqual([first, retry].map(({ headers }) => headers["x-starling-retry"]), [undefined, "true"]);
    assert.equal(observed.mock.callCount(), 0);
  });
}

test("late writes are hedged only if their node alone is stuck", () => {
  const cases = [["a", "reads", "b"], ["a", "writes"], ["aa", "writes", "b"], ["ab", "reads"]];
  for (const [waiting, answered, target] of cases) {
    const detector = new SilenceDetector(["a", "b"], 1000);
    const attempts = [...waiting].map((node) => new Attempt(node, "writes"));
    for (const attempt of Array(4).fill(attempts).flat()) {
      detector.end(new Attempt("a", answered), 1);
      detector.tick(attempt);
    }
    assert.equal(detector.hedge(attempts[0], ["a", "b"]), target);
  }
});

test("a slow or erratic node causes at most two percent of hedges", () => {
  for (const [period, most] of [[1, 1], [10, 40]]) {
    const detector = new SilenceDetector(["a", "b"], 1000);
    let hedges = 0;
    for (let count = 0; count < 2000; count++) {
      const [attempt, length] = [new Attempt("a", "reads"), count % period === 0 ? 10 : 0];
      if (Array.from({ length }).some(() => detector.tick(attempt) && detector.hedge(attempt, ["b"]))) hedges++;
      detector.end(attempt, length * TICK);
      detector.clear("a");
    }
    assert.ok(hedges > 0 && hedges <= most, `${hedges} hedges`);
  }
});
