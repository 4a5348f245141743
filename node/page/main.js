// The page of a node. This module shows the view that the URL names, and keeps it up to date.
//
// A view has `show(route)`, which draws what it already knows, and `refresh(round, signal, isPaused)`, which asks the
// node and draws again. Most reports ask every node of the cluster. So only the visible view is refreshed, with one
// request at a time, and not while the tab is hidden.

import { LoggedOut, Unreachable } from "./api.js";
import * as clusterView from "./cluster-view.js";
import * as dataView from "./data-view.js";
import { byId, html, render } from "./dom.js";
import { forget, identify, identity, may } from "./login.js";
import { currentRoute, dataLink } from "./route.js";
import { badge } from "./widgets.js";

const VIEWS = { cluster: clusterView, data: dataView };
const INTERVAL_MS = 2000;
/** Rights seldom change, so they are asked for only in one of this many rounds. */
const LOGIN_ROUNDS = 5;

let polling = new AbortController();
let isPaused = false;
/** The page is paused until the user logs in. Each further request would have the browser ask for a password. */
let isLoggedOut = false;
/** Why the last refresh has failed, or null. */
let failure = null;
let updatedAt = null;

addEventListener("hashchange", navigate);
document.addEventListener("visibilitychange", () => (document.hidden || isPaused ? polling.abort() : restart()));
// A write of the user can add or remove a key and its bucket, so the lists are loaded again at once.
document.addEventListener("written", restart);
byId("pause").addEventListener("click", () => {
  isPaused = !isPaused;
  isLoggedOut = false;
  if (isPaused) polling.abort();
  else restart();
  drawConnection();
});
navigate();

function navigate() {
  const route = currentRoute();
  for (const name of Object.keys(VIEWS)) {
    byId(`${name}-view`).hidden = name !== route.view;
    byId(`${name}-link`).setAttribute("aria-current", name === route.view ? "page" : "false");
  }
  VIEWS[route.view].show(route);
  drawConnection();
  restart();
}

function restart() {
  polling.abort();
  polling = new AbortController();
  poll(VIEWS[currentRoute().view], polling.signal);
}

/** A paused page still loads a view once. */
async function poll(view, signal) {
  for (let round = 0; !signal.aborted && !document.hidden; round = failure ? 0 : round + 1) {
    const interval = new Promise((resolve) => setTimeout(resolve, INTERVAL_MS));
    try {
      if (round % LOGIN_ROUNDS === 0) await identify(signal);
      if (!location.hash && !may("metrics")) return location.replace(dataLink({}));
      await view.refresh(round, signal, isPaused);
      [failure, updatedAt] = [null, new Date()];
      if (isLoggedOut) isLoggedOut = isPaused = false;
    } catch (error) {
      if (signal.aborted) return;
      noteFailure(error);
    }
    drawConnection();
    if (isPaused) return;
    await interval;
  }
}

function noteFailure(error) {
  if (error instanceof LoggedOut) {
    failure = `You are not logged in (${error.message}).`;
    isLoggedOut = isPaused = true;
    forget();
  } else if (error instanceof Unreachable) {
    failure = "This node does not answer.";
  } else {
    failure = `The page has failed: ${error.message}.`;
    reportError(error);
  }
}

function drawConnection() {
  const isStale = failure !== null;
  const [tone, word] = isStale ? ["bad", "Stale"] : isPaused ? ["idle", "Paused"] : ["good", "Live"];
  const time = updatedAt?.toLocaleTimeString();
  render(byId("connection"), (time || isStale) && badge(tone, word), time && html("span.muted", time));
  render(byId("identity"), identity());
  render(byId("pause"), isLoggedOut ? "Log in" : isPaused ? "Resume" : "Pause");
  document.body.classList.toggle("stale", isStale);
  const age = time ? `The data below is stale: it is from ${time}.` : "There is no data yet.";
  const resume = isLoggedOut ? "Press Log in." : "Resume to try again.";
  const next = isPaused ? resume : "The page keeps trying. Every other node serves it too.";
  render(byId("stale"), isStale && html("p.notice.bad", html("strong", failure), ` ${age} ${next}`));
}
