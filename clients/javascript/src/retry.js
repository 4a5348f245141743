// Decides which node gets a request, when it is repeated, and when it fails.
//
// - A request tries each node once, pauses, and begins another round. The pauses double. All share one deadline.
// - A paused process keeps its connections open and says nothing, so an attempt ends after the patience without
//   progress. The patience doubles with each silent node, so that a slow cluster is not flooded with repetitions.
// - A get or an unconditional write is hedged long before that, and a silent node is tried last. See silence.js.
// - After a missed quorum another node most likely asks the same replicas. So there is a pause before each retry, and
//   only enough retries to get past the nodes of a zone that is cut off.
// - A node that sees too few primaries may be the one that is cut off, so each other node is tried once.
// - Each write has a dated id, and is marked as a retry once an attempt may have been applied. A key refuses a marked
//   attempt if it can no longer tell whether it has applied that id.
// - Retries after overload draw on a budget that requests pay into, so they cannot keep an overloaded cluster down.
// - A refused login or right ends the request, unless the token or password was renewed meanwhile. A refused
//   certificate may be one node's fault, so each is tried once.
// - An answer that is not fully understood ends the request. The write behind such an answer may have been applied.
// - Once an attempt of a write may have been applied, a later refusal does not mean that nothing was written.
// - After such an attempt, an increment is only sent with `confirm=true`, which never applies it. A confirmation can
//   fail, so the node that has received the increment gets half of the remaining time to answer.
// - A write that waits for other regions also gets half of the remaining time, and its node is told to answer by then.
// - A strict key recognises the retry of a dated id, so its verdict is definite even after an unanswered attempt.
// - A long poll waits only at the node that answered the previous poll, and the wait counts against neither the
//   patience nor the deadline. Other attempts ask for an answer at once, so that a silent node is left sooner.

import { setTimeout as sleep } from "node:timers/promises";

import { VERDICTS, attempt } from "./attempt.js";
import { ConcurrentWrite, ConditionNotMet, CursorExpired, Denied, InvalidRequest, OutcomeUnknown } from "./errors.js";
import { IncrementNotReplicated, IncrementUnknown, QuorumNotMet, Unavailable, UnexpectedAnswer } from "./errors.js";
import { IndexBuilding, IndexExists, KeyBusy, NameInUse, NoSuchIndex } from "./errors.js";
import { LockHeld, LockLost, OutOfBounds, RegionsNotMet, RequestForgotten, TooFewPrimaries } from "./errors.js";
import { mayHedge, probe, race } from "./hedging.js";
import { bytesOf } from "./objects.js";
import { SilenceDetector } from "./silence.js";
import { QUEUED, Slots, uncountedSlot } from "./slots.js";
import { Watchdog } from "./watchdog.js";

export const IDEMPOTENCY_KEY = "idempotency-key";
/** Each write has it. It is true until an attempt can have been applied, or a strict write has reached a node. */
export const FIRST_ATTEMPT = "x-starling-first-attempt";
/** Tells the node that another attempt with the same idempotency key may still be under way. */
const RETRY_HEADER = ["x-starling-retry", "true"];
/** A dated id has this prefix, 12 hexadecimal digits of Unix milliseconds, and 12 random ones. */
export const DATED = "57a1d0c5";
const DATED_ID = new RegExp(`^${DATED}[0-9a-f]{24}$`);

// All times are in milliseconds.
const FIRST_PAUSE = 50;
const MAX_PAUSE = 1000;
const MAX_TIMEOUT = 86_400_000;
/** How long a failed node is tried last. */
const PENALTY = 5000;
/** A request without a quorum gets at least this many attempts, because one address may be a load balancer. */
const MIN_QUORUM_ATTEMPTS = 3;
/** The retry budget: its start, what each request pays in, and its limit. */
const RESERVE_OF_RETRIES = 20;
const RETRIES_PER_REQUEST = 0.2;
const MAX_RETRIES = 200;
export const BULK_PATHS = ["/v1/get-many", "/v1/put-many"];
/** After its first conflict, an update pauses for up to this many rounds. A round is one read and one write. */
const CONFLICT_ROUNDS = 32;
const MIN_ROUND = 5;

