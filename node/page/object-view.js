// The selected object, and the writes to it.
//
// The page watches the clocks of the replicas, and reads the object only when they change. While the user prepares a
// write, the object stays as it is shown. The write carries the context of that read, so it cannot replace a value that
// the user has not seen. Updates of counters, sets and maps merge, so these values stay live while the user types.

import { LoggedOut, Refused, Unreachable, report, url } from "./api.js";
import { bucketLabel, holdsItems, holdsLocks, isMergeable, propertiesOf } from "./buckets.js";
import { byId, html, render } from "./dom.js";
import { deletes, drawEditor, openDraft, rebaseDraft, valueOf } from "./editor.js";
import { plural } from "./format.js";
import { realKey } from "./item-keys.js";
import { isHeld, lockValue } from "./lock.js";
import { may } from "./login.js";
import { deleteObject, newRequestId, objectUrl, putObject, readObject, updateObject } from "./objects.js";
import { describeConflict, describeFailure, inWordsOfPage, isConflict, isRefusal } from "./outcomes.js";
import { replicas } from "./replicas.js";
import { siblingCards } from "./siblings.js";
import { typedValue } from "./typed-value.js";
import { drawUpdateForm, enteredUpdate, fillUpdateForm } from "./update-form.js";
import { whyNotEditable } from "./value-text.js";
import { badge, empty, notice } from "./widgets.js";

/**
 * Null without a key. Otherwise `target` is the type, the bucket and the key. After a read there are `object` or
 * `error`, and the `clocks` that preceded the read. `draft` is the write that the user is preparing.
 */
let shown;
/** The numbers of the last read that was requested, and of the one that is shown. */
let [requestedRead, shownRead] = [0, 0];

listen("object", "change", ({ target }) => {
  const sibling = shown.object.siblings.find(({ tag }) => tag === target.value);
  setDraft(openDraft(sibling, shown.draft));
});
listen("object", "click", ({ target, detail: clicks }) => {
  const { field, removal } = target.dataset;
  if (field) fillUpdateForm(JSON.parse(field));
  // The second click of a double click would hit the element that has moved into this place.
  if (!removal || clicks > 1) return;
  byId("outcome").focus({ preventScroll: true });
  update(shown, { body: JSON.stringify({ ...JSON.parse(removal), context: shown.object.context }) });
});
listen("edit", "click", () => {
  setDraft(openDraft(shown.object.siblings[0]));
  byId("edited").focus();
});
listen("delete", "click", () => {
  setDraft({ isDelete: true });
  byId("cancel").focus();
});
listen("editor", "input", () => {
  Object.assign(shown.draft, { isEdited: true, requestId: undefined });
  drawControls();
});
// The second click of a double click on Delete must not confirm the delete.
listen("save", "click", ({ detail: clicks }) => clicks > 1 || save(shown));
listen("cancel", "click", () => {
  (byId("object").querySelector("input:checked") ?? byId("object-title")).focus();
  setDraft(null);
});
byId("update").addEventListener("input", drawControls);
byId("update").addEventListener("submit", (event) => event.preventDefault());
listen("update", "submit", () => update(shown, enteredUpdate(shown.target.type)));

export function show(target) {
  if (target && shown && objectUrl(target) === objectUrl(shown.target)) return;
  shown = target && { target };
  byId("update").reset();
  render(byId("outcome"));
  render(byId("replicas"));
  draw();
  if (target) byId("object-title").focus();
}

export async function refresh(signal) {
  const state = shown;
  if (!state) return;
  if (!may("read", state.target.bucket)) {
    Object.assign(state, { object: null, draft: null, error: "You may not read this bucket." });
    render(byId("replicas"));
    return draw();
  }
  const location = await report(url("v1/locate", state.target), signal);
  const clocks = JSON.stringify(location.value?.replicas.map((replica) => replica.clock));
  const mayHaveChanged = !location.value || clocks !== state.clocks;
  const needsRead = !state.object || mayHaveChanged || state.object.siblings.some(hasExpired);
  if (needsRead && !state.draft) await read(state, { clocks, signal });
  const ring = may("metrics") ? await report("v1/ring", signal) : {};
  render(byId("replicas"), replicas(location, ring.value, propertiesOf(state.target)?.values !== "siblings"));
}

/** The controls do nothing while a write is under way. */
function listen(id, type, listener) {
  byId(id).addEventListener(type, (event) => (shown?.isWriting ? event.preventDefault() : listener(event)));
}

const hasExpired = ({ headers }) => Date.parse(headers.get("x-starling-expires-at")) <= Date.now();

/** The result is dropped if a draft is open, unless that draft is the `outdated` one. */
async function read(state, { clocks = null, signal, outdated }) {
  const number = ++requestedRead;
  const result = await readObject(state.target, signal).then(
    (object) => ({ object, error: null }),
    (error) => (error instanceof Refused ? { object: null, error: error.message } : Promise.reject(error)),
  );
  if (state !== shown || number < shownRead) return;
  if (state.draft && (state.draft !== outdated || result.error)) return;
  shownRead = number;
  Object.assign(state, result, { clocks, draft: state.draft && rebaseDraft(state.draft, result.object.siblings) });
  draw();
}

