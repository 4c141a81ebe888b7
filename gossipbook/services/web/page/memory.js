// Per-page values in localStorage. If storage is blocked or full, they last only until a reload.

const MAX_ITEMS = 500;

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

// Return a list that belongs to one peer. Another peer may use the same address later.
export function recallList(peer, name) {
  return peer ? JSON.parse(recall(listNameOf(peer, name)) ?? "[]") : [];
}

// Store the last items of such a list.
export function rememberList(peer, name, items) {
  remember(listNameOf(peer, name), items.length ? JSON.stringify(items.slice(-MAX_ITEMS)) : null);
}

function listNameOf({ network_id, peer_id }, name) {
  return `${name} ${network_id} ${peer_id}`;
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
