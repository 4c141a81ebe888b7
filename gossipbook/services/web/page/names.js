// Names of traders. Anybody can announce any name, so only the digits of the key identify its owner.

import { make, write } from "./elements.js";

// As in "ann (33059e5b)" and "bob.ed4928c6". The peer appends them, so the last digits are the key's.
const KEY_AT_END = /^(.*?)( \([0-9a-f]{8}\)|\.[0-9a-f]{8})?$/su;

export function nameOf({ name, peer_id }) {
  return name ?? peer_id.slice(0, 8);
}

// Show a name that may be clipped. The key's digits never are, and they get a frame, which digits
// within the name cannot imitate. `unnamed` precedes the digits of a key without a name.
export function writeName(element, trader, unnamed = "") {
  const [text, key = ""] = trader.name
    ? trader.name.match(KEY_AT_END).slice(1)
    : [unnamed, nameOf(trader)];
  if (!element.firstChild) {
    element.classList.add("trader");
    element.append(make("bdi"), make("span", { className: "key" }));
  }
  write(element.firstChild, text);
  write(element.lastChild, key);
}
