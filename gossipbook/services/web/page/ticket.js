// The form for new orders.

import { ask, token } from "./api.js";
import { step, typed } from "./decimals.js";
import { $, write } from "./elements.js";
import { numberOf, REASONS, stateOf, whatOf } from "./orders.js";
import { whyClosed } from "./terms.js";

const HOW_TO_TRADE =
  "This page only shows the market. To trade, add #token=TOKEN to its address. When the peer " +
  "started, it printed that link, or the file with the token.";
const form = $("#ticket form");
const hasDecimalComma = (1.5).toLocaleString().includes(",");

const unanswered = new Map(); // client_ids of orders whose answer is awaited or was lost
let answer = { text: "" }; // to the latest order or cancellation: text, isBad, or the placed order
let isSending = false;
let latestId = 0n;

export function setUpTicket(state, redraw) {
  form.onsubmit = async (event) => {
    event.preventDefault();
    await send(state.market.market, redraw);
  };
  form.onchange = redraw;
  form.onkeydown = (event) => {
    if (event.key === "Enter" && event.repeat) event.preventDefault(); // a held key is one order
  };
  for (const name of ["quantity", "price"]) {
    form[name].addEventListener("beforeinput", writePoint);
    form[name].onkeydown = (event) => stepByKey(event, state, name);
  }
}

export function drawTicket({ peer, market, view, mayTrade }) {
  const { side, kind } = form.elements;
  const closed = whyClosed(market);
  form.hidden = !mayTrade;
  write($("#send"), closed ?? (side.value === "buy" ? "Buy" : "Sell"));
  $("#send").className = side.value;
  $("#send").disabled = !peer || !!peer.obstacle || !!closed;
  form.price.disabled = kind.value === "market";
  const { text, isBad } = current(peer, view, mayTrade);
  write($("#answer"), text);
  $("#answer").classList.toggle("bad", !!isBad);
}

export function startOrder(side) {
  if (side) form.elements.side.value = side;
  form.quantity.focus();
  form.quantity.select();
}

export function fillInPrice(price) {
  if (form.elements.kind.value === "market") form.elements.kind.value = "limit";
  form.price.disabled = false;
  form.price.value = price;
  startOrder();
}

export function clearTicket() {
  form.quantity.value = form.price.value = "";
  answer = { text: "" };
}

// Ask for a cancellation, and say what is wrong if the peer refuses.
export async function cancel(query, redraw) {
  try {
    const { refused } = await ask("DELETE", query);
    if (!refused) return;
    answer = { text: `Not cancelled: ${REASONS[refused] ?? refused}.`, isBad: true };
  } catch (error) {
    answer = { text: error.message, isBad: true };
  }
  redraw();
}

function current(peer, view, mayTrade) {
  if (!mayTrade) return { text: answer.isBad ? `${answer.text} ${HOW_TO_TRADE}` : HOW_TO_TRADE };
  if (peer?.obstacle) return { text: peer.obstacle };
  if (!answer.order) return answer;
  const order = view?.orders.get(answer.order.id) ?? answer.order;
  const text = [numberOf(order), whatOf(order)].filter(Boolean).join(" ");
  return { text: `${text}: ${stateOf(order)}`, isBad: order.state === "rejected" };
}

async function send(market, redraw) {
  if (isSending) return;
  isSending = true;
  try {
    answer = { order: await place(read(market)) };
    form.quantity.value = "";
    if (document.activeElement.matches("input")) form.quantity.focus();
  } catch (error) {
    answer = { text: error.message, isBad: true };
    if (error.isUndecided) answer.text += " Press again to make sure: it is not placed twice.";
  }
  isSending = false;
  redraw();
}

// The same order keeps its client_id until there is an answer. A refused token is no answer to an
// earlier attempt, which may have placed the order.
async function place(order) {
  const key = JSON.stringify(order);
  const isRetry = unanswered.has(key);
  const client_id = unanswered.get(key) ?? nextId();
  unanswered.set(key, client_id);
  try {
    const placed = await ask("POST", null, { ...order, client_id });
    unanswered.delete(key);
    return placed;
  } catch (error) {
    const isTokenRefused = !token();
    const mayBePlaced = error.isUndecided || (isRetry && isTokenRefused);
    if (!mayBePlaced) unanswered.delete(key);
    throw error;
  }
}

function read(market) {
  const { side, quantity, price, kind } = form.elements;
  const order = { market, side: side.value, quantity: typed(quantity.value, "quantity") };
  if (kind.value === "market") return { ...order, type: "market" };
  order.price = typed(price.value, "price");
  if (kind.value === "post") order.post_only = true;
  if (kind.value === "ioc" || kind.value === "fok") order.time_in_force = kind.value;
  return order;
}

// Nanoseconds since 1970, as other programs with this key count. Text, because it is beyond 2^53.
function nextId() {
  const now = BigInt(Date.now()) * 1_000_000n;
  latestId = now > latestId ? now : latestId + 1n;
  return String(latestId);
}

// Phones offer only a comma if people write 1,5 there. The field shows the point that is sent.
function writePoint(event) {
  if (event.data !== "," || !hasDecimalComma) return;
  event.preventDefault();
  const { selectionStart, selectionEnd } = event.target;
  event.target.setRangeText(".", selectionStart, selectionEnd, "end");
}

function stepByKey(event, { market, view }, name) {
  const way = { ArrowUp: 1, ArrowDown: -1 }[event.key];
  if (!way || !market) return;
  event.preventDefault();
  const unit = name === "price" ? market.tick_size : market.lot_size;
  const field = event.target;
  try {
    field.value = step(typed(field.value, name), unit, way * (event.shiftKey ? 10 : 1));
  } catch {
    field.value = (name === "price" && firstPrice(view)) || unit;
  }
}

// The price to begin with: the best one on our own side.
function firstPrice(view) {
  const [own, other] = form.elements.side.value === "buy" ? ["bids", "asks"] : ["asks", "bids"];
  return (view?.best(own, 1)[0] ?? view?.best(other, 1)[0])?.[0];
}
