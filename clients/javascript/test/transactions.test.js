// Transactions and snapshots, with a real cluster. tests/interop/test_javascript.py starts it.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Client, ConditionNotMet, InvalidRequest, KeyBusy, OutOfBounds, OutcomeUnknown } from "../src/index.js";

assert.ok(process.env.TEST_CLUSTER_URLS, "there is no cluster: run `pytest tests/interop/test_javascript.py`");
const urls = process.env.TEST_CLUSTER_URLS.split(",");

/** `sent` gets the headers of each request. The next answers become errors of the kinds in `faults`. */
async function shop({ name }) {
  const [sent, faults] = [[], []];
  const intercept = async (url, request) => {
    sent.push(new Headers(request.headers));
    const [answer, kind] = [await fetch(url, request), faults.shift()];
    return kind ? new Response(await answer.text(), { status: 503, headers: { "x-starling-error": kind } }) : answer;
  };
  // A busy machine must not fail a test.
  const client = new Client(urls, { timeout: 60_000, patience: 60_000, fetch: intercept });
  const stock = client.strict(name);
  await client.transaction().put(stock, "figs", "5").put(stock, "tea", "1").commit();
  sent.length = 0;
  const texts = async (...keys) => (await client.snapshot(keys.map((key) => [stock, key]))).map(({ text }) => text);
  const takeFigs = (count, options) => client.transaction(options).add(stock, "figs", -count, { min: 0 });
  return { client, stock, sent, faults, texts, takeFigs };
}

test("all actions apply, or none", async (t) => {
  const { client, stock, texts, takeFigs } = await shop(t);
  const orders = client.orderedStrict(t.name);
  const place = (key) => takeFigs(2).add(stock, "tea", -1, { min: 0 }).put(orders, key, "order").commit();
  assert.deepEqual(await place("alice/19"), { repeated: false });
  await assert.rejects(place("alice/20"), { name: "OutOfBounds", action: 1, message: /^action 2 / });
  assert.deepEqual(await texts("tea", "figs"), ["0", "3"]);
  const [placed, refused] = await client.snapshot(["alice/19", "alice/20"].map((key) => [orders, key]));
  assert.deepEqual([placed.text, refused.exists], ["order", false]);
});

test("actions have conditions and options", async (t) => {
  const { client, stock, texts } = await shop(t);
  const binary = Uint8Array.of(255);
  const [{ context }] = await client.snapshot([[stock, "figs"]]);
  await client
    .transaction()
    .put(stock, binary, binary, { ifAbsent: true, ttl: 3_600_000, metadata: { shop: "north" } })
    .delete(stock, "figs", { context })
    .add(stock, "tea", 2n ** 62n, { ifExists: true })
    .commit();
  const [stored] = (await client.snapshot([[stock, binary]]))[0].siblings;
  assert.deepEqual([stored.value, stored.metadata, Boolean(stored.expiresAt)], [binary, { shop: "north" }, true]);
  assert.deepEqual(await texts("figs", "tea"), [undefined, String(2n ** 62n + 1n)]);
  await assert.rejects(client.transaction().check(stock, "figs", { context }).commit(), ConditionNotMet);
});

test("an empty or misused transaction sends nothing", async (t) => {
  const { client, stock, sent, takeFigs } = await shop(t);
  const once = takeFigs(1);
  await Promise.all([once.commit(), assert.rejects(once.commit(), /has ended/)]);
  assert.throws(() => once.add(stock, "tea"), /has ended/);
  assert.throws(() => takeFigs(1).delete(stock, "figs"), /earlier action/);
  assert.throws(() => takeFigs(1).delete(stock, "tea", { ifExist: true }), /no option ifExist/);
  assert.throws(() => takeFigs(1).add(stock, "tea", -1, { minimum: 0 }), /no option minimum/);
  assert.throws(() => takeFigs(1).put(stock, "tea", "1", { if_absent: true }), /no option if_absent/);
  assert.throws(() => takeFigs(1).add(stock, "tea", -1, { min: NaN }), /safe integers/);
  for (const bucket of ["stock", client.bucket("stock"), new Client(urls).strict("stock")]) {
    await assert.rejects(client.snapshot([[bucket, "figs"]]), /same client/);
  }
  await client.transaction().commit();
  assert.equal(sent.length, 1);
});

