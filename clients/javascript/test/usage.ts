// This file is only type-checked, not run. It uses the declarations as an application would.

import { Client, CursorExpired, Denied, OutcomeUnknown, type Key, type Resolve, type Written } from "starling-client";
import { keyPrefix, makeKey, newIdempotencyKey, sortKey, sortKeyPrefix, splitKey } from "starling-client";

const longest: Resolve = (siblings) => siblings.reduce((a, b) => (a.value.length > b.value.length ? a : b)).text;
const client = new Client(["127.0.0.1:7480"], { timeout: 1000, traceparent: () => undefined });
export const secure = new Client("localhost:7480", { authorityFile: "nodes-authority.crt", token: "stl_0" });
export const renewing = new Client("localhost:7480", { token: async () => "stl_0" });
export const fromFile = new Client("localhost:7480", { user: "alice", passwordFile: "password" });
const bucket = client.bucket("carts", { resolve: longest });

export async function use(): Promise<Key[]> {
  const read = await bucket.get("k", { r: "all" });
  const written: Written = await bucket.put("k", read.text ?? "", { context: read.context, ttl: "keep" });
  await bucket.update("k", async (value) => value ?? "new", { metadata: { by: "me" } });
  try {
    await bucket.delete("k", { context: written.context, ifUnchanged: true });
  } catch (error) {
    if (error instanceof Denied) return [];
    if (error instanceof OutcomeUnknown) await bucket.delete("k", { idempotencyKey: error.idempotencyKey });
  }
  // @ts-expect-error A value is not a number.
  await bucket.put("k", 7);
  // @ts-expect-error The key may have no value.
  read.value.length;
  const keys: Key[] = await client.buckets();
  for await (const key of bucket.keys({ prefix: "k" })) keys.push(key);
  for await (const { key, context } of bucket.scan({ clocks: true, partitions: [0, 7] })) {
    await bucket.putMany([{ key, context, delete: true }, { key: "new", value: "v", ttl: "never" }], { w: "all" });
  }
  for (const { text } of await bucket.getMany(keys)) keys.push(text ?? "");
  for (const result of await bucket.getMany(keys, { returnErrors: true })) {
    // @ts-expect-error The result may be an error.
    result.text;
    if (!(result instanceof Error)) keys.push(result.text ?? "");
  }
  return keys;
}

export async function follow(copy: Map<Key, string | undefined>, signal: AbortSignal, start?: string) {
  try {
    for await (const page of bucket.watch({ start, partitions: [0, 7], wait: 5000, retryFor: Infinity, signal })) {
      for (const event of page.events) {
        // @ts-expect-error Only a change has a key.
        event.key;
        if (event.type === "change") copy.set(event.key, event.text);
      }
      if (page.caughtUp) return page.cursor;
    }
  } catch (error) {
    if (!(error instanceof CursorExpired)) throw error;
  }
  return "start";
}

export async function useDataTypes(): Promise<[number, bigint]> {
  await bucket.ensureOverwriting({ ttl: 1_800_000 });
  const { value: tags, context } = await client.sets("tags").get("k");
  await client.sets("tags").remove("k", tags, { context });
  await client.maps("carts").update("k", { add: { figs: 2n }, addTo: { tags }, remove: "milk" }, { ttl: 1000 });
  for await (const { key, value } of client.maps("carts").scan()) await client.sets("tags").add(key, value.flags);
  const views = client.counters("views");
  for await (const { events } of views.watch()) {
    for (const event of events) if (event.type === "change") await views.add(event.key, event.value);
  }
  // @ts-expect-error An increment cannot be repeated.
  await views.add("k", 1, { idempotencyKey: "again" });
  return [(await views.get("k")).value, (await client.counters("views", { bigint: true }).get("k")).value];
}

