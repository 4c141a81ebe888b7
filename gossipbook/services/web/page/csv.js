// Downloads all final fills of a market as a CSV file.

import { LEDGER_TIMEOUT_MS } from "./account.js";
import { get } from "./api.js";
import { multiply } from "./decimals.js";
import { make } from "./elements.js";

const COLUMNS = [
  ...["time", "market", "side", "price", "quantity", "value", "role"],
  ...["counterparty_name", "counterparty", "order_id", "trade_id"],
];
const BYTE_ORDER_MARK = "\ufeff"; // without it, Excel does not read UTF-8
const URL_LIFETIME_MS = 60_000;

// Throws if a page cannot be read: a partial file could be mistaken for a complete one.
export async function downloadFills(market) {
  const lines = [BYTE_ORDER_MARK, line(COLUMNS)];
  let query = { market };
  for (;;) {
    const { fills, next } = await get("fills", query, LEDGER_TIMEOUT_MS);
    if (!fills.length) break;
    for (const fill of fills) {
      const row = { ...fill, value: multiply(fill.price, fill.quantity) };
      lines.push(line(COLUMNS.map((column) => row[column] ?? "")));
    }
    query = { market, since: next };
  }
  const href = URL.createObjectURL(new Blob(lines, { type: "text/csv" }));
  make("a", { href, download: `fills-${market.replace(/[^\p{L}\p{N}-]/gu, "_")}.csv` }).click();
  setTimeout(() => URL.revokeObjectURL(href), URL_LIFETIME_MS);
}

function line(texts) {
  return `${texts.map(cell).join(",")}\r\n`;
}

// Other members choose names and symbols, and a spreadsheet runs a cell that begins with = + - or @.
// An apostrophe prevents that, also after the separators at which some locales split a line.
function cell(text) {
  const inert = text.replace(/(^|[;\t\r\n])(?=[\s"]*[=+\-@＝＋－＠])/g, "$1'");
  return /[",;\s]/.test(inert) ? `"${inert.replaceAll('"', '""')}"` : inert;
}
