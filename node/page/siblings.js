// The values of an object, side by side. A value is shown as text or as a hex dump, whatever its content type says.

import { fromByteString, hexDump, printable, toText } from "./bytes.js";
import { html } from "./dom.js";
import { moment, size } from "./format.js";
import { may } from "./login.js";
import { PREVIEW_BYTES, objectUrl } from "./objects.js";
import { empty, facts } from "./widgets.js";

const DUMP_BYTES = 512;
/** Longer texts are not compared, because each marked line is an element. */
const MAX_COMPARED_LINES = 1000;

/** Several siblings have radio buttons, whose values are their tags. They are disabled for a reader. */
export function siblingCards(target, siblings) {
  const texts = siblings.map(textOf);
  const common = commonLines(texts.filter((text) => text !== null));
  const card = (sibling, index) => {
    const name = siblings.length > 1 ? `sibling ${index + 1}` : "the value";
    const disabled = !may("write", target.bucket);
    const choice = html("input", { type: "radio", name: "sibling", value: sibling.tag, disabled });
    return html(
      "div.sibling",
      { "data-key": sibling.tag },
      siblings.length > 1 && html("label", choice, `Keep ${name}${sibling.isDeleted ? ", a delete" : ""}`),
      content(sibling, texts[index], common, name),
      facts(factsOf(target, sibling, name)),
    );
  };
  return html(
    "div.siblings",
    siblings.length > 1 ? { role: "radiogroup", "aria-label": "Siblings" } : {},
    siblings.map(card),
  );
}

/** Null unless a text area can hold all of the value. */
export function editableText(sibling) {
  return sibling.size > PREVIEW_BYTES || sibling.headers.has("content-encoding") ? null : textOf(sibling);
}

function textOf({ bytes, isDeleted }) {
  if (isDeleted || bytes === null) return null;
  const text = toText(bytes.subarray(0, PREVIEW_BYTES), { isPrefix: bytes.length > PREVIEW_BYTES });
  return text === null || /[\0-\x08\x0e-\x1f]/.test(text) ? null : text;
}

/** The lines that all texts have. Null if there are none, because marking every line would say nothing. */
function commonLines(texts) {
  const lines = texts.map((text) => text.split("\n"));
  if (lines.length < 2 || lines.some((own) => own.length > MAX_COMPARED_LINES)) return null;
  const common = lines.reduce((shared, own) => new Set(own.filter((line) => shared.has(line))), new Set(lines[0]));
  return [...common].some(Boolean) ? common : null;
}

function content({ bytes, isDeleted }, text, common, name) {
  if (isDeleted) return empty("The key was deleted while the other values were written.");
  if (bytes === null) return empty("The value cannot be decoded with its Content-Encoding.");
  if (bytes.length === 0) return empty("The value is empty.");
  const limit = text === null ? DUMP_BYTES : PREVIEW_BYTES;
  const marked = (line) =>
    common.has(line.replace(/\n$/, "")) ? line : html("mark", { title: "Not in every sibling" }, line);
  const shown = text === null ? hexDump(bytes.subarray(0, limit)) : common ? text.split(/(?<=\n)/).map(marked) : text;
  return [
    html(
      "pre",
      { class: text === null && "dump", tabindex: 0, role: "group", "aria-label": `Content of ${name}` },
      shown,
    ),
    bytes.length > limit && html("p.cut.muted", `Only the first ${size(limit)} are shown.`),
  ];
}

function factsOf(target, sibling, name) {
  const { headers } = sibling;
  const text = (value) => value !== null && printable(fromByteString(value));
  const time = (header) => headers.has(header) && moment(new Date(headers.get(header)));
  if (sibling.isDeleted) return [["Deleted", time("last-modified")]];
  const download = {
    href: objectUrl(target, { vtag: sibling.tag }),
    download: "value",
    "aria-label": `Download ${name}`,
  };
  const metadata = [...headers].filter(([header]) => /^x-riak-(meta|index)-/.test(header));
  return [
    ["Written", time("last-modified")],
    ["Expires", time("x-starling-expires-at")],
    ["Type", text(headers.get("content-type"))],
    ["Encoding", text(headers.get("content-encoding"))],
    ["Size", [`${sibling.size === null ? "unknown" : size(sibling.size)} · `, html("a", download, "Download")]],
    ...metadata.map(([header, value]) => [header.replace(/^x-riak-(meta-)?/, ""), text(value) || "(empty)"]),
  ];
}
