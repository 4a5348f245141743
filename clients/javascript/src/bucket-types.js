// The bucket types, and which of them behave alike.

export const BUCKET_TYPES = [
  "default",
  "counters",
  "sets",
  "maps",
  "strict",
  "locks",
  "ordered",
  "ordered-strict",
  "tables",
];

/** @param {string | undefined} type A request for the default type names no type. */
export function isPlainType(type) {
  return type === undefined || type === "ordered";
}

/** @param {string | undefined} type */
export function isStrictType(type) {
  return type === "strict" || type === "locks" || type === "ordered-strict" || type === "tables";
}

/** @param {string | undefined} type */
export function isOrderedType(type) {
  return type === "ordered" || type === "ordered-strict";
}
