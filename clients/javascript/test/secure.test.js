// The client against a secure cluster. tests/interop/test_secure_clients.py starts it, and names it in the environment.

import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect } from "node:util";
import zlib from "node:zlib";

import { Client, Denied, InvalidRequest } from "../src/index.js";

assert.ok(process.env.TEST_LOGINS, "there is no cluster: run `pytest tests/interop/test_secure_clients.py`");
const urls = process.env.TEST_CLUSTER_URLS.split(",");
const logins = JSON.parse(process.env.TEST_LOGINS);
// A busy machine must not fail a test.
const timeout = 60_000;

const clientOf = (login, nodes = urls) => new Client(nodes, { ...logins[login], timeout, patience: timeout });

for (const login of ["certificate", "password", "token"]) {
  test(`it reads and writes with a ${login}`, async (t) => {
    const addresses = urls.map((url) => url.replace("https://", ""));
    const carts = clientOf(login, addresses).bucket("carts");
    await carts.put(t.name, "figs", { metadata: { city: "Zürich 東京" } });
    await carts.update(t.name, (cart) => `${new TextDecoder().decode(cart)},milk`);
    const [{ text, metadata }] = (await carts.get(t.name)).siblings;
    assert.deepEqual([text, metadata], ["figs,milk", { city: "Zürich 東京" }]);
    assert.equal((await carts.keys({ prefix: t.name }).next()).value, t.name);
    assert.equal(await carts.delete(t.name), true);
  });
}

test("compressed values read the same as without TLS", async () => {
  const carts = clientOf("certificate").bucket("carts");
  const read = async (key) => (await carts.get(key)).siblings.map((one) => [one.text, one.contentEncoding]);
  await carts.put("gzip", zlib.gzipSync("figs"), { contentEncoding: "gzip" });
  assert.deepEqual(await read("gzip"), [["figs", undefined]]);
  await carts.put("lz4", "as stored", { contentEncoding: "lz4" });
  assert.deepEqual(await read("lz4"), [["as stored", "lz4"]]);
  await carts.put("broken", "this is not compressed", { contentEncoding: "gzip" });
  await assert.rejects(carts.get("broken"), InvalidRequest);
  assert.equal(await carts.delete("broken"), true);
});

test("a bucket without the right is denied", async () => {
  const orders = clientOf("token").bucket("orders");
  await assert.rejects(orders.put("k", "figs"), { name: "Denied", message: /alice may not write `orders`/ });
});

const badCertificates = ["foreign certificate", "foreign authority", "public authorities"];
for (const login of ["nothing", "wrong password", "altered token", ...badCertificates]) {
  test(`a login with ${login} is denied, and shows no secret`, async () => {
    const client = clientOf(login);
    const error = await client.bucket("carts").put("k", "figs").catch((error) => error);
    const shown = inspect([error, client], { depth: null, showHidden: true });
    assert.ok(error instanceof Denied, shown);
    assert.ok(!shown.includes(logins.password.password) && !shown.includes(logins.token.token));
  });
}

test("certificates that would not be used are refused", () => {
  assert.throws(() => clientOf("certificate", urls[0].replace("https", "http")), /write https:/);
  assert.throws(() => new Client(urls, { ...logins.certificate, fetch }), /configure TLS in it/);
});

test("a key that others can read is refused", () => {
  assert.throws(() => clientOf("loose key"), /chmod 600 .*client-alice.key/);
});

test("a user who may only list gets entries without contexts", async () => {
  const names = clientOf("token").ordered("names");
  await names.put("g/k", "");
  for (const entries of [names.scan({ values: false }), names.range("g").entries({ values: false })]) {
    const { value: entry } = await entries.next();
    assert.deepEqual([entry.key, entry.context], ["g/k", undefined]);
  }
  await assert.rejects(names.scan({ values: false, clocks: true }).next(), Denied);
  await assert.rejects(names.range("g").entries().next(), Denied);
});
