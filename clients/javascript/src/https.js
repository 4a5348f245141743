// As much of `fetch` as the client uses, over node:https. Node's own `fetch` takes no certificates.

import { Agent, request } from "node:https";
import { buffer } from "node:stream/consumers";

import { canDecompress, decompress } from "./objects.js";

/** An idle connection is closed after this many milliseconds, before the node closes it. */
const MAX_IDLE = 4000;

export function fetchWith(secureContext) {
  const agent = new Agent({ secureContext, rejectUnauthorized: true, keepAlive: true, timeout: MAX_IDLE });
  return async (url, { method, headers, body, signal }) => {
    const answer = await new Promise((resolve, reject) => {
      const options = { agent, method, headers: Object.fromEntries(headers), signal };
      request(url, options, resolve).on("error", reject).end(body);
    });
    const bytes = await decoded(await buffer(answer), answer.headers["content-encoding"]);
    return { status: answer.statusCode, headers: Object.entries(answer.headers), arrayBuffer: async () => bytes };
  };
}

/** Removes the encodings that `fetch` removes, and fails as it does. */
async function decoded(body, encoding) {
  if (body.length === 0 || !canDecompress(encoding)) return body;
  const { value, contentEncoding } = await decompress(body, encoding);
  if (contentEncoding) throw Object.assign(new Error("the body does not match its encoding"), { code: "Z_DATA_ERROR" });
  return value;
}
