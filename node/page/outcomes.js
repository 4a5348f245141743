// What the user is told after a write has failed.

import { LoggedOut } from "./api.js";

/** @typedef {Error & {kind?: string | null}} Failure `kind` is the header X-Starling-Error. */

/** After any other error, or without an answer, the write may have been applied. */
const REFUSALS = [
  "invalid",
  "denied",
  "unavailable",
  "overloaded",
  "quorum_not_met",
  "upgrade_needed",
  "partition_closed",
  "request_misdated",
];

/**
 * Whether the key no longer holds what the user has seen.
 * @param {Failure} error
 */
export const isConflict = ({ kind }) => ["not_found", "condition_not_met", "lock_held"].includes(kind ?? "");

/** @param {boolean} isEdited */
export function describeConflict(isEdited) {
  const next = isEdited ? "Your text is kept: compare it with what the key holds now." : "Choose again.";
  return `The value has changed or expired meanwhile, so nothing was written. ${next}`;
}

/**
 * @param {Failure} error
 * @param {boolean} isIncrement
 */
export function describeFailure(error, isIncrement) {
  if (error instanceof LoggedOut || REFUSALS.includes(error.kind ?? "")) {
    return `The write was refused: ${error.message}`;
  }
  const advice = isIncrement
    ? "The increment may have been counted. If you send it again, it may count twice."
    : "It is safe to try again.";
  // The node's own advice is for programs, which can send the idempotency key.
  const reason = error.message.replace(/\n.*Idempotency-Key.*/, "");
  return `The write was not confirmed: ${reason}\n${advice}`;
}
