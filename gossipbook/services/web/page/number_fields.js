// Input fields for prices and quantities. A comma is a decimal separator, whatever the browser's
// language: a phone's keypad follows the region, and may have no point.

import { grouped, isMultiple, isZero, step } from "./decimals.js";

export const usesDecimalComma = (1.5).toLocaleString().includes(",");
const UNITS = { price: "tick size", quantity: "lot size" };

// Return the number in a field in the API's format; undefined if there is none.
export function numberIn(field) {
  const plain = field.value.replace(/\s/g, "").replace(",", ".");
  if (!/^(\d+\.?\d*|\.\d+)$/.test(plain)) return undefined;
  return plain.replace(/^\./, "0.").replace(/\.$/, "");
}

// Return the "price" or "quantity" in a field. Throws an Error that says how to correct it.
export function readNumber(field, name, unit) {
  const number = numberIn(field);
  if (!field.value.trim()) throw new Error(`Enter a ${name}.`);
  if (!number)
    throw new Error(`The ${name} “${field.value}” is not a number. Write 1234.5 or 1234,5.`);
  if (isZero(number)) throw new Error(`The ${name} must be above 0.`);
  if (!isMultiple(number, unit))
    throw new Error(`The ${name} ${number} is not a multiple of the ${UNITS[name]}, ${unit}.`);
  return number;
}

// Return a warning for each field whose comma may be meant to separate thousands, as in 1,250.
export function commaWarnings(...fields) {
  return fields
    .filter((field) => !usesDecimalComma && !field.disabled)
    .map((field) => field.value.trim())
    .filter((text) => /^[1-9]\d{0,2},\d{3}$/.test(text))
    .map(
      (text) =>
        `“${text}” is read as ${text.replace(",", ".")}, not as ${grouped(text.replace(",", ""))}.`,
    );
}

// Let the arrow keys change a field by one unit, or ten with Shift. If empty, use `first`.
export function stepByKey(event, unit, first = unit) {
  const direction = { ArrowUp: 1, ArrowDown: -1 }[event.key];
  if (!direction || !unit) return;
  event.preventDefault();
  const field = event.target;
  const number = numberIn(field);
  field.value = number ? step(number, unit, direction * (event.shiftKey ? 10 : 1)) : first;
  field.dispatchEvent(new Event("input", { bubbles: true }));
}
