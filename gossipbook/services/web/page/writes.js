// Idempotent writes. Each has a client_id, which it keeps until its outcome is known.

import { get, request } from "./api.js";
import { recall, remember } from "./memory.js";

const RETRY_DELAYS_MS = [300, 1000];
const undecided = new Map(); // by target: the write that may have taken effect, and its client_id

export function placeOrder(order) {
  return submit(JSON.stringify(order), order, (client_id) =>
    request("POST", "orders", { body: { ...order, client_id } }),
  );
}

export function amendOrder(id, change) {
  return submit(id, change, (client_id) =>
    request("PATCH", "orders", { query: { id }, body: { ...change, client_id } }),
  );
}

export function cancelOrder(id) {
  return submit(id, "cancel", (client_id) =>
    request("DELETE", "orders", { query: { id, client_id } }),
  );
}

// This route takes no client_id. It is not retried, since that could cancel newer orders.
export function cancelOrders(market) {
  return request("DELETE", "orders", { query: { market } });
}

// Return what is still true of a failed order or amendment.
export function failureText(error) {
  if (!error.isOver) return error.message;
  return error.doubt ? `There was no confirmation. ${error.doubt}` : "Not sent.";
}

// Call `send` with a client_id until the peer responds. A refused retry does not rule out earlier
// attempts, so the id is then kept for the user's next try. Another write to the target replaces it.
async function submit(target, command, send) {
  const text = JSON.stringify(command);
  const earlier = undecided.get(target);
  let mayBeApplied = earlier?.text === text;
  const clientId = mayBeApplied ? earlier.clientId : await nextClientId();
  undecided.delete(target);
  for (let attempt = 0; ; attempt++) {
    try {
      return await send(clientId);
    } catch (error) {
      mayBeApplied ||= error.isUndecided;
      if (error.isUndecided && attempt < RETRY_DELAYS_MS.length) {
        await new Promise((resume) => setTimeout(resume, RETRY_DELAYS_MS[attempt]));
        continue;
      }
      if (mayBeApplied && error.code !== "ClientIdTooOld") {
        undecided.set(target, { text, clientId });
        error.doubt = "It may have arrived. Try again: it is not applied twice.";
        error.message += ` ${error.doubt}`;
      }
      throw error;
    }
  }
}

// Nanoseconds since 1970, but above every id that this browser or the peer's key has used, since a
// clock can be set back. The random part separates windows that read the same last id.
async function nextClientId() {
  const { last_client_id: ofPeer } = await get("peer");
  const floors = [BigInt(Date.now()) * 1_000_000n, BigInt(ofPeer ?? 0), BigInt(recall("id") ?? 0)];
  const highest = floors.reduce((most, floor) => (floor > most ? floor : most));
  const id = String(highest + 1n + BigInt(Math.floor(Math.random() * 999_999)));
  remember("id", id);
  return id;
}