// attempt.js lists the kinds of failures.
const REFUSALS = [
  ["invalid", InvalidRequest],
  ["condition_not_met", ConditionNotMet],
  ["denied", Denied],
  ["cursor_expired", CursorExpired],
  ["feed_off", InvalidRequest],
  ["upgrade_needed", InvalidRequest],
  ["out_of_bounds", OutOfBounds],
  ["not_a_number", InvalidRequest],
  ["lock_held", LockHeld],
  ["lock_lost", LockLost],
  ["name_in_use", NameInUse],
  ["key_busy", KeyBusy],
  ["partition_closed", Unavailable],
  ["request_misdated", InvalidRequest],
  ["no_such_table", InvalidRequest],
  ["no_such_index", NoSuchIndex],
  ["index_exists", IndexExists],
  ["index_building", IndexBuilding],
];
export const FINAL_ERRORS = new Map([
  ...REFUSALS,
  ["misunderstood", UnexpectedAnswer],
  ["regions_not_met", RegionsNotMet],
  ["request_forgotten", RequestForgotten],
  ["concurrent_write", ConcurrentWrite],
]);
const UNSENT = ["unreachable", "untrusted", "queued"];
const UNSERVED_BUCKETS = ["bucket_filling", "bucket_not_linked"];
const TRY_ELSEWHERE = ["unavailable", "overloaded", "quorum_not_met", "too_few_primaries", ...UNSERVED_BUCKETS];
const NOT_APPLIED = [...REFUSALS.map(([kind]) => kind), ...UNSENT, ...TRY_ELSEWHERE];
/** A confirmation may overtake its increment, so it is repeated like a request that has missed its quorum. */
const MISSED_QUORUMS = ["quorum_not_met", "outcome_unknown", "increment_unknown", "unconfirmed"];
const NODE_FAILURES = [
  "unreachable", "untrusted", "silent", "disconnected", "misunderstood", "unavailable", "overloaded",
  "too_few_primaries",
];

export const mayBeApplied = ({ kind, isUnsent = false }) => !isUnsent && !NOT_APPLIED.includes(kind);
export const isMissedQuorum = ({ kind }) => MISSED_QUORUMS.includes(kind);
export const hasTooFewPrimaries = ({ kind }) => kind === "too_few_primaries";
/** If a key cannot judge a hedge, the outcome of the write is that of the first attempt. */
const mayHedgeBeApplied = (failure) => mayBeApplied(failure) && failure.kind !== "request_forgotten";

/** The nodes of a client, and which of them have failed recently. */
export class Router {
  #nodes;
  #security;
  #options;
  #avoidedUntil = new Map();
  #slots;
  #detector;
  #retries = RESERVE_OF_RETRIES;

  constructor(nodes, security, { timeout = 5000, patience = 1000, traceparent }) {
    this.#security = security;
    this.#nodes = [nodes].flat().map((node) => urlOf(node, security));
    if (this.#nodes.length === 0) {
      throw new InvalidRequest("there is no node: name at least one, such as http://127.0.0.1:7480");
    }
    this.#options = { timeout, patience, traceparent };
    this.#slots = new Slots(this.#nodes);
    this.#detector = new SilenceDetector(this.#nodes, patience);
  }

