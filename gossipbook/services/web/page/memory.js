// Per-page values in localStorage. If storage is blocked or full, they last only until a reload.

const unsaved = new Map();

// The key includes the path, since a proxy may serve several peers under one origin.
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

// Store a value; null deletes it.
export function remember(name, value) {
  try {
    if (value === null) localStorage.removeItem(keyOf(name));
    else localStorage.setItem(keyOf(name), value);
    unsaved.delete(name);
  } catch {
    unsaved.set(name, value);
  }
}
