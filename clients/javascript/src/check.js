// The header X-Starling-Check, with which a node and its client notice what a proxy has changed (docs/reference/http.md).
//
// The dashboard uses this file too, so it imports nothing. Header values are byte strings, with one character for each
// byte.

export const CHECK = "x-starling-check";

const BODY_CRC = "x-starling-body-crc32";
/** The headers that change the meaning of a request. */
const CHECKED_HEADER =
  /^(x-riak-.*|x-starling-first-attempt|idempotency-key|if-match|if-none-match|content-type|content-encoding|link)$/;
const CRC_TABLE = Int32Array.from({ length: 256 }, (_, crc) => {
  for (let bit = 0; bit < 8; bit++) crc = crc & 1 ? 0xedb88320 ^ (crc >>> 1) : crc >>> 1;
  return crc;
});

/** @typedef {{ get(name: string): string | null | undefined }} HeaderMap */

/** An answer that a node has not sent in this form. */
export class Misunderstood extends Error {
  /** @param {string} finding */
  constructor(finding) {
    super(`${finding}: check the URL, and any proxy (docs/guide/proxies.md)`);
  }
}

/**
 * The value of the header for one attempt of a request.
 * @param {string} url
 * @param {Iterable<[string, string]>} headers Names are in lower case.
 * @returns {string}
 */
export function checkOf(url, headers) {
  const query = url.split("?")[1] ?? "";
  const parameters = Array.from(query.matchAll(/([^&=]+)=([^&]*)/g), ([, name, text]) => [`?${name}`, unescaped(text)]);
  const fields = [...parameters, ...[...headers].filter(([name]) => CHECKED_HEADER.test(name))];
  const id = Math.floor(Math.random() * Number.MAX_SAFE_INTEGER).toString(36);
  return [id, crcOfFields(fields), ...fields.map(([name]) => name)].join(" ");
}

/**
 * Checks the headers of an answer, and tells the stored Content-Encoding from the one that a proxy has added.
 * @param {string} check The header of the request.
 * @param {HeaderMap} headers
 * @returns {{ stored: string, added: string } | undefined} Undefined if the node is too old to send the header.
 * @throws {Misunderstood}
 */
export function verifyHeaders(check, headers) {
  const answer = headers.get(CHECK);
  if (!answer) return undefined;
  if (answer === "none") throw new Misunderstood("the request has lost its header X-Starling-Check");
  const [id, crc, ...names] = answer.split(" ");
  if (id !== check.split(" ")[0]) throw new Misunderstood("the answer belongs to another request, as from a cache");
  const missing = names.find((name) => typeof headers.get(name) !== "string");
  if (missing) throw new Misunderstood(`the answer has lost its header ${missing}`);

  // A proxy appends its own codings to the stored codings, so try each prefix of the list.
  const codings = (headers.get("content-encoding") ?? "").split(",");
  for (let count = 0; count <= codings.length; count++) {
    const stored = codings.slice(0, count).join();
    const fields = names.map((name) => [name, name === "content-encoding" ? stored : (headers.get(name) ?? "")]);
    if (crcOfFields(fields) === crc) return { stored, added: codings.slice(count).join() };
  }
  throw new Misunderstood("a header of the answer was changed");
}

/**
 * @param {HeaderMap} headers
 * @param {Uint8Array} body With its stored encoding, and without that of a proxy.
 * @throws {Misunderstood}
 */
export function verifyBody(headers, body) {
  const crc = headers.get(BODY_CRC);
  if (crc && crc !== crcOf(body)) throw new Misunderstood("the body of the answer was changed or cut off");
}

/** @param {string} text */
function unescaped(text) {
  return text.replace(/%([0-9a-f]{2})/gi, (_, digits) => String.fromCharCode(parseInt(digits, 16)));
}

/** @param {string[][]} fields Pairs of a name and a value. */
function crcOfFields(fields) {
  // Leave out the parameters of the content type, because proxies add a charset.
  const all = fields.map(([name, text]) => (name === "content-type" ? text.split(";")[0].trim().toLowerCase() : text));
  const text = [...all, ""].join("\n");
  const bytes = new Uint8Array(text.length);
  for (let index = 0; index < text.length; index++) bytes[index] = text.charCodeAt(index);
  return crcOf(bytes);
}

/**
 * CRC-32 as 8 hexadecimal digits. Browsers and Node before 20.15 have no function for it.
 * @param {Uint8Array} bytes
 */
function crcOf(bytes) {
  let crc = -1;
  for (let index = 0; index < bytes.length; index++) crc = CRC_TABLE[(crc ^ bytes[index]) & 0xff] ^ (crc >>> 8);
  return (~crc >>> 0).toString(16).padStart(8, "0");
}
