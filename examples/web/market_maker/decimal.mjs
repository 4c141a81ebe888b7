// Exact decimals as BigInts that count units of 10^-36, so +, -, <, === and % work as they are.
//
// Prices and quantities have at most 18 decimals, so their products fit, too. The scale does not
// depend on a market's tick and lot size, which a listing can make finer at any time.

const DECIMALS = 36;
const ONE = 10n ** BigInt(DECIMALS);

export function parse(text) {
  const [, whole, fraction = ""] = /^(-?\d+)(?:\.(\d{1,36}))?$/.exec(text) ?? [];
  if (whole === undefined) throw new Error(`invalid number "${text}": write it like 10.25`);
  return BigInt(whole + fraction.padEnd(DECIMALS, "0"));
}

export function format(value) {
  if (value < 0n) return `-${format(-value)}`;
  const fraction = `${value % ONE}`.padStart(DECIMALS, "0").replace(/0+$/, "");
  return fraction ? `${value / ONE}.${fraction}` : `${value / ONE}`;
}

export function multiply(price, quantity) {
  return (price * quantity) / ONE;
}

export function roundDown(value, step) {
  return value - (((value % step) + step) % step); // % alone would round towards zero
}

export function roundUp(value, step) {
  return -roundDown(-value, step);
}
