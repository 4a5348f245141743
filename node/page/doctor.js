// The findings of `/v1/doctor`.
//
// For this report each node connects to all others, which can take many seconds. So the dashboard asks for it seldom,
// and the other reports do not wait for it.

import { report } from "./api.js";
import { byId, html, render } from "./dom.js";
import { plural } from "./format.js";
import { badge, empty, heading, notice, scroller, sentence } from "./widgets.js";

/** @typedef {{check: string, verdict: "ok" | "warning" | "failed", finding: string, advice: string | null}} Finding */
/** @typedef {{nodes: {id: string, state: string, problems: string[] | null}[]}} Status The answer of `/v1/cluster`. */

const INTERVAL_MS = 30_000;
/** A node reuses its findings for this long, so the first answer after a change can still show the earlier state. */
const MAX_AGE_MS = 3000;
/** Longer than the time limits of the checks together. */
const TIMEOUT_MS = 90_000;
/** The tone of each verdict, in the order in which findings are listed. */
const TONES = { failed: "bad", warning: "warn", ok: "idle" };

/**
 * The latest answer, its time, and the states of the nodes when it was requested.
 * @type {{value?: {findings: Finding[]}, error?: string, at?: Date, states?: string}}
 */
let latest = {};
let isAsking = false;
let intervalMs = INTERVAL_MS;

/**
 * Asks for a new report if the latest one is old, or if the state of a node has changed since then.
 * @param {Status} status
 * @param {AbortSignal} signal
 */
export function refreshDoctor(status, signal) {
  const states = JSON.stringify(status.nodes.map(({ id, state, problems }) => [id, state, problems]));
  const isCurrent = latest.at && Date.now() - latest.at.getTime() < intervalMs && states === latest.states;
  if (isAsking || isCurrent) return;
  isAsking = true;
  report("v1/doctor", signal, TIMEOUT_MS)
    .catch((error) => ({ error: `The checks did not finish: ${error.message}.` }))
    .then((answer) => {
      isAsking = false;
      if (signal.aborted) return;
      intervalMs = states === latest.states ? INTERVAL_MS : MAX_AGE_MS;
      latest = { ...answer, at: new Date(), states };
      drawDoctor(true);
    });
}

/** @param {boolean} isShown */
export function drawDoctor(isShown) {
  const note = latest.at && `checked at ${latest.at.toLocaleTimeString()}`;
  render(byId("doctor"), isShown && [heading("Doctor", note), content()]);
}

/** Lists the findings that have advice, and only counts the checks that have passed. */
function content() {
  const { value, error } = latest;
  if (!value) return error ? notice("warn", error) : empty("Checking…");
  const passed = value.findings.filter(({ advice }) => advice === null).length;
  const rows = Object.keys(TONES).flatMap((verdict) =>
    value.findings.filter((finding) => finding.verdict === verdict && finding.advice !== null).map(row),
  );
  if (rows.length === 0) return empty(`All ${passed} checks have passed.`);
  return [scroller("Findings", html("ul.rows", rows)), html("p.muted", `${plural(passed, "other check")} passed.`)];
}

/** @param {Finding} finding */
function row({ check, verdict, finding, advice }) {
  return html(
    "li",
    { "data-key": check },
    html("strong", check),
    badge(TONES[verdict], verdict),
    html("span.finding", sentence(finding)),
    html("span.details.muted", sentence(advice)),
  );
}
