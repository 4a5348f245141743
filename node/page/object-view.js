// The selected object, and the resolution of its siblings.
//
// The page watches the clocks of the replicas, and reads the object only when they change. Once the user has chosen a
// sibling, the object stays as it is shown. The write carries the context of that read as a condition, so it cannot
// replace a value that the user has not seen.

import { LoggedOut, Refused, Unreachable, report, url } from "./api.js";
import { printable, utf8 } from "./bytes.js";
import { byId, html, render } from "./dom.js";
import { plural } from "./format.js";
import { may } from "./login.js";
import { newRequestId, objectUrl, readObject, resolveObject } from "./objects.js";
import { replicas } from "./replicas.js";
import { editableText, siblingCards } from "./siblings.js";
import { badge, empty, notice } from "./widgets.js";

/**
 * Null without a key. Otherwise `target` is the bucket and the key, and after a read there are `object` or `error`,
 * and the `clocks` that preceded the read. `choice` is the write that Resolve sends.
 */
let shown;

byId("object").addEventListener("change", ({ target }) => choose(target.value));
byId("merged").addEventListener("input", ({ target }) => {
  Object.assign(shown.choice, { bytes: utf8(target.value), requestId: newRequestId() });
  drawResolution();
});
byId("resolve").addEventListener("click", () => resolve(shown));
byId("cancel").addEventListener("click", () => {
  if (shown.isWriting) return;
  byId("object").querySelector("input:checked")?.focus();
  dropChoice();
});

export function show(target) {
  if (target && shown && objectUrl(target) === objectUrl(shown.target)) return;
  shown = target && { target };
  render(byId("outcome"));
  render(byId("replicas"));
  draw();
  if (target) byId("object-title").focus();
}

export async function refresh(signal) {
  const state = shown;
  if (!state) return;
  if (!may("read", state.target.bucket)) {
    Object.assign(state, { object: null, error: "You may not read this bucket." });
    render(byId("replicas"));
    return draw();
  }
  const location = await report(url("v1/locate", state.target), signal);
  const clocks = JSON.stringify(location.value?.replicas.map((replica) => replica.clock));
  const mayHaveChanged = !location.value || clocks !== state.clocks;
  const needsRead = !state.object || mayHaveChanged || state.object.siblings.some(hasExpired);
  if (needsRead && !state.choice) await read(state, clocks, signal);
  const ring = may("metrics") ? await report("v1/ring", signal) : {};
  render(byId("replicas"), replicas(location, ring.value));
}

const hasExpired = ({ headers }) => Date.parse(headers.get("x-starling-expires-at")) <= Date.now();

async function read(state, clocks, signal) {
  const result = await readObject(state.target, signal).then(
    (object) => ({ object, error: null }),
    (error) => (error instanceof Refused ? { object: null, error: error.message } : Promise.reject(error)),
  );
  if (state !== shown || state.choice) return;
  Object.assign(state, result, { clocks });
  draw();
}

function choose(tag) {
  const { context, siblings } = shown.object;
  const sibling = siblings.find((sibling) => sibling.tag === tag);
  shown.choice = { context, sibling, bytes: sibling.bytes, requestId: newRequestId() };
  byId("merged").value = editableText(sibling) ?? "";
  drawResolution();
}

function dropChoice() {
  shown.choice = null;
  for (const radio of byId("object").querySelectorAll("input")) radio.checked = false;
  drawResolution();
}

async function resolve(state) {
  if (state.isWriting) return;
  state.isWriting = true;
  drawResolution();
  const { tone, text, isFinal } = await outcomeOf(resolveObject(state.target, state.choice), state.choice);
  state.isWriting = false;
  if (state !== shown) return;
  render(byId("outcome"), notice(tone, text));
  if (!isFinal) return drawResolution();
  byId("outcome").focus();
  dropChoice();
  try {
    await read(state, null);
  } catch (error) {
    // If the node or the login is gone now, the next refresh says so.
    if (!(error instanceof Unreachable || error instanceof LoggedOut)) throw error;
  }
}

async function outcomeOf(write, { sibling }) {
  try {
    await write;
    return {
      tone: "good",
      text: `Resolved. The key ${sibling.isDeleted ? "is deleted" : "has one value"}.`,
      isFinal: true,
    };
  } catch (error) {
    if (["not_found", "condition_not_met"].includes(error.kind)) {
      return {
        tone: "warn",
        text: "The object has changed or expired meanwhile, so nothing was written. Choose again.",
        isFinal: true,
      };
    }
    return { tone: "bad", text: `The write was not confirmed: ${error.message}\nIt is safe to press Resolve again.` };
  }
}

function draw() {
  const name = shown && [html("bdi.muted", `${shown.target.bucket}/`), html("bdi", printable(shown.target.key))];
  render(byId("object-title"), name ? html("span.key", { "data-key": objectUrl(shown.target) }, name) : "Object");
  render(byId("object"), shown ? body(shown) : empty("Select a key to see its value, its siblings and its replicas."));
  drawResolution();
}

function body({ target, object, error }) {
  if (error) return notice("bad", error);
  if (!object) return empty("Loading…");
  const { siblings, isDeleted } = object;
  if (siblings.length === 0)
    return empty(isDeleted ? "This key was deleted, or has expired." : "This key has no value.");
  const next = may("write", target.bucket) ? "Choose the one to keep." : "Resolving them takes the right to write.";
  const advice = `These values were written concurrently. ${next}`;
  return [
    siblings.length > 1 &&
      html("p.conflict", badge("warn", plural(siblings.length, "sibling")), html("span.muted", advice)),
    siblingCards(target, siblings),
  ];
}

function drawResolution() {
  const choice = shown?.choice;
  byId("resolution").hidden = !(shown?.object?.siblings.length > 1 && may("write", shown.target.bucket));
  byId("editor").hidden = !choice || editableText(choice.sibling) === null;
  byId("cancel").hidden = !choice;
  byId("resolve").disabled = !choice;
  const consequence = choice ? consequenceOf(shown) : "Choose a sibling first.";
  render(byId("consequence"), html("span", { "data-key": consequence }, consequence));
}

function consequenceOf({ object, choice, isWriting }) {
  if (isWriting) return "Writing…";
  if (choice.sibling.isDeleted) return "Deletes the key with all its values.";
  const others = plural(object.siblings.length - 1, "other");
  const edited = choice.bytes === choice.sibling.bytes ? "" : " as edited";
  const kept = `sibling ${object.siblings.indexOf(choice.sibling) + 1}${edited}`;
  const hasTtl = object.siblings.some(({ headers }) => headers.has("x-starling-expires-at"));
  const lifetime = hasTtl ? " The value gets the longest lifetime of all siblings." : "";
  return `Keeps ${kept}, and discards ${others} for good.${lifetime}`;
}
