// The table of all nodes, and the details of the selected one.

import { html } from "./dom.js";
import { duration, latency, number, percent, plural, size } from "./format.js";
import { isDown, stateOf } from "./health.js";
import { swatch } from "./ring.js";
import { clusterLink } from "./route.js";
import { badge, bar, facts, heading, notice, scroller, sentence, table } from "./widgets.js";

const TITLES = ["Node", "Zone", "State", "Share", "Requests/s", "Read p99", "Write p99", "Disk"];
const TLS = { loopback: "off, on loopback", exposed: "off, and exposed", prefer: "optional", require: "required" };

/** Members that need attention come first. */
export function nodeTable(status, top, members, selected) {
  const activities = new Map(top.value?.nodes.map((activity) => [activity.node, activity]));
  const busiest = Math.max(...[...activities.values()].map(requestsOf));
  const urgency = (node) => (isDown(node) ? 2 : Number(node.member && node.state !== "serving"));
  const rows = status.nodes
    .toSorted((a, b) => urgency(b) - urgency(a))
    .map((node) => row(node, activities.get(node.node), busiest, members.get(node.node), node.node === selected));
  return [
    heading(plural(rows.length, "node"), status.cluster && "select one to see its partitions"),
    top.error && notice("warn", `Rates and latencies are missing: ${top.error}`),
    scroller("Table of nodes", table("Nodes", TITLES, rows)),
  ];
}

export function nodeDetails(status, top, ring, selected) {
  const node = status.nodes.find(({ node }) => node === selected);
  if (!node) return null;
  const member = ring?.members.find(({ node }) => node === selected);
  const activity = top?.nodes.find(({ node }) => node === selected);
  const ofProcess = () => [
    ["Reads", traffic(activity?.reads)],
    ["Writes", traffic(activity?.writes)],
    ["Queues", `${plural(node.requests, "request")}, ${plural(node.changes, "change")} for the disk`],
    ["Hints held", number(node.hints)],
    ["Disk", `${size(node.disk_used_bytes)} used, ${size(node.disk_free_bytes)} free`],
    ["Memory", size(node.resident_bytes)],
    ["Uptime", duration(node.uptime_ms)],
    ["Build", node.build],
  ];
  return [
    html("header", html("h3", node.node), stateBadge(node), html("a", { href: clusterLink() }, "Show all nodes")),
    facts([
      ["Reason", node.reason && sentence(node.reason)],
      ["Address", node.address],
      ["TLS", TLS[node.protection]],
      ["Certificate ends", node.certificate_expires && new Date(node.certificate_expires).toLocaleDateString()],
      ["Partitions", member && `${member.held}, first primary of ${member.first}, weight ${member.weight}`],
      ...(["silent", "denied"].includes(node.state) ? [] : ofProcess()),
    ]),
  ];
}

function row(node, activity, busiest, member, isSelected) {
  const requests = requestsOf(activity);
  const isChanging = node.comingShare !== undefined && node.comingShare !== node.share;
  const free = node.disk_free_bytes !== null && html("small", `${size(node.disk_free_bytes)} free`);
  const cell = (column, ...content) => html("td", { "data-title": TITLES[column] }, content);
  const link = { href: clusterLink(isSelected ? null : node.node), "aria-current": isSelected && "true" };
  return html(
    "tr",
    { "data-key": node.id, class: [isDown(node) && "down", isSelected && "selected"] },
    html("th", { scope: "row" }, html("a", link, swatch(member), node.node)),
    html("td.muted", node.zone),
    html("td", stateBadge(node)),
    cell(
      3,
      percent(node.share ?? (isChanging ? 0 : null)),
      isChanging && html("em", `to ${percent(node.comingShare)}`),
    ),
    cell(4, requests !== null && bar(requests / busiest), html("span.rate", number(requests))),
    cell(5, latency(activity?.reads?.p99_us)),
    cell(6, latency(activity?.writes?.p99_us)),
    cell(7, size(node.disk_used_bytes), free),
  );
}

function traffic(requests) {
  if (!requests?.a_second) return requests && "none";
  return `${number(requests.a_second)}/s, p50 ${latency(requests.p50_us)}, p99 ${latency(requests.p99_us)}`;
}

function stateBadge(node) {
  const { tone, word } = stateOf(node);
  return badge(tone, node.state === "silent" && node.away_ms ? `${word} for ${duration(node.away_ms)}` : word);
}

const requestsOf = (activity) => (activity?.reads ? activity.reads.a_second + activity.writes.a_second : null);
