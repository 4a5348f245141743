// The clock of leases. It counts a suspend of this machine, because a rival can take the lock over meanwhile.

import os from "node:os";

/** How far the uptime is ahead of the monotonic clock, in milliseconds. Each suspend adds to it. */
let lead = -Infinity;

/** Milliseconds from an arbitrary start. On Linux, `performance.now` stops during a suspend, unlike the uptime. */
export function leaseTime() {
  if (process.platform !== "linux") return performance.now();
  // The uptime is read first and is rounded down to 10 ms, so the largest difference is the most exact.
  lead = Math.max(lead, (os.uptime() - process.uptime()) * 1000);
  return performance.now() + lead;
}
