// Converts between DynamoDB JSON and the plain values that the user sees and edits.
//
// Plain values are JSON, with two additions for the types that JSON lacks: a set is `<<1, 2>>` as in PartiQL, and a
// binary is `base64("AQ==")`. So the text alone decides each type. Numbers stay text, and never lose a digit.

/** @typedef {Record<string, any>} Attribute A value in DynamoDB JSON, such as `{N: "7"}`. */
/** @typedef {Record<string, Attribute>} Item */

/** The last alternative takes any other character, so that no mistake is skipped. */
const TOKEN = /"[^"\\\n]*(?:\\.[^"\\\n]*)*"|<<|>>|[\w.+-]+|\S/gu;
const NUMBER = /^-?\d+(?:\.\d+)?(?:e[+-]?\d+)?$/i;
/** DynamoDB's limit. It also bounds the recursion of the parser. */
const MAX_LEVELS = 32;

/**
 * @param {Attribute} attribute
 * @param {string} [indent] The indentation of the value's line. Without it, the text is one line without spaces.
 * @returns {string}
 */
export function plainText(attribute, indent) {
  const [[type, value]] = Object.entries(attribute);
  if (type === "M") return mapText(Object.entries(value), indent);
  if (type === "L") {
    const elements = value.map((/** @type {Attribute} */ element) => plainText(element, deeper(indent)));
    return `[${joined(elements, indent)}]`;
  }
  if (Array.isArray(value)) {
    const members = value.map((member) => plainText({ [type[0]]: member }));
    return `<<${joined(members, indent)}>>`;
  }
  if (type === "B") return `base64("${value}")`;
  return type === "N" ? value : type === "NULL" ? "null" : JSON.stringify(value);
}

/**
 * The item with one value on each line.
 * @param {Item} item
 * @param {string[]} first These attributes come before the others.
 */
export function itemText(item, first) {
  const names = new Set([...first.filter((name) => Object.hasOwn(item, name)), ...Object.keys(item)]);
  /** @type {[string, Attribute][]} */
  const entries = [...names].map((name) => [name, item[name]]);
  return mapText(entries, "");
}

/**
 * The inverse of `itemText`. The node checks the rest, such as the key and the range of numbers.
 * @param {string} text
 * @returns {Item}
 * @throws {SyntaxError} With a message for the user, which names the line.
 */
export function parseItem(text) {
  const parser = new Parser(text);
  parser.require("{");
  const item = parser.map(1);
  if (parser.token() !== "") throw parser.mistake("expected the end of the item");
  return item;
}

/** @param {string} text */
export const isBase64 = (text) => /^[a-z\d+/]*={0,2}$/i.test(text) && text.length % 4 === 0;

/**
 * @param {[string, Attribute][]} entries
 * @param {string | undefined} indent
 */
function mapText(entries, indent) {
  const colon = indent === undefined ? ":" : ": ";
  const members = entries.map(([name, value]) => JSON.stringify(name) + colon + plainText(value, deeper(indent)));
  return `{${joined(members, indent)}}`;
}

/** @param {string | undefined} indent */
const deeper = (indent) => (indent === undefined ? undefined : `${indent}  `);

/**
 * @param {string[]} texts
 * @param {string | undefined} indent
 */
function joined(texts, indent) {
  if (indent === undefined || texts.length === 0) return texts.join();
  return `${texts.map((text) => `\n${deeper(indent)}${text}`).join()}\n${indent}`;
}

class Parser {
  /** @param {string} text */
  constructor(text) {
    this.text = text;
    this.tokens = [...text.matchAll(TOKEN)];
    this.next = 0;
  }

  /**
   * @param {number} level
   * @returns {Attribute}
   */
  value(level) {
    if (level > MAX_LEVELS) throw this.mistake(`an item has at most ${MAX_LEVELS} levels`);
    if (this.accept("{")) return { M: this.map(level + 1) };
    if (this.accept("[")) return { L: this.until("]", () => this.value(level + 1)) };
    if (this.accept("<<")) return this.set();
    if (this.accept("null")) return { NULL: true };
    if (this.accept("true")) return { BOOL: true };
    if (this.accept("false")) return { BOOL: false };
    return this.scalar("a value; a string takes double quotes");
  }

  /**
   * @param {number} level
   * @returns {Item}
   */
  map(level) {
    const names = new Set();
    const entry = () => {
      const name = this.string("a name in double quotes");
      if (names.has(name)) throw this.mistake("this name appears twice");
      names.add(name);
      this.require(":");
      return [name, this.value(level)];
    };
    return Object.fromEntries(this.until("}", entry));
  }

  set() {
    const start = this.next - 1;
    const members = this.until(">>", () => this.scalar("a string, a number or a binary"));
    const [type, other] = new Set(members.flatMap(Object.keys));
    if (!type) throw this.mistake("a set cannot be empty, so remove the attribute", start);
    if (other) throw this.mistake("a set holds only strings, only numbers or only binaries", start);
    return { [`${type}S`]: members.flatMap(Object.values) };
  }

  /**
   * @param {string} expected
   * @returns {Attribute}
   */
  scalar(expected) {
    const token = this.token();
    if (NUMBER.test(token) && this.accept(token)) return { N: token };
    if (!this.accept("base64")) return { S: this.string(expected) };
    this.require("(");
    const base64 = this.string("base64 in double quotes");
    if (!isBase64(base64)) throw this.mistake("this binary is not valid base64");
    this.require(")");
    return { B: base64 };
  }

  /**
   * @param {string} expected
   * @returns {string}
   */
  string(expected) {
    const token = this.token();
    if (!token.startsWith('"')) throw this.mistake(`expected ${expected}`);
    try {
      const text = JSON.parse(token);
      this.next += 1;
      return text;
    } catch {
      throw this.mistake("this string has no closing quote, or is not escaped as in JSON");
    }
  }

  /**
   * Zero or more elements with commas between them, and the closing symbol.
   * @template T
   * @param {string} close
   * @param {() => T} element
   */
  until(close, element) {
    if (this.accept(close)) return [];
    const all = [element()];
    while (this.accept(",")) all.push(element());
    if (!this.accept(close)) throw this.mistake(`expected a comma or ${close}`);
    return all;
  }

  /** Empty at the end of the text. */
  token() {
    return this.tokens[this.next]?.[0] ?? "";
  }

  /** @param {string} expected */
  accept(expected) {
    const isNext = this.token() === expected;
    if (isNext) this.next += 1;
    return isNext;
  }

  /** @param {string} expected */
  require(expected) {
    if (!this.accept(expected)) throw this.mistake(`expected ${expected}`);
  }

  /**
   * @param {string} problem
   * @param {number} at The number of the token.
   */
  mistake(problem, at = this.next) {
    const line = this.text.slice(0, this.tokens[at]?.index).split("\n").length;
    return new SyntaxError(`Line ${line}: ${problem}.`);
  }
}
