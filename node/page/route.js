// The URL fragment names what is shown: `#/?node=n1`, or `#/data?bucket=carts&prefix=a&after=ab&key=alice`.
// A typed bucket adds its type, as in `type=maps`. A range adds `group`, `from`, `to`, `reverse=true` and
// `raw=true`. `#/data` without a bucket is the overview.

import { typeOf } from "./buckets.js";
import { fromQuery, toQuery, toText } from "./bytes.js";

/** `node`, `type` and `bucket` are text; `reverse` and `raw` are true or undefined; the other parameters are bytes. */
export function currentRoute() {
  const [, path, query] = location.hash.match(/^#?\/?([^?]*)\??(.*)$/);
  const { node, type, bucket, group, from, to, reverse, raw, prefix, after, key } = fromQuery(query);
  const view = path === "data" ? "data" : "cluster";
  const text = (bytes) => bytes && toText(bytes);
  const flag = (bytes) => text(bytes) === "true" || undefined;
  const keys = { group, from, to, reverse: flag(reverse), raw: flag(raw), prefix, after, key };
  return { view, node: text(node), type: typeOf({ type: text(type) }), bucket: text(bucket), ...keys };
}

export const clusterLink = (node) => link("", { node });

export const dataLink = ({ type, bucket, group, from, to, reverse, raw, prefix, after, key }) =>
  link("data", { type: typeOf({ type }), bucket, group, from, to, reverse, raw, prefix, after, key });

const link = (path, parameters) => [`#/${path}`, toQuery(parameters)].filter(Boolean).join("?");
