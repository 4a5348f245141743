// Bounds the requests that a client has in progress at each node. Further requests wait here, in order.
//
// Without the bounds, a burst would open a connection for each request, and the handshakes would take so long that the
// node would seem silent.

const MAX_PER_NODE = 128;
/** The maximum number of connections to a node that are being set up at once. */
const MAX_CONNECTING = 4;

/** The failure of a request that has waited for a slot in vain. */
export const QUEUED = {
  node: "this client",
  kind: "queued",
  reason: "it waited too long behind other requests: send fewer at once, or raise the timeout",
};

/**
 * @typedef {object} Slot
 * @property {string} node
 * @property {() => void} noteConnected Call it once the request has its connection.
 * @property {(keepsConnection: boolean) => void} free
 */

/**
 * The slot of a long poll is not counted, or quiet watches would starve other requests. A watch sends one at a time.
 * Nor is the slot of a hedge, because the slots of the first attempts already bound the hedges.
 * @param {string} node
 * @returns {Slot}
 */
export function uncountedSlot(node) {
  return { node, noteConnected() {}, free() {} };
}

/** The requests in progress at one node. */
class Load {
  requests = 0;
  connected = 0;
  /** The number of connections that are known to be open, including idle connections. */
  open = 0;

  get hasRoom() {
    return this.requests < Math.min(this.open + MAX_CONNECTING, MAX_PER_NODE);
  }
}

export class Slots {
  /** @type {Record<string, Load>} */
  #loads;
  /**
   * Each function tries to take a slot for its request. A request leaves at its deadline.
   * @type {Set<() => boolean>}
   */
  #waiting = new Set();
  #turn;

  /** @param {string[]} nodes */
  constructor(nodes) {
    this.#loads = Object.fromEntries(nodes.map((node) => [node, new Load()]));
    this.#turn = Math.floor(Math.random() * nodes.length);
  }

  /**
   * Takes turns among the candidates that have room.
   * @param {() => string[]} candidates It is asked again after waiting, because a node may have failed meanwhile.
   * @param {number} maxWait Milliseconds.
   * @returns {Promise<Slot | undefined>} Undefined if no slot became free.
   */
  async take(candidates, maxWait) {
    const slot = this.#takeNow(candidates());
    if (slot) return slot;
    return new Promise((resolve) => {
      /** @param {Slot | undefined} slot */
      const leave = (slot) => {
        clearTimeout(timer);
        this.#waiting.delete(tryAgain);
        resolve(slot);
      };
      const tryAgain = () => {
        const slot = this.#takeNow(candidates());
        if (slot) leave(slot);
        return slot !== undefined;
      };
      const timer = setTimeout(() => leave(undefined), Math.max(maxWait, 0));
      this.#waiting.add(tryAgain);
    });
  }

  /**
   * @param {string[]} candidates
   * @returns {Slot | undefined}
   */
  #takeNow(candidates) {
    const withRoom = candidates.filter((node) => this.#loads[node].hasRoom);
    if (withRoom.length === 0) return undefined;
    const node = withRoom[this.#turn++ % withRoom.length];
    const load = this.#loads[node];
    let isConnected = false;
    load.requests++;
    const noteConnected = () => {
      isConnected = true;
      load.open = Math.max(load.open, ++load.connected);
      this.#wake(load);
    };
    /** @param {boolean} keepsConnection */
    const free = (keepsConnection) => {
      load.requests--;
      if (isConnected) load.connected--;
      // Stop counting idle connections, because they close by themselves. Any that stay open are counted again when
      // they are used.
      if (!keepsConnection || load.requests === 0) load.open = load.connected;
      this.#wake(load);
    };
    return { node, noteConnected, free };
  }

  /**
   * Wakes waiting requests. Not all of them may use this node, and after a failure several may find a slot elsewhere.
   * @param {Load} load
   */
  #wake(load) {
    for (const tryAgain of this.#waiting) {
      if (!tryAgain() && !load.hasRoom) break;
    }
  }
}
