// The keys, the indexes and the TTL attribute of a table, from DynamoDB's API.

import { Refused, dynamodb } from "./api.js";
import { holdsItems } from "./buckets.js";
import { byId, html, render } from "./dom.js";
import { describeTable } from "./tables.js";
import { facts, heading, notice, scroller, table } from "./widgets.js";

/** @typedef {import("./tables.js").Keyed} Keyed */
/** @typedef {import("./tables.js").Index} Index */
/** @typedef {import("./tables.js").Table} Table */

const card = /** @type {HTMLElement} */ (byId("table-definition"));

/**
 * The name of the table. Undefined for other buckets.
 * @type {string | undefined}
 */
let shown;

/** @param {import("./buckets.js").Bucket} route */
export function show(route) {
  const name = holdsItems(route) ? route.bucket : undefined;
  if (name !== shown) card.hidden = true;
  shown = name;
}

/** @param {AbortSignal} signal */
export async function refresh(signal) {
  const name = shown;
  if (!name) return;
  const ttl = dynamodb("DescribeTimeToLive", { TableName: name }, signal);
  const content = await Promise.all([describeTable(name, signal), ttl]).then(definition, (error) =>
    error instanceof Refused ? [notice("warn", error.message)] : Promise.reject(error),
  );
  if (name !== shown) return;
  render(card, [heading("Table", name), ...content]);
  card.hidden = false;
}

/** @param {[Table, {TimeToLiveDescription: {AttributeName?: string}}]} responses */
function definition([described, { TimeToLiveDescription: ttl }]) {
  const types = new Map(described.AttributeDefinitions.map((it) => [it.AttributeName, it.AttributeType]));
  /** @type {(of: Keyed, role: string) => string} */
  const keyOf = ({ KeySchema: schema }, role) =>
    schema
      .filter(({ KeyType }) => KeyType === role)
      .map(({ AttributeName: name }) => `${name} (${types.get(name)})`)
      .join(", ") || "none";
  /** @type {(scope: string) => (index: Index) => HTMLElement} */
  const row = (scope) => (index) => {
    const { IndexName: name, IndexStatus: status = "ACTIVE", Projection: projection } = index;
    const cells = [scope, keyOf(index, "HASH"), keyOf(index, "RANGE"), projection.ProjectionType, status];
    return html("tr", html("th", { scope: "row" }, name), ...cells.map((cell) => html("td", cell)));
  };
  const rows = [
    ...(described.LocalSecondaryIndexes ?? []).map(row("local")),
    ...(described.GlobalSecondaryIndexes ?? []).map(row("global")),
  ];
  const titles = ["Index", "Scope", "Partition key", "Sort key", "Projection", "Status"];
  return [
    facts([
      ["Partition key", keyOf(described, "HASH")],
      ["Sort key", keyOf(described, "RANGE")],
      ["TTL attribute", ttl.AttributeName ?? "none"],
    ]),
    rows.length > 0 && scroller("Secondary indexes", table("Secondary indexes", titles, rows)),
  ];
}
