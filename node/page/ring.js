// The picture of the ring. From the outside in:
//
// 1. A mark for each partition that moves, or a pin for the partition of a key.
// 2. The partitions, clockwise from the top, with one track for each replica. The replicas of a partition are ordered
//    by zone, so a ring that spreads them well has tracks of one hue.
// 3. The members, sized by their share, and their zones.
// 4. Arrows for moves, or for the replicas of a key.
//
// Angles are in turns.

import { html, svg } from "./dom.js";
import { list, number, percent, plural, sum } from "./format.js";
import { membersOf, movesOf } from "./ring-model.js";

const TRACKS = { inner: 226, outer: 280 };
const MEMBERS = { inner: 164, outer: 212 };
const ZONE_RADIUS = 156;
const ARROW_RADIUS = 128;
const ZONE_GAP = 0.012;
/** The width of a character of a label, as a part of its height. */
const CHARACTER_WIDTH = 0.64;

/**
 * `down` is a set of names. The picture singles out the member `selected`, or the replicas of `location`, which is an
 * answer of `/v1/locate`. Segments of members have `data-node`.
 */
export function ringPicture(ring, { down, selected, location }) {
  const members = placed(membersOf(ring));
  const moves = location ? [] : movesOf(ring);
  const holders = location?.replicas.filter((replica) => replica.role === "primary" || replica.holds === "copy");
  const focus = holders?.map(({ node }) => node) ?? (members.has(selected) ? [selected] : null);
  const look = ({ node, colour }, isFaded = focus && !focus.includes(node)) => ({
    class: [down.has(node) && "down", isFaded && "faded"],
    style: colour,
  });
  const label = location ? describeLocation(location, holders) : describeRing(ring, down, moves);
  const shownMoves = moves.filter(({ from, to }) => !focus || focus.includes(from) || focus.includes(to));
  return svg(
    "svg.ring",
    { viewBox: "-300 -300 600 600", role: "img", "aria-label": label },
    definitions(location ? "key" : "ring"),
    svg("g", tracks(ring, members, look, location)),
    svg(
      "g",
      [...members.values()].map((member) => segment(member, look(member), down.has(member.node))),
    ),
    svg("g", zones(members)),
    svg("g", location ? keyMarks(location, holders, members) : moveMarks(ring, shownMoves, members)),
    !location && shownMoves.length === 0 && centre(ring, members.get(selected)),
  );
}

export function ringLegend(ring, down) {
  const entry = (kind, text) => html("li", html("span.sample", { class: kind }), text);
  const moves = movesOf(ring).length;
  return html(
    "ul.legend",
    entry("tracks", "Outside: partitions, a track per replica"),
    entry("members", "Inside: nodes by zone, sized by their share"),
    down.size > 0 && entry("down", "Hatched, with a cross: down"),
    moves > 0 && entry("moves", `Marks and arrows: ${plural(moves, "replica moves", "replicas move")}`),
  );
}

/** The colour of a member, beside its name. */
export const swatch = (member) => html("span.swatch", member ? { style: member.colour } : { class: "none" });

/** Gives each member its angles. */
function placed(members) {
  const all = [...members.values()];
  const zones = Map.groupBy(all, (member) => member.zone);
  const gap = Math.min(ZONE_GAP, 0.2 / zones.size);
  // A member without partitions remains visible.
  const sizeOf = (member) => Math.max(member.share, 0.25 / all.length);
  const scale = (1 - gap * zones.size) / sum(all, sizeOf);
  let angle = gap / 2;
  for (const zone of zones.values()) {
    for (const member of zone) {
      const [start, end] = [angle, angle + sizeOf(member) * scale];
      Object.assign(member, { start, end, middle: (start + end) / 2 });
      angle = end;
    }
    angle += gap;
  }
  return members;
}

/** Both views are in the document, and a pattern within a hidden one is not drawn. So each has its own. */
function definitions(view) {
  const tile = { width: 7, height: 7 };
  const pattern = { id: `${view}-hatch`, ...tile, patternUnits: "userSpaceOnUse", patternTransform: "rotate(45)" };
  const stripes = [svg("rect.hatch-ground", tile), svg("rect.hatch-line", { ...tile, width: 5 })];
  return svg("defs", svg("pattern", pattern, stripes));
}

