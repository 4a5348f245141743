// A bucket is identified by its name and its type. Buckets of different types may have the same name.

import { TYPES } from "./bucket-types.js";

/** @typedef {{bucket: string, type?: string | null}} Bucket A plain bucket has no type, or the type `default`. */

/** All types but `default`. */
export const BUCKET_TYPES = TYPES.map(({ name }) => name).filter((name) => name !== "default");

/**
 * Undefined if the URL names an unknown type.
 * @param {{type?: string | null}} bucket
 */
export const propertiesOf = ({ type }) => TYPES.find(({ name }) => name === (type || "default"));

/** @param {{type?: string | null}} bucket */
export const holdsLocks = (bucket) => propertiesOf(bucket)?.values === "lock";

/** @param {{type?: string | null}} bucket */
export const holdsItems = (bucket) => propertiesOf(bucket)?.values === "item";

/**
 * Whether the bucket holds counters, sets or maps.
 * @param {{type?: string | null}} bucket
 */
export const isMergeable = (bucket) => propertiesOf(bucket)?.values === "merged";

/**
 * Undefined for a plain bucket, so that URLs leave the type out.
 * @param {{type?: string | null}} bucket
 */
export const typeOf = ({ type }) => (type && type !== "default" ? type : undefined);

/** @param {Bucket} bucket */
export const bucketLabel = (bucket) => (typeOf(bucket) ? `${bucket.bucket} (${bucket.type})` : bucket.bucket);

/**
 * The bucket that an entry of a report names.
 * @param {{bucket: string, bucket_type?: string}} entry
 * @returns {Bucket}
 */
export const bucketOf = ({ bucket, bucket_type: type }) => ({ bucket, type });

/**
 * One string for the name and the type. No name contains a tab.
 * @param {Bucket} bucket
 */
export const bucketId = (bucket) => [bucket.bucket, typeOf(bucket)].filter(Boolean).join("\t");

/**
 * @param {string} id
 * @returns {Bucket}
 */
export function bucketOfId(id) {
  const [bucket, type] = id.split("\t");
  return { bucket, type };
}
