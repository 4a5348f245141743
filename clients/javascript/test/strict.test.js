// Strict buckets and locks, with a real cluster. tests/interop/test_javascript.py starts it.

import assert from "node:assert/strict";
import { once } from "node:events";
import { syncBuiltinESMExports } from "node:module";
import os from "node:os";
import { test } from "node:test";
import timers from "node:timers/promises";

import { Client, ConditionNotMet, InvalidRequest, LockHeld, LockLost } from "../src/index.js";
import { OutOfBounds, OutcomeUnknown, RequestForgotten, newIdempotencyKey } from "../src/index.js";

assert.ok(process.env.TEST_CLUSTER_URLS, "there is no cluster: run `pytest tests/interop/test_javascript.py`");
const urls = process.env.TEST_CLUSTER_URLS.split(",");
// A busy machine must not fail a test.
const patient = { timeout: 60_000, patience: 60_000 };
const client = new Client(urls, patient);
const locks = client.locks();
// `fakeClock` does not replace this copy, so polling does not advance the clock.
const sleep = timers.setTimeout;

/** A bucket that loses every other answer, beginning with the first. `attempts` gets the headers of all requests. */
function lossy(name, attempts = []) {
  const lose = async (url, request) => {
    const answer = await fetch(url, request);
    if (attempts.push(new Headers(request.headers)) % 2 === 0) return answer;
    throw new Error("lost");
  };
  return new Client(urls, { ...patient, fetch: lose }).strict(name);
}

/** A client with one address, whose first answers become errors of these kinds. It awaits `before` for each request. */
function failing(kinds, before = () => {}) {
  const replace = async (url, request) => {
    await before(url, request);
    const [answer, kind] = [await fetch(url, request), kinds.shift()];
    return kind ? new Response(await answer.text(), { status: 500, headers: { "x-starling-error": kind } }) : answer;
  };
  return new Client(urls[0], { ...patient, fetch: replace });
}

/**
 * The client's clock. It advances by the client's own sleeps, so a stall does not use up a lease.
 * The nodes need no fake clock, because they end a lease only when a rival asks for the lock.
 */
function fakeClock(t) {
  const [clock, realTimeout] = [{ now: performance.now() }, setTimeout];
  t.mock.method(performance, "now", () => clock.now);
  // A timer polls the clock until it is due. Unlike `t.mock.timers`, this keeps the real timers that `fetch` reuses.
  t.mock.method(globalThis, "setTimeout", (callback, delay = 0, ...values) => {
    const due = clock.now + delay;
    const poll = () => (performance.now() < due ? timer.refresh() : callback(...values));
    const timer = realTimeout(poll, Math.min(delay, 500));
    return timer;
  });
  t.mock.method(timers, "setTimeout", (delay, ...rest) => sleep(delay, ...rest).then(() => (clock.now += delay)));
  syncBuiltinESMExports();
  t.after(() => {
    t.mock.restoreAll();
    syncBuiltinESMExports();
  });
  return clock;
}

test("a context is a condition, and a write without one overwrites", async (t) => {
  const users = client.strict(t.name);
  const { context } = await users.put("k", "a", { ifAbsent: true });
  await users.put("k", "b");
  await assert.rejects(users.put("k", "c", { context }), ConditionNotMet);
  await assert.rejects(users.delete("k", { context }), ConditionNotMet);
  const updated = await users.update("k", (value) => `${Buffer.from(value)}c`);
  assert.deepEqual([(await users.get("k")).text, (await client.bucket(t.name).get("k")).text], ["bc", undefined]);
  assert.ok((await client.buckets({ type: "strict" })).includes(t.name));
  assert.deepEqual([await users.delete("k", { context: updated.context }), await users.delete("k")], [true, false]);
  await assert.rejects(users.ensureOverwriting(), InvalidRequest);
});

test("only a stale read asks one replica", async (t) => {
  const quorums = [];
  const record = (url, request) => quorums.push(new URL(url).searchParams.get("r")) && fetch(url, request);
  const bucket = new Client(urls, { ...patient, fetch: record }).strict(t.name);
  for (const stale of [false, true]) await bucket.get("k", { stale });
  assert.deepEqual(quorums, [null, "one"]);
});

test("an add reports a TTL that was not applied", async (t) => {
  const calls = client.strict(t.name);
  assert.deepEqual(await calls.addDetailed("k", 1, { ttl: 3600 }), { value: 1, ttlIgnored: false });
  assert.deepEqual(await calls.addDetailed("k", 1, { ttl: 7200 }), { value: 2, ttlIgnored: true });
});