  deadline(timeout = this.#options.timeout) {
    if (!(timeout > 0 && timeout <= MAX_TIMEOUT && this.#options.patience > 0)) {
      throw new InvalidRequest("timeout and patience are positive milliseconds, and timeout is at most a day");
    }
    const at = performance.now() + Number(timeout);
    // A silent node must leave time for another one, however short the timeout is.
    return { left: () => at - performance.now(), patience: Math.min(this.#options.patience, timeout / 3) };
  }

  /**
   * Returns what `interpret` makes of a success or of the 404 of a key, and throws for anything else. `onFailure` is
   * told the node and the failure of each attempt. `body` may be a function, which is called for each attempt.
   *
   * The requests of one watch share a `poll`, with their `wait`, their abort `signal`, and the `node` that answered
   * the latest attempt. This method sets that node. attempt.js describes the `traits`.
   */
  async send({ method, path, query, headers, body, poll = undefined, ...traits }, deadline, interpret, onFailure) {
    const encoded = encodeHeaders({ ...headers, traceparent: this.#options.traceparent?.() ?? undefined });
    const request = { method, path, query: encodeQuery(query), headers: encoded, body, interpret, poll, ...traits };
    if (query.regions > 1) request.waitsForRegions = true;
    request.waitsForMembers = Boolean(poll || query.complete);
    const [failures, pauses] = [[], backOff()];
    const { isStrict } = traits;
    const [idempotencyKey, isTransaction] = [headers?.[IDEMPOTENCY_KEY], path === "/v1/transact"];
    const write = { idempotencyKey, hasIncrement: traits.hasIncrement, isStrict, isTransaction };
    let authorization = await this.#security.authorization(deadline);
    this.#retries = Math.min(this.#retries + RETRIES_PER_REQUEST, MAX_RETRIES);
    this.#probe(query.bucket, authorization);
    const isHedged = this.#nodes.length > 1 && mayHedge({ method, path, query, headers, body });
    request.isWrite = write.idempotencyKey !== undefined;
    const record = (node, failure) => {
      onFailure?.(node, failure);
      failures.push({ node, ...failure });
      request.isRetry ||= mayBeApplied(failure);
    };
    for (let { patience } = deadline, mayRenew = true; deadline.left() > 0; ) {
      const wait = poll?.node ? poll.wait : 0;
      const candidates = () => (poll?.node ? [poll.node] : this.#preferred(failures));
      // A request that begins just before its deadline would blame the node, or end with an unknown outcome.
      const maxQueued = deadline.left() - deadline.patience;
      const slot = wait > 0 ? uncountedSlot(poll.node) : await this.#slots.take(candidates, maxQueued);
      if (!slot) {
        traits.onQueued?.();
        throw errorOf([...failures, QUEUED], write);
      }
      if (traits.hasIncrement && failures.some(mayBeApplied)) request.query = `${encodeQuery(query)}&confirm=true`;
      const start = (slot, more) => this.#start(slot, { ...request, wait, ...more }, authorization, patience, deadline);
      const { result, failure, hedge } = await (isHedged ? this.#race(slot, request, start) : start(slot).outcome);
      if (hedge?.failure && mayHedgeBeApplied(hedge.failure)) record(hedge.node, { ...hedge.failure, isHedge: true });
      const isRepeated = failures.some(mayBeApplied) || (hedge !== undefined && !hedge.failure);
      if (poll) poll.node = failure ? undefined : slot.node;
      if (!failure) {
        this.#avoidCutOff(failures, hedge?.hasWon ? hedge.node : slot.node);
        return method === "DELETE" && !isStrict ? result || request.mayHaveDeleted || isRepeated : result;
      }
      if (isStrict && !UNSENT.includes(failure.kind)) request.headers = asLaterAttempt(encoded);
      if (wait > 0) deadline = this.deadline();
      if (failure.status === 401 && mayRenew) {
        const refused = authorization;
        [authorization, mayRenew] = [await this.#security.authorization(deadline).catch(() => refused), false];
        if (authorization !== refused) continue;
      }
      record(slot.node, failure);
      if (failure.kind === "silent") patience *= 2;
      // A hedge uses up no retries.
      const pause = pauseAfter(failures.filter(({ isHedge }) => !isHedge), this.#nodes.length, pauses);
      if (pause >= deadline.left() || (pause > 0 && traits.isProbe) || !this.#payForRetry(path, failure)) break;
      if (pause > 0) await sleep(pause, undefined, { signal: poll?.signal });
    }
    throw errorOf(failures, write);
  }

  /** False if the budget is used up. A bulk request is free, because it slows its caller down while it waits. */
  #payForRetry(path, { kind }) {
    if (kind !== "overloaded" || BULK_PATHS.includes(path)) return true;
    if (this.#retries < 1) return false;
    this.#retries--;
    return true;
  }

  /** A node is probably cut off if it has missed a quorum that another node has met. */
  #avoidCutOff(failures, servedBy) {
    for (const { node } of failures.filter(isMissedQuorum)) {
      if (node !== servedBy) this.#avoidedUntil.set(node, performance.now() + PENALTY);
    }
  }

  #probe(bucket, authorization) {
    if (!bucket || this.#nodes.length === 1) return;
    for (const node of this.#detector.takeDueProbes()) {
      const headers = authorization ? [["authorization", authorization]] : [];
      probe(this.#detector, this.#security.transport, { node, bucketQuery: encodeQuery({ bucket }), headers });
    }
  }

  #race(slot, request, start) {
    let answer;
    const first = start(slot, { interpret: (response) => request.interpret((answer = response)) });
    const preferred = () => {
      const best = this.#preferred([]);
      return [...best.slice(Math.floor(Math.random() * best.length)), ...best, ...this.#nodes];
    };
    const hedges = {
      preferred,
      mayBeApplied: mayHedgeBeApplied,
      start: (node) => start(uncountedSlot(node), { isRetry: true }),
      askForReceipt: () => this.#askForReceipt(slot.node, request, answer, start),
    };
    return race(this.#detector, request.isWrite ? "writes" : "reads", first, hedges);
  }

  async #askForReceipt(node, request, answer, start) {
    const followUp = (more) => {
      this.#detector.charge(node);
      return start(uncountedSlot(node), more).outcome;
    };
    // The delete has written nothing that could get a receipt. Its retry writes a tombstone.
    if (answer.status === 404) {
      const { failure } = await followUp({ isRetry: true });
      request.mayHaveDeleted = !failure || mayBeApplied(failure);
    }
    return followUp({ query: `${request.query}&receipt_only=true`, isRetry: true });
  }

  #start(slot, { path, query, poll, wait, waitsForRegions, ...rest }, authorization, patience, deadline) {
    const { isWrite, isRetry, waitsForMembers, ...request } = rest;
    const left = Math.max(deadline.left(), 1);
    // For a poll or a complete range, the node waits for every member of the cluster, even a silent one.
    if (waitsForMembers) patience = Math.max(patience, (left * 2) / 3);
    if (waitsForRegions) patience = Math.max(patience, left / 2);
    if (this.#nodes.length === 1) patience = left;
    const nodeTime = waitsForRegions ? Math.min(patience, left) : left;
    const watchdog = new Watchdog(patience, left, wait);
    // The node gives up a little earlier, so that its answer can name the replicas that are to blame.
    const timeLimit = poll ? `wait=${Math.round(wait)}` : `timeout=${Math.ceil(nodeTime * 0.9)}`;
    const url = `${slot.node}${path}?${query}&${timeLimit}`;
    if (authorization) request.headers = [...request.headers, ["authorization", authorization]];
    if (isWrite && isRetry) request.headers = [...asLaterAttempt(request.headers), RETRY_HEADER];
    return { node: slot.node, watchdog, outcome: this.#attempt(slot, url, request, watchdog, poll) };
  }

  /** Frees the slot only after noting a failure, so that no waiting request is sent to the failed node. */
  async #attempt({ node, noteConnected, free }, url, request, watchdog, poll) {
    poll?.signal?.addEventListener("abort", watchdog.cancel);
    let outcome;
    try {
      poll?.signal?.throwIfAborted();
      const body = typeof request.body === "function" ? request.body() : request.body;
      outcome = await attempt(this.#security.transport, url, { ...request, body, noteConnected }, watchdog);
      // The node is not to blame for an abort.
      poll?.signal?.throwIfAborted();
      if (NODE_FAILURES.includes(outcome.failure?.kind) && !watchdog.isCancelled) {
        if (["silent", "unreachable"].includes(outcome.failure.kind)) this.#detector.suspect(node);
        this.#avoidedUntil.set(node, performance.now() + (outcome.failure.retryAfter || PENALTY));
      }
      return outcome;
    } finally {
      watchdog.stop();
      poll?.signal?.removeEventListener("abort", watchdog.cancel);
      free(!NODE_FAILURES.includes(outcome?.failure?.kind));
    }
  }

  /** The nodes that this request has tried least, and of these the ones that have not failed. */
  #preferred(failures) {
    const now = performance.now();
    const leastTried = lowest(this.#nodes, (node) => failures.filter((failure) => failure.node === node).length);
    const answering = lowest(leastTried, (node) => Number(this.#detector.isSilent(node)));
    return lowest(answering, (node) => Math.max(this.#avoidedUntil.get(node) ?? 0, now));
  }
}

export function* backOff(pause = FIRST_PAUSE) {
  for (; ; pause = Math.min(2 * pause, MAX_PAUSE)) yield pause * (0.5 + Math.random());
}

/**
 * The pause of an update that another writer has overtaken.
 *
 * The pauses shrink, so the writer that has waited longest tries most often. Growing pauses would starve that writer.
 * A round takes longer under load, so all writers then pause longer.
 */
export function conflictPause(conflicts, lastRound, deadline) {
  const spare = deadline.left() - deadline.patience;
  const window = Math.min(Math.max(lastRound, MIN_ROUND) * Math.max(CONFLICT_ROUNDS / conflicts, 1), spare / 4);
  return Math.random() * Math.max(window, MIN_ROUND);
}

function urlOf(node, security) {
  const url = String(node).includes("://") ? String(node) : `${security.defaultScheme}://${node}`;
  // Errors name the nodes, so their URLs must not contain passwords.
  if (!node || !/^https?:[^@?#\s]+$/.test(url) || !URL.canParse(url)) {
    throw new InvalidRequest("a node is a URL without credentials or a query, such as http://127.0.0.1:7480");
  }
  security.checkUrl(url);
  return url.replace(/\/+$/, "");
}

function lowest(items, rankOf) {
  const rank = Math.min(...items.map(rankOf));
  return items.filter((item) => rankOf(item) === rank);
}

/** fetch would put a refused header value into its error, and takes one character for each byte. */
function encodeHeaders(headers) {
  return definedEntries(headers).map(([name, value]) => {
    if (!/^[\w!#$%&'*+.^`|~-]+$/.test(name)) {
      throw new InvalidRequest("the name of a metadata field consists of ASCII letters, digits, `-` and `_`");
    }
    if (typeof value !== "string") throw new TypeError(`${name} is a string, not ${typeof value}`);
    if (/[\x00-\x1f\x7f]|^ | $/.test(value)) {
      throw new InvalidRequest(`${name} has a control character, or a space at one end: remove it`);
    }
    return [name, Buffer.from(value).toString("latin1")];
  });
}

function asLaterAttempt(headers) {
  return headers.map(([name, value]) => [name, name === FIRST_ATTEMPT ? "false" : value]);
}

/** URLSearchParams cannot encode bytes that are not UTF-8. */
function encodeQuery(query) {
  const escape = (character) => `%${character.charCodeAt(0).toString(16).padStart(2, "0")}`;
  const pairs = definedEntries(query).map(([name, value]) => {
    const bytes = Buffer.from(bytesOf(typeof value === "number" ? String(value) : value));
    return `${name}=${bytes.toString("latin1").replace(/[^\w.~-]/g, escape)}`;
  });
  return pairs.join("&");
}

function definedEntries(object) {
  return Object.entries(object).filter(([, value]) => value !== undefined && value !== null);
}

/** The time until the next attempt. Infinity if there is none. */
function pauseAfter(failures, nodes, pauses) {
  const last = failures.at(-1);
  // A zone that is cut off can have half of the nodes, rounded up.
  const maxMissedQuorums = Math.max(MIN_QUORUM_ATTEMPTS, Math.ceil(nodes / 2) + 1);
  if (FINAL_ERRORS.has(last.kind) || failures.filter(isMissedQuorum).length >= maxMissedQuorums) return Infinity;
  if (failures.length % nodes > 0) return isMissedQuorum(last) ? pauses.next().value : 0;
  const round = failures.slice(-nodes);
  if (round.every(({ kind }) => ["internal", "untrusted", ...UNSERVED_BUCKETS].includes(kind))) return Infinity;
  const answers = round.filter(({ kind }) => kind !== "unreachable");
  const isRefusedByAll = answers.length > 0 && answers.every(hasTooFewPrimaries);
  if (isRefusedByAll && failures.length >= MIN_QUORUM_ATTEMPTS) return Infinity;
  const asked = round.map(({ retryAfter }) => retryAfter).filter(Boolean);
  // Never earlier than an overloaded node has asked for, and not all clients at once.
  return Math.max(pauses.next().value, asked.length > 0 ? Math.min(...asked) * (1 + Math.random()) : 0);
}

/** `write` has the `idempotencyKey` of a write, and says whether it `hasIncrement`, `isStrict` or `isTransaction`. */
export function errorOf(failures, write) {
  const { idempotencyKey, hasIncrement, isStrict, isTransaction } = write;
  const reasons = new Set(failures.map(({ node, reason }) => `\n  ${node}: ${reason}`));
  let lines = [...reasons].join("") + portAdvice(failures);
  if (idempotencyKey !== undefined && failures.some(mayBeApplied)) {
    // A node speaks only for its own attempt. Following its advice to try again could apply the write twice.
    lines = lines.replaceAll(/Nothing was (done|written): [^.\n]*/g, "this attempt did nothing");
  }
  const last = failures.at(-1);
  if (hasIncrement && last?.kind === "regions_not_met") {
    return new IncrementNotReplicated(`the increment has counted in this region, so do not repeat it.${lines}`);
  }
  if (hasIncrement && failures.some(mayBeApplied)) {
    const risk = "the increment may have counted, and repeating it may count it twice.";
    return new IncrementUnknown(`${risk} Repeat it only if counting twice is better than not counting.${lines}`);
  }
  if (last?.kind === "request_forgotten") {
    const message = `outcome unknown: the write may have been applied. Read the key.${lines}`;
    return new RequestForgotten(message, idempotencyKey);
  }
  if (last?.kind === "concurrent_write") {
    const message = "the write is stored, but a concurrent write may have won. Read the key, and resolve its siblings.";
    return new ConcurrentWrite(message + lines, idempotencyKey);
  }
  if (last?.kind === "regions_not_met") {
    const message = `the write is durable in its own region, but not yet in enough others.${lines}`;
    return new RegionsNotMet(message, idempotencyKey);
  }
  const isDefinite = isStrict && VERDICTS.includes(last?.kind) && DATED_ID.test(idempotencyKey);
  if (idempotencyKey !== undefined && !isDefinite && failures.some(mayBeApplied)) {
    const advice = isTransaction
      ? `Repeat the same actions under the same name, or with the idempotencyKey "${idempotencyKey}" if there is no ` +
        "name. After transactWith, read the keys instead."
      : `Read the key, or repeat the same write with the idempotencyKey "${idempotencyKey}".`;
    return new OutcomeUnknown(`outcome unknown: the write may have been applied. ${advice}${lines}`, idempotencyKey);
  }
  if (!last) return new Unavailable("the deadline passed before any attempt. Nothing was done: raise the timeout.");
  if (FINAL_ERRORS.has(last.kind)) return Object.assign(new (FINAL_ERRORS.get(last.kind))(last.reason), last.details);
  if (failures.every(({ kind }) => kind === "untrusted")) {
    return new Denied(`TLS failed with every node. Nothing was done.${lines}`);
  }
  if (failures.some(hasTooFewPrimaries)) {
    const advice = "try again when more nodes are up, or write with { sloppy: true }";
    return new TooFewPrimaries(`too few primaries are up. Nothing was done: ${advice}.${lines}`);
  }
  if (failures.some(isMissedQuorum)) {
    return new QuorumNotMet(`quorum not met. Nothing was done: try again when more nodes are up.${lines}`);
  }
  return new Unavailable(`no node served the request. Nothing was done: check the nodes, and try again.${lines}`);
}

/**
 * Drops an error's claim that nothing was done. Unlike a read, a change of settings may have had an effect.
 * @template T
 * @param {Promise<T>} change
 */
export async function repeatableChange(change) {
  try {
    return await change;
  } catch (error) {
    if (!(error instanceof Unavailable)) throw error;
    const summary = "the change is not confirmed. It is safe to call again.\n";
    throw new error.constructor(error.message.replace(/^.*\n/, summary));
  }
}

/**
 * A native port accepts each connection and closes it without an answer. A broken proxy can do the same.
 * @param {(import("./attempt.js").Failure & { node: string })[]} failures
 */
function portAdvice(failures) {
  const others = new Set(failures.filter((one) => one.kind !== "disconnected" || one.status).map(({ node }) => node));
  const suspect = failures.find(({ node }) => !others.has(node))?.node;
  if (!suspect) return "";
  return `\n  If ${suspect} is a node's native port, use its HTTP port instead (\`http_listen\`, by default 7480).`;
}
