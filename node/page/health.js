// Turns `/v1/cluster` into a word for each node, and a headline for the cluster.

import { list, percent, plural } from "./format.js";

const TONES = { serving: "good", filling: "busy", uninitialised: "idle", left: "idle", excluded: "bad", failed: "bad" };

/** A member that holds a part of the ring, and does not serve it. */
export const isDown = (node) => node.member && stateOf(node).tone === "bad";

/** Anybody on its network can use it, or it reports a problem. A remark of the report says which. */
export const isAtRisk = ({ protection, problems }) =>
  ["exposed", "prefer"].includes(protection) || problems?.length > 0;

export function stateOf(node) {
  if (node.other_cluster) return { tone: "idle", word: "other cluster" };
  if (node.state === "silent") return node.member ? { tone: "bad", word: "down" } : { tone: "idle", word: "gone" };
  return { tone: TONES[node.state] ?? "warn", word: node.state };
}

/** The most urgent fact. It has no number that changes with each report, because screen readers announce it. */
export function verdictOf(status) {
  if (status.cluster === null) return { tone: "idle", headline: `${status.seen_by} belongs to no cluster yet` };
  const members = status.nodes.filter((node) => node.member);
  const down = members.filter(isDown);
  const unusual = members.filter((node) => node.state !== "serving");
  if (status.unreadable > 0) {
    const part = percent(Math.max(status.unreadable, 0.001));
    const cause = down.length > 0 ? `: ${are(down, "down")}` : "";
    return { tone: "bad", headline: `Reads fail for ${part} of the keys${cause}` };
  }
  if (down.length > 0) return { tone: "warn", headline: `${are(down, "down")}, but each partition has a majority` };
  if (unusual.length > 0) {
    const groups = [...Map.groupBy(unusual, (node) => node.state)];
    return { tone: "warn", headline: groups.map(([state, nodes]) => are(nodes, state)).join("; ") };
  }
  if (status.coming !== null) return { tone: "busy", headline: `Data is moving to layout ${status.coming}` };
  const subject = members.length === 1 ? "The only node is" : `All ${plural(members.length, "node")} are`;
  return { tone: "good", headline: `${subject} serving` };
}

const are = (nodes, state) => `${list(nodes.map(({ node }) => node))} ${nodes.length === 1 ? "is" : "are"} ${state}`;
