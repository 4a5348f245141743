// The URL fragment names what is shown: `#/?node=n1`, or `#/data?bucket=carts&prefix=a&after=ab&key=alice`.

import { fromQuery, toQuery, toText } from "./bytes.js";

/** `node` and `bucket` are text; `prefix`, `after` and `key` are bytes. */
export function currentRoute() {
  const [, path, query] = location.hash.match(/^#?\/?([^?]*)\??(.*)$/);
  const { node, bucket, prefix, after, key } = fromQuery(query);
  const view = path === "data" ? "data" : "cluster";
  return { view, node: node && toText(node), bucket: bucket && toText(bucket), prefix, after, key };
}

export const clusterLink = (node) => link("", { node });

export const dataLink = ({ bucket, prefix, after, key }) => link("data", { bucket, prefix, after, key });

const link = (path, parameters) => [`#/${path}`, toQuery(parameters)].filter(Boolean).join("?");
