// Failover and writes that wait for regions, against scripted regions.

import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Client, IncrementNotReplicated, InvalidRequest } from "../src/index.js";
import { IndexBuilding, RegionsNotMet, Unavailable } from "../src/index.js";

function region(name, mode, options) {
  const state = { mode, writes: [], requests: 0 };
  async function fetch(url, { method, headers, signal }) {
    assert.equal(new Headers(headers).get("authorization"), `Bearer ${name}`);
    state.requests++;
    state.mark = new Headers(headers).get("x-starling-failover");
    if (method !== "GET") state.writes.push(new URL(url).searchParams);
    if (state.mode === "silent") throw await once(signal, "abort");
    if (state.mode === "stalls") {
      const start = (body) => body.enqueue(new Uint8Array(1));
      const pull = async (body) => body.error(await once(signal, "abort"));
      return new Response(new ReadableStream({ start, pull }));
    }
    const error = (status, kind) => new Response(kind, { status, headers: { "x-starling-error": kind } });
    if (state.mode !== "serves") return error(503, state.mode);
    if (/v1.(range|query)/.test(url)) return Response.json({ entries: [], count: 7, next: null });
    if (url.includes("/v1/datatype?type=ordered")) return error(400, "invalid");
    if (url.includes("put-many")) return Response.json({ results: [{ sibling_count: 1 }] });
    return method === "GET" ? error(404, "not_found") : new Response(null, { status: 204 });
  }
  return Object.assign(state, { client: new Client(`${name}.invalid`, { fetch, token: name, ...options }) });
}

function regions(first, second = "serves", secondOptions = {}) {
  const us = region("us", second, secondOptions);
  const eu = region("eu", first, { failover: [us.client], failoverBuckets: "carts*" });
  return { eu, us, client: eu.client, carts: eu.client.bucket("carts") };
}

describe("regions", { concurrency: true, timeout: 90_000 }, () => {
  it("requests that queue for a silent region fail over too", async () => {
    const { us, carts } = regions("silent");
    await Promise.all(Array.from({ length: 140 }, () => carts.put("k", "v")));
    assert.equal(us.writes.length, 140);
  });

  it("a region that has not linked the bucket refuses the marked request", async () => {
    const { eu, us, carts } = regions("bucket_filling", "bucket_not_linked");
    await assert.rejects(carts.put("k", "v"), { name: "Unavailable", message: /bucket_not_linked/ });
    assert.deepEqual([eu.mark, us.mark, us.requests], ["false", "true", 1]);
  });

  it("only the keys of the named plain buckets fail over", async () => {
    const { us, client, carts } = regions("bucket_filling");
    assert.equal((await carts.putMany([{ key: "k", value: "v" }]))[0].siblingCount, 1);
    await assert.rejects(client.bucket("local").get("k"), Unavailable);
    await assert.rejects(client.strict("carts").get("k"), Unavailable);
    await assert.rejects(client.orderedStrict("carts").range("g").count(), Unavailable);
    await assert.rejects(client.locks("carts").tryAcquire("k", "me", 10_000), Unavailable);
    await assert.rejects(carts.scan().next(), Unavailable);
    await assert.rejects(carts.watch({ retryFor: 0 }).next(), Unavailable);
    await assert.rejects(carts.ensureOverwriting(), Unavailable);
    await assert.rejects(client.strict("carts").query("i").count(), Unavailable);
    await assert.rejects(carts.createIndex("i", ["f"]), /Unavailable.*safe to call again/);
    await assert.rejects(carts.dropIndex("i"), /Unavailable.*safe to call again/);
    assert.equal(us.requests, 1);
  });

  it("a query fails over, unless its index is building", async () => {
    const { eu, us, carts } = regions("index_building");
    for (let round = 0; round < 2; round++) await assert.rejects(carts.query("i").count(), IndexBuilding);
    assert.deepEqual([eu.requests, us.requests], [2, 0]);
    eu.mode = "bucket_filling";
    assert.equal(await carts.query("i").count(), 7);
  });

  it("an ordered bucket fails over, and returns to its region", async () => {
    const { eu, client } = regions("bucket_filling");
    assert.equal(await client.ordered("carts").range("g").count(), 7);
    for (eu.mode = "serves"; eu.writes.length === 0; await sleep(50)) await client.ordered("carts").put("g/k", "v");
  });

  it("a request moves if its region goes silent during the transfer", async () => {
    const { us, carts } = regions("stalls");
    await carts.get("k");
    assert.equal(us.requests, 1);
  });

  for (const [mode, name] of Object.entries({ bucket_filling: "InvalidRequest", silent: "OutcomeUnknown" })) {
    it(`bad credentials of the second region are reported: ${mode}`, async () => {
      const carts = () => regions(mode, "serves", { token: () => "" }).carts;
      const many = carts().putMany([{ key: "k", value: "v" }], { returnErrors: true });
      await assert.rejects(carts().put("k", "v"), { name, message: /token/ });
      assert.match(String((await many)[0]), new RegExp(`^${name}.*token`, "s"));
    });
  }

  it("a write that misses its regions is not repeated", async () => {
    const { eu, us, client, carts } = regions("regions_not_met");
    await assert.rejects(carts.put("k", "v", { regions: 2 }), RegionsNotMet);
    await assert.rejects(client.sets("carts").add("k", "v", { regions: 2 }), RegionsNotMet);
    const [result] = await carts.putMany([{ key: "k", value: "v" }], { regions: 2, returnErrors: true });
    assert.ok(result instanceof RegionsNotMet);
    await assert.rejects(client.counters("carts").add("k", 1, { regions: 2 }), IncrementNotReplicated);
    assert.deepEqual([eu.writes.map((query) => query.get("regions")), us.requests], [["2", "2", "2", "2"], 0]);
  });

  it("failover needs clients and valid patterns", () => {
    const failover = [region("us").client];
    assert.throws(() => region("eu", "serves", { failover }), InvalidRequest);
    assert.throws(() => region("eu", "serves", { failover, failoverBuckets: "a*b" }), InvalidRequest);
    assert.throws(() => region("eu", "serves", { failover: ["us.invalid"], failoverBuckets: "*" }), TypeError);
  });
});
