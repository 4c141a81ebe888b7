// The form for new orders.

import { RequestError, wasTokenRefused } from "./api.js";
import { isConfirmed } from "./confirmation.js";
import { compare, grouped, isZero, multiply } from "./decimals.js";
import { $, write, writeLink } from "./elements.js";
import { fillIn, groupingWarnings, numberIn, readNumber, stepByKey } from "./number_fields.js";
import { describeShortfall, orderWarnings } from "./order_check.js";
import { noteNumbers, numberOf, stateOf, whatOf } from "./order_text.js";
import { sweep } from "./price_check.js";
import { whyClosed } from "./terms.js";
import { failureText, placeOrder } from "./writes.js";

const HOW_TO_TRADE =
  "To trade, add #token=TOKEN to this page's address. When the peer started, it printed that " +
  "link, or the file with the token.";
const AWAITS_HISTORY = "Orders wait until another peer has reported your earlier ones, if any.";
const MAX_REF_BYTES = 128;
const form = $("#ticket form");

let state, redraw;
let answer = { text: "" }; // the latest result: { text, isBad }, { error } or { order, shortfall }
let progress = null; // of the order in flight, as text
let isEdited = false; // since the last order was read from the form
let interruptedIn = null; // the round that ended while an order was being typed

export function setUpTicket(pageState, redrawPage) {
  [state, redraw] = [pageState, redrawPage];
  form.onsubmit = async (event) => {
    event.preventDefault();
    if (progress) return;
    if (answer.order && !isEdited && !form.quantity.value) return startOrder(); // a second Enter
    try {
      await send(state.market);
    } catch (error) {
      answer = { error };
    }
    showProgress(null);
    if (answer.error || answer.order?.state === "rejected") // on a phone, it may be below the screen
      requestAnimationFrame(() => $("#answer").scrollIntoView({ block: "nearest" }));
  };
  form.oninput = () => {
    isEdited = true;
    if (answer.error && !(answer.error instanceof RequestError)) answer = { text: "" };
    redraw();
  };
  form.quantity.onkeydown = (event) => stepByKey(event, state.market?.lot_size);
  form.price.onkeydown = (event) =>
    stepByKey(event, state.market?.tick_size, firstPrice(state.view));
}

export function drawTicket({ peer, market, view, mayTrade }) {
  const { side, kind } = form.elements;
  const closed = whyClosed(market);
  form.hidden = !mayTrade || !!market?.family;
  const action = `${side.value === "buy" ? "Buy" : "Sell"} ${market?.market ?? ""}`;
  write($("#send"), progress ?? closed ?? action);
  $("#send").ariaDisabled = !!progress; // a disabled button would lose the focus
  $("#send").className = side.value;
  $("#send").disabled = !peer || !!peer.obstacle || !!closed;
  form.price.disabled = kind.value === "market";
  form.price.placeholder = market ? `tick ${market.tick_size}` : "";
  form.quantity.placeholder = market ? `lot ${market.lot_size}` : "";
  write($("#value"), valueOfOrder(view));
  if (peer?.obstacle && answer.error?.status === 503 && !answer.error.doubt)
    answer = { text: "Not sent." }; // the obstacle is shown while it lasts
  const { text, isBad } = currentAnswer(state);
  $("#obstacle").hidden = text !== AWAITS_HISTORY;
  write($("#obstacle p"), peer?.obstacle ?? "");
  write($("#answer"), text);
  $("#answer").classList.toggle("bad", !!isBad);
  writeLink($("#last-round"), answer.lastRound, `Look back at ${answer.lastRound}`);
}

export function startOrder(side) {
  if (side) {
    form.elements.side.value = side;
    interruptedIn = null;
  }
  form.quantity.focus();
  form.quantity.select();
}

// Return whether a field is the one in which an order begins, with nothing that typing would keep.
export function isAtStartOfOrder(field) {
  return field === form.quantity && field.selectionEnd - field.selectionStart === field.value.length;
}

// Apply an arrow key to the price. Return false if the form has none.
export function stepPrice(event) {
  if (form.hidden || form.price.disabled) return false;
  form.price.focus();
  form.price.dispatchEvent(new KeyboardEvent("keydown", event));
  return true;
}

export function fillInPrice(price) {
  if (form.elements.kind.value === "market") form.elements.kind.value = "limit";
  form.price.disabled = false;
  fillIn(form.price, price);
  form.dispatchEvent(new Event("input"));
  startOrder();
}

export function clearTicket() {
  form.quantity.value = form.price.value = form.ref.value = "";
  answer = { text: "" };
  isEdited = false;
  interruptedIn = null;
}

// Clear the form, as the page has left the round `last` by itself. A user who has not noticed types
// the rest of the order into the empty form, so that order needs a confirmation.
export function leaveRound(last, next) {
  const interrupted = isEdited ? last : interruptedIn;
  const unsent = isEdited ? " The order that you were typing was not sent." : "";
  const { order } = answer;
  clearTicket();
  interruptedIn = interrupted;
  const text = `${last} is over; now trading in ${next}.${unsent}`;
  const wasTooLate = order?.market === last && order.reason === "market-closed";
  answer = { lastRound: last, ...(wasTooLate ? { order } : { text, isBad: !!unsent }) };
}

