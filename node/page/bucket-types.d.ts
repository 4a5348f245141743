// The node generates `bucket-types.js` from its table of bucket types (`node/src/http/page.rs`).

export const TYPES: {
  name: string;
  /** What one key holds. */
  noun: string;
  values: "siblings" | "merged" | "register" | "lock" | "item";
  /** The rules of the plain bucket with the same name apply. */
  hasRules: boolean;
  hasRanges: boolean;
  hasIndexes: boolean;
}[];
