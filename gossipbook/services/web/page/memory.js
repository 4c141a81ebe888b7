// What the browser remembers for this page. If storage is forbidden or full, until a reload.

const unsaved = new Map();

// The path counts, since several peers may stand behind one address.
function keyOf(name) {
  return `gossipbook ${location.pathname} ${name}`;
}

export function recall(name) {
  if (unsaved.has(name)) return unsaved.get(name);
  try {
    return localStorage.getItem(keyOf(name));
  } catch {
    return null;
  }
}

// Remember a value; null forgets it.
export function remember(name, value) {
  try {
    if (value === null) localStorage.removeItem(keyOf(name));
    else localStorage.setItem(keyOf(name), value);
    unsaved.delete(name);
  } catch {
    unsaved.set(name, value);
  }
}
