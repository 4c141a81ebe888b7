// DOM helpers. Strings become text nodes, so user input is never parsed as markup.

export const $ = (selector) => document.querySelector(selector);

export function make(name, properties = {}, ...children) {
  const element = Object.assign(document.createElement(name), properties);
  element.append(...children);
  return element;
}

// Set the text only if it differs: a live region would be read aloud again.
export function write(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

// Make `link` lead to a market; without a symbol, hide it.
export function writeLink(link, symbol, text = symbol) {
  link.hidden = !symbol;
  if (symbol) link.href = `#${new URLSearchParams({ market: symbol })}`;
  write(link, symbol ? text : "");
}

// An order's reference, which a stranger may have chosen. It is a block of its own, so that its
// direction marks and its length cannot affect the text around it.
export function makeRef() {
  return make("bdi", { className: "ref" });
}

// Reconcile the children of `parent` with the items. Elements are reused by key, which preserves
// focus, hover and transitions. `create` makes an element, and `show` updates it.
export function fill(parent, items, { key, create, show }) {
  const wanted = new Map(items.map((item, index) => [String(key(item, index)), item]));
  const old = new Map();
  for (const child of [...parent.children])
    wanted.has(child.dataset.key) ? old.set(child.dataset.key, child) : child.remove();
  let place = parent.firstChild;
  for (const [name, item] of wanted) {
    const element = old.get(name) ?? create(item);
    if (!old.has(name)) element.dataset.key = name;
    if (element === place) place = place.nextSibling;
    else parent.insertBefore(element, place);
    show(element, item);
  }
}

export function clock(time, length = 8) {
  return new Date(time).toTimeString().slice(0, length);
}

// Format a time, with its date unless that is today.
export function moment(time) {
  const day = new Date(time).toDateString();
  return `${day === new Date().toDateString() ? "" : `${day.slice(4)} `}${clock(time)}`;
}

// Sorts the newest first. A waiting order has no time, and is the newest.
export function byTime({ time: first = "~" }, { time: second = "~" }) {
  return first < second ? 1 : first > second ? -1 : 0;
}
