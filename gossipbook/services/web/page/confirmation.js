// The dialog that asks before a doubtful order is sent. "Back" has the focus, so that a second Enter
// sends nothing.

import { $, make, write } from "./elements.js";

const dialog = $("#confirmation");
$("#confirm").onclick = () => dialog.close("confirmed");
$("#decline").onclick = () => dialog.close();

// Resolve to whether the order may be sent; without warnings, at once.
export async function isConfirmed(question, warnings) {
  if (!warnings.length) return true;
  write($("#confirmation h2"), question);
  $("#warnings").replaceChildren(...warnings.map((warning) => make("p", {}, warning)));
  dialog.returnValue = "";
  dialog.showModal();
  await new Promise((resume) => (dialog.onclose = resume));
  return dialog.returnValue === "confirmed";
}
