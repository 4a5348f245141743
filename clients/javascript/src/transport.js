// Sends one request, and reads its whole answer.
//
// The client uses node:http, because Node's `fetch` takes no certificates, hides the progress of an upload, and returns
// a part of a value whose compression is cut off. An application may still bring a `fetch` of its own.

import http from "node:http";
import https from "node:https";

import { Misunderstood } from "./check.js";
import { MAX_BYTES, isRemovedByFetch } from "./compression.js";

/** An idle connection is closed after this many milliseconds, before a node or a proxy closes it. */
const MAX_IDLE = 4000;
/** More than the largest metadata of a value. */
const MAX_HEADER_BYTES = 256 << 10;
/** A larger body is announced with `Expect: 100-continue`. */
export const SMALL_BODY_BYTES = 64 << 10;
/** The milliseconds after which the body is sent without a confirmation, which some proxies never give. */
const CONTINUE_WAIT = 250;

/**
 * @typedef {{ method: string, headers: [string, string][], body?: Uint8Array, noteConnected: () => void }} Request
 * @typedef {object} Answer
 * @property {number} status
 * @property {Map<string, string>} headers Names are in lower case, and values have one character for each byte.
 * @property {Buffer} body
 * @property {boolean} isDecoded Whether the Content-Encoding was removed from the body.
 * @typedef {import("./watchdog.js").Watchdog} Watchdog
 * @typedef {(url: string, request: Request, watchdog: Watchdog) => Promise<Answer>} Transport
 */

/** All clients without certificate files share these connections. */
export const sharedTransport = httpTransport(undefined);

/**
 * @param {import("node:tls").SecureContext | undefined} secureContext
 * @returns {Transport}
 */
export function httpTransport(secureContext) {
  const options = { keepAlive: true, timeout: MAX_IDLE };
  const plain = new http.Agent(options);
  const secure = new https.Agent({ ...options, ...(secureContext && { secureContext, rejectUnauthorized: true }) });
  return async (url, { method, headers, body, noteConnected }, watchdog) => {
    const [{ request }, agent] = url.startsWith("https:") ? [https, secure] : [http, plain];
    const outgoing = request(url, { agent, method, signal: watchdog.signal, maxHeaderSize: MAX_HEADER_BYTES });
    for (const [name, value] of [["user-agent", "starling-client"], ["accept-encoding", "gzip, deflate"], ...headers]) {
      outgoing.setHeader(name, value);
    }
    outgoing.on("socket", (socket) => {
      if (outgoing.reusedSocket) return noteConnected();
      socket.once("connect", watchdog.noteConnection).once("secureConnect", watchdog.noteConnection);
      socket.once(agent === secure ? "secureConnect" : "connect", noteConnected);
    });
    try {
      const incoming = await send(outgoing, body, watchdog);
      const fields = new Map(Object.entries(incoming.headers).map(([name, value]) => [name, String(value)]));
      const received = await read(incoming, watchdog);
      return { status: incoming.statusCode ?? 0, headers: fields, body: received, isDecoded: false };
    } finally {
      // After an early refusal, close the connection. Otherwise the node would read the next request as the rest of
      // this body.
      if (!outgoing.writableFinished) outgoing.destroy();
    }
  };
}

/**
 * @param {typeof fetch} ownFetch
 * @returns {Transport}
 */
export function fetchTransport(ownFetch) {
  return async (url, { noteConnected, ...request }, watchdog) => {
    // `fetch` does not report when it has connected, so assume that it has.
    noteConnected();
    watchdog.allowUpload(request.body?.length ?? 0, { isConfirmed: false });
    const answer = await ownFetch(url, { ...request, redirect: "manual", signal: watchdog.signal });
    const pairs = /** @type {Iterable<[string, string]>} */ (answer.headers);
    const headers = new Map(Array.from(pairs, ([name, value]) => [name.toLowerCase(), value]));
    const stream = /** @type {AsyncIterable<Uint8Array> | null} */ (answer.body);
    const body = stream ? await read(stream, watchdog) : Buffer.from(await answer.arrayBuffer());
    return { status: answer.status, headers, body, isDecoded: isRemovedByFetch(body, headers.get("content-encoding")) };
  };
}

/**
 * @param {http.ClientRequest} outgoing
 * @param {Uint8Array | undefined} body
 * @param {Watchdog} watchdog
 * @returns {Promise<http.IncomingMessage>}
 */
function send(outgoing, body, watchdog) {
  return new Promise((resolve, reject) => {
    outgoing.on("response", resolve).on("error", reject);
    outgoing.on("close", () => reject(new Error("closed without an answer")));
    // Node does not state the length by itself for a DELETE.
    if (body) outgoing.setHeader("content-length", body.length);
    if (body && body.length > SMALL_BODY_BYTES) upload(outgoing, body, watchdog);
    else outgoing.end(body);
  });
}

/**
 * Uploads a body. Network buffers take megabytes at once, so a slow link looks like a paused node. A large body is
 * therefore sent after `100 Continue`, which only a running node sends. That also keeps a reset from hiding a 413.
 * @param {http.ClientRequest} outgoing
 * @param {Uint8Array} body
 * @param {Watchdog} watchdog
 */
function upload(outgoing, body, watchdog) {
  const sendBody = () => {
    clearTimeout(timer);
    if (!outgoing.writableEnded) outgoing.end(body);
  };
  const timer = setTimeout(sendBody, CONTINUE_WAIT);
  outgoing.once("response", () => clearTimeout(timer)).once("close", () => clearTimeout(timer));
  outgoing.once("continue", () => {
    watchdog.allowUpload(body.length, { isConfirmed: true });
    sendBody();
  });
  // Send the headers as latin1. Because they go out before the body, Node would otherwise encode them as UTF-8 a second
  // time.
  outgoing.once("socket", (socket) => socket.setDefaultEncoding("latin1"));
  outgoing.setHeader("expect", "100-continue").flushHeaders();
}

/**
 * @param {AsyncIterable<Uint8Array>} stream
 * @param {Watchdog} watchdog
 */
async function read(stream, watchdog) {
  const chunks = [];
  let length = 0;
  watchdog.noteTransfer();
  for await (const chunk of stream) {
    watchdog.noteTransfer();
    length += chunk.length;
    if (length > MAX_BYTES) throw new Misunderstood(`the answer is longer than ${MAX_BYTES} bytes`);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks, length);
}