function setDraft(draft) {
  shown.draft = draft;
  render(byId("outcome"));
  draw();
}

async function save(state) {
  const { target, object, draft } = state;
  const attempt = { id: draft.requestId ?? newRequestId(), isFirst: !draft.requestId };
  const request = deletes(draft)
    ? deleteObject(target, object, attempt)
    : putObject(target, object, valueOf(draft), attempt);
  const error = await write(state, request);
  if (error && !isRefusal(error)) draft.requestId = attempt.id;
  if (error && !isConflict(error)) return finish(state, "bad", describeFailure(error, false));
  if (!error) state.draft = null;
  await readBack(state);
  if (error) finish(state, "warn", describeConflict(error, draft.isEdited));
  else finish(state, "good", draft.isDelete ? "Deleted." : object.siblings.length > 1 ? resolved(draft) : "Saved.");
  if (state === shown) byId("outcome").focus();
}

const resolved = (draft) => `Resolved. The key ${deletes(draft) ? "is deleted" : "has one value"}.`;

async function update(state, { body, isIncrement = false }) {
  const error = await write(state, updateObject(state.target, body));
  if (error) return finish(state, "bad", describeFailure(error, isIncrement));
  await readBack(state);
  finish(state, "good", "Updated.");
}

/** Returns the error of the request, or null. The controls stay locked until `finish`. */
async function write(state, request) {
  state.isWriting = true;
  render(byId("outcome"), notice("busy", "Writing…"));
  drawControls();
  try {
    await request;
    document.dispatchEvent(new Event("written"));
    return null;
  } catch (error) {
    return error;
  }
}

async function readBack(state) {
  try {
    await read(state, { outdated: state.draft });
  } catch (error) {
    // If the node or the login is gone now, the next refresh says so.
    if (!(error instanceof Unreachable || error instanceof LoggedOut)) reportError(error);
  }
}

function finish(state, tone, text) {
  state.isWriting = false;
  if (state !== shown) return;
  render(byId("outcome"), html("div", { "data-key": text }, notice(tone, text)));
  draw();
}

function draw() {
  const { target, object, draft } = shown ?? {};
  const key = target && realKey(target, object?.siblings[0]?.item);
  const name = target && [html("bdi.muted", `${bucketLabel(target)}/`), html("bdi", key)];
  render(byId("object-title"), name ? html("span.key", { "data-key": objectUrl(target) }, name) : "Object");
  render(byId("object"), shown && body(shown));
  for (const radio of byId("object").querySelectorAll("input")) radio.checked = radio.value === draft?.sibling?.tag;
  drawControls();
}

function body({ target, object, error, draft }) {
  if (error) return notice("bad", inWordsOfPage(error));
  if (!object) return empty("Loading…");
  const { siblings, isDeleted } = object;
  if (siblings.length === 0)
    return empty(isDeleted ? "This key was deleted, or has expired." : "This key has no value.");
  if (holdsLocks(target)) return lockValue(siblings[0]);
  if (isMergeable(target)) return typedValue(target.type, siblings[0], may("write", target.bucket) && !draft);
  const next = may("write", target.bucket) ? "Choose the one to keep." : "Resolving them takes the right to write.";
  const advice = `These values were written concurrently. ${next}`;
  return [
    siblings.length > 1 &&
      html("p.conflict", badge("warn", plural(siblings.length, "sibling")), html("span.muted", advice)),
    siblingCards(target, siblings),
  ];
}

function drawControls() {
  const { target, object, draft, isWriting = false } = shown ?? {};
  const isWritable = Boolean(object) && may("write", target.bucket);
  const siblings = isWritable || draft ? object.siblings : [];
  const [isLock, hasUpdates] = [holdsLocks(target ?? {}), isMergeable(target ?? {})];
  const obstacle = siblings.length === 1 && !isLock && !hasUpdates && whyNotEditable(siblings[0]);
  byId("actions").hidden = !isWritable || Boolean(draft);
  // A new item needs its key attributes, so the user must add it with an INSERT.
  const isMissingItem = holdsItems(target ?? {}) && siblings.length === 0;
  byId("edit").hidden = isLock || hasUpdates || Boolean(obstacle) || siblings.length > 1 || isMissingItem;
  byId("delete").hidden = siblings.length === 0 || (isLock && isHeld(siblings[0]));
  render(byId("edit"), siblings.length === 0 ? "Add a value" : "Edit");
  render(byId("obstacle"), obstacle && `This value ${obstacle}, so it cannot be edited here.`);
  drawEditor(draft, siblings, isWriting);
  drawUpdateForm(isWritable && hasUpdates && !draft ? target.type : undefined);
}
