// Requests to a peer's HTTP API, with retries. Send only requests that are safe to repeat: reads,
// cancels, and writes with a client_id.

import { setTimeout as sleep } from "node:timers/promises";

const RETRY_DELAYS_MS = [50, 200, 800]; // few, since a quote that is retried for long is stale
const TIMEOUT_MS = 60_000; // the peer may have to fetch old trades from others

/** The request may succeed later. A write may have taken effect. */
export class Unavailable extends Error {}

export class Api {
  constructor(url, token) {
    this.url = new URL(url).href.replace(/\/$/, "");
    this.headers = new Headers({ authorization: `Bearer ${token}` });
  }

  get(route, query) {
    return this.request("GET", route, { query });
  }

  async request(method, route, { query, body }) {
    const url = `${this.url}/api/${route}?${new URLSearchParams(query)}`;
    const options = { method, headers: this.headers, body: JSON.stringify(body) };
    for (const delay of RETRY_DELAYS_MS) {
      try {
        return await attempt(url, options);
      } catch (error) {
        if (!(error instanceof Unavailable)) throw error;
        await sleep(delay);
      }
    }
    return attempt(url, options);
  }
}

async function attempt(url, options) {
  let response, text;
  try {
    response = await fetch(url, { ...options, signal: AbortSignal.timeout(TIMEOUT_MS) });
    text = await response.text();
  } catch (error) {
    throw new Unavailable(`${options.method} ${url}: ${error.cause?.message || error.message}`);
  }
  if (response.ok) return JSON.parse(text);
  const isTransient = response.status >= 500 || response.status === 408;
  const message = `${options.method} ${url}: ${response.status} ${text}`;
  throw isTransient ? new Unavailable(message) : new Error(message);
}
