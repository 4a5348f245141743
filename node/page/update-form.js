// The form that adds to a counter, a set or a map. It builds Riak's operations (docs/reference/http.md).

import { byId, render } from "./dom.js";

/** @typedef {{body: string, isIncrement: boolean}} Update */

/** @type {Record<string, {label?: string, action: string}>} */
const WORDS = {
  counter: { label: "Amount", action: "Increment" },
  flag: { action: "Enable" },
  register: { label: "Text", action: "Assign" },
  set: { label: "Element", action: "Add" },
};

const form = /** @type {HTMLFormElement} */ (byId("update"));
const fieldName = /** @type {HTMLInputElement} */ (byId("field-name"));
const fieldType = /** @type {HTMLSelectElement} */ (byId("field-type"));
const operand = /** @type {HTMLInputElement} */ (byId("operand"));

/** @param {string | undefined} bucketType Without a type, the form is hidden. */
export function drawUpdateForm(bucketType) {
  form.hidden = !bucketType;
  if (!bucketType) return;
  const type = updatedType(bucketType);
  const { label, action } = WORDS[type];
  fieldName.disabled = fieldType.disabled = bucketType !== "maps";
  operand.disabled = !label;
  operand.required = type !== "register";
  operand.placeholder = type === "counter" ? "such as 1 or -5" : "";
  const isWrong = type === "counter" && !isAmount(operand.value);
  operand.setCustomValidity(isWrong ? "Enter an integer of 64 bits, such as 1 or -5." : "");
  render(byId("operand-label"), label);
  render(byId("apply"), action);
}

/** @param {{name: string, type: string, operand: string}} field A field of the shown map. */
export function fillUpdateForm(field) {
  [fieldName.value, fieldType.value, operand.value] = [field.name, field.type, field.operand];
  drawUpdateForm("maps");
  operand.focus();
}

/**
 * The update that the form states. The body is built as text, because a JavaScript number cannot hold 64 bits.
 * @param {string} bucketType
 * @returns {Update}
 */
export function enteredUpdate(bucketType) {
  const type = updatedType(bucketType);
  const operation = operationOf(type, operand.value);
  const field = JSON.stringify(`${fieldName.value}_${type}`);
  const body = bucketType === "maps" ? `{"update":{${field}:${operation}}}` : operation;
  return { body, isIncrement: type === "counter" };
}

/** @param {string} bucketType */
function updatedType(bucketType) {
  return bucketType === "counters" ? "counter" : bucketType === "sets" ? "set" : fieldType.value;
}

/** @param {string} text */
const isAmount = (text) => /^[+-]?\d+$/.test(text.trim()) && BigInt.asIntN(64, BigInt(text)) === BigInt(text);

/**
 * @param {string} type
 * @param {string} text
 */
function operationOf(type, text) {
  if (type === "counter") return String(BigInt(text));
  return JSON.stringify(type === "flag" ? "enable" : type === "set" ? { add_all: [text] } : { assign: text });
}
