// Shows a lock. The dashboard cannot release one, because the holder would go on working.

import { printable, utf8 } from "./bytes.js";
import { html } from "./dom.js";
import { duration, moment, number } from "./format.js";
import { textOf } from "./value-text.js";
import { badge, facts } from "./widgets.js";

/** @typedef {import("./value-text.js").Sibling} Sibling */

/**
 * @param {Sibling} sibling
 * @returns {{holder: string | null, token: number, duration_ms: number, renewals: number}}
 */
const lockOf = (sibling) => JSON.parse(textOf(sibling) ?? "");

/** @param {Sibling} sibling */
export const isHeld = (sibling) => lockOf(sibling).holder !== null;

/** @param {Sibling} sibling */
export function lockValue(sibling) {
  const lock = lockOf(sibling);
  const changed = moment(new Date(sibling.headers.get("last-modified") ?? ""));
  const token = ["Fencing token", String(lock.token)];
  if (lock.holder === null) {
    return html("div.typed", html("div", badge("idle", "free")), facts([token, ["Released", changed]]));
  }
  return html(
    "div.typed",
    html("div", badge("good", "held")),
    facts([
      ["Holder", html("bdi", printable(utf8(lock.holder)))],
      token,
      ["Duration", duration(lock.duration_ms)],
      ["Renewals", number(lock.renewals)],
      [lock.renewals > 0 ? "Renewed" : "Acquired", changed],
    ]),
    html("p.muted", "A holder that has stopped renewing is shown until another one takes over."),
  );
}
