// Downloads the final fills of this peer's member in a market, as a CSV file.

import { LEDGER_TIMEOUT_MS } from "./account.js";
import { get } from "./api.js";
import { csv } from "./csv.js";
import { multiply } from "./decimals.js";
import { make } from "./elements.js";
import { usesDecimalComma } from "./number_fields.js";

const COLUMNS = [
  ...["time", "market", "side", "price", "quantity", "value", "role"],
  ...["counterparty_name", "counterparty", "order_id", "trade_id", "number"],
];
const NUMERIC = ["price", "quantity", "value", "number"];
const URL_LIFETIME_MS = 60_000;
const UNRESOLVED = "A retired key has no known successor. If it was yours, its fills are missing.";

// Return sentences about what the file lacks. Throws if a page cannot be read for any other reason
// than that its trades are gone: a partial file could be mistaken for a complete one.
export async function downloadFills(market, member) {
  const warnings = await finalityWarnings(market);
  const { fills, since, unresolved } = await readFills(market, member);
  const rows = fills.map((fill) => ({ ...fill, value: multiply(fill.price, fill.quantity) }));
  const text = csv(rows, { columns: COLUMNS, numeric: NUMERIC, decimalComma: usesDecimalComma });
  const href = URL.createObjectURL(new Blob([text], { type: "text/csv" }));
  const name = `fills-${market.replace(/[^\p{L}\p{N}-]/gu, "_")}`;
  make("a", { href, download: since ? `${name}-from-${since}.csv` : `${name}.csv` }).click();
  setTimeout(() => URL.revokeObjectURL(href), URL_LIFETIME_MS);
  if (unresolved) warnings.push(UNRESOLVED);
  const gone = `The file begins at trade ${since}: older trades are gone, with any fills in them.`;
  return since ? [gone, ...warnings] : warnings;
}

// Return the fills, the number of the trade from which they are complete, and any unresolved keys.
async function readFills(market, member) {
  let fills = [];
  let since = 0;
  let cursor = 0;
  for (;;) {
    let page;
    try {
      page = await get("fills", { market, member, since: cursor }, LEDGER_TIMEOUT_MS);
    } catch (error) {
      if (!(error.status === 410 && error.since > cursor)) throw error;
      fills = [];
      since = cursor = error.since;
      continue;
    }
    if (!page.fills.length) return { fills, since, unresolved: page.unresolved };
    fills.push(...page.fills);
    cursor = page.next;
  }
}

// This runs before the fills are read, so a fill that it finds final is in the file.
async function finalityWarnings(market) {
  const peer = await get("peer");
  const all = await get("position", { market });
  const final = await get("position", { market, final: true });
  const hasTentative = ["bought", "sold"].some((side) => all[side] !== final[side]);
  return [
    hasTentative && "The file lacks your fills that are not final yet.",
    peer.finality.stalled && "Finality is stalled, so download again once it has resumed.",
    !peer.caught_up && "The peer has not caught up, so the file may lack the newest fills.",
  ].filter(Boolean);
}
