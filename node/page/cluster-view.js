// The view of the cluster: which reports it asks for, and where it draws them.

import { report } from "./api.js";
import { busiestKeys, loadBusiestTables } from "./busiest-keys.js";
import { drawDoctor, refreshDoctor } from "./doctor.js";
import { announce, byId, html, render } from "./dom.js";
import { plural } from "./format.js";
import { isAtRisk, isDown, verdictOf } from "./health.js";
import { hints } from "./hints.js";
import { may } from "./login.js";
import { nodeDetails, nodeTable } from "./nodes.js";
import { regions } from "./regions.js";
import { membersOf } from "./ring-model.js";
import { ringLegend, ringPicture } from "./ring.js";
import { clusterLink } from "./route.js";
import { recordTraffic, totals } from "./totals.js";
import { isMoving, transfers } from "./transfers.js";
import { empty, icon, notice, sentence } from "./widgets.js";

/** The last answer for each resource under `/v1/`: `{value}` or `{error}`. */
const reports = { cluster: {}, ring: {}, transfers: {}, regions: {}, hints: {}, top: {}, "busiest-keys": {} };
/** Remarks that a card shows too. Those on hints come and go, which would make the page jump. */
const REPEATED_REMARK = /^([\d,]+ hints? for |handoff has |layout \d+ is coming)/;

let selected;
let drawnRing;

byId("ring").addEventListener("click", ({ target }) => {
  const node = target.closest("[data-node]")?.dataset.node;
  if (target.closest("svg")) location.hash = clusterLink(node === selected ? null : node);
});

export function show(route) {
  const isNewSelection = route.node && route.node !== selected;
  selected = route.node;
  draw();
  if (isNewSelection) byId("node-details").scrollIntoView({ block: "nearest" });
}

export async function refresh(round, signal) {
  const load = async (name) => {
    reports[name] = await report(`v1/${name}`, signal);
    if (name === "top" && reports.top.value) recordTraffic(reports.top.value);
    draw();
  };
  if (!may("metrics")) {
    reports.cluster = {};
    return draw();
  }
  await load("cluster");
  const status = reports.cluster.value;
  if (!status?.cluster) return;
  refreshDoctor(status, signal);
  await load("ring");
  // The status does not show every transfer, such as the last copies of a node that has left.
  if (round % 5 === 0 || status.coming !== null || isMoving(reports.transfers.value)) await load("transfers");
  if (round % 5 === 0 || reports.regions.value?.links.length > 0) await load("regions");
  if (status.kept.length > 0) await load("hints");
  await load("busiest-keys");
  await loadBusiestTables(reports["busiest-keys"], signal);
  await load("top");
}

function draw() {
  const hasCluster = Boolean(reports.cluster.value?.cluster);
  const ring = hasCluster ? reports.ring.value : undefined;
  const members = ring ? membersOf(ring) : new Map();
  const status = reports.cluster.value && withComingLayout(reports.cluster.value, ring?.coming);
  drawVerdict(status, reports.cluster.error);
  render(byId("totals"), hasCluster && totals(status, reports.top.value));
  render(byId("nodes"), status && nodeTable(status, reports.top, members, selected));
  render(byId("node-details"), status && nodeDetails(status, reports.top.value, ring, selected));
  render(byId("transfers"), hasCluster && transfers(reports.transfers, members));
  render(byId("regions"), hasCluster && regions(reports.regions.value));
  render(byId("hints"), hasCluster && hints(status.kept, reports.hints.value, members));
  render(byId("busiest-keys"), hasCluster && busiestKeys(reports["busiest-keys"], byId("busiest-keys")));
  drawDoctor(hasCluster);
  byId("ring-card").hidden = !hasCluster;
  if (hasCluster) drawRing(reports.ring, new Set(status.nodes.filter(isDown).map(({ node }) => node)));
}

/** A joining node counts as a member, and each member has its `comingShare`. */
function withComingLayout(status, coming) {
  if (!coming) return status;
  const shares = new Map(coming.members.map(({ id, share }) => [id, share]));
  const complete = (node) =>
    node.member || shares.has(node.id) ? { ...node, member: true, comingShare: shares.get(node.id) ?? 0 } : node;
  return { ...status, nodes: status.nodes.map(complete) };
}

function drawVerdict(status, error) {
  if (!may("metrics")) return drawNoRight();
  const unknown = error ? { tone: "bad", headline: "This node cannot report on the cluster" } : null;
  const { tone, headline } = status ? verdictOf(status) : (unknown ?? { tone: "idle", headline: "Asking the nodes…" });
  const title = html("h1", { "data-key": headline }, headline);
  const remarks = status?.remarks.filter((remark) => !REPEATED_REMARK.test(remark)) ?? [];
  render(
    byId("verdict"),
    html("div.headline", icon(tone), html("div", title, status && html("p.muted", summaryOf(status)))),
    error && notice("bad", error),
    remarks.length > 0 &&
      html(
        "ul.remarks",
        { class: tone === "good" && status.nodes.some(isAtRisk) ? "warn" : tone },
        remarks.map((remark) => html("li", sentence(remark))),
      ),
  );
  document.title = `${headline} · Starling`;
  if (status || error) announce(headline);
}

function drawNoRight() {
  const advice = sentence("It needs the permission `metrics`. Your buckets are under Data.");
  const words = html("div", html("h1", "You may not see the cluster"), html("p.muted", advice));
  render(byId("verdict"), html("div.headline", icon("idle"), words));
  document.title = "Starling";
}

function summaryOf({ cluster, layout, members, replicas, seen_by }) {
  if (cluster === null) return sentence("`starling cluster init` creates one from the nodes below.");
  const copies = plural(Math.min(replicas, members), "replica");
  return `Cluster ${cluster} · layout ${layout} · ${copies} of each key · as seen by ${seen_by}`;
}

/** The picture has a cell for each replica of each partition, so it is only built when it changes. */
function drawRing({ value: ring, error }, down) {
  const inputs = JSON.stringify([ring?.cluster, ring?.version, ring?.coming?.version, error, [...down], selected]);
  if (inputs === drawnRing) return;
  drawnRing = inputs;
  if (ring) render(byId("ring"), ringPicture(ring, { down, selected }), ringLegend(ring, down));
  else render(byId("ring"), empty(error ?? "Loading…"));
}
