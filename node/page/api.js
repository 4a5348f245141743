// Requests to the node that served the page.

import { toQuery, toText } from "./bytes.js";
import { CHECK, Misunderstood, checkOf, verifyBody, verifyHeaders } from "./check.js";

/** Longer than a survey that waits for a silent node. */
const TIMEOUT_MS = 15_000;
/** The header Date is rounded down to seconds, so it cannot show a smaller error of the browser's clock. */
const MIN_CLOCK_ERROR_MS = 2000;

let clockError = 0;

/** The node did not answer at all. */
export class Unreachable extends Error {}

/** The login is missing or wrong, and the browser has no better one. */
export class LoggedOut extends Error {}

/** The node answered with an error, and the message is its own. Without a `kind`, the answer is that of a proxy. */
export class Refused extends Error {
  constructor(kind, message) {
    super(message);
    this.kind = kind;
  }
}

export const url = (path, parameters = {}) => [path, toQuery(parameters)].filter(Boolean).join("?");

/** The time in Unix milliseconds. It follows the node's clock if the browser's clock is wrong. */
export const nodeTime = () => Date.now() - (Math.abs(clockError) > MIN_CLOCK_ERROR_MS ? clockError : 0);

/**
 * Returns `{response, headers}` if the node has answered with a status in `expected`. These headers are the node's:
 * they lack a Content-Encoding that a proxy has added.
 */
export async function request(target, { expected = [200], timeout = TIMEOUT_MS, ...options } = {}) {
  const signal = AbortSignal.any([AbortSignal.timeout(timeout), options.signal].filter(Boolean));
  const sent = new Headers(options.headers);
  sent.set(CHECK, checkOf(target, sent));
  const init = { ...options, headers: sent, signal, cache: "no-store", redirect: "manual" };
  const response = await received(fetch(target, init));
  clockError = Date.now() - Date.parse(response.headers.get("date") ?? "") || 0;
  const { status } = response;
  const kind = response.headers.get("x-starling-error");
  if (expected.includes(status) && kind === (status === 404 ? "not_found" : null)) {
    const encodings = understood(() => verifyHeaders(sent.get(CHECK), response.headers));
    const headers = new Headers(response.headers);
    if (encodings?.added) headers.delete("content-length");
    if (encodings?.stored) headers.set("content-encoding", encodings.stored);
    else if (encodings) headers.delete("content-encoding");
    return { response, headers };
  }
  const text = (await received(response.text())).trim();
  const foreign = misunderstood(`${status ? `status ${status}` : "a redirect"} is not an answer of Starling`);
  const reason = kind ? text : foreign.message;
  throw status === 401 ? new LoggedOut(reason) : new Refused(kind, reason);
}

/** The whole body of an answer that has no stored encoding. */
export async function bodyOf({ response, headers }) {
  const body = new Uint8Array(await received(response.arrayBuffer()));
  understood(() => verifyBody(headers, body));
  return body;
}

/** A JSON report as `{value}`, or the reason for its failure as `{error}`. */
export async function report(target, signal, timeout) {
  try {
    const body = await bodyOf(await request(target, { signal, timeout }));
    signal.throwIfAborted();
    return { value: parse(body) };
  } catch (error) {
    if (error instanceof Refused) return { error: error.message };
    throw error;
  }
}

/**
 * A report of bucket settings. If the node reaches no majority, the result has the node's own settings, and `mayBeStale`.
 * @param {string} target
 * @param {AbortSignal} signal
 */
export async function settingsReport(target, signal) {
  const parameter = "allow_minority=true";
  const answer = await report(target, signal);
  if (!answer.error?.includes(parameter)) return answer;
  const ofMinority = await report(`${target}${target.includes("?") ? "&" : "?"}${parameter}`, signal);
  return { ...ofMinority, mayBeStale: true };
}

/**
 * Calls DynamoDB's API with the browser's login. That API has its own format for errors. A browser may resend a request
 * whose connection breaks, so a write needs a `requestId`.
 */
export async function dynamodb(operation, parameters, cancel, requestId = "") {
  const signal = AbortSignal.any([AbortSignal.timeout(TIMEOUT_MS), cancel].filter(Boolean));
  const headers = { "content-type": "application/x-amz-json-1.0", "x-amz-target": `DynamoDB_20120810.${operation}` };
  if (requestId) headers["amz-sdk-invocation-id"] = requestId;
  const body = JSON.stringify(parameters);
  const response = await received(fetch("./", { method: "POST", headers, body, signal, redirect: "manual" }));
  if (response.status === 401) throw new LoggedOut((await received(response.text())).trim());
  const answer = parse(new Uint8Array(await received(response.arrayBuffer())));
  if (response.ok) return answer;
  throw new Refused(answer.__type, answer.message ?? `status ${response.status}`);
}

/** The error for an answer that the node has not sent in this form. */
export const misunderstood = (finding) => new Refused(null, new Misunderstood(finding).message);

/** Awaits a part of a response. */
export async function received(promise) {
  try {
    return await promise;
  } catch (cause) {
    throw cause.name === "AbortError" ? cause : new Unreachable("the node does not answer", { cause });
  }
}

export function parse(body, parser = JSON.parse) {
  try {
    return parser(toText(body) ?? "");
  } catch {
    throw misunderstood("the answer is not JSON");
  }
}

function understood(verify) {
  try {
    return verify();
  } catch (error) {
    throw error instanceof Misunderstood ? new Refused(null, error.message) : error;
  }
}
