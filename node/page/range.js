// The range browser: it narrows the rows of an ordered bucket to a range of one group.
//
// The URL has the group and the bounds as the user typed them. A key does not record the types of its parts, so the
// first keys of the group decide whether `9` is an integer, a text, or a piece of a handwritten key.

import { Refused, report, url } from "./api.js";
import { propertiesOf } from "./buckets.js";
import { fromJson, printable, toByteString, toQuery, toText, utf8 } from "./bytes.js";
import { byId } from "./dom.js";
import { encodeInteger, encodeText, encodeTime, groupsFor, isEncoded, partsOf, unquoted } from "./key-parts.js";

/** @typedef {{group?: Uint8Array, from?: Uint8Array, to?: Uint8Array, reverse?: true, raw?: true}} Range */
/** @typedef {Range & {type?: string, bucket?: string, prefix?: Uint8Array, after?: Uint8Array}} Route */
/** @typedef {import("./key-parts.js").Part} Part */
/** @typedef {{group: string, keys: Uint8Array[]}} Sample A stored group with its first keys. */

const FIELDS = /** @type {const} */ (["group", "from", "to"]);
const ENCODED = /** @type {const} */ ([...FIELDS, "prefix"]);
const SWITCHES = /** @type {const} */ (["reverse", "raw"]);
const SAMPLE_KEYS = 20;
const SAMPLE_PERIOD_MS = 30_000;
/** A separator, and then a text with or without quotes. */
const TYPED_PART = /[#,]\s*("(?:[^"\\]|\\.)*"(?=\s*(?:[#,]|$))|[^#,]*)/g;
const form = /** @type {HTMLFormElement} */ (byId("range"));
/** The range that the form was last filled with. Opening a key does not discard what the user has typed since. */
let filledWith = "";
/**
 * The stored groups that have keys, for the group that was typed last.
 * @type {{id?: string, samples: Sample[]}}
 */
let sampled = { samples: [] };

form.addEventListener("input", requireGroup);

/** @param {Route} route */
export const isRange = (route) => Boolean(propertiesOf(route)?.hasRanges && route.group);

/** @param {Route} route */
export function showRangeForm(route) {
  const { type, bucket, group, from, to, reverse, raw } = route;
  form.hidden = !propertiesOf(route)?.hasRanges;
  const range = toQuery({ type, bucket, group, from, to, reverse, raw });
  if (range === filledWith) return;
  filledWith = range;
  for (const name of FIELDS) input(name).value = textOf(route[name]);
  for (const name of SWITCHES) input(name).checked = Boolean(route[name]);
  requireGroup();
}

/**
 * The range in the form. An unchanged field keeps its bytes, which need not be text.
 * @param {Route} route
 * @returns {Range}
 */
export function enteredRange(route) {
  const [group, from, to] = FIELDS.map((name) =>
    input(name).value === textOf(route[name]) ? route[name] : utf8(input(name).value),
  );
  const [reverse, raw] = SWITCHES.map((name) => input(name).checked || undefined);
  return group?.length ? { group, from, to, reverse, raw } : {};
}

/**
 * Encodes the group, the bounds and the prefix like the keys of the group. `notes` tell the user how they were read.
 * @param {Route} route
 * @param {AbortSignal} signal
 * @returns {Promise<{stored: Route, notes: string[]}>}
 * @throws {Refused} If a bound does not fit these keys.
 */
export async function storedRange(route, signal) {
  const isText = ENCODED.every((name) => !route[name] || toText(route[name]) !== null);
  const [sample, ...others] = route.raw || !isText ? [] : await samplesOf(route, signal);
  if (!sample) return { stored: route, notes: [] };
  const stored = { ...route, group: utf8(sample.group) };
  const sortKeys = sample.keys.map(partsOf).flatMap((parts) => (parts ? [parts.slice(1)] : []));
  const isHandwritten = sortKeys.length < sample.keys.length && !sample.keys.some(isEncoded);
  for (const name of /** @type {const} */ (["from", "to", "prefix"])) {
    const typed = route[name] && toText(route[name]);
    if (!typed) continue;
    if ([textOf(route.group), sample.group].some((group) => typed.startsWith(`${group}/`))) {
      throw new Refused(null, `“${shown(typed)}” is a whole key. Leave out the group, or choose “As stored”.`);
    }
    if (!isHandwritten) stored[name] = utf8(encodeSortKey(typed, sortKeys, name === "prefix"));
  }
  const changed = ENCODED.filter((name) => textOf(stored[name]) !== textOf(route[name]));
  const readings = changed.map((name) => `${name} ${printable(stored[name])}`);
  const notes = others.map(({ group }) => `The group “${shown(group)}” has other keys. Enter it with “As stored”.`);
  return { stored, notes: readings.length > 0 ? [`As stored: ${readings.join(", ")}`, ...notes] : notes };
}

/**
 * A cursor is the last key in URL-safe base64.
 * @param {Route} stored
 * @param {{limit: number, values: boolean}} contents
 */
export function rangeUrl({ type, bucket, group, from, to, prefix, reverse, after }, contents) {
  const cursor = after && btoa(toByteString(after)).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
  return url("v1/range", { type, bucket, group, from, to, prefix, reverse, cursor, ...contents });
}

/** @param {string} cursor */
export const keyOfCursor = (cursor) => fromJson({ base64: cursor.replaceAll("-", "+").replaceAll("_", "/") });

/** Without a group, the whole bucket would be listed as if it met the bounds. */
function requireGroup() {
  const isMissing = !input("group").value && (input("from").value || input("to").value || input("reverse").checked);
  input("group").setCustomValidity(isMissing ? "A range needs a group. To list all keys, clear the other fields." : "");
}

/**
 * @param {Route} route
 * @param {AbortSignal} signal
 * @returns {Promise<Sample[]>}
 * @throws {Refused} If no group has keys and a request has failed, because an empty result could then be wrong.
 */
async function samplesOf({ type, bucket, group: typed }, signal) {
  const id = toQuery({ type, bucket, typed, period: Math.floor(Date.now() / SAMPLE_PERIOD_MS) });
  if (sampled.id === id && sampled.samples.length > 0) return sampled.samples;
  const samples = [];
  let failure;
  for (const group of groupsFor(toText(typed) ?? "")) {
    const target = rangeUrl({ type, bucket, group: utf8(group) }, { limit: SAMPLE_KEYS, values: false });
    const { value, error } = await report(target, signal, undefined);
    const keys = value?.entries.map((/** @type {{key: object}} */ { key }) => fromJson(key)) ?? [];
    if (keys.length > 0 || value?.next) samples.push({ group, keys });
    failure = failure ?? error;
  }
  if (samples.length === 0 && failure) throw new Refused(null, failure);
  sampled = { id, samples };
  return samples;
}

/**
 * `#` or a comma separates the typed parts, but only if the keys have several parts. Quotes protect a text.
 * @param {string} typed
 * @param {Part[][]} sortKeys The parts of the sampled keys, without their group.
 * @param {boolean} isPrefix
 */
function encodeSortKey(typed, sortKeys, isPrefix) {
  const list = typed.match(/^\[(\s*["\d-].*)\]$/)?.[1];
  const isSplit = list || sortKeys.some((parts) => parts.length > 1);
  const texts = isSplit ? Array.from(`,${list ?? typed}`.matchAll(TYPED_PART), ([, text]) => text) : [typed];
  const encoded = texts.map((text, at) => {
    const types = new Set(sortKeys.flatMap((parts) => parts[at]?.type ?? []));
    const options = { isPrefix: isPrefix && at === texts.length - 1 };
    const integer = types.has("integer") ? encodeInteger(text) : null;
    const time = types.has("time") ? encodeTime(unquoted(text), options) : null;
    if (integer || time || !text || types.has("text") || types.size === 0) {
      return integer ?? time ?? encodeText(unquoted(text));
    }
    const expected = types.has("integer") ? "an integer" : "a time, such as 2026-12-30 or 2026-12-30T10:00:00Z";
    throw new Refused(null, `Part ${at + 1} of these sort keys is ${expected}, but “${shown(text)}” is not.`);
  });
  return encoded.join("#");
}

/** @param {string} text */
const shown = (text) => printable(utf8(text));

/** @param {string} name */
const input = (name) => /** @type {HTMLInputElement} */ (form.elements.namedItem(name));

/** @param {Uint8Array | undefined} bytes */
const textOf = (bytes) => (bytes ? (toText(bytes) ?? printable(bytes)) : "");
