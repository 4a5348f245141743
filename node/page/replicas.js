// Where a key lives: its replicas on the ring, and what each of them holds.

import { html } from "./dom.js";
import { plural } from "./format.js";
import { explainOsErrors } from "./os-errors.js";
import { membersOf } from "./ring-model.js";
import { ringPicture, swatch } from "./ring.js";
import { clusterLink } from "./route.js";
import { badge, heading, notice, table } from "./widgets.js";

/** Takes the answers of `/v1/locate` and `/v1/ring`. Fallbacks are listed only if they hold a copy. */
export function replicas({ value: location, error }, ring, hasOneValue) {
  if (!location) return error && [heading("Replicas"), notice("warn", error)];
  const members = ring ? membersOf(ring) : new Map();
  const down = new Set(location.replicas.filter(({ alive }) => alive === false).map(({ node }) => node));
  const link = (node) => html("a", { href: clusterLink(node) }, swatch(members.get(node)), node);
  const row = (replica) =>
    html(
      "tr",
      { "data-key": replica.id },
      html("th", { scope: "row" }, link(replica.node)),
      html("td.muted", replica.zone),
      html("td", replica.role),
      html("td", holding(replica, hasOneValue)),
    );
  const rows = location.replicas.filter(({ role, holds }) => role === "primary" || holds === "copy").map(row);
  return [
    heading("Replicas", `token ${location.token}, partition ${location.partition}`),
    html(
      "div.placement",
      ring && ringPicture(ring, { down, location }),
      table("Replicas", ["Node", "Zone", "Role", "Holds"], rows),
    ),
  ];
}

function holding({ holds, siblings: count, behind, alive, reason }, hasOneValue) {
  // The siblings of a typed key are the parts of one value.
  const siblings = hasOneValue ? Math.min(count, 1) : count;
  if (holds === "unknown") return alive === false ? badge("bad", "down") : badge("warn", explainOsErrors(reason));
  const copy = siblings === 0 ? "a tombstone" : siblings === 1 ? "the value" : plural(siblings, "sibling");
  if (holds === "nothing") return behind ? badge("warn", "nothing, behind") : badge("idle", "nothing");
  return behind ? badge("warn", `${siblings === 1 ? "a value" : copy}, behind`) : badge("good", copy);
}
