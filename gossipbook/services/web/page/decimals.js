// Prices and quantities are text. JavaScript's numbers would lose digits, so what must be exact is
// counted in whole units of the last digit, as BigInt.

export function digitsOf(text) {
  return text.split(".")[1]?.length ?? 0;
}

// toUnits("1.5", 3) is 1500n.
export function toUnits(text, digits) {
  const [whole, fraction = ""] = text.split(".");
  return BigInt(whole + fraction.padEnd(digits, "0"));
}

export function fromUnits(units, digits) {
  const text = String(units).padStart(digits + 1, "0");
  return digits ? `${text.slice(0, -digits)}.${text.slice(-digits)}` : text;
}

export function isZero(text) {
  return !/[1-9]/.test(text);
}

// Return -1, 0 or 1.
export function compare(first, second) {
  const [left, right] = aligned(first, second);
  return left < right ? -1 : left > right ? 1 : 0;
}

export function add(first, second) {
  const [left, right, digits] = aligned(first, second);
  return fromUnits(left + right, digits);
}

// `first` must not be the smaller one.
export function subtract(first, second) {
  const [left, right, digits] = aligned(first, second);
  return fromUnits(left - right, digits);
}

export function multiply(first, second) {
  const [left, right] = [first, second].map((text) => toUnits(text, digitsOf(text)));
  return fromUnits(left * right, digitsOf(first) + digitsOf(second));
}

// Rounded half up to this many decimals.
export function divide(dividend, divisor, digits) {
  const [left, right] = aligned(dividend, divisor);
  return fromUnits((2n * left * 10n ** BigInt(digits) + right) / (2n * right), digits);
}

export function isMultiple(text, unit) {
  const [number, size] = aligned(text, unit);
  return number % size === 0n;
}

// The number that is `count` multiples of `unit` away, and at least one of them.
export function step(text, unit, count) {
  const [from, size] = aligned(text, unit);
  const below = from / size;
  const start = count < 0 && from % size ? below + 1n : below; // off the grid: first onto it
  const multiple = start + BigInt(count);
  return fromUnits((multiple < 1n ? 1n : multiple) * toUnits(unit, digitsOf(unit)), digitsOf(unit));
}

// Thin spaces between thousands; they are not commas, which some people read as points.
export function grouped(text) {
  const [whole, fraction] = text.split(".");
  const groups = whole.replace(/\B(?=(\d{3})+$)/g, "\u202f");
  return fraction === undefined ? groups : `${groups}.${fraction}`;
}

// Return both numbers in the same units, and the decimals of those.
function aligned(first, second) {
  const digits = Math.max(digitsOf(first), digitsOf(second));
  return [toUnits(first, digits), toUnits(second, digits), digits];
}