test("a sum is never rounded", async (t) => {
  const stock = client.strict(t.name);
  assert.equal(await stock.add("k", 2n ** 62n + 1n), 2n ** 62n + 1n);
  await assert.rejects(stock.add("k"), OutOfBounds);
  await assert.rejects(stock.add("k", 0.5), TypeError);
  await assert.rejects(stock.add("k", 1, { minimum: 0 }), TypeError);
  assert.equal(await stock.add("k", -(2n ** 62n), { min: 0 }), 1n);
});

test("an add whose answer is lost counts once, and only its first attempt says so", async (t) => {
  const attempts = [];
  assert.equal(await lossy(t.name, attempts).add("k", 5), 5);
  const idempotencyKey = attempts[0].get("idempotency-key");
  assert.match(idempotencyKey, /^57a1d0c5[0-9a-f]{24}$/);
  assert.equal(await lossy(t.name, attempts).add("k", 5, { idempotencyKey }), 5);
  assert.equal(attempts.map((headers) => headers.get("x-starling-first-attempt")).join(), "true,false,false,false");
});

test("a verdict after a lost answer is definite only for a dated id", async (t) => {
  const stock = lossy(t.name);
  assert.equal(await stock.delete("k"), false);
  const [written, refused] = await stock.putMany(["0", "1"].map((value) => ({ key: "k", value, ifAbsent: true })));
  assert.ok(written.context && refused instanceof ConditionNotMet);
  await assert.rejects(stock.put("k", "1", { ifAbsent: true }), ConditionNotMet);
  await assert.rejects(stock.add("k", -1, { min: 0 }), OutOfBounds);
  await assert.rejects(stock.add("k", -1, { min: 0, idempotencyKey: "undated" }), OutcomeUnknown);
  await assert.rejects(stock.add("k", 1, { idempotencyKey: "57a1d0c5000000000001000000000001" }), RequestForgotten);
  assert.equal((await stock.getMany(["k"]))[0].text, "0");
});

test("holders take turns with rising tokens", async (t) => {
  const tokens = [];
  const work = async ({ token }) => {
    tokens.push(token);
    await assert.rejects(locks.lock(t.name, { wait: 0 }), LockHeld);
    return tokens.push(token);
  };
  const results = await Promise.all([1, 2, 3].map(() => locks.withLock(t.name, work, { duration: 600_000 })));
  assert.deepEqual([results.sort(), new Set(tokens).size, tokens.toSorted((a, b) => a - b)], [[2, 4, 6], 3, tokens]);
  await assert.rejects(locks.withLock(t.name, () => Promise.reject(new RangeError())), RangeError);
  assert.equal((await locks.show(t.name)).holder, undefined);
});

test("a guard renews beyond its duration, and notices a refused renewal", async (t) => {
  const clock = fakeClock(t);
  const work = async ({ token, signal }) => {
    const end = clock.now + 4000;
    while ((await locks.show(t.name)).renewals <= 3 || clock.now <= end) await sleep(100, undefined, { signal });
    signal.throwIfAborted();
    await Promise.all([once(signal, "abort"), locks.release(t.name, token)]);
  };
  const isRefusal = (error) => error instanceof LockLost && error.cause instanceof LockLost;
  await assert.rejects(locks.withLock(t.name, work, { duration: 4000 }), isRefusal);
});

test("a holder whose renewal hangs gives up before a rival takes over", async (t) => {
  // This test compares the real clocks of the holder and the node. A stall cannot change which lease ends first.
  let delay = 0;
  const slow = (url, request) => sleep(delay, undefined, { signal: request.signal }).then(() => fetch(url, request));
  const guard = await new Client(urls, { ...patient, fetch: slow }).locks().lock(t.name, { duration: 2000 });
  delay = 600_000;
  const work = async (rival) => {
    // After a stall, the rival's answer can be handled before an overdue timer. Let overdue timers run.
    await sleep(0);
    assert.ok(guard.signal.aborted && rival.token > guard.token);
    delay = 0;
    await guard.release();
    assert.ok((await locks.show(t.name)).holder);
  };
  await locks.withLock(t.name, work, { duration: 600_000 });
});

test("the context of a missing key lets only one writer create the key", async (t) => {
  const users = client.strict(t.name);
  const reads = { single: await users.get("single"), bulk: (await users.getMany(["bulk"]))[0] };
  for (const [key, { context }] of Object.entries(reads)) {
    await users.put(key, "first", { context });
    await assert.rejects(users.put(key, "second", { context }), ConditionNotMet);
    assert.ok((await users.putMany([{ key, value: "second", context }]))[0] instanceof ConditionNotMet);
  }
  assert.ok((await users.update("updated", (value) => value ?? "first")).context);
});

