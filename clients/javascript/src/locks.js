// Buckets of locks, and the guard that renews a lock. All times are in milliseconds.
//
// A holder counts the duration from before it sends a request, so the holder gives up before any rival can take over.

import { hostname } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";

import { nameBytes, optionsOf, refuse, secondsOf } from "./arguments.js";
import { InvalidRequest, LockHeld, LockLost, OutcomeUnknown, RequestForgotten, Unavailable } from "./errors.js";
import { leaseTime } from "./lease-clock.js";
import { operate, quote } from "./strict.js";

const MAX_RENEWAL_TIMEOUT = 5000;
/** The longest time to read the holder of a lock for an error message. */
const HOLDER_TIMEOUT = 1000;
/** Timers stop during a suspend, so a guard reads the clock of its lease at least this often. */
const CHECK_INTERVAL = 1000;
const pause = () => 25 + Math.random() * 225;
/** Two renewals must fit into a lease, because a load balancer can send the first renewal to a paused node. */
const renewalTimeout = (/** @type {number} */ duration) => Math.min(duration / 3, MAX_RENEWAL_TIMEOUT);

/**
 * @typedef {import("./index.js").Key} Key
 * @typedef {import("./bulk.js").Options} Options
 * @typedef {{ locks: Locks, name: Key, token: number, duration: number }} Grant
 * @typedef {object} Claim An acquire that may have been granted. Reusing its id or token keeps the client from
 * awaiting its own lease.
 * @property {number} sent The time before the first attempt.
 * @property {string} [idempotencyKey]
 * @property {number} [token]
 */

export class Locks {
  #target;

  /** @param {import("./bulk.js").Target} target */
  constructor(target) {
    this.#target = target;
  }

  /**
   * @template T
   * @param {Key} name
   * @param {(guard: LockGuard) => T | Promise<T>} work
   */
  async withLock(name, work, options = {}) {
    const guard = await this.lock(name, options);
    try {
      const result = await work(guard);
      guard.check();
      return result;
    } finally {
      await guard.release();
    }
  }

  /**
   * @param {Key} name
   * @param {Options} options
   */
  async lock(name, options = {}) {
    const { holder = `${hostname()}:${process.pid}`, duration = 15_000, wait = 60_000, ...unknown } =
      optionsOf(options);
    refuse(unknown);
    if (typeof wait !== "number" || !(wait >= 0)) throw new InvalidRequest("wait is milliseconds, from 0 to Infinity");
    /** @type {Claim} */
    let claim = { sent: 0 };
    for (const end = leaseTime() + wait; ; ) {
      try {
        return await this.#lockOnce(nameBytes(name), holder, duration, claim);
      } catch (error) {
        const left = end - leaseTime();
        const mayPass = [LockHeld, LockLost, Unavailable, OutcomeUnknown].some((kind) => error instanceof kind);
        if (!mayPass || left <= 0) throw error instanceof LockHeld ? await this.#withHolder(name, error) : error;
        if ([LockHeld, LockLost, RequestForgotten].some((kind) => error instanceof kind)) claim = { sent: 0 };
        else if (error instanceof OutcomeUnknown && !claim.token) claim.idempotencyKey = error.idempotencyKey;
        await sleep(Math.min(pause(), left));
      }
    }
  }

  /**
   * @param {Key} name
   * @param {string} holder
   * @param {number} duration
   * @param {Options} options
   */
  async tryAcquire(name, holder, duration, options = {}) {
    const deadline = this.#target.router.deadline(optionsOf(options).timeout);
    try {
      return await this.#sendAcquire(name, holder, duration, options);
    } catch (error) {
      throw error instanceof LockHeld ? await this.#withHolder(name, error, deadline.left()) : error;
    }
  }