test("a null bound or name is left out of the request", async (t) => {
  const { client, stock, texts } = await shop(t);
  await client.transaction({ name: null }).add(stock, "figs", 1, { min: null, max: null }).commit();
  assert.deepEqual(await texts("figs"), ["6"]);
});

test("a name keeps its first outcome", async ({ name }) => {
  const { texts, takeFigs } = await shop({ name });
  for (const repeated of [false, true]) assert.deepEqual(await takeFigs(2, { name }).commit(), { repeated });
  await assert.rejects(takeFigs(1, { name }).commit(), { name: "NameInUse", committed: true });
  assert.deepEqual(await texts("figs"), ["3"]);
});

test("an outcome is unknown until a retry with the same id tells", async (t) => {
  const { sent, faults, texts, takeFigs } = await shop(t);
  faults.push("outcome_unknown", "key_busy");
  const error = await takeFigs(1).commit().catch((thrown) => thrown);
  assert.ok(error instanceof OutcomeUnknown);
  assert.ok((await takeFigs(1, { idempotencyKey: error.idempotencyKey }).commit()).repeated);
  assert.deepEqual(sent.map((headers) => headers.get("x-starling-first-attempt")), ["true", "false", "false"]);
  assert.deepEqual(await texts("figs"), ["4"]);
  faults.push("outcome_unknown");
  await assert.rejects(takeFigs(5).commit(), { name: "OutOfBounds", action: 0 });
  faults.push("key_busy");
  await assert.rejects(takeFigs(0).commit(), KeyBusy);
});

test("transactWith begins again if any read key has changed", async (t) => {
  const { client, stock, texts } = await shop(t);
  const rivals = ["figs", "tea", "rye"];
  const total = async (values, actions) => {
    if (rivals.length > 0) await client.transaction().put(stock, rivals.shift(), "20").commit();
    const result = values.reduce((sum, { text = "0" }) => sum + Number(text), 0);
    actions.put(stock, "figs", String(result), { ifExists: true });
    return result;
  };
  assert.equal(await client.transactWith(rivals.map((key) => [stock, key]), total), 60);
  assert.deepEqual(await texts("figs"), ["60"]);
});

test("transactWith begins again if an action has failed because of an outdated value", async (t) => {
  const { client, stock, texts } = await shop(t);
  const order = async ([{ text }], actions) => {
    if (text === "1") await client.transaction().put(stock, "tea", "2").put(stock, "order-1", "taken").commit();
    // This key sorts before "tea", so its condition fails before the node checks "tea".
    actions.put(stock, `order-${text}`, "mine", { ifAbsent: true });
    return text;
  };
  assert.equal(await client.transactWith([[stock, "tea"]], order), "2");
  assert.deepEqual(await texts("order-1", "order-2"), ["taken", "mine"]);
});

test("transactWith does not retry a failure of the caller", async (t) => {
  const { client, stock, sent } = await shop(t);
  for (const [error, requests, decide] of [
    [ConditionNotMet, 3, (_, actions) => actions.put(stock, "figs", "0", { ifAbsent: true })],
    [ConditionNotMet, 3, (_, actions) => actions.check(stock, "rye", { ifExists: true })],
    [OutOfBounds, 3, (_, actions) => actions.add(stock, "figs", 1, { max: 5 })],
    [InvalidRequest, 1, (_, actions) => actions.delete(stock, "figs", { context: "AA==" })],
    [TypeError, 1, (_, actions) => actions.delete(stock, "figs").commit()],
  ]) {
    await assert.rejects(client.transactWith([[stock, "figs"]], decide), error);
    assert.equal(sent.splice(0).length, requests);
  }
});
