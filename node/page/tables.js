// The definitions of tables. An item's key does not record its types, so a view needs the definition to show it.

import { Refused, dynamodb } from "./api.js";
import { holdsItems } from "./buckets.js";

/** @typedef {import("./buckets.js").Bucket} Bucket */
/** @typedef {{KeySchema: {AttributeName: string, KeyType: string}[]}} Keyed */
/** @typedef {Keyed & {IndexName: string, IndexStatus?: string, Projection: {ProjectionType: string}}} Index */
/** @typedef {{LocalSecondaryIndexes?: Index[], GlobalSecondaryIndexes?: Index[]}} Indexes */
/** @typedef {Keyed & Indexes & {AttributeDefinitions: {AttributeName: string, AttributeType: string}[]}} Table */
/** @typedef {{name: string, type: string}[]} KeySchema The partition key, and then the sort key if there is one. */

/**
 * A definition expires, because a table can be created again with another key. A shorter age would put the catalog
 * among the busiest keys.
 */
const MAX_AGE_MS = 60_000;

/** @type {Map<string, {table?: Table, at: number}>} */
const described = new Map();

/** @param {string} name */
export const bucketOfTable = (name) => ({ type: "tables", bucket: name });

/**
 * Asks the node, and remembers the answer.
 * @param {string} name
 * @param {AbortSignal} [signal]
 * @returns {Promise<Table>}
 */
export async function describeTable(name, signal) {
  const { Table: table } = await dynamodb("DescribeTable", { TableName: name }, signal);
  described.set(name, { table, at: performance.now() });
  return table;
}

/**
 * Does nothing if the bucket is not a table, or if its definition is recent. A refusal keeps the last definition.
 * @param {Bucket} bucket
 * @param {AbortSignal} [signal]
 */
export async function loadTable({ type, bucket: name }, signal) {
  const last = described.get(name);
  if (!holdsItems({ type }) || (last && performance.now() - last.at < MAX_AGE_MS)) return;
  try {
    await describeTable(name, signal);
  } catch (error) {
    if (!(error instanceof Refused)) throw error;
    described.set(name, { table: last?.table, at: performance.now() });
  }
}

/**
 * Whether the bucket is a table for which `loadTable` has not ended yet.
 * @param {Bucket} bucket
 */
export const isLoading = (bucket) => holdsItems(bucket) && !described.has(bucket.bucket);

/**
 * Undefined unless the bucket is a table whose definition is loaded.
 * @param {Bucket} bucket
 * @returns {KeySchema | undefined}
 */
export function keySchemaOf(bucket) {
  const table = holdsItems(bucket) ? described.get(bucket.bucket)?.table : undefined;
  const types = new Map(table?.AttributeDefinitions.map((it) => [it.AttributeName, it.AttributeType]));
  return table?.KeySchema.map(({ AttributeName: name }) => ({ name, type: types.get(name) ?? "S" }));
}

/** @param {string} name */
export function indexNamesOf(name) {
  const table = described.get(name)?.table;
  const indexes = [...(table?.LocalSecondaryIndexes ?? []), ...(table?.GlobalSecondaryIndexes ?? [])];
  return indexes.map(({ IndexName }) => IndexName);
}
