// The figures of the whole cluster, with their course since the page was opened.

import { html, svg } from "./dom.js";
import { latency, number, size, sum } from "./format.js";

/** Two minutes of reports. */
const HISTORY_LENGTH = 60;

const history = [];

/** Takes each answer of `/v1/top` once. */
export function recordTraffic(top) {
  history.push(trafficOf(top));
  if (history.length > HISTORY_LENGTH) history.shift();
}

export function totals(status, top) {
  const now = top ? trafficOf(top) : {};
  const members = status.nodes.filter((node) => node.member);
  const serving = members.filter((node) => node.state === "serving");
  const fullest = Math.min(...members.map((node) => node.disk_free_bytes ?? Infinity));
  const free = Number.isFinite(fullest) && `at least ${size(fullest)} free on each node`;
  return [
    tile("Nodes serving", `${serving.length} of ${members.length}`, `in ${zoneCount(members)}`),
    tile("Reads a second", number(now.reads), slowest(now.readLatency), sparkline("reads")),
    tile("Writes a second", number(now.writes), slowest(now.writeLatency), sparkline("writes")),
    tile("Failures a second", number(now.failures), "missed quorums and overload", sparkline("failures")),
    tile("Data on disk", size(sum(members, (node) => node.disk_used_bytes)), free),
  ];
}

function trafficOf({ nodes }) {
  const worst = (kind) => Math.max(0, ...nodes.map((node) => node[kind]?.p99_us ?? 0));
  return {
    reads: sum(nodes, (node) => node.reads?.a_second),
    writes: sum(nodes, (node) => node.writes?.a_second),
    failures: sum(nodes, (node) => node.failures_a_second),
    readLatency: worst("reads"),
    writeLatency: worst("writes"),
  };
}

function zoneCount(members) {
  const zones = new Set(members.map((node) => node.zone)).size;
  return zones === 1 ? "one zone" : `${zones} zones`;
}

/** Percentiles of several nodes cannot be combined. */
const slowest = (us) => (us === 0 ? "no requests" : `worst p99 of a node: ${latency(us)}`);

const tile = (name, value, note, chart) =>
  html("div.card", html("dt", name), html("dd.figure", value, chart), html("dd.muted", note));

function sparkline(name) {
  if (history.length < 2) return null;
  const highest = Math.max(1, ...history.map((sample) => sample[name]));
  const step = 100 / (history.length - 1);
  const points = history.map((sample, index) => `${index * step} ${29 - (26 * sample[name]) / highest}`);
  return svg(
    "svg.sparkline",
    { viewBox: "0 0 100 30", preserveAspectRatio: "none", "aria-hidden": "true" },
    svg("path.area", { d: `M0 30L${points.join("L")}V30z` }),
    svg("path.line", { d: `M${points.join("L")}` }),
  );
}
