// Sends a request to another region if the preferred region is lost.
//
// Each region has its own Router, and gets half of a request's remaining time. The last region gets the rest. A region
// in which no node serves is lost: requests try it last, until it answers a read in the background.

import { isPlainType, isStrictType } from "./bucket-types.js";
import { InvalidRequest, StarlingError, Unavailable } from "./errors.js";
import { PROBE_KEY } from "./hedging.js";
import { BULK_PATHS, FINAL_ERRORS, IDEMPOTENCY_KEY } from "./retry.js";
import { errorOf, hasTooFewPrimaries, isMissedQuorum, mayBeApplied } from "./retry.js";
import { QUEUED } from "./slots.js";

// All times are in milliseconds.
const PROBE_INTERVAL = 1000;
const PROBE_TIMEOUT = 2000;
/** Only these resources fail over. The others have cursors that are valid in one region, or change one region. */
const PATHS = ["/v1/object", "/v1/range", "/v1/query", "/v1/datatype", ...BULK_PATHS];
const OUTAGES = ["unreachable", "silent", "disconnected", "unavailable", "bucket_filling"];
/** Marks a request to any region but the first. The node then refuses a bucket that is not linked. */
const FAILOVER = "x-starling-failover";

/**
 * @typedef {import("./retry.js").Router} Router
 * @typedef {import("./attempt.js").Failure} Failure
 * @typedef {{ left: () => number, patience: number }} Deadline
 * @typedef {(node: string, failure: Failure) => void} OnFailure
 * @typedef {{ type?: string, bucket: Uint8Array, nextProbe: number }} Lost It names the bucket that has failed.
 * @typedef {{ router: Router, lost?: Lost }} Region
 */

/** Takes the place of the Router in a client with several regions. */
export class Failover {
  /** @type {Region[]} */
  #regions;
  #patterns;

  /**
   * @param {Router[]} routers
   * @param {string | string[]} buckets
   */
  constructor(routers, buckets) {
    this.#regions = routers.map((router) => ({ router }));
    this.#patterns = [buckets].flat();
    const areValid = this.#patterns.every((text) => typeof text === "string" && /^([^*]+|[^*]*\*)$/.test(text));
    if (this.#patterns.length === 0 || !areValid) {
      throw new InvalidRequest("failoverBuckets names the linked buckets, such as `carts`, `shop-*` or `*`");
    }
  }

  /** @param {number} [timeout] */
  deadline(timeout) {
    return this.#regions[0].router.deadline(timeout);
  }

  /**
   * See Router.send.
   * @param {any} request
   * @param {Deadline} deadline
   * @param {unknown} interpret
   * @param {OnFailure} [onFailure]
   */
  async send(request, deadline, interpret, onFailure) {
    if (!this.#covers(request)) return this.#regions[0].router.send(request, deadline, interpret, onFailure);
    this.#regions.forEach(probeInBackground);
    const { method, query, headers, hasIncrement } = request;
    const failures = /** @type {(Failure & { node: string })[]} */ ([]);
    /** @type {OnFailure} */
    const record = (node, failure) => {
      onFailure?.(node, failure);
      failures.push({ node, ...failure });
    };
    const onQueued = () => failures.push(QUEUED);
    for (let regions = this.#regions; regions.length > 0 && deadline.left() > 0; ) {
      const [region, earlier] = [regions.find(({ lost }) => !lost) ?? regions[0], failures.length];
      const share = partOf(deadline, deadline.left() / Math.min(regions.length, 2));
      try {
        const isRetry = failures.some(mayBeApplied);
        const marked = { ...request, headers: { ...headers, [FAILOVER]: String(region !== this.#regions[0]) } };
        const result = await region.router.send({ ...marked, onQueued, isRetry }, share, interpret, record);
        noteBack(region);
        return method === "DELETE" ? result || failures.some(mayBeApplied) : result;
      } catch (error) {
        if (!(error instanceof StarlingError) || failures.length === 0) throw error;
        if (failures.length === earlier) {
          // For example, the credentials cannot be read. Throwing that error could hide an unanswered write.
          const kind = error instanceof Unavailable ? "unavailable" : "invalid";
          record(`region ${this.#regions.indexOf(region) + 1}`, { kind, reason: error.message });
          break;
        }
      }
      const health = healthOf(failures.slice(earlier));
      // The requests ahead in the queue find out whether the region is lost.
      if (health === "notAsked" && deadline.left() > deadline.patience) continue;
      if (health === "lost") {
        region.lost ??= { type: query.type, bucket: query.bucket, nextProbe: performance.now() + PROBE_INTERVAL };
      }
      if (health === "serving" || health === "notAsked" || (hasIncrement && failures.some(mayBeApplied))) break;
      regions = regions.filter((other) => other !== region);
    }
    throw errorOf(failures, { idempotencyKey: headers?.[IDEMPOTENCY_KEY], hasIncrement });
  }

  /** @param {{ path: string, query: { type?: string, bucket: Uint8Array } }} request */
  #covers({ path, query }) {
    if (!PATHS.includes(path) || isStrictType(query.type)) return false;
    const name = Buffer.from(query.bucket).toString();
    return this.#patterns.some((text) => (text.endsWith("*") ? name.startsWith(text.slice(0, -1)) : name === text));
  }
}

/** @param {Region} region */
function noteBack(region) {
  region.lost = undefined;
}

/** @param {Region} region */
function probeInBackground(region) {
  const { router, lost } = region;
  if (!lost || performance.now() < lost.nextProbe) return;
  lost.nextProbe = performance.now() + PROBE_INTERVAL;
  const query = { type: lost.type, bucket: lost.bucket, key: PROBE_KEY };
  const path = isPlainType(lost.type) ? "/v1/object" : "/v1/datatype";
  const read = { method: "GET", path, query, headers: {}, body: undefined, isProbe: true };
  /** @type {OnFailure} A user who may only write gets 403. Overload is no outage, and must not spread. */
  const noteFailure = (_, { status, kind }) => {
    if (status === 403 || kind === "overloaded") noteBack(region);
  };
  router.send(read, router.deadline(PROBE_TIMEOUT), () => noteBack(region), noteFailure).catch(() => {});
}

/**
 * @param {Deadline} deadline
 * @param {number} time
 * @returns {Deadline}
 */
function partOf({ patience }, time) {
  const at = performance.now() + time;
  return { left: () => at - performance.now(), patience: Math.min(patience, time / 3) };
}

/**
 * What the failures of one request say about their region. Overload must not spread to other regions.
 * @param {Failure[]} failures
 */
function healthOf(failures) {
  if (failures.every(({ kind }) => kind === QUEUED.kind)) return "notAsked";
  if (failures.some(({ kind }) => FINAL_ERRORS.has(kind) || kind === "overloaded")) return "serving";
  if (failures.some(isMissedQuorum) || failures.some(hasTooFewPrimaries)) return "missedQuorum";
  if (failures.some(({ kind }) => kind === "bucket_not_linked")) return "notLinked";
  if (failures.some(({ kind }) => OUTAGES.includes(kind))) return "lost";
  // An unfinished transfer may be due to an outage or to a large value, so only this request fails over.
  return failures.some(({ kind }) => kind === "slow") ? "slow" : "serving";
}
