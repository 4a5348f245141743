// Converts between the bytes of a plain value or an item, and the text that the user sees and edits.

import { toText, utf8 } from "./bytes.js";
import { parseItem } from "./item-text.js";
import { compactJson, formatJson, isJson } from "./json.js";
import { PREVIEW_BYTES } from "./objects.js";

/** @typedef {{item?: import("./item-text.js").Item, text?: string}} OfItem */
/** @typedef {OfItem & {headers: Headers, bytes: Uint8Array | null, tag?: string, isDeleted: boolean}} Sibling */

/**
 * The start of the value as text, or the whole text of an item. Null for a binary value.
 * @param {Sibling} sibling
 */
export function textOf({ bytes, isDeleted, text: ofItem }) {
  if (ofItem) return ofItem;
  if (isDeleted || bytes === null) return null;
  const text = toText(bytes.subarray(0, PREVIEW_BYTES), { isPrefix: bytes.length > PREVIEW_BYTES });
  return text === null || /[^\t-\r -\uffff]/.test(text) ? null : text;
}

/**
 * Why a text area would damage the value. Null if the value can be edited.
 * @param {Sibling} sibling
 */
export function whyNotEditable(sibling) {
  const { headers, bytes, item } = sibling;
  if (item) return null;
  const text = textOf(sibling);
  if (headers.has("content-encoding")) return "has a Content-Encoding";
  if (text === null || bytes === null) return "is binary";
  if (bytes.length > PREVIEW_BYTES) return `is larger than ${PREVIEW_BYTES / 1024} KiB`;
  if (/charset=(?!"?utf-?8)/i.test(headers.get("content-type") ?? "")) return "has another charset than UTF-8";
  // A text area turns each line end into LF. That can be undone only if all line ends were CRLF.
  return text.includes("\r") && /\r(?!\n)|(?<!\r)\n/.test(text) ? "has mixed line ends" : null;
}

/**
 * JSON that is stored on one line is formatted for editing. Any other text keeps its layout.
 * @param {Sibling} sibling
 */
export function toEditor(sibling) {
  const text = textOf(sibling) ?? "";
  return text.trimEnd().includes("\n") ? text : formatJson(text);
}

/**
 * The bytes of an edited text, in the layout of the original value.
 * @param {string} text
 * @param {Sibling | undefined} original
 */
export function fromEditor(text, original) {
  if (original?.item) return utf8(JSON.stringify(parseItem(text)));
  const stored = (original && textOf(original)) ?? "";
  const wasFormatted = original && toEditor(original) !== stored;
  if (wasFormatted && isJson(text)) return utf8(compactJson(text) + stored.slice(stored.trimEnd().length));
  return utf8(stored.includes("\r\n") ? text.replaceAll("\n", "\r\n") : text);
}
