// Makes one attempt of a request at one node, and returns its result or the kind of its failure. retry.js decides what
// happens next.

import { CHECK, Misunderstood, checkOf, verifyBody, verifyHeaders } from "./check.js";
import { decompress } from "./compression.js";
import { InvalidRequest } from "./errors.js";
import { BAD_ENCODING, CONTEXT, headersOf, jsonOf } from "./objects.js";
import { refusalOf } from "./security.js";

/** The kinds of errors by which a key has judged a write. */
export const VERDICTS = ["condition_not_met", "out_of_bounds", "not_a_number", "lock_held", "lock_lost", "name_in_use"];

const ERROR_KIND = "x-starling-error";
/** These statuses mean the same from a node and from a proxy. */
const KINDS_OF_STATUSES = new Map([
  [401, "denied"],
  [403, "denied"],
  [429, "overloaded"],
]);

/**
 * @typedef {import("./transport.js").Answer} Answer
 * @typedef {object} Failure
 * @property {string} kind `unreachable`, `untrusted`, `silent`, `slow`, `disconnected`, `misunderstood`, or a value of
 * X-Starling-Error.
 * @property {string} reason
 * @property {number} [status]
 * @property {number} [retryAfter] Milliseconds.
 * @property {boolean} [isUnsent] The attempt ended before it had a connection.
 * @property {object} [details] The fields that the error of a failed transaction gets.
 * @typedef {object} Verified An answer as the node has sent it.
 * @property {number} status
 * @property {Record<string, string>} headers
 * @property {Buffer} body
 * @property {string | undefined} encoding The stored encoding, if the body still has it.
 * @typedef {object} Traits
 * @property {boolean} [isUpdate] The request updates a counter, a set or a map. Another node can only confirm it.
 * @property {boolean} [hasIncrement]
 * @property {boolean} [hasJsonVerdict] The body of a verdict is JSON, and not text.
 * @property {boolean} [isProbe] The request fails instead of backing off for a retry.
 * @property {boolean} [isStrict] The request is a write of strict keys or of a lock.
 * @property {boolean} [isRetry] An attempt in another region may still be under way.
 * @property {() => void} [onQueued] Called if the request times out while it waits for a slot.
 * @property {string} [feature] What a node lacks if it does not know the path.
 */

/** `interpret` throws this if a successful answer reports a failure, as for some keys of a bulk request. */
export class FailedAttempt extends Error {
  /** @param {Failure} failure */
  constructor(failure) {
    super(failure.reason);
    this.failure = failure;
  }
}

/**
 * @template T
 * @param {import("./transport.js").Transport} transport
 * @param {string} url
 * @param {import("./transport.js").Request & Traits & { interpret: (response: Verified) => T | Promise<T> }} request
 * @param {import("./watchdog.js").Watchdog} watchdog
 * @returns {Promise<{ result: T } | { failure: Failure }>}
 */
export async function attempt(transport, url, { interpret, isUpdate, feature, ...request }, watchdog) {
  const { method, headers, hasJsonVerdict } = request;
  const check = checkOf(url, headers);
  let isUnsent = true;
  const noteConnected = () => {
    isUnsent = false;
    if (isUpdate) watchdog.allowSlowAnswer();
    request.noteConnected();
  };
  let answer;
  try {
    answer = await transport(url, { ...request, headers: [...headers, [CHECK, check]], noteConnected }, watchdog);
  } catch (error) {
    return { failure: { ...(watchdog.failure ?? failureOfError(error, method)), isUnsent } };
  } finally {
    // The time that this process takes to decompress the answer is no silence of the node.
    watchdog.stop();
  }
  try {
    const kind = answer.headers.get(ERROR_KIND);
    const isResult = kind ? kind === "not_found" && answer.status === 404 : isSuccess(answer.status);
    if (isResult) return { result: await interpret(await verified(check, answer)) };
    if (kind && VERDICTS.includes(kind)) {
      if (hasJsonVerdict) return { failure: failureOfVerdict(kind, await verified(check, answer)) };
      verifyHeaders(check, answer.headers);
    }
    if (kind === "invalid" && answer.status === 404 && feature) {
      return { failure: { kind, reason: `the node does not offer ${feature}: check the URL, or upgrade all nodes` } };
    }
    return { failure: await failureOfAnswer(answer) };
  } catch (error) {
    if (error instanceof FailedAttempt) return { failure: error.failure };
    if (error instanceof Misunderstood) return { failure: failureOfError(error, method) };
    if (error instanceof InvalidRequest) return { failure: { kind: "invalid", reason: error.message } };
    throw error;
  }
}

