// The dialog that changes the price or the remaining quantity of an open order.

import { isConfirmed } from "./confirmation.js";
import { compare, grouped, multiply, subtract } from "./decimals.js";
import { $, write } from "./elements.js";
import { fillIn, groupingWarnings, numberIn, readNumber, stepByKey } from "./number_fields.js";
import { describeShortfall, orderWarnings } from "./order_check.js";
import { numberOf, REASONS, whatOf } from "./order_text.js";
import { amendOrder, failureText } from "./writes.js";

const dialog = $("#amendment");
const form = $("#amendment form");
const { remaining: quantityField, limit: priceField } = form.elements;

let editing = null; // the order as it was when the dialog opened, and its market
let isSending = false;
let failure = null;

// `amended` is called with the order after a successful change.
export function setUpAmendment(state, amended) {
  form.oninput = () => {
    if (!failure?.doubt) failure = null;
    drawAmendment();
  };
  quantityField.onkeydown = (event) => stepByKey(event, editing.market.lot_size);
  priceField.onkeydown = (event) => stepByKey(event, editing.market.tick_size);
  $("#keep").onclick = () => dialog.close();
  dialog.oncancel = (event) => isSending && event.preventDefault(); // the outcome is shown here
  form.onsubmit = async (event) => {
    event.preventDefault();
    if (isSending) return;
    isSending = true;
    failure = null;
    drawAmendment();
    try {
      const order = await send(editing, state);
      if (order) {
        dialog.close();
        amended(order);
      }
    } catch (error) {
      failure = error;
      if (!dialog.open) dialog.showModal();
    }
    isSending = false;
    drawAmendment();
  };
}

export function startAmendment(order, market) {
  if (isSending) return;
  editing = { order, market };
  write($("#amendment h2"), `Amend ${numberOf(order)}: ${whatOf(order)} in ${order.market}`);
  failure = null;
  fillIn(quantityField, order.remaining);
  fillIn(priceField, order.price);
  drawAmendment();
  dialog.showModal();
  priceField.select();
}

export function drawAmendment() {
  $("#amend").ariaDisabled = $("#keep").disabled = isSending;
  write($("#amend"), isSending ? "Sending …" : "Amend");
  write($("#amendment .error"), failure ? failureText(failure) : "");
  const [quantity, price] = [quantityField, priceField].map(numberIn);
  write($("#amended-value"), quantity && price ? grouped(multiply(quantity, price)) : "–");
}

// Return the amended order, or null if the user did not confirm.
async function send({ order, market }, state) {
  const quantity = readNumber(quantityField, "quantity", market.lot_size);
  const price = readNumber(priceField, "price", market.tick_size);
  const change = changeOf(order, quantity, price);
  if (!Object.keys(change).length) throw new Error("Change the quantity or the price.");

  const wanted = { market: order.market, side: order.side, quantity, price };
  const warnings = groupingWarnings(quantityField, priceField);
  warnings.push(...(await orderWarnings(wanted, market, state, change)));
  const question = `Amend ${numberOf(order)} to ${whatOf(wanted)} in ${order.market}?`;
  if (!(await isConfirmed(question, warnings))) return null;

  const amended = await amendOrder(order.id, change);
  if (!amended.refused) return amended;
  const shortfall = await describeShortfall(amended.refused, wanted, order);
  throw new Error(`Not amended: ${REASONS[amended.refused] ?? amended.refused}. ${shortfall}`);
}

// Only what the user changed is sent, and a decrease is relative. Otherwise a fill that occurs
// while the dialog is open would be ordered again.
function changeOf(order, quantity, price) {
  const change = compare(price, order.price) ? { price } : {};
  const growth = compare(quantity, order.remaining);
  if (growth > 0) change.quantity = quantity;
  if (growth < 0) change.reduce_by = subtract(order.remaining, quantity);
  return change;
}
