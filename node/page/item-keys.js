// Converts between an item key, such as `ann/P13111`, and the values of its attributes, such as `ann` and 11.
//
// `dynamodb/src/key.rs` describes the format, and `Number::sort_key` describes its numbers. Both are stored formats, so
// they never change. Within this module, a key is a string with one character for each byte.

import { fromByteString, printable, toByteString, toText, utf8 } from "./bytes.js";
import { html } from "./dom.js";
import { isBase64, plainText } from "./item-text.js";
import { isLoading, keySchemaOf } from "./tables.js";

/** @typedef {import("./item-text.js").Attribute} Attribute */
/** @typedef {import("./item-text.js").Item} Item */
/** @typedef {import("./tables.js").KeySchema} KeySchema */
/** @typedef {{prefix: Uint8Array | undefined, isWhole?: boolean}} Search With `isWhole`, no longer key matches. */

/** A longer partition key is replaced by its hash. */
const MAX_UNHASHED_BYTES = 1000;
const HASHED = /^%#[\da-f]{64}\//;
const MIN_MAGNITUDE = -130;
const MAX_MAGNITUDE = 125;
/** Each way to split a typed prefix costs a listing, so only this many slashes can end the partition key. */
const MAX_SLASHES = 6;

/**
 * Shows the values of an item's key. Any other key is shown as it is stored.
 * @param {import("./buckets.js").Bucket & {key: Uint8Array}} target
 * @param {Item} [item] Only the item has the value of a hashed partition key.
 */
export function realKey(target, item) {
  if (isLoading(target)) return "…";
  const schema = keySchemaOf(target);
  // The busiest keys include groups, such as `ann/`.
  const attributes = schema && (item ?? attributesOf(schema, target.key) ?? attributesOf([schema[0]], target.key));
  if (!schema || !attributes) return printable(target.key);
  return schema.map(({ name }, index) => {
    const value = Object.hasOwn(attributes, name) ? attributes[name] : null;
    const part = value
      ? html("bdi.part", { title: name }, printable(utf8(value.S ?? plainText(value))))
      : html("span.muted", index === 0 ? "(a long key)" : `(any ${printable(utf8(name))})`);
    return [index > 0 && html("span.separator", "/"), part];
  });
}

/**
 * Null if no item of the table can have this key. A hashed partition key is left out.
 * @param {KeySchema} schema
 * @param {Uint8Array} key
 * @returns {Item | null}
 */
export function attributesOf([partitionKey, sortKey], key) {
  const stored = toByteString(key);
  const [, partition, sort] = stored.match(/^([^/]+)\/(.*)$/s) ?? [];
  if (!partition || Boolean(sort) !== Boolean(sortKey)) return null;
  const entries = [];
  if (!HASHED.test(stored)) {
    const bytes = partition.replace(/%2[5F]/g, decodeURIComponent);
    entries.push([partitionKey.name, escaped(bytes) === partition ? decode(partitionKey.type, bytes) : null]);
  }
  if (sortKey) entries.push([sortKey.name, decode(sortKey.type, sortKey.type === "N" ? numberOf(sort) : sort)]);
  return entries.every(([, value]) => value) ? Object.fromEntries(entries) : null;
}

/**
 * Undefined if the item lacks a key attribute, or if its partition key is hashed. Browsers offer SHA-256 only on
 * localhost and over TLS.
 * @param {KeySchema} schema
 * @param {Item} item
 */
export function itemKeyOf(schema, item) {
  const values = schema.map(({ name, type }) => item[name]?.[type]);
  if (values.includes(undefined)) return undefined;
  const [partition, sort] = values.map((value, at) => (schema[at].type === "B" ? atob(value) : bytesOf(value)));
  const key = keyOf(schema, partition, sort ?? "");
  return key && key.indexOf("/") <= MAX_UNHASHED_BYTES ? fromByteString(key) : undefined;
}

/**
 * The item key for a key that a user has typed, such as `ann/11`. An item key stays as it is.
 * @param {KeySchema} schema
 * @param {Uint8Array} typed
 */
export function itemKeyFor(schema, typed) {
  const text = toByteString(typed);
  const hasBinary = schema.some(({ type }) => type === "B") && text.includes('base64("');
  if (!hasBinary && attributesOf(schema, typed)) return typed;
  const keys = schema.length > 1 ? splitKeys(schema, text) : [`${escaped(typedValue(schema[0], text))}/`];
  return keys.map(fromByteString).find((key) => attributesOf(schema, key)) ?? typed;
}

