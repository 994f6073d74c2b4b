// Calls of the broker's console API.

import { sentence } from "./format.js";

const TOKEN = "millstream.session";

export class ApiError extends Error {
  /**
   * @param {number} status 0 if there was no response.
   * @param {string} message
   */
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/** @param {string | null} token */
export function setToken(token) {
  if (token) localStorage.setItem(TOKEN, token);
  else localStorage.removeItem(TOKEN);
}

/**
 * @param {string} name
 * @param {object} body
 * @param {AbortSignal} [signal]
 * @param {string | null} [token]
 */
async function post(name, body, signal, token = localStorage.getItem(TOKEN)) {
  const response = await fetch(new URL(`api/${name}`, location.origin + location.pathname), {
    method: "POST",
    headers: { "Content-Type": "application/json", "X-Millstream-Session": token ?? "-" },
    body: JSON.stringify(body),
    signal,
  }).catch((error) => {
    throw signal?.aborted ? error : new ApiError(0, "The broker that serves this console does not respond.");
  });
  if (!response.ok) {
    const failure = await response.json().catch(() => ({}));
    throw new ApiError(response.status, sentence(failure.error ?? `${response.status} ${response.statusText}`));
  }
  return response;
}

/**
 * @param {string} name
 * @param {object} [body]
 * @param {AbortSignal} [signal]
 * @returns {Promise<any>}
 */
export async function call(name, body = {}, signal = undefined) {
  const document = await (await post(name, body, signal)).json();
  signal?.throwIfAborted();
  return document;
}

/** The token of the link that the broker has printed, if that link was opened. */
export function linkedToken() {
  return /^#token=(\w+)/.exec(location.hash)?.[1];
}

/** Moves that token from the address to the storage. Any site can open a link, so a wrong token replaces nothing. */
export async function adoptLinkedToken() {
  const token = linkedToken();
  if (!token) return;
  const { login, viewer } = await (await post("session", {}, undefined, token)).json();
  if (login === "token" && viewer) setToken(token);
  history.replaceState(null, "", "#/");
}

/** @param {unknown} error */
export function messageOf(error) {
  return error instanceof Error ? error.message : String(error);
}
