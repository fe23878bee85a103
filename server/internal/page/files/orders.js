// The dialog in which an order is explained, confirmed and followed.

import { access, post, Refused, useToken } from "./api.js";
import { byId, h, show, sign } from "./dom.js";
import { capital } from "./format.js";
import { nodesOf } from "./nodes.js";

/** @import {NodeView} from "./nodes.js" */
/** @import {Level, Restart, State} from "./types.js" */
/** @typedef {{level: Level, lines: string[], ended?: boolean}} Progress */

/**
 * @typedef {object} Order
 * @property {string} title
 * @property {string[]} effects what will happen
 * @property {() => Promise<unknown>} give
 * @property {(s: State, n: NodeView | undefined, answered: boolean) => Progress} progress
 */

/**
 * Returns the buttons of a node.
 * @param {State} s
 * @param {NodeView} n
 */
export function ordersFor(s, n) {
  if (n.member.witness) return [];
  const ready = s.current && s.cluster.phase === "ready";
  const replica = n.role === "replica" && n.report !== undefined;
  return [
    { kind: "switchover", label: "Switch over", possible: ready && replica && n.source !== "" && !n.member.maintenance && !n.member.nocandidate },
    { kind: "restart", label: "Restart", possible: ready && n.report !== undefined },
    { kind: "maintenance", label: n.member.maintenance ? "End maintenance" : "Maintenance", possible: s.current },
    { kind: "reinit", label: "Reinit", possible: ready && n.role !== "primary" && n.report !== undefined },
  ];
}

/** @type {(...lines: string[]) => Progress} */
const running = (...lines) => ({ level: "neutral", lines });
/** @type {(...lines: string[]) => Progress} */
const done = (...lines) => ({ level: "good", lines, ended: true });

/** @type {Record<string, (s: State, n: NodeView, node: string) => Order>} */
const kinds = {
  switchover: ({ cluster: { primary } }, _, node) => ({
    title: `Make ${node} the primary`,
    effects: [
      `${primary} stops taking writes and ends its open transactions. ${node} takes over when it has all changes.`,
      `No commit is lost. Writes wait for a moment, and ${primary} comes back as a replica.`,
    ],
    give: () => post("switchover", { to: node }),
    progress: (s, _, answered) => {
      if (answered) return done(`${node} is the primary.`);
      return running({ fenced: `${primary} is stopping.`, elected: `${node} is being promoted.` }[s.cluster.phase] ?? "The nodes are preparing.");
    },
  }),
  restart: (_, n, node) => {
    const id = `page-${Date.now()}-${Math.random().toString(36).slice(2)}`;
    return {
      title: `Restart PostgreSQL on ${node}`,
      effects: [
        n.role === "primary"
          ? `Another node becomes the primary, unless ${node} must be restarted in place. No commit is lost. Writes wait for a moment.`
          : `${node} ends its sessions, starts again, and catches up. The restart waits if commits or a failover need this replica.`,
      ],
      give: () => post("restart", { node, id }),
      progress: ({ cluster: { restart } }) => (restart?.id === id ? restartProgress(restart) : running("The order is being stored.")),
    };
  },
  maintenance: (_, { member: { maintenance } }, node) => ({
    title: maintenance ? `End the maintenance of ${node}` : `Put ${node} into maintenance`,
    effects: [
      maintenance
        ? `${node} can be promoted again, and commits can wait for it.`
        : `${node} is not promoted in a failover, and commits do not wait for it. Its PostgreSQL continues to run.`,
    ],
    give: () => post("maintenance", { node, on: !maintenance }),
    progress: (_, __, answered) => (answered ? done(`${node} is ${maintenance ? "out of" : "in"} maintenance.`) : running("The order is being stored.")),
  }),
  reinit: (_, before, node) => ({
    title: `Replace the data of ${node}`,
    effects: [
      `${node} gets a new copy of the cluster's data. That can take long, and needs space for both copies.`,
      `The old data is kept until the new data is complete. helios reinit --cancel ${node} ends the copying.`,
    ],
    give: () => post("reinit", { node }),
    progress: (_, n, answered) => {
      if (answered && n?.source && n.report?.started_at !== before.report?.started_at) return done(`${node} has new data, and streams.`);
      return running(`State of ${node}: ${n?.state ?? "removed"}.`, capital(n?.report?.reason ?? ""));
    },
  }),
};