export async function useStrict(): Promise<[number, bigint]> {
  const stock = client.strict("stock");
  await stock.delete("k", { context: (await stock.get("k", { stale: true })).context });
  // @ts-expect-error The sum of a number must stay exact.
  await stock.add("k", 1, { max: 2n ** 60n });
  const left = await client.locks().withLock("k", ({ token }) => stock.add("k", token, { min: 0 }), { wait: 0 });
  return [left, await stock.add("k", 1n, { idempotencyKey: newIdempotencyKey() })];
}

export async function useRanges(cursor?: string): Promise<number> {
  const orders = client.orderedStrict("orders");
  for await (const { key } of orders.range("ann", { from: sortKey(9), reverse: true, cursor })) await orders.add(key);
  // @ts-expect-error Only an ordered bucket has ranges.
  bucket.range("ann");
  return (await client.ordered("orders").range("ann", { prefix: sortKeyPrefix("open") }).delete({ w: "all" })).changed;
}

export async function useCompleteRanges(): Promise<(boolean | undefined)[]> {
  const range = client.ordered("orders").range("ann", { complete: true });
  const keys = range.keys();
  for await (const key of keys) await bucket.get(key);
  return [keys.mayBeIncomplete, range.mayBeIncomplete, (await range.delete()).mayBeIncomplete];
}

export async function useSloppyQuorums(): Promise<boolean | undefined> {
  await bucket.update("ann", () => "figs", { sloppy: true });
  await bucket.putMany([{ key: "ann", value: "figs" }], { sloppy: true });
  // @ts-expect-error The quorum is the same for all writes of a call.
  await bucket.putMany([{ key: "ann", value: "figs", sloppy: true }]);
  await client.counters("views").add("home", 1, { sloppy: true });
  bucket.keys({ allowIncomplete: true });
  const range = client.ordered("orders").range("ann", { sloppy: true, allowIncomplete: true });
  return (await range.delete({ sloppy: true, allowIncomplete: true })).mayBeIncomplete;
}

export async function useIndexes(): Promise<boolean> {
  const orders = client.orderedStrict("orders");
  const { name } = await orders.createIndex("by-id", ["paid", "id"], { wait: false });
  // @ts-expect-error The fields are an array.
  await bucket.createIndex("by-id", "id");
  // @ts-expect-error JSON has no dates.
  bucket.query(name, { from: new Date() });
  const query = orders.query(name, { equal: [null], through: 2n ** 64n });
  for await (const { key, term } of query) await orders.put(key, term.join());
  for await (const { next } of query.pages()) orders.query(name, { cursor: next });
  return query.mayBeIncomplete;
}

export async function useTransactions(): Promise<string | undefined> {
  const stock = client.orderedStrict("stock");
  await client.transaction({ name: "order-19" }).add(stock, "figs", -2n, { min: 0 }).delete(stock, "tea").commit();
  // @ts-expect-error Only strict buckets have transactions.
  client.transaction().put(bucket, "k", "v");
  // @ts-expect-error The client commits these actions.
  await client.transactWith([[stock, "figs"]], (_, actions) => actions.commit());
  return client.transactWith([[stock, "figs"]], async ([figs]) => figs.text);
}

export const parts: [string, Date, number] = splitKey(makeKey("ann", new Date(), 9), "string", "date", "number");
// @ts-expect-error A boolean is not a part of a key.
keyPrefix("ann", true);

export async function useJson(): Promise<[Key | undefined, unknown]> {
  const jobs = client.orderedStrict("jobs");
  await client.bucket("carts", { resolve: ([first]) => first }).putMany([{ key: "k", value: { items: [] } }]);
  await jobs.updateJson("k", (job = { attempts: 0 }) => ({ attempts: job.attempts + 1 }));
  // @ts-expect-error The function returns the whole value.
  await jobs.updateJson("k", (job) => void job.attempts++);
  for await (const job of jobs.range(["Globex Inc"], { from: ["open", 9], to: new Date() })) {
    await client.transaction().put(jobs, job.key, [job.json.state], { context: job.context }).commit();
    return [job.sortKey, job.parts?.[1]];
  }
  return [undefined, undefined];
}
