// The hints that wait for each node.

import { html } from "./dom.js";
import { duration, list, plural, size } from "./format.js";
import { swatch } from "./ring.js";
import { badge, empty, heading, scroller } from "./widgets.js";

/** `kept` is that of `/v1/cluster`, and `report` the answer of `/v1/hints`, which names the holders. */
export function hints(kept, report, members) {
  const row = ({ target, hints, bytes, alive, lasting_ms, left_ms }) => {
    const holders = report?.hints.filter((hint) => hint.target === target).sort((a, b) => b.count - a.count) ?? [];
    const details = [
      `${size(bytes)}, for ${duration(lasting_ms)}`,
      holders.length > 0 && `held by ${list(holders.map(({ node }) => node))}`,
      alive && left_ms !== null && `about ${duration(left_ms)} left`,
    ];
    return html(
      "li",
      { "data-key": target },
      html("strong", swatch(members.get(target)), `${plural(hints, "hint")} for ${target}`),
      alive ? badge("busy", "delivering") : badge("warn", "waiting"),
      html("span.details.muted", details.filter(Boolean).join(" · ")),
    );
  };
  if (kept.length === 0) return [heading("Hints"), empty("No running node holds writes for another.")];
  return [heading("Hints", "writes kept for other nodes"), scroller("Hints by node", html("ul.rows", kept.map(row)))];
}
