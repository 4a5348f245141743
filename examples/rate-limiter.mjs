// A rate limiter that any number of servers can share. Run it with `node examples/rate-limiter.mjs`.

import { createServer } from "node:http";

// An application imports "starling-client".
import { Client, IncrementUnknown } from "../clients/javascript/src/index.js";

const LIMIT = Number(process.env.LIMIT ?? 10);
const WINDOW_MS = Number(process.env.WINDOW_SECONDS ?? 60) * 1000;

const client = new Client((process.env.STARLING_URLS ?? "127.0.0.1:7480,127.0.0.1:7481,127.0.0.1:7482").split(","));
const requests = client.counters("requests");

/**
 * Counts a request, and returns the number of requests with this key.
 * @param {string} key
 */
async function count(key) {
  try {
    // The TTL removes the counter some time after its window has ended.
    const { value } = await requests.add(key, 1, { ttl: 2 * WINDOW_MS });
    if (value === undefined) throw new Error("the rate limiter needs the permission to read `requests`");
    return value;
  } catch (error) {
    if (!(error instanceof IncrementUnknown)) throw error;
    // A node has failed during the increment. Adding again could count the request twice, so only read.
    console.warn("a request may not have been counted");
    return (await requests.get(key)).value;
  }
}

const server = createServer(async (request, response) => {
  const now = Date.now();
  try {
    // Each window has a key of its own, so no counter is ever reset.
    const used = await count(`${request.socket.remoteAddress}/${Math.floor(now / WINDOW_MS)}`);
    if (used <= LIMIT) {
      response.end(`request ${used} of ${LIMIT}\n`);
    } else {
      const seconds = Math.ceil((WINDOW_MS - (now % WINDOW_MS)) / 1000);
      response.writeHead(429, { "retry-after": String(seconds) }).end("too many requests\n");
    }
  } catch (error) {
    console.error(error);
    response.writeHead(503).end("try again later\n");
  }
});

server.listen(Number(process.env.PORT ?? 3000), "127.0.0.1", () => {
  const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
  console.log(`Running on http://127.0.0.1:${port}`);
});
