// The steps of test_proxies.py for the JavaScript client. Prints the result of each step, or the name of its error.

import { Client } from "../../clients/javascript/src/index.js";

const { url, name, authorityFile, token, key, metadata, large } = JSON.parse(process.env.TEST_ARGUMENTS);
const resolve = (siblings) => siblings.map((sibling) => sibling.text).sort().join();
const client = new Client(url, { authorityFile, token, timeout: 60_000 });
const bucket = client.bucket(name, { resolve });

const steps = {
  read: async () => (await bucket.get("packed")).text,
  miss: async () => (await bucket.get("absent")).siblings.length,
  update: () => bucket.update("cart", (cart) => `${new TextDecoder().decode(cart)},milk`).then(() => "done"),
  key: () => bucket.put(key, "odd").then(() => "done"),
  metadata: async () => {
    await bucket.put("described", "", { metadata });
    return (await bucket.get("described")).siblings[0].metadata;
  },
  large: async () => {
    await bucket.put("large", new Uint8Array(large));
    return (await bucket.get("large")).value.length;
  },
  list: async () => [(await bucket.keys({ prefix: "p" }).next()).value, (await client.buckets()).includes(name)],
  delete: () => bucket.delete("doomed"),
};
const results = {};
for (const [step, run] of Object.entries(steps)) results[step] = await run().catch((error) => error.name);
console.log(JSON.stringify(results));
