// Runs the failure scripts that all three clients share, with scripted nodes and a fake clock.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { test } from "node:test";
import timers from "node:timers/promises";

import * as starling from "../src/index.js";

const CONTRACT = JSON.parse(readFileSync(new URL("../../../tests/fixtures/failover.json", import.meta.url), "utf8"));
const TIMEOUT = 5000;

/** Time passes only when nothing else can happen. */
class Clock {
  now = 0;
  #timers = new Set();

  constructor(t) {
    t.mock.method(performance, "now", () => this.now);
    t.mock.method(globalThis, "setTimeout", (callback, delay) => this.#start(callback, delay));
    t.mock.method(globalThis, "clearTimeout", (timer) => this.#timers.delete(timer));
    t.mock.method(timers, "setTimeout", (delay) => this.sleep(delay));
    syncBuiltinESMExports();
  }

  sleep(delay) {
    return new Promise((resolve) => this.#start(resolve, delay));
  }

  async runUntil(promise) {
    let isDone = false;
    promise.then(() => (isDone = true));
    for (;;) {
      // A timer of the client acts in the turn of the event loop after it has fired.
      await timers.setImmediate();
      await timers.setImmediate();
      if (isDone) return promise;
      const [next] = [...this.#timers].sort((one, other) => one.at - other.at);
      this.#timers.delete(next);
      this.now = next.at;
      next.callback();
    }
  }

  #start(callback, delay) {
    const timer = { callback, at: this.now + Math.ceil(delay) };
    this.#timers.add(timer);
    return timer;
  }
}

class Nodes {
  attempts = [];
  #names = new Map([["x", "x"]]);
  #answers;

  expect(answers) {
    this.attempts = [];
    this.#answers = new Map(Object.entries(answers).map(([name, text]) => [name, text.split(" ")]));
  }

  fetch = async (url, { headers, signal }) => {
    const { hostname, pathname, searchParams } = new URL(url);
    if (!this.#names.has(hostname)) this.#names.set(hostname, "abcde"[this.#names.size - 1]);
    const name = this.#names.get(hostname);
    const answers = this.#answers.get(name);
    const isProbe = pathname === "/ping" || searchParams.get("key") === "starling-probe";
    const answer = isProbe || answers.length === 1 ? answers.at(-1) : answers.shift();
    if (answer === "unreachable") throw fetchError({ syscall: "connect", code: "ECONNREFUSED" });
    if (answer === "untrusted") throw fetchError({ code: "CERT_HAS_EXPIRED" });
    if (!isProbe) this.attempts.push({ name, searchParams, headers: new Headers(headers) });
    if (answer === "reset") throw fetchError({ syscall: "read", code: "ECONNRESET" });
    if (answer === "silent") throw await once(signal, "abort");
    if (answer === "ok" && pathname === "/v1/put-many") return Response.json({ results: [{ sibling_count: 1 }] });
    return responseOf(answer);
  };
}

const fetchError = (cause) => new TypeError("failed", { cause });

function responseOf(name) {
  const { status, kind = name, retry_after: retryAfter } = CONTRACT.answers[name];
  const headers = Object.entries({ "x-starling-error": kind, "retry-after": retryAfter }).filter(([, value]) => value);
  // No error may quote the page of a proxy.
  return new Response(status === 204 ? null : kind || "secret", { status, headers });
}

function clientOf(script, { fetch }) {
  const names = Object.keys(script.steps[0].nodes);
  let tokens = 0;
  const options = { fetch, patience: 1000, token: script.fixed_token ? "fixed" : () => `token${tokens++}` };
  const regions = names.includes("x") ? { failover: [new starling.Client("x", options)], failoverBuckets: "*" } : {};
  const urls = names.filter((name) => name !== "x").map((name) => `node-${name}`);
  return new starling.Client(urls, { ...options, ...regions });
}

const REQUESTS = {
  get: (client, timeout) => client.bucket("b").get("k", { r: "all", timeout }),
  put: (client, timeout) => client.bucket("b").put("k", "secret", { w: "all", timeout }),
  bulk_put: async (client, timeout) =>
    (await client.bucket("b").putMany([{ key: "k", value: "v" }], { timeout, returnErrors: true }))[0],
  strict_put: (client, timeout) => client.strict("b").put("k", "secret", { timeout }),
  increment: (client, timeout) => client.counters("b").add("k", 1, { timeout }),
};

function isMarked(send, { searchParams, headers }) {
  if (send === "get") return headers.has("x-starling-retry");
  assert.match(headers.get("idempotency-key"), /^57a1d0c5[0-9a-f]{24}$/);
  assert.match(headers.get("x-starling-first-attempt"), /^(true|false)$/);
  const isLater = headers.get("x-starling-first-attempt") === "false";
  if (send !== "strict_put") assert.equal(headers.has("x-starling-retry"), isLater);
  if (send === "increment") assert.equal(searchParams.has("confirm"), isLater);
  return isLater;
}

function check(step, attempts, result, took) {
  const error = result instanceof Error ? result : undefined;
  const received = attempts.map((one) => one.name + (isMarked(step.send, one) ? "*" : "")).join(" ");
  const report = `${JSON.stringify(step)}: received "${received}" in ${took} ms, ${error}`;
  const expected = step.error && CONTRACT.errors[step.error].http;
  assert.deepEqual([error?.name, error?.constructor], [expected, starling[expected]], report);
  assert.doesNotMatch(String(error), /secret/);
  assert.equal(received, step.received ?? received, report);
  assert.ok(new Set(attempts.map(({ headers }) => headers.get("idempotency-key"))).size <= 1, report);
  const [shortest, longest] = step.takes ?? [0, step.timeout ?? TIMEOUT];
  assert.ok(shortest <= took && took <= longest, report);
}

function scriptOfFinal(kind) {
  const step = { send: "strict_put", nodes: { a: kind, b: "ok" }, received: "a", error: kind };
  return { claim: `${kind} is final`, steps: [step] };
}

const finalKinds = Object.keys(CONTRACT.answers).filter((name) => CONTRACT.answers[name].final);
const scripts = CONTRACT.scripts.filter(({ clients }) => clients !== "rust");

for (const script of [...scripts, ...finalKinds.map(scriptOfFinal)]) {
  test(script.claim, async (t) => {
    const clock = new Clock(t);
    const nodes = new Nodes();
    const client = clientOf(script, nodes);
    for (const step of script.steps) {
      await clock.runUntil(clock.sleep(step.wait ?? 0));
      const used = new Set();
      for (let count = 0; count < (step.times ?? 1); count++) {
        nodes.expect(step.nodes);
        const began = clock.now;
        const request = REQUESTS[step.send](client, step.timeout ?? TIMEOUT);
        const result = await clock.runUntil(request.catch((error) => error));
        check(step, nodes.attempts, result, clock.now - began);
        for (const { name } of nodes.attempts) used.add(name);
      }
      assert.ok(!step.uses || used.has(step.uses), JSON.stringify(step));
    }
  });
}