  /**
   * @param {Key} name
   * @param {number} token
   */
  async renew(name, token, options = {}) {
    await operate(this.#target, "lock/renew", name, { token }, options);
  }

  /**
   * @param {Key} name
   * @param {number} token
   */
  async release(name, token, options = {}) {
    await operate(this.#target, "lock/release", name, { token }, options);
  }

  /** @param {Key} name */
  async show(name, options = {}) {
    const { text } = await this.#target.bucket.get(name, options);
    if (text === undefined) return undefined;
    const { holder, token, duration_ms: duration, renewals } = JSON.parse(text);
    return { holder: holder ?? undefined, token, duration, renewals };
  }

  /**
   * @param {Key} name
   * @param {string} holder
   * @param {number} duration
   * @param {Claim} claim
   */
  async #lockOnce(name, holder, duration, claim) {
    const { idempotencyKey, token: granted } = claim;
    if (!idempotencyKey && !granted) claim.sent = leaseTime();
    const token = granted ?? (await this.#sendAcquire(name, holder, duration, { idempotencyKey }));
    Object.assign(claim, { token });
    let { sent } = claim;
    // A failover may have used up most of the duration.
    if (leaseTime() - sent > duration / 3) {
      sent = leaseTime();
      await this.renew(name, token, { timeout: renewalTimeout(duration) });
    }
    const guard = new LockGuard({ locks: this, name, token, duration }, sent);
    if (!guard.isHeld) throw new LockLost("the lock ran out before the answer arrived: raise the duration");
    return guard;
  }

  /**
   * Like `tryAcquire`, but does not read the holder, so that a poll is one request.
   * @param {Key} name
   * @param {string} holder
   * @param {number} duration
   * @param {Options} options
   */
  async #sendAcquire(name, holder, duration, options) {
    if (typeof duration !== "number") throw new TypeError("the duration is a number of milliseconds");
    const query = { holder, duration: secondsOf(duration) };
    return Number((await operate(this.#target, "lock/acquire", name, query, options, "token")).digits);
  }

  /**
   * A refusal does not name the holder. The error stays as it is if the lock is free by now, or cannot be read.
   * @param {Key} name
   * @param {LockHeld} error
   */
  async #withHolder(name, error, left = HOLDER_TIMEOUT) {
    const state = await this.show(name, { timeout: Math.min(left, HOLDER_TIMEOUT) }).catch(() => undefined);
    return state?.holder ? new LockHeld(`${error.message} has the holder ${quote(state.holder)}`) : error;
  }
}

class LockGuard {
  #grant;
  #until = 0;
  #ended = new AbortController();
  /** @type {NodeJS.Timeout | undefined} Reports the loss on time, even if a renewal hangs. */
  #timer;
  /** @type {unknown} Why the latest renewal has failed. */
  #failure;
  #renewals;

  /**
   * @param {Grant} grant
   * @param {number} sent
   */
  constructor(grant, sent) {
    this.#grant = grant;
    this.token = grant.token;
    this.signal = this.#ended.signal;
    this.#countFrom(sent);
    this.#renewals = this.#keep();
  }

  /** Reads the clock, because a blocked event loop delays the timer. */
  get isHeld() {
    if (leaseTime() >= this.#until) this.#end();
    return !this.signal.aborted;
  }

  check() {
    if (!this.isHeld) throw this.signal.reason;
  }

  async release() {
    const { locks, name, token } = this.#grant;
    this.#end();
    // After a failure, rivals only have to wait for the duration.
    await Promise.allSettled([locks.release(name, token), this.#renewals]);
  }

  async #keep() {
    const { locks, name, token, duration } = this.#grant;
    while (this.isHeld) {
      try {
        const due = this.#until - (duration * 2) / 3 - leaseTime();
        await sleep(Math.max(due, Math.min(pause(), duration / 20)), undefined, { signal: this.signal });
        const sent = leaseTime();
        const timeout = Math.min(this.#until - sent, renewalTimeout(duration));
        if (this.isHeld) await locks.renew(name, token, { timeout });
        if (this.isHeld) this.#countFrom(sent);
      } catch (error) {
        this.#failure = error;
        if (error instanceof LockLost) this.#end();
      }
    }
  }

  /** @param {number} sent */
  #countFrom(sent) {
    [this.#until, this.#failure] = [sent + this.#grant.duration, undefined];
    this.#scheduleCheck();
  }

  #scheduleCheck() {
    const delay = Math.min(Math.max(this.#until - leaseTime(), 0), CHECK_INTERVAL);
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.isHeld && this.#scheduleCheck(), delay);
  }

  #end() {
    const message = "the lock is no longer held: stop the work that it protects";
    clearTimeout(this.#timer);
    this.#ended.abort(new LockLost(message, { cause: this.#failure }));
  }
}
