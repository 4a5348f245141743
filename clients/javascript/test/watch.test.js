// How a watch waits, reconnects and ends, against scripted nodes.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";

import { Client } from "../src/index.js";
import { serve, threeNodes } from "./servers.js";

const page = (cursor, ...events) => (response) => response.end(JSON.stringify({ events, cursor, caught_up: true }));
const error = (status, kind) => (response) => response.writeHead(status, { "x-starling-error": kind }).end(kind);
const resets = (response) => response.destroy();
const holds = () => {};

/** Three nodes that give the scripted answers in order, and then repeat the last one. */
async function scripted(t, script, options = {}) {
  const requests = [];
  const { server, url } = await serve(t, (request, response) => {
    const { pathname, searchParams } = new URL(request.url, url);
    requests.push({ node: pathname.split("/")[1], query: Object.fromEntries(searchParams) });
    script[Math.min(requests.length, script.length) - 1](response);
  });
  const client = new Client(threeNodes(url), { timeout: 60_000, patience: 60_000, ...options });
  return { server, requests, bucket: client.bucket("b", { resolve: () => "merged" }) };
}

async function cursors(pages, count) {
  const seen = [];
  for await (const { cursor } of pages) if (seen.push(cursor) === count) break;
  return seen;
}

test("a change is like the result of a get", async (t) => {
  const sibling = (utf8) => ({ value: { utf8 }, written_at: "2026-01-01T00:00:00.000Z" });
  const change = { type: "change", key: { utf8: "k" }, context: "AA==", clock: ["n1:2"], deleted: false };
  const gone = { type: "change", key: { base64: "/w==" }, siblings: [], clock: [], deleted: true };
  const sent = [{ type: "reset" }, { ...change, siblings: [sibling("a"), sibling("b")] }, gone, { type: "scanned" }];
  const { bucket } = await scripted(t, [page("1", ...sent)]);
  const { events, caughtUp } = (await bucket.watch().next()).value;
  assert.ok(caughtUp);
  assert.deepEqual(events.map(({ type }) => type), ["reset", "change", "change", "scanned"]);
  const fields = ({ key, text, context, clock, deleted }) => [key, text, context, clock, deleted];
  assert.deepEqual(fields(events[1]), ["k", "merged", "AA==", ["n1:2"], false]);
  assert.deepEqual(fields(events[2]), [Uint8Array.of(255), undefined, undefined, [], true]);
});

test("a watch stays with its node, and requests only the pages that are asked for", async (t) => {
  const { bucket, requests } = await scripted(t, [page("1"), page("2"), page("3")]);
  const pages = bucket.watch({ prefix: "p", start: "0", partitions: [0, 7], limit: 5, wait: 60_000 });
  assert.deepEqual(await cursors(pages, 3), ["1", "2", "3"]);
  assert.deepEqual(requests.map(({ node }) => node), Array(3).fill(requests[0].node));
  const selection = { bucket: "b", prefix: "p", first_partition: "0", last_partition: "7", limit: "5" };
  assert.deepEqual(requests[1].query, { ...selection, from: "1", wait: "60000" });
});

for (const [name, failure] of Object.entries({ "a reset": resets, "a 503": error(503, "unavailable") })) {
  test(`after ${name}, a watch continues from its cursor at another node and stays there`, async (t) => {
    const { bucket, requests } = await scripted(t, [page("1"), failure, page("2"), page("3")]);
    assert.deepEqual(await cursors(bucket.watch({ retryFor: 0 }), 3), ["1", "2", "3"]);
    const [first, failed, other, last] = requests.map(({ node }) => node);
    assert.ok(first === failed && failed !== other && other === last);
    const asked = requests.map(({ query }) => `${query.from} ${query.wait}`);
    assert.deepEqual(asked, ["now 0", "1 10000", "1 0", "2 10000"]);
  });
}

for (const [name, options] of Object.entries({ "node:http": {}, "the application's fetch": { fetch } })) {
  test(`the wait counts against neither the timeout nor the patience, with ${name}`, async (t) => {
    const answer = (response) =>
      response.req.url.endsWith("wait=0") ? page("at once")(response) : setTimeout(page("late"), 600, response);
    const { bucket } = await scripted(t, [answer], { timeout: 300, ...options });
    assert.deepEqual(await cursors(bucket.watch({ wait: 60_000 }), 2), ["at once", "late"]);
  });

  test(`an abort ends the waiting request, with ${name}`, async (t) => {
    const { bucket, server } = await scripted(t, [page("1"), holds], options);
    const [abort, reason] = [new AbortController(), new Error("enough")];
    const pages = bucket.watch({ signal: abort.signal, wait: 60_000 });
    await pages.next();
    const next = assert.rejects(pages.next(), (thrown) => thrown === reason);
    const [, response] = await once(server, "request");
    abort.abort(reason);
    await Promise.all([next, once(response, "close")]);
  });
}

