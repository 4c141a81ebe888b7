// The dialog that confirms an order with warnings, or a cancellation by key. "Back" has the focus,
// so that a second Enter sends nothing.

import { $, make, write } from "./elements.js";

const dialog = $("#confirmation");

// Resolve to whether the user agrees; without warnings, at once.
export async function isConfirmed(question, warnings, action = "Send anyway") {
  if (!warnings.length) return true;
  write($("#confirmation h2"), question);
  write($("#confirm"), action);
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
