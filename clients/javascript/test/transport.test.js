// Slow links, bursts and connections. The servers run in this process, so a busy machine delays both sides alike.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:net";
import { buffer } from "node:stream/consumers";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Client } from "../src/index.js";
import { VALUE_HEADERS, serve, threeNodes } from "./servers.js";

const timeout = 60_000;
const TRANSPORTS = Object.entries({ "node:http": {}, "the application's fetch": { fetch } });
const closed = (sockets) => Promise.all([...sockets].map((socket) => new Promise((done) => socket.on("close", done))));

async function trickle(response, bytes, onByte) {
  response.writeHead(200, VALUE_HEADERS);
  for (let sent = 0; sent < bytes && !response.destroyed; sent++) {
    response.write("x");
    onByte?.();
    await sleep(10);
  }
  response.end();
}

for (const [name, options] of TRANSPORTS) {
  test(`a download that outlasts the patience is not repeated, with ${name}`, async (t) => {
    // The client's time passes only while bytes move, however busy the machine is.
    let [now, requests] = [0, 0];
    t.mock.method(performance, "now", () => now);
    const { url } = await serve(t, (_, response) => {
      requests++;
      return trickle(response, 150, () => (now += 10));
    });
    const bucket = new Client(threeNodes(url), { timeout, patience: 500, ...options }).bucket("b");
    // This quorum rules out a hedge before the first byte.
    assert.equal((await bucket.get("k", { r: "all" })).value.length, 150);
    assert.equal(requests, 1);
  });
}

test("a refusal before the body is no unknown outcome, and its connection is closed", async (t) => {
  const { server, sockets, url } = await serve(t);
  server.on("checkContinue", (_, response) => response.writeHead(413).end("<html>"));
  // Otherwise a pause of this process would end the wait for `100 Continue`.
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const put = new Client(url, { timeout }).bucket("b").put("k", new Uint8Array(8 << 20));
  await assert.rejects(put, { name: "InvalidRequest", message: /too large for a proxy/ });
  t.mock.timers.reset();
  await closed(sockets);
});

describe("transfers", { concurrency: true }, () => {
  for (const [name, options] of TRANSPORTS) {
    const bucketOf = (url) => new Client(threeNodes(url), { timeout, patience: 500, ...options }).bucket("b");

    test(`an upload that outlasts the patience is not repeated, with ${name}`, async (t) => {
      const lengths = [];
      const { url } = await serve(t, async (request, response) => {
        lengths.push((await buffer(request)).length);
        // The client cannot tell this pause from a body that is still in the buffers of a slow link.
        await sleep(1500);
        response.writeHead(204).end();
      });
      await bucketOf(url).put("k", new Uint8Array(1 << 20));
      assert.deepEqual(lengths, [1 << 20]);
    });
  }

  test("a transfer that outlasts the deadline says so", async (t) => {
    const { url } = await serve(t, (_, response) => trickle(response, Infinity));
    const bucket = new Client(url, { timeout: 2000 }).bucket("b");
    await assert.rejects(bucket.get("k"), { name: "Unavailable", message: /transfer had not ended/ });
  });

  test("a node that stops within its answer is left, and its connection is closed", async (t) => {
    let stalled;
    const { url } = await serve(t, ({ socket }, response) => {
      response.writeHead(200, VALUE_HEADERS);
      if (stalled) return response.end("whole");
      stalled = closed([socket]);
      response.write("half");
    });
    assert.equal((await new Client(threeNodes(url), { timeout, patience: 100 }).bucket("b").get("k")).text, "whole");
    await stalled;
  });

  test("a node that does not confirm a large upload is left after the patience", async (t) => {
    const { server, url } = await serve(t);
    let attempts = 0;
    server.on("checkContinue", (_, response) => attempts++ && response.writeHead(204).end());
    await new Client(threeNodes(url), { timeout, patience: 100 }).bucket("b").put("k", new Uint8Array(8 << 20));
    assert.ok(attempts >= 2);
  });

  test("idle connections are closed", async (t) => {
    const { sockets, url } = await serve(t, (_, response) => response.writeHead(204).end());
    for (let count = 0; count < 20; count++) await new Client(url, { timeout }).bucket("b").put("k", "a");
    assert.equal(sockets.size, 1);
    await closed(sockets);
  });
});

test("1,000 concurrent calls get their own answers over few connections", async (t) => {
  const { sockets, url } = await serve(t, (request, response) => {
    response.writeHead(200, VALUE_HEADERS).end(new URL(request.url, url).searchParams.get("key"));
  });
  const bucket = new Client(url, { timeout }).bucket("b");
  const keys = Array.from({ length: 1000 }, (_, number) => String(number));
  assert.deepEqual(await Promise.all(keys.map(async (key) => (await bucket.get(key)).text)), keys);
  assert.ok(sockets.size <= 256, `${sockets.size} connections`);
});

test("a burst begins only a few TLS handshakes at once", async (t) => {
  let [open, most] = [0, 0];
  const server = createServer((socket) => {
    most = Math.max(most, ++open);
    sleep(50).then(() => [open--, socket.destroy()]);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());
  const bucket = new Client(`https://127.0.0.1:${server.address().port}`, { timeout: 1000 }).bucket("b");
  const gets = Array.from({ length: 100 }, () => assert.rejects(bucket.get("k"), { name: "Unavailable" }));
  await Promise.all(gets);
  // Allow some slack: the client may give up a connection at its deadline before the server notices.
  assert.ok(most <= 16, `${most} handshakes`);
});

test("a write that has only waited in the client blames no node, and was not applied", async (t) => {
  const held = [];
  const { server, url } = await serve(t, (_, response) => held.push(response));
  const bucket = new Client(url, { timeout }).bucket("b");
  const others = Array.from({ length: 128 }, () => bucket.put("k", "a"));
  while (held.length < others.length) await once(server, "request");
  const waiting = bucket.put("k", "a", { timeout: 100 });
  await assert.rejects(waiting, { name: "Unavailable", message: /this client: it waited/ });
  for (const response of held) response.writeHead(204).end();
  await Promise.all(others);
});

test("a busy spell of the application is no silence of the node", async (t) => {
  let requests = 0;
  const { url } = await serve(t, (_, response) => {
    requests++;
    response.writeHead(204).end(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 700));
  });
  await new Client(threeNodes(url), { timeout, patience: 500 }).bucket("b").put("k", "a");
  assert.equal(requests, 1);
});
