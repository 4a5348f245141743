// The form below a value, with which the user adds, edits, merges or deletes the value.
//
// The form's fields are never drawn again, so no update of the dashboard can change what the user has typed.

import { byId, html, render } from "./dom.js";
import { plural } from "./format.js";
import { parseItem } from "./item-text.js";
import { isJson } from "./json.js";
import { fromEditor, textOf, toEditor, whyNotEditable } from "./value-text.js";

/** @typedef {import("./value-text.js").Sibling} Sibling */

/**
 * A write that the user is preparing.
 * @typedef {object} Draft
 * @property {Sibling} [sibling] The value that stays, or that gives the edited text its metadata.
 * @property {boolean} [isDelete] The user has pressed Delete.
 * @property {boolean} [isEdited] The user has typed into the text area.
 * @property {string} [requestId] The id of an attempt to write this content, if that attempt may have been applied.
 */

const text = /** @type {HTMLTextAreaElement} */ (byId("edited"));
const contentType = /** @type {HTMLInputElement} */ (byId("content-type"));
const ttl = /** @type {HTMLInputElement} */ (byId("ttl"));
const details = /** @type {HTMLDetailsElement} */ (byId("editor"));
const save = /** @type {HTMLButtonElement} */ (byId("save"));

/**
 * Starts from `sibling`, or from nothing. Text that the user has typed for the `previous` draft stays.
 * @param {Sibling | undefined} sibling
 * @param {Draft | null} [previous]
 * @returns {Draft}
 */
export function openDraft(sibling, previous) {
  const isEdited = Boolean(previous && previous.isEdited);
  if (!isEdited) text.value = sibling ? toEditor(sibling) : "";
  if (!previous) [contentType.value, ttl.value] = ["", ""];
  if (!previous || isEdited) details.open = isEdited;
  return { sibling, isEdited };
}

/**
 * Carries an edit over to the values that have replaced its original. Returns null if the user has typed nothing.
 * @param {Draft} draft
 * @param {Sibling[]} siblings
 * @returns {Draft | null}
 */
export function rebaseDraft(draft, siblings) {
  if (!draft.isEdited) return null;
  const sameSibling = siblings.find(({ tag }) => draft.sibling && tag === draft.sibling.tag);
  const candidates = siblings.length === 1 ? [siblings[0], draft.sibling] : [sameSibling, draft.sibling];
  const original = candidates.find((sibling) => sibling && !whyNotEditable(sibling));
  return openDraft(original, draft);
}

/** @param {Draft} draft */
export const deletes = ({ isDelete, sibling }) => Boolean(isDelete || (sibling && sibling.isDeleted));

/**
 * The value to write. A value that was not edited keeps its exact bytes.
 * @param {Draft} draft
 */
export function valueOf(draft) {
  const { sibling } = draft;
  const bytes = sibling && !usesText(draft) ? sibling.bytes : fromEditor(text.value, sibling);
  const hasMetadata = sibling && !sibling.item;
  const headers = hasMetadata ? sibling.headers : new Headers({ "content-type": contentTypeOf(draft) });
  return { bytes, headers, ttl: ttl.value.trim() };
}

/**
 * @param {Draft | null | undefined} draft
 * @param {Sibling[]} siblings The values that the user sees and may replace.
 * @param {boolean} isWriting
 */
export function drawEditor(draft, siblings, isWriting) {
  const isMerge = siblings.length > 1;
  const mistake = draft ? mistakeOf(draft) : "Choose a sibling first.";
  reveal("draft", draft || isMerge);
  reveal("editor", draft && hasText(draft));
  reveal("merge", isMerge);
  reveal("content-type-field", draft && !draft.sibling);
  reveal("ttl-field", siblings.length === 0 && !draft?.sibling?.item);
  reveal("item-syntax", draft?.sibling?.item);
  reveal("cancel", draft);
  if (draft && !isMerge) details.open = true;
  text.setAttribute("aria-label", isMerge ? "Merged value" : "Value");
  text.readOnly = contentType.readOnly = ttl.readOnly = isWriting;
  save.disabled = mistake !== null;
  save.classList.toggle("danger", Boolean(draft && deletes(draft)));
  const action = draft && draft.isDelete ? "Delete the key" : isMerge ? "Resolve" : "Save";
  const note = mistake ?? (draft && consequenceOf(draft, siblings));
  render(save, html("span", { "data-key": action }, action));
  render(byId("consequence"), html("span", { "data-key": note }, note));
}

/**
 * @param {string} id
 * @param {unknown} isShown
 */
function reveal(id, isShown) {
  /** @type {HTMLElement} */ (byId(id)).hidden = !isShown;
}

/** @param {Draft} draft */
const hasText = ({ isDelete, sibling }) => !isDelete && !(sibling && whyNotEditable(sibling));

/** @param {Draft} draft */
const usesText = (draft) => hasText(draft) && (draft.isEdited || !draft.sibling);

/** @param {Draft} draft */
function contentTypeOf({ sibling }) {
  if (sibling) return sibling.headers.get("content-type") ?? "";
  return contentType.value.trim() || (isJson(text.value) ? "application/json" : "text/plain; charset=utf-8");
}

/** @param {Draft} draft */
function mistakeOf(draft) {
  if (!usesText(draft)) return null;
  if (draft.sibling?.item) return mistakeInItem();
  const type = contentTypeOf(draft);
  if (!draft.sibling && /[^ -~]/.test(type)) return "A content type has only ASCII characters.";
  const needsJson = /^[^;]*[/+]json\s*(;|$)/i.test(type);
  return needsJson && !isJson(text.value) ? `The text is not valid JSON, but its content type is ${type}.` : null;
}

function mistakeInItem() {
  try {
    parseItem(text.value);
    return null;
  } catch (error) {
    if (error instanceof SyntaxError) return error.message;
    throw error;
  }
}

/**
 * @param {Draft} draft
 * @param {Sibling[]} siblings
 */
function consequenceOf(draft, siblings) {
  const { sibling } = draft;
  if (deletes(draft)) return "Deletes everything that is shown above, for good.";
  if (sibling?.item) return siblings.length === 0 ? "Creates the item again." : "Replaces the item above.";
  if (siblings.length === 0) return `Creates the key, with the content type ${contentTypeOf(draft)}.`;
  const breaksJson = usesText(draft) && sibling && isJson(textOf(sibling) ?? "") && !isJson(text.value);
  const warning = breaksJson ? "The text is no longer valid JSON. " : "";
  if (siblings.length === 1) {
    return `${warning}Replaces the value above, and keeps its ${sibling === siblings[0] ? "metadata and " : ""}expiry.`;
  }
  const hasTtl = siblings.some(({ headers }) => headers.has("x-starling-expires-at"));
  const expiry = hasTtl ? " The value gets the latest expiry of all siblings." : "";
  const number = siblings.findIndex((other) => other === sibling) + 1;
  const metadata = number ? ` and the metadata of sibling ${number}` : "";
  if (usesText(draft)) return `${warning}Replaces all siblings with your text${metadata}.${expiry}`;
  return `Keeps sibling ${number}, and discards ${plural(siblings.length - 1, "other")} for good.${expiry}`;
}
