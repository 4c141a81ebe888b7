// The book: the best prices around the spread, which stays in the middle.

import { grouped, subtract } from "./decimals.js";
import { $, fill, make, write } from "./elements.js";
import { isOpen } from "./market_view.js";
import { whyClosed } from "./terms.js";

// Always this many rows, so that the form below never moves, and begins on the first screen.
const LEVELS_ON_PHONE = 3;
const onPhone = matchMedia("(max-width: 700px)");

// `choose` is called with the price of a clicked row.
export function setUpBook(choose) {
  for (const side of ["asks", "bids"])
    $(`#${side}`).onclick = ({ target }) => {
      const { price } = target.closest("tr").dataset;
      if (price) choose(price);
    };
}

export function drawBook({ market, view }) {
  const count = levelsThatFit();
  const best = { asks: view?.best("asks", count) ?? [], bids: view?.best("bids", count) ?? [] };
  const own = new Set(
    view ? [...view.orders.values()].filter(isOpen).map(({ price }) => price) : [],
  );
  const depth = (levels) => levels.reduce((sum, [, quantity]) => sum + Number(quantity), 0);
  const deepest = Math.max(depth(best.asks), depth(best.bids));
  for (const side of ["asks", "bids"]) {
    let sum = 0; // only for the length of a bar, so rounding is harmless
    const rows = best[side].map(([price, quantity]) => {
      sum += Number(quantity);
      return { price, quantity, share: sum / deepest, isOwn: own.has(price) };
    });
    while (rows.length < count) rows.push({});
    if (side === "asks") rows.reverse();
    fill($(`#${side}`), rows, { key: (_, index) => index, create: createLevel, show: showLevel });
  }
  write($("#spread td"), view ? spread(best, market) : "");
}

function levelsThatFit() {
  if (onPhone.matches) return LEVELS_ON_PHONE;
  const [panel, head, row] = ["#book", "#book thead", "#spread"].map((name) => $(name));
  const room = panel.getBoundingClientRect().bottom - head.getBoundingClientRect().bottom - 12;
  return Math.max(5, Math.floor((room / row.offsetHeight - 1) / 2));
}

function createLevel() {
  return make("tr", {}, make("td"), make("td"));
}

function showLevel(row, { price = "", quantity = "", share = 0, isOwn = false }) {
  row.dataset.price = price;
  row.classList.toggle("own", isOwn);
  row.title = isOwn ? "You have an order at this price" : "";
  row.style.setProperty("--share", `${(100 * share).toFixed(1)}%`);
  write(row.children[0], grouped(price));
  write(row.children[1], grouped(quantity));
}

function spread({ asks: [ask], bids: [bid] }, market) {
  if (!ask && !bid) return whyClosed(market) ?? "The book is empty";
  if (!ask) return "No asks";
  if (!bid) return "No bids";
  return `Spread ${grouped(subtract(ask[0], bid[0]))}`;
}
