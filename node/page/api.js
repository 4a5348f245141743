// Requests to the node that served the page.

import { toQuery } from "./bytes.js";

/** Longer than a survey that waits for a silent node. */
const TIMEOUT_MS = 15_000;

/** The node did not answer at all. */
export class Unreachable extends Error {}

/** The login is missing or wrong, and the browser has no better one. */
export class LoggedOut extends Error {}

/** The node answered with an error. The message is its own. */
export class Refused extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

export const url = (path, parameters = {}) => [path, toQuery(parameters)].filter(Boolean).join("?");

/** Returns a response that succeeded, or whose status is `expected`. */
export async function request(target, { expected = [], timeout = TIMEOUT_MS, ...options } = {}) {
  const signal = AbortSignal.any([AbortSignal.timeout(timeout), options.signal].filter(Boolean));
  const response = await received(fetch(target, { ...options, signal, cache: "no-store" }));
  if (response.ok || expected.includes(response.status)) return response;
  const reason = (await received(response.text())).trim() || `HTTP status ${response.status}`;
  throw response.status === 401 ? new LoggedOut(reason) : new Refused(response.status, reason);
}

/** A JSON report as `{value}`, or the node's reason for refusing it as `{error}`. */
export async function report(target, signal, timeout) {
  try {
    const response = await request(target, { signal, timeout });
    const value = await received(response.json());
    signal.throwIfAborted();
    return { value };
  } catch (error) {
    if (error instanceof Refused) return { error: error.message };
    throw error;
  }
}

/** Awaits a part of a response. */
export async function received(promise) {
  try {
    return await promise;
  } catch (cause) {
    throw cause.name === "AbortError" ? cause : new Unreachable("the node does not answer", { cause });
  }
}
