// What the picture of the ring shows, computed from `/v1/ring`: members with their colours, and moves.

import { naturally } from "./format.js";

/** Of the zones. Red and amber are reserved for trouble and for moves. */
const HUES = [255, 178, 305, 130, 220, 340, 280];
/** Of the members of a zone, so that neighbours differ. */
const SHADES = [0, 0.8, -0.8, 0.4, -0.4];

/** The members of both layouts by name, ordered by zone. A member's `share` is the larger of its two. */
export function membersOf(ring) {
  const members = new Map();
  for (const member of [...ring.members, ...(ring.coming?.members ?? [])]) {
    members.set(member.node, { ...member, share: Math.max(member.share, members.get(member.node)?.share ?? 0) });
  }
  const ordered = [...members.values()].sort((a, b) => naturally(a.zone, b.zone) || naturally(a.node, b.node));
  const zones = [...Map.groupBy(ordered, (member) => member.zone).values()];
  const colourOf = (zone, place) => ({
    // In a single zone, hues tell the members apart.
    "--hue": HUES[(zones.length === 1 ? place : zone) % HUES.length],
    "--shade": SHADES[place % SHADES.length],
  });
  const coloured = zones.flatMap((nodes, zone) =>
    nodes.map((node, place) => ({ ...node, colour: colourOf(zone, place) })),
  );
  return new Map(coloured.map((member, rank) => [member.node, { ...member, rank }]));
}

/**
 * Each replica that the coming layout adds: `{partition, from, to}`. `from` is the member that gives it up, or the
 * first primary if the partition only gains a replica.
 */
export function movesOf(ring) {
  return (ring.coming?.ring ?? []).flatMap((after, partition) => {
    const before = ring.ring[partition];
    const givers = before.filter((node) => !after.includes(node));
    const takers = after.filter((node) => !before.includes(node));
    return takers.map((to, index) => ({ partition, from: givers[index] ?? before[0], to }));
  });
}
