// The progress of a ring change, and of nodes that recover their data.

import { html } from "./dom.js";
import { duration, list, number, plural, size, sum } from "./format.js";
import { swatch } from "./ring.js";
import { heading, notice, scroller, sentence } from "./widgets.js";

const PHASES = [
  ["dual", "Copy", "writes go to both layouts"],
  ["switch", "Switch", "reads use the new layout"],
  ["settled", "Settle", "old copies are handed off"],
];

/** Copies that a serving node holds for others are hints, which have their own card. */
const isListed = (node) => node.copying || node.filling || node.waited_for || (node.state === "left" && node.held > 0);

export const isMoving = (report) => Boolean(report) && (report.phase !== "settled" || report.nodes.some(isListed));

/** Nothing if no data moves. */
export function transfers({ value: report, error }, members) {
  if (error) return [heading("Transfers"), notice("warn", error)];
  if (!isMoving(report)) return null;
  const rows = report.nodes.filter(isListed).map((node) => row(node, members.get(node.node)));
  return [
    heading("Transfers", report.read !== report.newest && `from layout ${report.read} to layout ${report.newest}`),
    report.phase !== "settled" && phases(report.phase),
    rows.length > 0 && scroller("Transfers by node", html("ul.rows", rows)),
  ];
}

function phases(current) {
  const step = ([phase, name, meaning]) =>
    html("li", { "aria-current": phase === current && "step" }, html("strong", name), " ", html("span", meaning));
  return html("ol.phases", PHASES.map(step));
}

function row(node, member) {
  const { part, details } = progressOf(node);
  const stalled = [...(node.copying?.stalled ?? []), ...(node.filling?.stalled ?? [])];
  return html(
    "li",
    { "data-key": node.node },
    html("strong", swatch(member), node.node),
    part !== undefined && [
      html("progress", { value: part, "aria-label": `Progress of ${node.node}` }),
      html("span.part", `${Math.floor(part * 100)}%`),
    ],
    html("span.details.muted", details.filter(Boolean).join(" · ")),
    stalled.map(({ source, reason }) => html("span.details.stalled", sentence(`Stalled: ${source} ${reason}`))),
  );
}

function progressOf({ copying, filling, waited_for, held }) {
  if (copying) {
    const { pulls, pulls_done, keys, bytes, bytes_a_second, left_ms } = copying;
    const details = [
      `${number(pulls_done)} of ${plural(pulls, "pull")}`,
      `${plural(keys, "key")}, ${size(bytes)}`,
      `${size(bytes_a_second)}/s`,
      left_ms > 0 && `about ${duration(left_ms)} left`,
    ];
    return { part: pulls ? pulls_done / pulls : 1, details };
  }
  if (filling) {
    const comparisons = plural(
      sum(filling.left, (source) => source.partitions),
      "comparison",
    );
    const sources = list(filling.left.map(({ source }) => source));
    return {
      details: [
        `recovers ${plural(filling.partitions, "partition")}`,
        sources && `${comparisons} left with ${sources}`,
      ],
    };
  }
  if (waited_for) return { details: [`${waited_for}, which delays the next phase`] };
  return { details: [`has ${plural(held, "copy", "copies")} to hand off`] };
}