test("a node that is still silent after the wait is left", async (t) => {
  const answer = (response) => response.req.url.endsWith("wait=0") && page("1")(response);
  const { bucket } = await scripted(t, [answer], { timeout: 300 });
  assert.deepEqual(await cursors(bucket.watch({ wait: 50 }), 2), ["1", "1"]);
});

test("waiting watches leave room for other requests", async (t) => {
  let waiting = 0;
  const answer = (response) => {
    if (response.req.method === "PUT") response.writeHead(204).end();
    else if (response.req.url.endsWith("wait=0")) page("1")(response);
    else waiting++;
  };
  const { server, url } = await serve(t, (_, response) => answer(response));
  const bucket = new Client(url, { timeout: 60_000 }).bucket("b");
  const aborts = Array.from({ length: 129 }, () => new AbortController());
  const watches = aborts.map(({ signal }) => assert.rejects(cursors(bucket.watch({ signal, wait: 60_000 }))));
  while (waiting < watches.length) await once(server, "request");
  await bucket.put("k", "v");
  for (const abort of aborts) abort.abort();
  await Promise.all(watches);
});

test("a watch outlasts an outage that would end another request", async (t) => {
  const { bucket } = await scripted(t, [...Array(6).fill(error(500, "internal")), page("1")]);
  assert.deepEqual(await cursors(bucket.watch(), 1), ["1"]);
});

test("a watch gives up after retryFor", async (t) => {
  const { bucket } = await scripted(t, [error(500, "internal")]);
  const began = performance.now();
  await assert.rejects(bucket.watch({ retryFor: 200 }).next(), { name: "Unavailable", message: /internal/ });
  assert.ok(performance.now() - began >= 200);
});

test("an abort ends a watch that would retry for ever", async (t) => {
  const { bucket } = await scripted(t, [resets]);
  const pages = bucket.watch({ retryFor: Infinity, signal: AbortSignal.timeout(100) });
  await assert.rejects(pages.next(), { name: "TimeoutError" });
});

for (const [what, failure, name] of [
  ["an expired cursor", error(410, "cursor_expired"), "CursorExpired"],
  ["a feed that is off", error(409, "feed_off"), "InvalidRequest"],
  ["a damaged cursor", error(400, "invalid"), "InvalidRequest"],
  ["a node without feeds", error(404, "invalid"), "InvalidRequest"],
  ["a missing permission", error(403, "denied"), "Denied"],
  ["a page without a cursor", page(undefined), "UnexpectedAnswer"],
  ["an unknown event", page("2", { type: "other" }), "UnexpectedAnswer"],
]) {
  test(`${what} ends a watch with ${name}`, async (t) => {
    const { bucket, requests } = await scripted(t, [page("1"), failure]);
    await assert.rejects(cursors(bucket.watch(), 2), { name });
    assert.equal(requests.length, 2);
  });
}

test("a watch of a missing table names the cause", async (t) => {
  const { bucket } = await scripted(t, [error(404, "no_such_table")]);
  await assert.rejects(bucket.watch().next(), { name: "InvalidRequest", message: "no_such_table" });
});

test("a login that ends during the wait is tried once more", async (t) => {
  const { bucket, requests } = await scripted(t, [page("1"), error(401, "denied"), page("2"), error(401, "denied")]);
  await assert.rejects(cursors(bucket.watch(), 3), { name: "Denied" });
  assert.deepEqual(requests.map(({ query }) => query.wait), ["0", "10000", "0", "10000", "0"]);
});

test("a wrong option is refused before any request", async (t) => {
  const { bucket, requests } = await scripted(t, [page("1")]);
  for (const options of [{ wait: -1 }, { wait: 60_001 }, { retryFor: NaN }, { partitions: [0] }, { cursor: "1" }]) {
    await assert.rejects(bucket.watch(options).next(), { message: new RegExp(Object.keys(options)[0]) });
  }
  assert.deepEqual(requests, []);
});