/** @param {number} status */
function isSuccess(status) {
  return (status >= 200 && status <= 300) || status === 304;
}

/**
 * @param {string} check
 * @param {Answer} answer
 * @returns {Promise<Verified>}
 */
async function verified(check, { status, headers, body, isDecoded }) {
  const { stored, added } = verifyHeaders(check, headers) ?? guessEncodings(status, headers);
  const sent = isDecoded || body.length === 0 ? body : await decompress(body, added);
  if (!sent) throw new Misunderstood("the compression of the answer is unknown, damaged or cut off");
  if (!(isDecoded && stored)) verifyBody(headers, sent);
  return { status, headers: headersOf(headers), body: sent, encoding: (!isDecoded && stored) || undefined };
}

/**
 * Guesses if the encoding is stored or a proxy's, which an older node does not say. Only a single value stores one.
 * @param {number} status
 * @param {Answer["headers"]} headers
 */
function guessEncodings(status, headers) {
  const encoding = headers.get("content-encoding") ?? "";
  return status === 200 && headers.has(CONTEXT) ? { stored: encoding, added: "" } : { stored: "", added: encoding };
}

/**
 * @param {string} kind
 * @param {Verified} answer
 * @returns {Failure}
 */
function failureOfVerdict(kind, answer) {
  // `jsonOf` accepts only a success.
  const { message, action, committed } = jsonOf({ ...answer, status: 200 }) ?? {};
  if (typeof message !== "string") throw new Misunderstood("the answer is not the outcome of a transaction");
  return { kind, reason: message, status: answer.status, details: kind === "name_in_use" ? { committed } : { action } };
}

/**
 * @param {Answer} answer
 * @returns {Promise<Failure>}
 */
async function failureOfAnswer({ status, headers, body, isDecoded }) {
  const [kind, retryAfter] = [headers.get(ERROR_KIND), Number(headers.get("retry-after")) * 1000];
  if (!kind) {
    // A proxy sends 408 when it closes an idle connection, or when it gives up a request that it has passed on.
    const ofProxy = KINDS_OF_STATUSES.get(status) ?? (status < 500 && status !== 408 ? "invalid" : "disconnected");
    return { kind: ofProxy, reason: reasonOfProxy(status), status, retryAfter };
  }
  if (kind === "not_found") throw new Misunderstood(`the status of an answer was changed to ${status}`);
  const text = isDecoded ? body : await decompress(body, headers.get("content-encoding"));
  const lines = text?.toString().trim().split("\n") ?? [];
  // The advice to confirm an increment is for users of plain HTTP. This client confirms by itself.
  const reason = lines.filter((line) => !line.includes("add confirm=true")).join("; ") || `status ${status}, ${kind}`;
  return { kind: KINDS_OF_STATUSES.get(status) ?? kind, reason, status, retryAfter };
}

/**
 * Describes a proxy's error by its status alone, because the body may quote the request.
 * @param {number} status
 */
function reasonOfProxy(status) {
  if ([413, 414, 431].includes(status)) {
    return `status ${status}: the request is too large for a proxy. Raise its limit (docs/guide/proxies.md)`;
  }
  const finding = status < 400 ? "a redirect, which the client does not follow" : "not an answer of Starling";
  return `status ${status} is ${finding}: check the URL, and any proxy`;
}

/**
 * @param {any} thrown An application's `fetch` may throw anything.
 * @param {string} method
 * @returns {Failure}
 */
function failureOfError(thrown, method) {
  if (thrown instanceof Misunderstood) return { kind: "misunderstood", reason: thrown.message };
  const error = thrown.cause ?? thrown;
  const code = String(error.code ?? error.message);
  const refusal = refusalOf(code);
  if (refusal) return { kind: "untrusted", reason: refusal };
  /** @type {{ syscall: string }[]} A name with several addresses fails with one error for each. */
  const errors = error.errors ?? [error];
  const isUnsent = errors.every(({ syscall }) => ["connect", "getaddrinfo"].includes(syscall));
  if (isUnsent || ["UND_ERR_CONNECT_TIMEOUT", "bad port"].includes(code)) {
    return { kind: "unreachable", reason: `cannot be reached (${code})` };
  }
  // Decompression errors arrive here only from `fetch`, which decompresses while it reads.
  if (method === "GET" && /^(Z_|ZSTD_|ERR__ERROR_)/.test(code)) return { kind: "invalid", reason: BAD_ENCODING };
  return { kind: "disconnected", reason: `the connection failed (${code})` };
}