/**
 * What a user can mean by a prefix of real values. The digits of a numeric sort key do not form a prefix of its
 * encoding, so such a number finds only its own item.
 * @param {KeySchema} schema
 * @param {Uint8Array} typed
 * @returns {Search[]}
 */
export function searchesFor(schema, typed) {
  const text = toByteString(typed);
  const keys = splitKeys(schema, text);
  const prefixes = new Set([text, escaped(typedValue(schema[0], text)), ...keys]);
  /** @param {string} prefix */
  const isWhole = (prefix) => schema[1]?.type === "N" && keys.includes(prefix) && !prefix.endsWith("/");
  return [...prefixes].map((prefix) => ({ prefix: fromByteString(prefix), isWhole: isWhole(prefix) }));
}

/**
 * The partition key and the sort key can both contain slashes, so each slash outside of a binary gives one split.
 * @param {KeySchema} schema
 * @param {string} typed
 */
function splitKeys(schema, typed) {
  if (schema.length === 1) return [];
  const slashes = [...typed.matchAll(/base64\("[^"]*"\)|\//g)].filter(([match]) => match === "/");
  return slashes.slice(0, MAX_SLASHES).flatMap(({ index = 0 }) => {
    const partition = typedValue(schema[0], typed.slice(0, index));
    return keyOf(schema, partition, typedValue(schema[1], typed.slice(index + 1))) ?? [];
  });
}

/**
 * @param {{type: string}} attribute
 * @param {string} typed
 */
function typedValue({ type }, typed) {
  const base64 = type === "B" && typed.match(/^base64\("(.*)"\)$/)?.[1];
  return base64 && isBase64(base64) ? atob(base64) : typed;
}

/**
 * Null if a numeric sort key is not a number.
 * @param {KeySchema} schema
 * @param {string} partition
 * @param {string} sort
 */
function keyOf(schema, partition, sort) {
  const encoded = sort && schema[1].type === "N" ? sortKeyOf(sort) : sort;
  return encoded === null ? null : `${escaped(partition)}/${encoded}`;
}

/** @param {string} partition */
const escaped = (partition) => partition.replace(/[%/]/g, encodeURIComponent);

/** @param {string} text */
const bytesOf = (text) => toByteString(utf8(text));

/**
 * @param {string} type
 * @param {string | null} bytes
 * @returns {Attribute | null}
 */
function decode(type, bytes) {
  if (bytes === null || (type === "N" && sortKeyOf(bytes) === null)) return null;
  const value = type === "B" ? btoa(bytes) : toText(fromByteString(bytes));
  return value === null ? null : { [type]: value };
}

/**
 * Null if the text is not a number that a key can hold.
 * @param {string} decimal
 */
function sortKeyOf(decimal) {
  const [, sign, whole = "", fraction = "", exponent = "0"] =
    decimal.match(/^([+-]?)(\d*)(?:\.(\d*))?(?:e([+-]?\d+))?$/i) ?? [];
  const digits = whole + fraction;
  const first = digits.search(/[1-9]/);
  if (first === -1) return digits ? "O" : null;
  const magnitude = Number(exponent) + whole.length - first - 1;
  if (magnitude < MIN_MAGNITUDE || magnitude > MAX_MAGNITUDE) return null;
  const code = String(magnitude - MIN_MAGNITUDE).padStart(3, "0") + digits.slice(first).replace(/0+$/, "");
  return sign === "-" ? `N${complement(code)}~` : `P${code}`;
}

/**
 * The decimal number without an exponent, as the node writes it. Null if no number has this sort key.
 * @param {string} sortKey
 */
function numberOf(sortKey) {
  if (sortKey === "O") return "0";
  const [, positive, negative] = sortKey.match(/^(?:P(\d{4,})|N(\d{4,})~)$/) ?? [];
  if (!positive && !negative) return null;
  const code = positive ?? complement(negative);
  const wholeDigits = Number(code.slice(0, 3)) + MIN_MAGNITUDE + 1;
  const digits = "0".repeat(Math.max(1 - wholeDigits, 0)) + code.slice(3).padEnd(wholeDigits, "0");
  const point = Math.max(wholeDigits, 1);
  const decimal = `${negative ? "-" : ""}${digits.slice(0, point)}.${digits.slice(point)}`.replace(/\.$/, "");
  return sortKeyOf(decimal) === sortKey ? decimal : null;
}

/** @param {string} digits */
const complement = (digits) => digits.replace(/\d/g, (digit) => String(9 - Number(digit)));
