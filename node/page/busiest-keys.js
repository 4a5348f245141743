// The keys with the most requests, as links into the data browser.

import { bucketLabel, bucketOf } from "./buckets.js";
import { fromJson } from "./bytes.js";
import { html } from "./dom.js";
import { number } from "./format.js";
import { realKey } from "./item-keys.js";
import { dataLink } from "./route.js";
import { loadTable } from "./tables.js";
import { empty, heading, notice, table } from "./widgets.js";

const MAX_KEYS = 6;

let shown = [];

/** While the user points at a link of `card` or has the focus there, the rows stay and only their rates change. */
export function busiestKeys({ value: report, error }, card) {
  if (!report) return [heading("Busiest keys"), error ? notice("warn", error) : empty("Loading…")];
  const keys = report.keys.map((rates) => {
    const target = { ...bucketOf(rates), key: fromJson(rates.key) };
    return { ...rates, target, link: dataLink(target) };
  });
  const updated = ({ target, link }) => keys.find((other) => other.link === link) ?? { target, link };
  shown = card.querySelector("a:hover, a:focus") ? shown.map(updated) : keys.slice(0, MAX_KEYS);
  if (shown.length === 0) return [heading("Busiest keys"), empty("No key was read or written recently.")];
  return [heading("Busiest keys"), table("Busiest keys", ["Key", "Reads/s", "Writes/s"], shown.map(row))];
}

/** Loads the definitions of the tables whose items the card shows. */
export async function loadBusiestTables({ value: report }, signal) {
  for (const rates of report?.keys.slice(0, MAX_KEYS) ?? []) await loadTable(bucketOf(rates), signal);
}

function row({ target, link, reads_a_second, writes_a_second }) {
  const name = [html("bdi.muted", `${bucketLabel(target)}/`), html("bdi", realKey(target))];
  return html(
    "tr",
    { "data-key": link },
    html("th", { scope: "row" }, html("a.key", { href: link }, name)),
    html("td", number(reads_a_second)),
    html("td", number(writes_a_second)),
  );
}
