// The links to other regions, from `/v1/regions`.

import { html } from "./dom.js";
import { duration, list, number, plural, size } from "./format.js";
import { badge, heading, notice, sentence } from "./widgets.js";

/** @typedef {{buckets: string[], filled: number | null, partitions: number}} Fill */
/**
 * @typedef {object} Link
 * @property {string} region
 * @property {"up" | "degraded" | "down" | "paused" | "paused_remotely"} state
 * @property {boolean} drained
 * @property {number} unshipped
 * @property {number} lag_ms
 * @property {number} set_aside
 * @property {string | null} set_aside_because
 * @property {number} uncompared
 * @property {Fill | null} filling
 * @property {number | null} round_trip_ms
 * @property {number | null} max_bytes_a_second
 * @property {number} sent_bytes
 * @property {{nodes: string[], reason: string}[]} problems
 * @property {string[]} mismatches
 */
/**
 * @typedef {object} Regions
 * @property {string[]} buckets
 * @property {Link[]} links
 * @property {boolean} complete
 * @property {string[]} left_out
 * @property {string[]} different_settings
 * @property {{node: string}[]} silent
 */

const TONES = { up: "good", degraded: "warn", down: "bad", paused: "warn", paused_remotely: "warn" };

/**
 * Nothing if no region is linked.
 * @param {Regions | undefined} report
 */
export function regions(report) {
  if (!report?.links.length) return null;
  const silent = report.silent.map(({ node }) => node);
  return [
    heading("Regions", `replicating ${list(report.buckets)}`),
    html(
      "ul.rows",
      report.links.map((link) => row(link, report.complete)),
    ),
    report.left_out.length > 0 && notice("warn", `The links do not copy ${list(report.left_out)}.`),
    report.different_settings.map((difference) => notice("warn", difference)),
    silent.length > 0 && notice("warn", `${list(silent)} did not answer, and may hold more unshipped writes.`),
  ];
}

/**
 * @param {Link} link
 * @param {boolean} isComplete
 */
function row(link, isComplete) {
  const shipped = isComplete ? "everything is shipped" : "the plain buckets are shipped";
  const details = [
    link.drained ? shipped : `${plural(link.unshipped, "write")} unshipped`,
    !link.drained && `${duration(link.lag_ms)} behind`,
    link.uncompared > 0 && `${plural(link.uncompared, "comparison")} left`,
    link.round_trip_ms !== null && `round trip ${number(link.round_trip_ms)} ms`,
    `${size(link.sent_bytes)} sent`,
    link.max_bytes_a_second !== null && `limited to ${size(link.max_bytes_a_second)}/s`,
  ];
  const problems = [
    ...link.problems.map(({ nodes, reason }) => `${list(nodes)} cannot ship: ${reason}`),
    ...link.mismatches,
    link.set_aside_because && `${plural(link.set_aside, "key")} set aside: ${link.set_aside_because}`,
  ];
  return html(
    "li",
    { "data-key": link.region },
    html("strong", link.region),
    badge(TONES[link.state], link.state === "paused_remotely" ? "paused by the other region" : link.state),
    html("span.details.muted", details.filter(Boolean).join(" · ")),
    link.filling && fill(link.region, link.filling),
    problems.map((problem) => problem && html("span.details.stalled", sentence(problem))),
  );
}

/**
 * @param {string} region
 * @param {Fill} filling
 */
function fill(region, { buckets, filled, partitions }) {
  return [
    html("span.details", `This region refuses ${list(buckets)} until the fill from ${region} is complete.`),
    filled !== null && [
      html("progress", { value: filled / partitions, "aria-label": `Fill from ${region}` }),
      html("span.part", `${Math.floor((filled / partitions) * 100)}%`),
    ],
  ];
}