/** One path for all cells of a member, so that the document stays small with thousands of partitions. */
function tracks(ring, members, look, location) {
  const width = (TRACKS.outer - TRACKS.inner) / ring.ring[0].length;
  const gap = ring.partitions <= 512 ? 0.0003 : 0;
  const cells = ring.ring.flatMap((primaries, partition) => {
    const ordered = primaries.map((node) => members.get(node)).sort((a, b) => a.rank - b.rank);
    return ordered.map((member, track) => {
      const [start, end] = [partition / ring.partitions + gap, (partition + 1) / ring.partitions - gap];
      const outer = TRACKS.outer - track * width;
      return { member, partition, path: sector(start, end, outer - width + 2, outer) };
    });
  });
  const paths = (cells, isFaded) =>
    [...Map.groupBy(cells, (cell) => cell.member)].map(([member, own]) => {
      const d = own.map((cell) => cell.path).join("");
      return svg("path.owned", { ...look(member, isFaded), d }, svg("title", member.node));
    });
  if (!location) return paths(cells);
  return [paths(cells, true), paths(cells.filter((cell) => cell.partition === location.partition))];
}

function segment(member, look, isDown) {
  const { node, zone, share, start, end } = member;
  const gap = Math.min(0.0009, (end - start) / 8);
  return svg(
    "g.member",
    { ...look, "data-key": node, "data-node": node },
    svg("title", `${node} in ${zone}: ${percent(share)} of the replicas${isDown ? ", down" : ""}`),
    svg("path.owned", { d: sector(start + gap, end - gap, MEMBERS.inner, MEMBERS.outer) }),
    memberLabel(member),
    isDown && cross(member.middle),
  );
}

/** Along the ring if the segment is wide, across it if it is narrow, and not at all if it is too narrow. */
function memberLabel({ node, start, end, middle }) {
  const radius = (MEMBERS.inner + MEMBERS.outer) / 2;
  const [length, depth] = [(end - start) * 2 * Math.PI * radius, MEMBERS.outer - MEMBERS.inner];
  if (length < 10) return null;
  const isAlong = length > depth;
  const fontSize = isAlong ? 20 : Math.min(16, Math.floor(length * 0.8));
  const text = shortened(node, (isAlong ? Math.min(length, 150) : depth) / (fontSize * CHARACTER_WIDTH));
  const transform = isAlong ? along(middle, radius) : across(middle, radius);
  return svg("text", { transform, "font-size": fontSize }, text);
}

/** A narrow segment is too small to stand out by its hatching. */
const cross = (angle) =>
  svg(
    "g.cross",
    { transform: `translate(${point(angle, ARROW_RADIUS - 10)})` },
    svg("circle", { r: 13 }),
    svg("path", { d: "M-5 -5l10 10M5 -5l-10 10" }),
  );

function zones(members) {
  return [...Map.groupBy(members.values(), (member) => member.zone)].map(([zone, nodes]) => {
    const [start, end] = [nodes[0].start, nodes.at(-1).end];
    const room = Math.min((end - start) * 2 * Math.PI * ARROW_RADIUS, 110) / (16 * CHARACTER_WIDTH);
    return svg(
      "g.zone",
      { style: nodes[0].colour },
      svg("path", { d: sector(start, end, ZONE_RADIUS, ZONE_RADIUS + 3) }),
      room >= 2 && svg("text", { transform: along((start + end) / 2, ZONE_RADIUS - 13) }, shortened(zone, room)),
    );
  });
}

