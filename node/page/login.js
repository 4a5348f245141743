// Who is logged in, and what they may do. The page asks only for that, because the node audits each refusal.

import { report } from "./api.js";
import { html } from "./dom.js";
import { badge } from "./widgets.js";

/** The browser asks for a password during the first request, and the user needs time to type it. */
const PROMPT_TIMEOUT_MS = 300_000;

/** The last answer of `/v1/whoami`, or null. */
let who = null;

export async function identify(signal) {
  const { value } = await report("v1/whoami", signal, who ? undefined : PROMPT_TIMEOUT_MS);
  who = value ?? who;
}

export function forget() {
  who = null;
}

/** `right` is a word of a grant, such as `list`. While the user is unknown, the node decides. */
export function may(right, bucket) {
  const allows = ([verb, pattern]) =>
    verb === "admin" || (verb === "operate" && right === "metrics") || (verb === right && matches(pattern, bucket));
  return !who || grants().some(allows);
}

export const mayWriteAny = () => !who || grants().some(([verb]) => verb === "admin" || verb === "write");

/** The buckets that a grant names in full. The user may lack the right to find them in a list. */
export const namedBuckets = () => grants().flatMap(([, pattern]) => (pattern.endsWith("*") ? [] : [pattern]));

export function identity() {
  if (!who) return null;
  if (who.user === null) return html("span", { title: "This connection is not encrypted." }, badge("idle", "No login"));
  const title = `Logged in by ${who.method}. Rights: ${who.grants.join(", ") || "none"}`;
  return html("span", { title, "data-key": who.user }, html("span.muted", "Logged in as "), html("strong", who.user));
}

/** Pairs of a verb and a pattern. Names of buckets may contain colons. */
function grants() {
  const parts = (who?.grants ?? []).map((grant) => grant.match(/^([^:]*):?(.*)$/s));
  return parts.map(([, verb, pattern]) => [verb, pattern || "*"]);
}

const matches = (pattern, bucket = "") =>
  pattern.endsWith("*") ? bucket.startsWith(pattern.slice(0, -1)) : bucket === pattern;
