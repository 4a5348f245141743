// Formats JSON by changing only the white space between its tokens. A round trip through `JSON.parse` would round large
// numbers, reorder names and drop repeated ones.

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s"{}[\],:]+/g;
/** Deeper levels are not indented further, so the output grows only linearly with the input. */
const MAX_INDENT = 16;

/** @param {string} text */
export function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/**
 * Puts each member of a JSON object or list on its own line. Returns any other text unchanged.
 * @param {string} text
 */
export function formatJson(text) {
  if (!/^\s*[{[]/.test(text) || !isJson(text)) return text;
  let depth = 0;
  const spaced = tokensOf(text).map((token, index, tokens) => {
    const previous = tokens[index - 1];
    const isFirst = previous === "{" || previous === "[";
    const isEnd = token === "}" || token === "]";
    depth += Number(isFirst) - Number(isEnd);
    if (isFirst !== isEnd || previous === ",") return `\n${"  ".repeat(Math.min(depth, MAX_INDENT))}${token}`;
    return previous === ":" ? ` ${token}` : token;
  });
  return spaced.join("");
}

/** @param {string} json */
export const compactJson = (json) => tokensOf(json).join("");

/**
 * Parses JSON, and returns each number as a string with all its digits.
 * @param {string} json
 */
export const parseExactly = (json) =>
  JSON.parse(json.replace(TOKEN, (token) => (/^[-\d]/.test(token) ? `"${token}"` : token)));

/**
 * The members of a JSON object, each as compact JSON with all its digits. Null for any other text.
 * @param {string} text
 * @returns {Map<string, string> | null}
 */
export function membersOf(text) {
  if (!/^\s*\{/.test(text) || !isJson(text)) return null;
  const tokens = tokensOf(text);
  const members = new Map();
  let depth = 0;
  let start = 1;
  tokens.forEach((token, index) => {
    if (depth === 1 && (token === "," || token === "}") && index > start) {
      members.set(JSON.parse(tokens[start]), tokens.slice(start + 2, index).join(""));
      start = index + 1;
    }
    depth += Number(token === "{" || token === "[") - Number(token === "}" || token === "]");
  });
  return members;
}

/** @param {string} json */
const tokensOf = (json) => Array.from(json.matchAll(TOKEN), ([token]) => token);
