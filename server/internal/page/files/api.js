// Requests to the companion that has served the page. The token is only in memory and in headers.

/** @import {Refusal, State, Transition} from "./types.js" */

/** A companion that sends nothing for this long counts as gone. The stream has a line each second. */
const silenceMS = 3000;

let token = "";

/** An answer of the companion that refuses a request. */
export class Refused extends Error {
  /** @param {Refusal} refusal */
  constructor(refusal) {
    super(refusal.message);
    this.code = refusal.code;
    this.hint = refusal.hint ?? "";
  }
}

/**
 * @param {string} path relative to the page
 * @param {RequestInit} init
 * @param {string} bearer
 */
async function request(path, init, bearer = token) {
  const headers = new Headers(init.body ? { "Content-Type": "application/json" } : {});
  if (bearer) headers.set("Authorization", `Bearer ${bearer}`);
  const answer = await fetch(path, { ...init, headers, redirect: "error" });
  if (answer.ok) return answer;
  throw new Refused(await answer.json().catch(() => ({ code: "", message: `HTTP status ${answer.status}` })));
}

/**
 * @param {string} path relative to the page
 * @returns {Promise<any>}
 */
export async function get(path) {
  return (await request(path, { signal: AbortSignal.timeout(silenceMS) })).json();
}

/** @type {Transition[]} */
let history = [];
let historyOf = "";

/** Returns the state of the cluster. It asks for the history only after a change of epoch or phase. */
export async function getState() {
  /** @type {State} */
  const s = await get("state.json");
  const epoch = `${s.cluster.system_id} ${s.cluster.epoch} ${s.cluster.phase}`;
  if (epoch !== historyOf) {
    history = (await get("../v1/history?limit=20")).transitions;
    historyOf = epoch;
  }
  return { ...s, history };
}

/**
 * Gives an order, and waits for its result.
 * @param {string} path below /v1/
 * @param {object} body
 * @returns {Promise<any>}
 */
export async function post(path, body) {
  return (await request(`../v1/${path}`, { method: "POST", body: JSON.stringify(body) })).json();
}

/**
 * Returns why queries and orders would be refused with a token.
 * @returns {Promise<{queries: Refusal | null, orders: Refusal | null}>}
 */
export async function access(bearer = token) {
  return (await request("access.json", { signal: AbortSignal.timeout(silenceMS) }, bearer)).json();
}

/**
 * Uses a token from now on, unless it does not permit what it is wanted for.
 * @param {string} text
 * @param {"queries" | "orders"} purpose
 */
export async function useToken(text, purpose) {
  const next = text.trim();
  if (!/^[!-~]*$/.test(next)) throw new Refused({ code: "", message: "a token is one word of ASCII characters" });
  const refusal = (await access(next || token))[purpose];
  if (refusal) throw new Refused({ ...refusal, hint: refusal.code === "unauthorized" ? "" : refusal.hint });
  token = next || token;
}

/**
 * Calls changed after each piece of the companion's stream. It returns when wanted returns false, and throws when the
 * stream ends or falls silent.
 * @param {() => Promise<void>} changed
 * @param {() => boolean} wanted
 */
export async function watch(changed, wanted) {
  const stop = new AbortController();
  let timer = setTimeout(() => stop.abort(), silenceMS);
  try {
    const answer = await request("../v1/watch?positions=1s&heartbeat=1s", { signal: stop.signal });
    const reader = answer.body?.getReader();
    while (wanted()) {
      if (!reader || (await reader.read()).done) throw new Error("the stream has ended");
      clearTimeout(timer);
      await changed();
      timer = setTimeout(() => stop.abort(), silenceMS);
    }
  } finally {
    clearTimeout(timer);
    stop.abort();
  }
}