export function reportUnlisted(symbol) {
  const text = `The link names the market ${symbol}, which this peer does not have.`;
  answer = { text, isBad: true };
}

// Show this order and its state below the form. If its market is not in view, the stream follows it.
export function report(order, shortfall = "") {
  noteNumbers([order]);
  if (order.filled && order.market !== state.market.market) state.newFills.watch([order]);
  answer = { order, shortfall };
}

function currentAnswer({ peer, whole, fills, newFills, mayTrade }) {
  const { error } = answer;
  if (!mayTrade) {
    const refusal = wasTokenRefused() && "The peer has refused the token of this page.";
    return { text: [refusal, error?.doubt, HOW_TO_TRADE].filter(Boolean).join(" ") };
  }
  if (peer?.obstacle && peer.awaits_history && !peer.links.length) return { text: AWAITS_HISTORY };
  if (peer?.obstacle) return { text: peer.obstacle };
  if (progress) return { text: progress };
  if (error) return { text: failureText(error), isBad: !error.isOver || !!error.doubt };
  if (!answer.order) return answer;
  const { id } = answer.order;
  const order = whole?.orders.get(id) ?? newFills.lastSeen(id) ?? answer.order;
  const name = [numberOf(order), whatOf(order), `in ${order.market}`].filter(Boolean).join(" ");
  const isBad = order.state === "rejected";
  const text = `${name}: ${stateOf(order, { peer, fills })}`;
  return { text: isBad && answer.shortfall ? `${text}. ${answer.shortfall}` : text, isBad };
}

// Price times quantity; for a market order, what the book offers now.
function valueOfOrder(view) {
  const [quantity, price] = [form.quantity, form.price].map(numberIn);
  if (!quantity || isZero(quantity)) return "–";
  if (!form.price.disabled) return price ? grouped(multiply(quantity, price)) : "–";
  const side = form.elements.side.value;
  const levels = view?.best(side === "buy" ? "asks" : "bids", Infinity) ?? [];
  const swept = sweep({ side, quantity }, levels);
  if (!swept.worst) return "–";
  const part = compare(swept.quantity, quantity) ? ` for ${grouped(swept.quantity)}` : "";
  return `about ${grouped(swept.value)}${part}`;
}

async function send(market) {
  const order = read(market);
  const typed = form.quantity.value;
  const warnings = groupingWarnings(form.quantity, form.price);
  const lastRound = interruptedIn;
  if (lastRound) warnings.push(`You began to type an order in ${lastRound}, which is over.`);
  isEdited = false;
  showProgress("Checking …");
  warnings.push(...(await orderWarnings(order, market, state)));
  const question = `${whatOf(order).replace(/^./, (first) => first.toUpperCase())} in ${order.market}?`;
  const maySend = await isConfirmed(question, warnings);
  if (interruptedIn === lastRound) interruptedIn = null;
  if (!maySend) {
    answer = { text: "Not sent." };
    return;
  }
  showProgress("Sending …");
  const placed = await placeOrder(order);
  report(placed, await describeShortfall(placed.reason, order));
  if (placed.state === "rejected") return; // it stays in the form, to be corrected
  if (form.quantity.value !== typed) return; // the next order is being typed
  form.quantity.value = "";
  if (form.ref.value === order.ref) form.ref.value = "";
  if (document.activeElement.matches("#ticket input")) form.quantity.focus();
}

function showProgress(text) {
  progress = text;
  redraw();
}

function read({ market, tick_size, lot_size }) {
  const { side, kind } = form.elements;
  const quantity = readNumber(form.quantity, "quantity", lot_size);
  const order = { market, side: side.value, quantity };
  if (form.ref.value) order.ref = readRef(form.ref.value);
  if (kind.value === "market") return { ...order, type: "market" };
  order.price = readNumber(form.price, "price", tick_size);
  if (kind.value === "post") order.post_only = true;
  else if (kind.value !== "limit") order.time_in_force = kind.value;
  return order;
}

function readRef(ref) {
  if (/\p{Cc}/u.test(ref)) throw new Error("Remove tabs and control characters from the reference.");
  const size = new TextEncoder().encode(ref).length;
  if (size <= MAX_REF_BYTES) return ref;
  const unit = size === ref.length ? "characters" : "bytes";
  throw new Error(`The reference has ${size} ${unit}. Shorten it to ${MAX_REF_BYTES}.`);
}

// Return the initial price: the best on the order's side, or else on the opposite side.
function firstPrice(view) {
  const [own, other] = form.elements.side.value === "buy" ? ["bids", "asks"] : ["asks", "bids"];
  return (view?.best(own, 1)[0] ?? view?.best(other, 1)[0])?.[0];
}
