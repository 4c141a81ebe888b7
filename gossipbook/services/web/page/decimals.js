// Exact decimal arithmetic on strings. JavaScript's numbers would lose digits, so prices and
// quantities are computed as BigInt multiples of their last digit.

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

// `first` must be at least `second`.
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

// Return `text` moved by `count` multiples of `unit`, but no less than `unit`.
export function step(text, unit, count) {
  const [from, size] = aligned(text, unit);
  const below = from / size;
  const start = count < 0 && from % size ? below + 1n : below; // the first step snaps to the grid
  const multiple = start + BigInt(count);
  return fromUnits((multiple < 1n ? 1n : multiple) * toUnits(unit, digitsOf(unit)), digitsOf(unit));
}

// Separate thousands with thin spaces, since some locales read a comma as a decimal point.
export function grouped(text) {
  const [whole, fraction] = text.split(".");
  const groups = whole.replace(/\B(?=(\d{3})+$)/g, "\u202f");
  return fraction === undefined ? groups : `${groups}.${fraction}`;
}

// Return both numbers scaled to the same number of decimals, and that number.
function aligned(first, second) {
  const digits = Math.max(digitsOf(first), digitsOf(second));
  return [toUnits(first, digits), toUnits(second, digits), digits];
}
