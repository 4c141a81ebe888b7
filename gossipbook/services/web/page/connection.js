// The stream from the peer, which reconnects whenever it is lost. It is a WebSocket, because event
// streams count against a browser's six connections per site, and six windows would block orders.

import { get, openStream, token } from "./api.js";

const RETRY_MS = 1000;
const ANSWER_MS = 5000;
const SILENCE_MS = 20_000; // reconnect after this: a connection can die without an error

export class Connection {
  #socket = null;
  #attempt = 0;
  #failures = 0;
  #timer;

  // `onPeer` receives the peer's status, after which `queryOf` returns the stream's parameters.
  // `onMessage` receives each message, and `onLost` a failure's cause: "peer", "stream" or "token".
  constructor({ queryOf, onPeer, onMessage, onLost }) {
    Object.assign(this, { queryOf, onPeer, onMessage, onLost });
    // A phone drops the connections of hidden pages.
    document.addEventListener("visibilitychange", () => document.hidden || this.open());
    addEventListener("pagehide", () => this.close());
    addEventListener("pageshow", ({ persisted }) => persisted && this.open());
  }

  async open() {
    this.close();
    const attempt = this.#attempt;
    const isCurrent = () => attempt === this.#attempt;
    let peer;
    try {
      if (token()) await checkToken();
      peer = await get("peer", null, ANSWER_MS); // browsers hide why a WebSocket was refused
    } catch (error) {
      if (isCurrent()) this.#retry(error.status === 401 ? "token" : "peer");
      return;
    }
    if (!isCurrent()) return;
    this.onPeer(peer);
    const query = this.queryOf();
    this.#socket = openStream(query);
    this.#socket.onclose = () => this.#retry(this.#failures > 0 ? "stream" : null);
    this.#socket.onmessage = ({ data }) => {
      this.#failures = 0;
      this.#expectMore();
      this.onMessage(JSON.parse(data));
      if (isCurrent() && this.queryOf() !== query) this.open();
    };
    this.#expectMore();
  }

  close() {
    this.#attempt += 1;
    clearTimeout(this.#timer);
    const socket = this.#socket;
    this.#socket = null;
    if (!socket) return;
    socket.onclose = socket.onmessage = null;
    // Browsers log an error for a socket that is closed during its handshake.
    if (socket.readyState === WebSocket.CONNECTING) socket.onopen = () => socket.close();
    else socket.close();
  }

  #expectMore() {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.open(), SILENCE_MS);
  }

  #retry(cause) {
    this.close();
    this.#failures += 1;
    if (cause) this.onLost(cause);
    if (cause !== "token") this.#timer = setTimeout(() => this.open(), cause ? RETRY_MS : 0);
  }
}

// A peer may have restarted with another token. A refusal makes the page forget its own, after which
// an open network can still be read.
async function checkToken() {
  try {
    await get("token", null, ANSWER_MS);
  } catch (error) {
    if (error.status !== 401) throw error;
  }
}
