// Downloads own fills in a listed market or family as a CSV file: the final ones, or without
// witnesses the tentative.

import { LEDGER_TIMEOUT_MS } from "./account.js";
import { get, MAX_TRADES } from "./api.js";
import { csv } from "./csv.js";
import { multiply } from "./decimals.js";
import { make } from "./elements.js";
import { usesDecimalComma } from "./number_fields.js";
import { readTentative } from "./tentative_fills.js";

const COLUMNS = [
  ...["time", "market", "side", "price", "quantity", "value", "role"],
  ...["counterparty_name", "counterparty", "order_id", "trade_id"],
];
const NUMERIC = ["price", "quantity", "value", "number"];
const URL_LIFETIME_MS = 60_000;
const UNRESOLVED = "A retired key has no known successor. If it was yours, its fills are missing.";
const TOO_MANY =
  "The file has only your newest 1,000 trades. `gossipbook trades STORE --tentative` exports all.";
const NOT_LISTED = "The file lacks older fills, such as those from before the network's continuation.";
const STALLED = "Finality is stalled, so download again once it has resumed.";
const BEHIND = "The peer has not caught up, so the file may lack the newest fills.";
const CUT_SHORT = "The peer could not read its ledger to the end, so the file may lack later fills.";
const CUT_OFF = "The peer is cut off or catching up, so other peers may have other fills.";
const CONDITIONS = {
  [STALLED]: (peer) => peer.finality.stalled,
  [BEHIND]: (peer) => !peer.caught_up,
  [CUT_OFF]: (peer) => !peer.caught_up || peer.unreachable.length > 0,
};

// Return whether a download's warning is true of the peer now. One about the file always is.
export function holds(warning, peer) {
  return CONDITIONS[warning]?.(peer) ?? true;
}

// Return sentences about what the file lacks. Throws if a page cannot be read for any other reason
// than that the peer lacks its trades: a partial file could be mistaken for a complete one.
export async function downloadFills({ market }, { peer_id: member }) {
  const warnings = await finalityWarnings(market);
  const { fills, since, unresolved, isCutShort } = await readFills(market, member);
  save(since ? `fills-${market}-from-${since}` : `fills-${market}`, fills, "number");
  if (isCutShort) warnings.push(CUT_SHORT);
  if (unresolved) warnings.push(UNRESOLVED);
  const gone = `The file begins at trade ${since}: older trades are gone, with any fills in them.`;
  return since ? [gone, ...warnings] : warnings;
}

// Return sentences about what the file lacks. Its name and every row say "tentative", and it has no
// column `number`, so that nobody settles from it by mistake.
export async function downloadTentative(listed) {
  const { market } = listed;
  const peer = await get("peer");
  const { trades, fills, isComplete } = await readTentative(listed, peer, MAX_TRADES);
  const rows = fills.map((fill) => ({ ...fill, state: "tentative" }));
  save(`tentative-fills-${market}${isComplete ? "" : "-newest"}`, rows, "state");
  return [
    !isComplete && (trades.length === MAX_TRADES ? TOO_MANY : NOT_LISTED),
    holds(CUT_OFF, peer) && CUT_OFF,
  ].filter(Boolean);
}

function save(name, fills, standing) {
  const rows = fills.map((fill) => ({ ...fill, value: multiply(fill.price, fill.quantity) }));
  const columns = [...COLUMNS, standing, "ref", "other_ref"];
  const text = csv(rows, { columns, numeric: NUMERIC, decimalComma: usesDecimalComma });
  const href = URL.createObjectURL(new Blob([text], { type: "text/csv" }));
  make("a", { href, download: `${name.replace(/[^\p{L}\p{N}-]/gu, "_")}.csv` }).click();
  setTimeout(() => URL.revokeObjectURL(href), URL_LIFETIME_MS);
}

// Return the fills, the number of the trade from which they are complete, and any unresolved keys.
async function readFills(market, member) {
  let fills = [];
  let since = 0;
  let cursor = 0;
  let page;
  for (;;) {
    try {
      page = await get("fills", { market, member, since: cursor }, LEDGER_TIMEOUT_MS);
    } catch (error) {
      if (error.code === "HistoryUnavailable" && fills.length)
        return { fills, since, unresolved: page.unresolved, isCutShort: true };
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
  const [newest] = await get("trades", { market, own: true, last: 1 });
  const hasTentative = newest && !newest.final;
  return [
    hasTentative && "The file lacks your fills that are not final yet.",
    ...[STALLED, BEHIND].filter((warning) => holds(warning, peer)),
  ].filter(Boolean);
}