/**
 * @param {Restart} r
 * @returns {Progress}
 */
function restartProgress(r) {
  const lines = [...r.steps.map((step) => `Restart of ${step.node}: ${step.status}.`), capital(r.reason ?? "")];
  if (r.status === "running") return running(...lines);
  return r.status === "done" ? done(...lines) : { level: "bad", lines: [`The order has ended as ${r.status}.`, ...lines], ended: true };
}

const dialog = byId("order", HTMLDialogElement);
const tokenLabel = byId("order-token-label", HTMLLabelElement);
const tokenInput = byId("order-token", HTMLInputElement);
const confirmButton = byId("order-confirm", HTMLButtonElement);
const closeButton = byId("order-close", HTMLButtonElement);

/** @type {State | undefined} the newest state; undefined while the companion is gone */
let state;

/** @type {{order: Order, node: string, given?: boolean, answered?: boolean, result?: Progress} | undefined} */
let open;

/**
 * Shows the progress of the open order, and of a restart that any operator has ordered.
 * @param {State | undefined} s undefined if the companion is gone
 */
export function followOrders(s) {
  state = s;
  const restart = s?.cluster.restart;
  show("progress", restart?.status === "running" && progressBox(restartProgress(restart)));
  showDialog();
}

/** @param {Progress} p */
function progressBox(p) {
  const lines = p.lines.filter(Boolean).map((line) => h("p", {}, line));
  return h("div", { class: `progress ${p.level}` }, p.ended ? sign(p.level) : h("span", { class: "spinner" }), h("div", {}, lines));
}

function showDialog() {
  if (!open) return;
  const { order, node, given, answered } = open;
  let progress = open.result;
  if (given && !progress) {
    const n = state && nodesOf(state).find((n) => n.member.name === node);
    progress = state ? order.progress(state, n, Boolean(answered)) : running("The companion does not answer. The order may continue.");
    if (progress.ended) open.result = progress;
  }
  show("order-title", order.title);
  show(
    "order-body",
    order.effects.map((text) => h("p", {}, text)),
    progress && progressBox(progress),
  );
  if (given && document.activeElement !== closeButton) closeButton.focus();
  confirmButton.hidden = Boolean(given);
  confirmButton.disabled = !state;
  closeButton.textContent = given ? "Close" : "Cancel";
}

async function confirm() {
  const current = open;
  if (!current || current.given) return;
  let sent = false;
  current.given = true;
  current.result = undefined;
  showDialog();
  try {
    await useToken(tokenInput.value, "orders");
    tokenLabel.hidden = true;
    sent = true;
    await current.order.give();
    current.answered = true;
  } catch (error) {
    const unknown = sent && !(error instanceof Refused && error.code !== "timeout");
    const why = error instanceof Refused ? [error.message, capital(error.hint)] : ["the companion does not answer"];
    const lines = [`${unknown ? "Outcome unknown, check the cluster before you repeat the order" : "Refused"}: ${why[0]}.`, ...why.slice(1)];
    current.result = { level: "bad", lines, ended: true };
    current.given = sent; // after a wrong token, the order can be confirmed again
  }
  tokenInput.value = "";
  showDialog();
  if (!current.given && !tokenLabel.hidden) tokenInput.focus();
}

byId("nodes", HTMLElement).addEventListener("click", async ({ target }) => {
  if (!(target instanceof HTMLButtonElement) || !state) return;
  const { node = "", order = "" } = target.dataset;
  const n = nodesOf(state).find((n) => n.member.name === node);
  const make = kinds[order];
  if (!n || !make) return;
  open = { order: make(state, n, node), node };
  const refusal = (await access().catch(() => undefined))?.orders;
  tokenLabel.hidden = refusal?.code !== "unauthorized";
  showDialog();
  dialog.showModal();
});
byId("order-form", HTMLFormElement).addEventListener("submit", (event) => {
  event.preventDefault();
  void confirm();
});
closeButton.addEventListener("click", () => dialog.close());
dialog.addEventListener("close", () => {
  if (dialog.open) return; // the event is late, and the next order has been opened
  open = undefined;
  tokenInput.value = "";
});