function moveMarks(ring, moves, members) {
  const mark = ({ partition }) =>
    sector(partition / ring.partitions, (partition + 0.8) / ring.partitions, TRACKS.outer + 5, TRACKS.outer + 15);
  const flows = [...Map.groupBy(moves, ({ from, to }) => `${from} ${to}`).values()];
  const arrow = (flow) => {
    const [from, to] = [members.get(flow[0].from).middle, members.get(flow[0].to).middle];
    const width = 1.5 + 6 * Math.sqrt(flow.length / Math.max(moves.length, 64)) * Math.min(1, 8 / flows.length);
    const d = `M${point(from, ARROW_RADIUS)}Q0 0 ${point(to, ARROW_RADIUS - 14)}`;
    const title = svg("title", `${flow[0].from} to ${flow[0].to}: ${plural(flow.length, "replica")}`);
    return svg("g.flow", title, svg("path.line", { d, "stroke-width": width }), arrowhead(to));
  };
  return moves.length > 0 && [svg("path.moving", { d: moves.map(mark).join("") }), flows.map(arrow)];
}

function keyMarks({ partition, partitions }, holders, members) {
  const spoke = ({ node, role, alive }) => {
    const angle = members.get(node)?.middle;
    if (angle === undefined || alive === false) return null;
    const d = `M${point(angle, 66)}L${point(angle, ARROW_RADIUS - 14)}`;
    return svg("g.spoke", { class: role }, svg("path.line", { d }), arrowhead(angle));
  };
  const turn = `rotate(${((partition + 0.5) / partitions) * 360})`;
  const pin = `M-11 -300h22L0 ${-TRACKS.outer - 2}z`;
  const frame = sector((partition - 0.3) / partitions, (partition + 1.3) / partitions, TRACKS.inner, TRACKS.outer + 2);
  return [
    svg("path.pin", { transform: turn, d: pin }),
    svg("path.frame", { d: frame }),
    holders.map(spoke),
    svg("g.caption", svg("text.small", { y: -24 }, "partition"), svg("text.large", { y: 12 }, partition)),
  ];
}

function centre(ring, member) {
  if (member) return caption(shortened(member.node, 8), plural(member.held, "partition"));
  return caption(number(ring.partitions), `partitions × ${ring.ring[0].length}`);
}

const caption = (large, small) =>
  svg("g.caption", svg("text.large", { y: -12 }, large), svg("text.small", { y: 26 }, small));

const arrowhead = (angle) =>
  svg("path.head", { transform: `rotate(${angle * 360})`, d: `M0 ${-ARROW_RADIUS - 3}l9 18h-18z` });

function describeRing(ring, down, moves) {
  const zones = new Set(ring.members.map((member) => member.zone)).size;
  const parts = [
    `${plural(ring.partitions, "partition")} on ${plural(ring.members.length, "node")} in ${plural(zones, "zone")}`,
    down.size > 0 && `Down: ${list([...down])}`,
    moves.length > 0 && plural(moves.length, "replica moves", "replicas move"),
  ];
  return `The ring: ${parts.filter(Boolean).join(". ")}.`;
}

const describeLocation = ({ partition }, holders) =>
  `The ring: the key is in partition ${partition}, on ${list(
    holders.map(({ node }) => node),
    8,
  )}.`;

/** Keeps the end of a name, where the names of a cluster usually differ. */
const shortened = (name, room) => (name.length <= room ? name : `…${name.slice(-Math.max(Math.floor(room) - 1, 1))}`);

/** Transforms of labels, which are never upside down. */
const along = (angle, radius) => turned(angle, radius, angle > 0.25 && angle < 0.75 ? 180 : 0);
const across = (angle, radius) => turned(angle, radius, angle < 0.5 ? -90 : 90);
const turned = (angle, radius, degrees) => `translate(${point(angle, radius)}) rotate(${angle * 360 + degrees})`;

function sector(start, end, inner, outer) {
  const isLarge = end - start > 0.5 ? 1 : 0;
  const outside = `M${point(start, outer)}A${outer} ${outer} 0 ${isLarge} 1 ${point(end, outer)}`;
  return `${outside}L${point(end, inner)}A${inner} ${inner} 0 ${isLarge} 0 ${point(start, inner)}z`;
}

function point(angle, radius) {
  const radians = angle * 2 * Math.PI;
  return `${(radius * Math.sin(radians)).toFixed(2)} ${(-radius * Math.cos(radians)).toFixed(2)}`;
}
