// Requests to the peer's API. URLs are relative, since a proxy may serve the page under a sub-path.

import { recall, remember } from "./memory.js";

const TIMEOUT_MS = 10_000;
export const UNKNOWN = "This peer cannot know your orders and trades until others have sent them.";
export const MAX_TRADES = 1000; // in one response

let openedStreams = 0;
let isRefused = false;

// Return the stored token, which came from the link that the peer printed.
export function token() {
  return recall("token");
}

export function wasTokenRefused() {
  return isRefused;
}

// A failed request. `status` is 0 if no response came from the peer, and `code` is its error's name.
// If trades are gone, `since` is the number from which the ledger can be read.
export class RequestError extends Error {
  #openedStreams = openedStreams;

  constructor(message, status = 0, { error = null, since = null } = {}) {
    super(message);
    this.status = status;
    this.code = error;
    this.since = since;
    this.isUnknown = error === "PositionUnknown";
    if (this.isUnknown) this.message = UNKNOWN; // the peer's own text is for programmers
  }

  // Whether the cause has gone: the page has a token again, or has reconnected to the peer.
  get isOver() {
    if (this.status === 401) return token() !== null;
    return (this.status === 0 || this.status > 500) && openedStreams > this.#openedStreams;
  }

  // Whether a write may have taken effect despite the error.
  get isUndecided() {
    return this.status === 0 || (this.status >= 500 && this.status !== 503);
  }
}

export function get(route, query, timeoutMs) {
  return request("GET", route, { query, timeoutMs });
}

export async function request(method, route, { query, body, timeoutMs = TIMEOUT_MS }) {
  const sentToken = token();
  let response, fields;
  try {
    response = await fetch(`api/${route}${query ? `?${new URLSearchParams(query)}` : ""}`, {
      method,
      headers: {
        ...(sentToken && { authorization: `Bearer ${sentToken}` }),
        ...(body && { "content-type": "application/json" }),
      },
      body: body && JSON.stringify(body),
      signal: AbortSignal.timeout(timeoutMs),
    });
    fields = await response.json(); // a proxy's error page is not JSON
  } catch {
    throw new RequestError("The peer did not respond.");
  }
  if (response.ok) return fields;
  if (response.status === 401) {
    isRefused ||= sentToken !== null;
    if (token() === sentToken) remember("token", null);
    throw new RequestError("The peer refused the token of this page.", 401);
  }
  const message = fields.message ?? `The peer responded with status ${response.status}.`;
  throw new RequestError(message, response.status, fields);
}

// The token travels as a subprotocol, which keeps it out of the logs of proxies.
export function openStream(query) {
  const url = new URL(`api/stream?${query}`, location.href);
  url.protocol = url.protocol.replace("http", "ws");
  const encoded = encodeURIComponent(token()).replaceAll("(", "%28").replaceAll(")", "%29");
  const socket = new WebSocket(url, token() ? ["gossipbook", `token.${encoded}`] : []);
  socket.addEventListener("open", () => openedStreams++);
  return socket;
}
