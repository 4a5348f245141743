// Ends an attempt when its node is silent, or at the deadline. A node that is sending or receiving is not silent.
//
// All times are in milliseconds.

/** The slowest upload that a node accepts, in bytes per millisecond. */
const MIN_UPLOAD_RATE = 32.768;

export class Watchdog {
  /**
   * Why the attempt was ended. Only a silent node is to blame.
   * @type {{ kind: "silent" | "slow", reason: string } | undefined}
   */
  failure;
  /** @type {(() => void) | undefined} */
  onProgress;

  #abort = new AbortController();
  #patience;
  #wait;
  #deadline;
  #silentAt;
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  #isStopped = false;
  #isTransferring = false;

  /**
   * @param {number} patience
   * @param {number} left The time until the deadline.
   * @param {number} wait How long the node may hold its answer back, in addition to both times.
   */
  constructor(patience, left, wait = 0) {
    const now = performance.now();
    this.#patience = Math.min(patience, left);
    this.#wait = wait;
    this.#deadline = now + left + wait;
    this.#silentAt = now + this.#patience + wait;
    this.#watch();
  }

  get signal() {
    return this.#abort.signal;
  }

  get isWaiting() {
    return !this.#isStopped;
  }

  get isCancelled() {
    return this.signal.aborted && !this.failure;
  }

  /** Records progress in connecting. That does not prove that the node runs: a paused node's kernel accepts too. */
  noteConnection = () => {
    this.#silentAt = performance.now() + this.#patience + this.#wait;
    this.onProgress?.();
  };

  /** Gives the node at least half of the remaining time for its answer. */
  allowSlowAnswer() {
    this.#patience = Math.max(this.#patience, (this.#deadline - performance.now()) / 2);
    this.noteConnection();
  }

  noteTransfer() {
    this.#wait = 0;
    this.noteConnection();
    this.#isTransferring = true;
  }

  /**
   * Adds the time for a body of this length. Unless the node has confirmed that it reads the body, half of the
   * remaining time is kept for another node.
   * @param {number} bytes
   * @param {{ isConfirmed: boolean }} options
   */
  allowUpload(bytes, { isConfirmed }) {
    if (isConfirmed) this.noteTransfer();
    this.#silentAt += Math.min(bytes / MIN_UPLOAD_RATE, isConfirmed ? Infinity : (this.#deadline - this.#silentAt) / 2);
  }

  /** Ends the attempt because the application has asked for that, or because another attempt has succeeded. */
  cancel = () => this.#abort.abort();

  stop() {
    this.#isStopped = true;
    clearTimeout(this.#timer);
  }

  #watch() {
    const wait = Math.min(this.#silentAt, this.#deadline, performance.now() + this.#patience) - performance.now();
    // Decide only after pending I/O. When this process was busy, timers run first, although answers may have arrived
    // meanwhile.
    this.#timer = setTimeout(() => setImmediate(() => this.#judge()), Math.ceil(wait));
  }

  #judge() {
    if (this.#isStopped) return;
    const now = performance.now();
    if (now < Math.min(this.#silentAt, this.#deadline)) return this.#watch();
    this.failure =
      this.#isTransferring && this.#silentAt > this.#deadline
        ? { kind: "slow", reason: "the transfer had not ended at the deadline: raise the timeout" }
        : { kind: "silent", reason: `no answer within ${Math.ceil(this.#patience + this.#wait)} ms` };
    this.#abort.abort();
  }
}
