// Decides when a node is silent, which node gets the hedge of a request, and when a silent node is probed.
//
// - An attempt is late after several times the usual delay of its node. Reads and writes are judged separately, because
//   a node with a hanging disk still answers gets.
// - A node is stuck if it has answered nothing during a late attempt, or if two attempts are late. The second rule
//   finds a hanging disk in a node that still forwards some writes.
// - A stuck node is silent only if another node is not stuck. Otherwise the whole cluster is slow.
// - Waiting is counted in ticks, so a pause of the client counts as one tick, however long it is.

// All times are in milliseconds.
export const TICK = 20;
/** An attempt is never late before this many ticks. A patience above one second raises the number in proportion. */
const MIN_TICKS = 4;
const USUAL_DELAYS = 4;
const PROBE_INTERVAL = 1000;
/** Each answer earns its node this part of an extra request. A node without credit is left only after the patience. */
const CREDIT_PER_ANSWER = 0.015;
const MAX_CREDIT = 5;

export class Attempt {
  /** The ticks since a byte of this attempt has moved. */
  ticks = 0;
  /** The ticks since the node has answered any request of this kind. */
  quietTicks = 0;
  seenAnswers = 0;

  /**
   * @param {string} node
   * @param {"reads" | "writes"} kind
   */
  constructor(node, kind) {
    this.node = node;
    this.kind = kind;
  }
}

/** The reads or the writes of one node. */
class Traffic {
  answers = 0;
  /** @type {Set<Attempt>} */
  waiting = new Set();
  #usualDelay = 0;
  #minTicks;

  /** @param {number} patience */
  constructor(patience) {
    this.#minTicks = MIN_TICKS * Math.max(patience / 1000, 1);
  }

  /** The ticks after which an attempt is late. */
  get limit() {
    return Math.max(this.#minTicks, (USUAL_DELAYS * this.#usualDelay) / TICK);
  }

  /** @param {number} delay */
  noteDelay(delay) {
    // Cap the sample, so that one stall does not hide the next.
    this.#usualDelay += this.answers > 0 ? (Math.min(delay, this.limit * TICK) - this.#usualDelay) / 8 : delay;
    this.answers++;
  }

  isStuck(shareOfLimit = 1) {
    const limit = this.limit * shareOfLimit;
    const late = [...this.waiting].filter(({ ticks }) => ticks >= limit);
    return late.length > 1 || late.some(({ quietTicks }) => quietTicks >= limit);
  }
}

class NodeState {
  isSilent = false;
  nextProbe = Infinity;
  credit = MAX_CREDIT;

  /** @param {number} patience */
  constructor(patience) {
    this.reads = new Traffic(patience);
    this.writes = new Traffic(patience);
  }
}

export class SilenceDetector {
  #nodes;

  /**
   * @param {string[]} nodes
   * @param {number} patience
   */
  constructor(nodes, patience) {
    this.#nodes = Object.fromEntries(nodes.map((node) => [node, new NodeState(patience)]));
  }

  /** @param {string} name */
  isSilent(name) {
    return this.#nodes[name].isSilent;
  }

  /**
   * Counts a tick in which the attempt has waited. Returns whether the attempt is late.
   * @param {Attempt} attempt
   */
  tick(attempt) {
    const traffic = this.#nodes[attempt.node][attempt.kind];
    traffic.waiting.add(attempt);
    attempt.ticks++;
    attempt.quietTicks = attempt.seenAnswers === traffic.answers ? attempt.quietTicks + 1 : 1;
    attempt.seenAnswers = traffic.answers;
    return attempt.ticks >= traffic.limit;
  }

  /**
   * Returns the node for a hedge, if the node of the late attempt is silent.
   * @param {Attempt} late
   * @param {string[]} preferred
   */
  hedge(late, preferred) {
    const node = this.#nodes[late.node];
    if (!(node.isSilent || (node.credit >= 1 && node[late.kind].isStuck()))) return undefined;
    const others = preferred.filter((name) => name !== late.node && !this.isSilent(name));
    const target = others.find((name) => !this.#nodes[name][late.kind].isStuck(0.5));
    if (!target) return undefined;
    node.isSilent = true;
    node.credit--;
    this.suspect(late.node);
    return target;
  }

  /**
   * @param {Attempt} attempt
   * @param {number} [servedIn]
   */
  end(attempt, servedIn) {
    const node = this.#nodes[attempt.node];
    node[attempt.kind].waiting.delete(attempt);
    if (servedIn === undefined) return;
    node[attempt.kind].noteDelay(servedIn);
    node.credit = Math.min(node.credit + CREDIT_PER_ANSWER, MAX_CREDIT);
  }

  /**
   * Pays for one extra request.
   * @param {string} name
   */
  charge(name) {
    this.#nodes[name].credit--;
  }

  /**
   * Lets a probe decide whether the node is silent.
   * @param {string} name
   */
  suspect(name) {
    const node = this.#nodes[name];
    node.nextProbe = Math.min(node.nextProbe, performance.now() + PROBE_INTERVAL);
  }

  /** @param {string} name */
  clear(name) {
    Object.assign(this.#nodes[name], { isSilent: false, nextProbe: Infinity });
  }

  takeDueProbes() {
    const now = performance.now();
    const due = Object.keys(this.#nodes).filter((name) => this.#nodes[name].nextProbe <= now);
    for (const name of due) this.#nodes[name].nextProbe = now + PROBE_INTERVAL;
    return due;
  }

  /**
   * @param {string} name
   * @param {number} requests
   * @param {number} [servedIn]
   */
  noteProbe(name, requests, servedIn) {
    const node = this.#nodes[name];
    if (servedIn === undefined) {
      // Ignore a probe that a later probe has overtaken. Otherwise the hedges were needed, so refund them.
      if (node.nextProbe < Infinity) Object.assign(node, { isSilent: true, credit: MAX_CREDIT });
      return;
    }
    node.credit -= requests;
    // A node behind a slow link loses against each hedge, so only probes can measure its delay.
    for (const traffic of [node.reads, node.writes]) traffic.noteDelay(servedIn / requests);
    this.clear(name);
  }
}
