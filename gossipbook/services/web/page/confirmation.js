// The dialog that confirms an order with warnings. "Back" has the focus, so that a second Enter
// sends nothing.

import { $, make, write } from "./elements.js";

const dialog = $("#confirmation");

// Resolve to whether the order may be sent; without warnings, at once.
export async function isConfirmed(question, warnings) {
  if (!warnings.length) return true;
  write($("#confirmation h2"), question);
  $("#warnings").replaceChildren(...warnings.map((warning) => make("p", {}, warning)));
  dialog.showModal();
  const isAccepted = await new Promise((resolve) => {
    $("#confirm").onclick = () => resolve(true);
    $("#decline").onclick = () => resolve(false);
    dialog.onclose = () => dialog.open || resolve(false); // a previous close event may be late
  });
  dialog.close();
  return isAccepted;
}
