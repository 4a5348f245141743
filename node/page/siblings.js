// The values of an object, side by side. A value is shown as JSON, text or a hex dump, whatever its content type is.

import { fromByteString, hexDump, printable } from "./bytes.js";
import { markDifferences } from "./differences.js";
import { html } from "./dom.js";
import { moment, size } from "./format.js";
import { formatJson } from "./json.js";
import { may } from "./login.js";
import { PREVIEW_BYTES, objectUrl } from "./objects.js";
import { textOf } from "./value-text.js";
import { empty, facts } from "./widgets.js";

const DUMP_BYTES = 512;

/** Several siblings have radio buttons, whose values are their tags. They are disabled for a reader. */
export function siblingCards(target, siblings) {
  const marked = markedContents(siblings);
  const card = (sibling, index) => {
    const name = siblings.length > 1 ? `sibling ${index + 1}` : "the value";
    const disabled = !may("write", target.bucket);
    const choice = html("input", { type: "radio", name: "sibling", value: sibling.tag, disabled });
    return html(
      "div.sibling",
      { "data-key": sibling.tag },
      siblings.length > 1 && html("label", choice, `Keep ${name}${sibling.isDeleted ? ", a delete" : ""}`),
      content(sibling, marked.get(sibling), name),
      facts(factsOf(target, sibling, siblings, name)),
    );
  };
  return html(
    "div.siblings",
    siblings.length > 1 ? { role: "radiogroup", "aria-label": "Siblings" } : {},
    siblings.map(card),
  );
}

/** The content of each sibling that has one. Texts are compared with texts, and hex dumps with hex dumps. */
function markedContents(siblings) {
  const values = siblings.filter(({ bytes, isDeleted }) => bytes !== null && !isDeleted);
  const contents = new Map();
  for (const [isDump, group] of Map.groupBy(values, (sibling) => textOf(sibling) === null)) {
    const show = (sibling) => (isDump ? hexDump(sibling.bytes.subarray(0, DUMP_BYTES)) : formatJson(textOf(sibling)));
    markDifferences(group.map(show)).forEach((parts, index) => contents.set(group[index], { isDump, parts }));
  }
  return contents;
}

function content({ bytes, isDeleted, item }, marked, name) {
  if (isDeleted) return empty("The key was deleted while the other values were written.");
  if (bytes === null) return empty("The value cannot be decoded with its Content-Encoding.");
  if (bytes.length === 0) return empty("The value is empty.");
  const { isDump, parts } = marked;
  const limit = isDump ? DUMP_BYTES : PREVIEW_BYTES;
  // The key is new for new marks, because selected text is not updated in place.
  const key = parts.map((part) => (part.textContent ?? part).length).join();
  const attributes = { "data-key": key, tabindex: 0, role: "group", "aria-label": `Content of ${name}` };
  return [
    html(isDump ? "pre.dump" : "pre", attributes, parts),
    !item && bytes.length > limit && html("p.cut.muted", `Only the first ${size(limit)} are shown.`),
  ];
}

function factsOf(target, sibling, siblings, name) {
  const { headers } = sibling;
  const text = (header) => {
    if (!headers.has(header)) return null;
    const value = printable(fromByteString(headers.get(header))) || "(empty)";
    const differs = siblings.some((other) => !other.isDeleted && other.headers.get(header) !== headers.get(header));
    return differs ? html("mark", { title: "Not in every sibling" }, value) : value;
  };
  const time = (header) => headers.has(header) && moment(new Date(headers.get(header)));
  if (sibling.isDeleted) return [["Deleted", time("last-modified")]];
  const download = {
    href: objectUrl(target, { vtag: sibling.tag }),
    download: "value",
    "aria-label": `Download ${name}`,
  };
  const metadata = [...headers].filter(([header]) => /^x-(riak-meta|riak-index|starling-field)-/.test(header));
  return [
    ["Written", time("last-modified")],
    ["Expires", time("x-starling-expires-at")],
    ["Type", text("content-type")],
    ["Encoding", text("content-encoding")],
    ["Size", [`${sibling.size === null ? "unknown" : size(sibling.size)} · `, html("a", download, "Download")]],
    ...metadata.map(([header]) => [header.replace(/^x-(riak-(meta-)?|starling-field-)/, ""), text(header)]),
  ];
}
