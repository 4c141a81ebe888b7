// Input fields for prices and quantities. A comma is a decimal separator, whatever the browser's
// language: a phone's keypad follows the region, and may have no point.

import { digitsOf, grouped, isMultiple, isZero, step } from "./decimals.js";

export const usesDecimalComma = (1.5).toLocaleString().includes(",");
const UNITS = { price: "tick size", quantity: "lot size" };
const GROUPED = usesDecimalComma ? /^[1-9]\d{0,2}\.\d{3}$/ : /^[1-9]\d{0,2},\d{3}$/;
const filledIn = new WeakMap(); // by field: the number that the page wrote, until the user types

// Return the number in a field in the API's format; undefined if there is none.
export function numberIn(field) {
  // A space may only group thousands: "10 50" is a quantity and a price, without the Tab.
  const ungrouped = field.value.trim().replace(/^\d{1,3}(\s\d{3})+(?!\d)/, withoutSpaces);
  const plain = ungrouped.replace(",", ".");
  if (!/^(\d+\.?\d*|\.\d+)$/.test(plain)) return undefined;
  return plain.replace(/^\./, "0.").replace(/\.(000)?$/, ""); // a question must not show 2 as 2.000
}

// Return the "price" or "quantity" in a field. Throws an Error that says how to correct it.
export function readNumber(field, name, unit) {
  const number = numberIn(field);
  if (!field.value.trim()) throw new Error(`Enter a ${name}.`);
  if (/^\s*[-−]\d/.test(field.value) || (number && isZero(number)))
    throw new Error(`The ${name} must be above 0.`);
  if (!number) {
    const example = digitsOf(unit) ? `${unit} or ${unit.replace(".", ",")}` : step(unit, unit, 11);
    throw new Error(`The ${name} “${field.value}” is not a number. Write one such as ${example}.`);
  }
  if (!isMultiple(number, unit))
    throw new Error(`The ${name} ${number} is not a multiple of the ${UNITS[name]}, ${unit}.`);
  return number;
}

// Write a number into a field. Unlike a typed one, it has only one meaning.
export function fillIn(field, number) {
  field.value = number;
  filledIn.set(field, number);
  field.onbeforeinput = () => {
    filledIn.delete(field);
  };
}

// Return a warning for each field whose mark separates thousands in the browser's language, as in
// the English 1,250 and the German 1.250.
export function groupingWarnings(...fields) {
  return fields
    .filter((field) => !field.disabled && filledIn.get(field) !== field.value)
    .map((field) => field.value.trim())
    .filter((text) => GROUPED.test(text))
    .map((text) => {
      const [whole, fraction] = text.split(/[.,]/);
      const mark = usesDecimalComma ? "," : ".";
      const read = isZero(fraction) ? whole : `${whole}${mark}${fraction}`;
      return `“${text}” is read as ${read}, not as ${grouped(whole + fraction)}.`;
    });
}

// Let the arrow keys change a field by one unit, or ten with Shift. If empty, use `first`.
export function stepByKey(event, unit, first = unit) {
  const direction = { ArrowUp: 1, ArrowDown: -1 }[event.key];
  if (!direction || !unit) return;
  event.preventDefault();
  const field = event.target;
  const number = numberIn(field);
  fillIn(field, number ? step(number, unit, direction * (event.shiftKey ? 10 : 1)) : first);
  field.dispatchEvent(new Event("input", { bubbles: true }));
}

function withoutSpaces(text) {
  return text.replace(/\s/g, "");
}
