// What the user is told after a request for a key has failed.

import { LoggedOut } from "./api.js";

/** @typedef {Error & {kind?: string | null}} Failure `kind` is the header X-Starling-Error. */

/** After any other error, or without an answer, the write may have been applied. */
const REFUSALS = [
  "invalid",
  "denied",
  "unavailable",
  "overloaded",
  "quorum_not_met",
  "too_few_primaries",
  "upgrade_needed",
  "partition_closed",
  "request_misdated",
];

const CHANGED = "The value has changed or expired meanwhile, so nothing was written.";

/** The errors after which the key no longer holds what the user has seen. */
const CONFLICTS = new Map([
  ["not_found", CHANGED],
  ["condition_not_met", CHANGED],
  ["lock_held", CHANGED],
  ["concurrent_write", "Your write is stored, but another client has written the key at the same time."],
  ["request_forgotten", "Your earlier attempt may have been applied. The key cannot tell, so it was not repeated."],
]);

/** @param {Failure} error */
export const isRefusal = (error) => error instanceof LoggedOut || REFUSALS.includes(error.kind ?? "");

/** @param {Failure} error */
export const isConflict = ({ kind }) => CONFLICTS.has(kind ?? "");

/**
 * @param {Failure} error
 * @param {boolean} isEdited
 */
export function describeConflict({ kind }, isEdited) {
  const next = isEdited ? "Your text is kept: compare it with what the key holds now." : "Choose again.";
  return `${CONFLICTS.get(kind ?? "")} ${next}`;
}

/**
 * Names the checkbox in place of the parameter that it sets.
 * @param {string} message
 */
export const inWordsOfPage = (message) =>
  message.replace("add sloppy=true", "choose sloppy=true").replace("sloppy=true", "“Sloppy quorum”");

/**
 * @param {Failure} error
 * @param {boolean} isIncrement
 */
export function describeFailure(error, isIncrement) {
  const message = inWordsOfPage(error.message);
  if (isRefusal(error)) return `The write was refused: ${message}`;
  const advice = isIncrement
    ? "The increment may have been counted. If you send it again, it may count twice."
    : "It is safe to try again.";
  // The node's own advice is for programs, which can send the idempotency key.
  const reason = message.replace(/\n.*Idempotency-Key.*/, "");
  return `The write was not confirmed: ${reason}\n${advice}`;
}