test("an empty context is refused only for a strict key", async (t) => {
  const [users, context] = [client.strict(t.name), ""];
  await assert.rejects(users.put("k", "v", { context }), InvalidRequest);
  await assert.rejects(users.delete("k", { context }), InvalidRequest);
  await assert.rejects(users.putMany([{ key: "k", value: "v", context }]), InvalidRequest);
  await client.bucket(t.name).put("k", "v", { context });
});

test("a misdated write is invalid, and is not repeated", async (t) => {
  await assert.rejects(failing(["request_misdated"]).strict(t.name).add("k"), InvalidRequest);
});

test("a lock does not wait for its own lease after an unknown outcome", async (t) => {
  let calls = 0;
  const unlucky = failing(["internal", "partition_closed"], () => calls++);
  assert.equal(await unlucky.locks().withLock(t.name, () => calls, { duration: 600_000 }), 3);
});

test("a lease counts from the first attempt, and a late grant survives a failed renewal", async (t) => {
  const [calls, now] = [[], performance.now()];
  // The holder's clock jumps beyond a third of the duration during the first request.
  t.mock.method(performance, "now", () => now + (calls.length > 0 ? 45_000 : 0));
  const unlucky = failing(["internal", undefined, "internal"], (url) => calls.push(url.match(/lock\/(\w+)/)[1]));
  const holder = unlucky.locks();
  // Drop the short timeout of renewals, because a renewal that timed out at the node would add a call.
  const renew = holder.renew.bind(holder);
  holder.renew = (name, token) => renew(name, token);
  const before = await holder.withLock(t.name, () => calls.join(), { duration: 120_000, wait: 105_000 });
  assert.equal(before, "acquire,acquire,renew,renew");
});

test("an acquire uses a new id after lock_held or request_forgotten", async (t) => {
  for (const kind of [undefined, "request_forgotten"]) {
    const [token, ids] = [await locks.tryAcquire(t.name, "rival", 600_000), []];
    const note = (url, { headers }) =>
      ids.push(new Headers(headers).get("idempotency-key")) === 3 && locks.release(t.name, token);
    const check = () => assert.deepEqual(ids.map((id) => id === ids[0]), [true, true, false]);
    await failing(["internal", kind], note).locks().withLock(t.name, check, { duration: 600_000 });
  }
});

test("a renewal that hangs at the only address is repeated within the lease", async (t) => {
  const clock = fakeClock(t);
  let renewals = 0;
  const hang = async (url, { signal }) => {
    if (!url.includes("lock/renew") || ++renewals > 1) return;
    // The hang costs the holder its whole timeout. The request names 90 % of that timeout. 1 ms covers rounding.
    clock.now += Number(new URL(url).searchParams.get("timeout")) / 0.9 + 1;
    await once(signal, "abort");
  };
  const work = async ({ signal }) => {
    while ((await locks.show(t.name)).renewals <= 1) await sleep(100, undefined, { signal });
  };
  await failing([], hang).locks().withLock(t.name, work, { duration: 7000 });
});

test("a write with an id made in advance counts once, and has a definite verdict", async (t) => {
  const [stock, saved] = [lossy(t.name), { idempotencyKey: newIdempotencyKey() }];
  assert.deepEqual([await stock.add("k", 1, saved), await stock.add("k", 1, saved)], [1, 1]);
  await assert.rejects(stock.add("k", 1, { max: 1, idempotencyKey: newIdempotencyKey() }), OutOfBounds);
});

test("OutOfBounds names the key and the bounds", async () => {
  const added = client.strict("stock").add("figs", -1, { min: 0, max: 9 });
  await assert.rejects(added, /^OutOfBounds: .*min 0, max 9.*'figs' in the bucket 'stock'/);
});

test("LockHeld names the lock, and the holder if the lock can be read", async () => {
  await locks.tryAcquire("job\n", "alice", 600_000);
  await assert.rejects(locks.tryAcquire("job\n", "bob", 1000), /^LockHeld: .*'job\\n' in .* has the holder 'alice'/);
  await assert.rejects(locks.lock("job\n", { wait: 0 }), /^LockHeld: .*'job\\n' in .* has the holder 'alice'/);
  const unreadable = failing([undefined, "denied"]).locks();
  await assert.rejects(unreadable.lock("job\n", { wait: 0 }), /^LockHeld: .* in the bucket 'locks'$/);
});

test("a suspend ends a lease, and aborts its signal", { skip: process.platform !== "linux" }, async (t) => {
  const guards = await Promise.all(["a", "b"].map((name) => client.locks(t.name).lock(name, { duration: 3_600_000 })));
  t.after(() => Promise.all(guards.map((guard) => guard.release())));
  const { uptime } = os;
  t.mock.method(os, "uptime", () => uptime() + 3601);
  assert.throws(() => guards[0].check(), LockLost);
  await once(guards[1].signal, "abort", { signal: AbortSignal.timeout(120_000) });
});
