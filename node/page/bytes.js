// Keys and values are any bytes. These functions convert them without loss, and make them readable.

export const utf8 = (text) => new TextEncoder().encode(text);

/** Bytes as the API writes them: `{utf8}` or `{base64}`. */
export const fromJson = (blob) => ("utf8" in blob ? utf8(blob.utf8) : fromByteString(atob(blob.base64)));

/** `fetch` and `atob` use strings with one character for each byte. */
export const fromByteString = (text) => Uint8Array.from(text, (character) => character.charCodeAt(0));
export const toByteString = (bytes) => Array.from(bytes, (byte) => String.fromCharCode(byte)).join("");

export const hex = (byte) => byte.toString(16).padStart(2, "0");

/** Null if the bytes are not UTF-8. A prefix of a value may end within a character. */
export function toText(bytes, { isPrefix = false } = {}) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes, { stream: isPrefix });
  } catch {
    return null;
  }
}

/** One line for people. Invisible characters and bytes that are not text are escaped. */
export function printable(bytes) {
  const escape = (character) => {
    const code = character.codePointAt(0);
    return code < 0x100 ? `\\x${hex(code)}` : `\\u{${code.toString(16)}}`;
  };
  return toText(bytes)?.replace(/[\p{Cc}\p{Cf}]/gu, escape) ?? toByteString(bytes).replace(/[^ -~]/g, escape);
}

/** A query string. Its values are text, numbers or bytes; null, undefined and empty ones are left out. */
export function toQuery(parameters) {
  const bytesOf = (value) => (value instanceof Uint8Array ? value : utf8(value));
  const escape = (character) => `%${hex(character.charCodeAt(0)).toUpperCase()}`;
  const encode = (value) => toByteString(bytesOf(value)).replace(/[^\w.~-]/g, escape);
  const pairs = Object.entries(parameters).map(([name, value]) => [name, encode(value ?? "")]);
  return pairs.flatMap(([name, value]) => (value ? `${name}=${value}` : [])).join("&");
}

/** The parameters of a query string, as bytes. `URLSearchParams` would replace those that are not UTF-8. */
export function fromQuery(query) {
  const unescape = (_, digits) => String.fromCharCode(parseInt(digits, 16));
  const decode = (text) => fromByteString(toByteString(utf8(text)).replace(/%([0-9a-f]{2})/gi, unescape));
  return Object.fromEntries([...query.matchAll(/([^&=]+)=([^&]+)/g)].map(([, name, value]) => [name, decode(value)]));
}

/** Offset, bytes and ASCII, eight bytes a line. */
export function hexDump(bytes) {
  const line = (_, index) => {
    const row = bytes.subarray(index * 8, index * 8 + 8);
    const offset = (index * 8).toString(16).padStart(3, "0");
    return `${offset}  ${Array.from(row, hex).join(" ").padEnd(23)}  ${toByteString(row).replace(/[^ -~]/g, ".")}`;
  };
  return Array.from({ length: Math.ceil(bytes.length / 8) }, line).join("\n");
}
