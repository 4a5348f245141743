// A work queue. `work-queue.mjs TEXT...` adds jobs, and `work-queue.mjs` works until the queue is empty.

import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

// An application imports "starling-client".
import { Client, ConditionNotMet, OutcomeUnknown, Unavailable, makeKey } from "../clients/javascript/src/index.js";

const QUEUE = "mail";
const LEASE_SECONDS = Number(process.env.LEASE_SECONDS ?? 30);
const MAX_ATTEMPTS = 5;

const client = new Client((process.env.STARLING_URLS ?? "127.0.0.1:7480,127.0.0.1:7481,127.0.0.1:7482").split(","));
const jobs = client.orderedStrict("queue");
const results = client.strict("results");

/**
 * Does nothing if the job is already queued or finished.
 * @type {(jobId: string, text: string) => Promise<void>}
 */
export async function add(jobId, text) {
  const key = makeKey(QUEUE, jobId);
  const t = client.transaction().check(results, key, { ifAbsent: true });
  await t.put(jobs, key, { text, attempts: 0, leased_until: 0 }, { ifAbsent: true }).commit().catch(ignoreConflict);
}

export async function claimNext() {
  for await (const { key, json, context } of jobs.range([QUEUE])) {
    const now = Date.now() / 1000;
    if (json.leased_until > now) continue;
    const job = { ...json, attempts: json.attempts + 1, leased_until: now + LEASE_SECONDS };
    // The put fails if another worker was faster. Try the next job then.
    const written = await jobs.put(key, job, { context }).catch(ignoreConflict);
    if (written) return { key, job, context: written.context };
  }
  return undefined;
}

/**
 * Throws `ConditionNotMet` if another worker has taken the job over.
 * @type {(claim: { key: string | Uint8Array, context: string | undefined }, result: object) => Promise<void>}
 */
export async function finish({ key, context }, result) {
  await client.transaction().delete(jobs, key, { context }).put(results, key, result).commit();
}

async function work() {
  for (;;) {
    try {
      const claim = await claimNext();
      if (claim) {
        const { text, attempts } = claim.job;
        console.log(`claimed ${claim.key}, attempt ${attempts}`);
        await finish(claim, attempts > MAX_ATTEMPTS ? { failed: text } : { sent: text.toUpperCase() });
        console.log(`finished ${claim.key}`);
        continue;
      }
      if ((await jobs.range([QUEUE], { limit: 1 }).count()) === 0) return;
    } catch (error) {
      if (![ConditionNotMet, OutcomeUnknown, Unavailable].some((kind) => error instanceof kind)) throw error;
      // If the job is still queued, a worker claims it again after its lease.
      console.log(`interrupted: ${error}`);
    }
    await sleep(200);
  }
}

/** @param {unknown} error */
function ignoreConflict(error) {
  if (!(error instanceof ConditionNotMet)) throw error;
  return undefined;
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  for (const text of process.argv.slice(2)) await add(text, text);
  if (process.argv.length === 2) await work();
}
