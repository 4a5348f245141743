// Nodes quote their operating system, as in "Connection refused (os error 111)". The dashboard says what that means.

/**
 * The patterns match the text, because the numbers differ between operating systems.
 * @type {[RegExp, string][]}
 */
const MEANINGS = [
  [/^connection refused/, "nothing listens on its port"],
  [/^connection (reset|aborted)|^broken pipe/, "the other side has closed the connection"],
  [/timed out/, "no answer came in time"],
  [/^no route|unreachable/, "the network has no route to its host"],
  [/^no space left|quota exceeded/, "the disk is full"],
  [/^too many open files/, "the limit of open files is reached"],
  [/^(input\/output|i\/o) error/, "the disk has failed to read or write"],
];

/** @param {string} message */
export const explainOsErrors = (message) =>
  message
    .replace(/((?:I\/O|[A-Z])[a-z /-]*)? \(os error \d+\)/g, (_, text = "") => meaningOf(text.toLowerCase()))
    .replace(/failed to lookup address information: [\w ]*\w/g, "DNS does not resolve its host name");

/** @param {string} text */
function meaningOf(text) {
  const known = MEANINGS.find(([pattern]) => pattern.test(text));
  return known ? known[1] : text;
}
