// Puts, gets and lists keys with the default settings, for tests/interop/test_zone_failures.py.
//
// It prints a line after each round, and ends with its standard input or with the first error.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

import { Client } from "../src/index.js";

const [name, ...nodes] = process.argv.slice(2);
const shared = new Client(nodes);
let isRunning = true;
process.stdin.resume().on("end", () => (isRunning = false));

for (let round = 0; isRunning; round++) {
  // A new client does not know yet which nodes to avoid.
  const bucket = (round % 2 ? shared : new Client(nodes)).bucket(name);
  await bucket.put(`key-${round}`, String(round));
  assert.equal((await bucket.get(`key-${round}`)).siblings[0]?.text, String(round));
  const keys = bucket.keys();
  const found = [];
  for await (const key of keys) found.push(key);
  assert.deepEqual([found.length, keys.mayBeIncomplete], [round + 1, false]);
  console.log(round);
  await sleep(100);
}
