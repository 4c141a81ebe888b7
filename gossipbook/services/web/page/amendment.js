// The dialog that changes the price or the remaining quantity of an open order.

import { isConfirmed } from "./confirmation.js";
import { compare, grouped, multiply, subtract } from "./decimals.js";
import { $, write } from "./elements.js";
import { commaWarnings, numberIn, readNumber, stepByKey } from "./number_fields.js";
import { numberOf, REASONS, whatOf } from "./order_text.js";
import { priceWarnings } from "./price_check.js";
import { amendOrder } from "./writes.js";

const dialog = $("#amendment");
const form = $("#amendment form");
const { remaining: quantityField, limit: priceField } = form.elements;

let editing = null; // the order as it was when the dialog opened, and its market
let isSending = false;

// `amended` is called with the order after a successful change.
export function setUpAmendment(amended) {
  form.oninput = drawValue;
  quantityField.onkeydown = (event) => stepByKey(event, editing.market.lot_size);
  priceField.onkeydown = (event) => stepByKey(event, editing.market.tick_size);
  $("#keep").onclick = () => dialog.close();
  dialog.oncancel = (event) => isSending && event.preventDefault(); // the outcome is shown here
  form.onsubmit = async (event) => {
    event.preventDefault();
    if (isSending) return;
    isSending = $("#keep").disabled = true;
    try {
      const order = await send(editing);
      if (order) {
        dialog.close();
        amended(order);
      }
    } catch (error) {
      write($("#amendment .error"), error.message);
      if (!dialog.open) dialog.showModal();
    }
    isSending = $("#keep").disabled = false;
  };
}

export function startAmendment(order, market) {
  if (isSending) return;
  editing = { order, market };
  write($("#amendment h2"), `Amend ${numberOf(order)}: ${whatOf(order)} in ${order.market}`);
  write($("#amendment .error"), "");
  quantityField.value = order.remaining;
  priceField.value = order.price;
  drawValue();
  dialog.showModal();
  priceField.select();
}

function drawValue() {
  const [quantity, price] = [quantityField, priceField].map(numberIn);
  write($("#amended-value"), quantity && price ? grouped(multiply(quantity, price)) : "–");
}

// Return the amended order, or null if the user did not confirm.
async function send({ order, market }) {
  const quantity = readNumber(quantityField, "quantity", market.lot_size);
  const price = readNumber(priceField, "price", market.tick_size);
  const change = changeOf(order, quantity, price);
  if (!Object.keys(change).length) throw new Error("Change the quantity or the price.");

  const wanted = { side: order.side, quantity, price };
  const warnings = commaWarnings(quantityField, priceField);
  if (change.price) warnings.push(...(await priceWarnings(wanted, market)));
  if (!(await isConfirmed(`Amend ${numberOf(order)} to ${whatOf(wanted)}?`, warnings))) return null;

  const amended = await amendOrder(order.id, change);
  if (!amended.refused) return amended;
  throw new Error(`Not amended: ${REASONS[amended.refused] ?? amended.refused}.`);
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
