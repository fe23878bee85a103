// The buttons for orders, and the dialog in which an order is explained, confirmed and followed.

import { access, getState, post, Refused, useToken } from "./api.js";
import { byId, h, show, sign } from "./dom.js";
import { capital, clusterName } from "./format.js";
import { nodesOf } from "./nodes.js";

/** @import {NodeView} from "./nodes.js" */
/** @import {Level, Reported, Restart, State} from "./types.js" */
/** @typedef {{level: Level, lines: string[], ended?: boolean}} Progress */

/**
 * @typedef {object} Order
 * @property {string} label of its buttons
 * @property {string} title
 * @property {string[]} effects what will happen
 * @property {string} [command] that the last effect names
 * @property {string | false} [danger] the effect that makes it dangerous
 * @property {string | false} [obstacle] why it is not possible now
 * @property {() => Promise<unknown>} give
 * @property {(s: State, n: NodeView | undefined, answered: boolean) => Progress} progress
 */

/**
 * Returns the kinds of orders for a node.
 * @param {NodeView} n
 */
export function nodeOrders(n) {
  return n.member.witness ? [] : Object.keys(kinds);
}

/**
 * Returns the button of an order. If the order is not possible, the button still takes the focus, and its dialog says why.
 * @param {State} s
 * @param {string} kind
 * @param {NodeView} [n] undefined for an order to the cluster
 */
export function orderButton(s, kind, n) {
  const order = orderOf(s, kind, n);
  const name = n?.member.name;
  const attributes = {
    type: "button",
    class: order?.danger && !order.obstacle ? "danger" : !n && "main",
    title: order?.obstacle || order?.danger,
    "data-order": kind,
    "data-node": name,
    "aria-label": name && `${order?.label}: ${name}`,
    "aria-disabled": Boolean(order?.obstacle) && "true",
  };
  return h("button", attributes, order?.label);
}

/**
 * Returns what an order does, or why it is not possible.
 * @param {State} s
 * @param {string} kind
 * @param {NodeView} n
 */
export function describeOrder(s, kind, n) {
  const order = orderOf(s, kind, n);
  return order?.obstacle || `${order?.title}. ${order?.danger || ""}`;
}

/**
 * Returns why no node can be restarted, promoted or copied; "" if that depends on the node.
 * @param {State} s
 */
export function whyNoOrders(s) {
  if (!s.current) return noLeader;
  const primary = s.cluster.bulletin?.nodes.find((r) => r.name === s.cluster.bulletin?.primary);
  return isUp(primary) ? "" : "Switchover, restart and reinit need a primary that is up.";
}

const noLeader = "Orders need a leader, and so more than half of the voting companions.";

/** @param {Reported | undefined} r */
function isUp(r) {
  return r?.state === "up" || r?.state === "maintenance";
}

/**
 * Reports whether a node is the only replica that a failover could promote.
 * @param {State} s
 * @param {string} node
 */
function isLastCandidate(s, node) {
  const candidates = (s.cluster.bulletin?.nodes ?? []).filter(
    (r) => r.role === "replica" && r.state === "up" && !r.apply_delay && !r.ahead && s.cluster.members.some((m) => m.name === r.name && !m.nocandidate),
  );
  return candidates.length === 1 && candidates[0]?.name === node;
}

/**
 * Returns why a node cannot take over in a switchover; "" if it can.
 * @param {NodeView} n
 */
function whyNoSuccessor({ member, role, source, report, state }) {
  if (role === "primary") return `${member.name} is the primary already.`;
  if (member.maintenance) return `${member.name} is in maintenance.`;
  if (member.nocandidate) return `${member.name} has the setting nocandidate.`;
  if (report?.apply_delay) return `${member.name} is delayed by ${report.apply_delay}.`;
  return source ? "" : `${member.name} does not stream from the primary: ${state}.`;
}

/**
 * @param {State} s
 * @param {string} kind
 * @param {NodeView | undefined} n
 * @returns {Order | undefined} undefined if the node is no member
 */
function orderOf(s, kind, n) {
  return kind === "resume" ? resume(s) : n && kinds[kind]?.(s, n, n.member.name);
}

/** @type {(...lines: string[]) => Progress} */
const running = (...lines) => ({ level: "neutral", lines });
/** @type {(...lines: string[]) => Progress} */
const done = (...lines) => ({ level: "good", lines, ended: true });

/** @type {Record<string, (s: State, n: NodeView, node: string) => Order>} */
const kinds = {
  switchover: (s, n, node, primary = s.cluster.primary) => ({
    label: "Switch over",
    obstacle: whyNoOrders(s) || whyNoSuccessor(n),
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
  restart: (s, n, node) => {
    const id = `page-${Date.now()}-${Math.random().toString(36).slice(2)}`;
    return {
      label: "Restart",
      obstacle: whyNoOrders(s) || (!n.report && `The companion of ${node} does not answer.`),
      danger: n.role === "primary" && `${node} is the primary: its open transactions end.`,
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
  maintenance: (s, { member: { maintenance } }, node) => ({
    label: maintenance ? "End maintenance" : "Maintenance",
    obstacle: !s.current && noLeader,
    danger: !maintenance && isLastCandidate(s, node) && `No failover remains: ${node} is the last node that could replace the primary.`,
    title: maintenance ? `End the maintenance of ${node}` : `Put ${node} into maintenance`,
    effects: [
      maintenance
        ? `${node} can be promoted again, and commits can wait for it.`
        : `${node} is not promoted in a failover, and commits do not wait for it. Its PostgreSQL continues to run.`,
    ],
    give: () => post("maintenance", { node, on: !maintenance }),
    progress: (_, __, answered) => (answered ? done(`${node} is ${maintenance ? "out of" : "in"} maintenance.`) : running("The order is being stored.")),
  }),
  reinit: (s, before, node) => ({
    label: "Reinit",
    obstacle:
      whyNoOrders(s) ||
      (before.role === "primary" && `${node} is the primary, from which the data is copied.`) ||
      (!before.report && `The companion of ${node} does not answer.`),
    danger: `The present data of ${node} is given up.`,
    title: `Replace the data of ${node}`,
    effects: [
      `${node} gets a new copy of the cluster's data. That can take long, and needs space for both copies.`,
      "The old data is kept until the new data is complete. This command ends the copying:",
    ],
    command: `helios reinit --cancel ${node}`,
    give: () => post("reinit", { node }),
    progress: (_, n, answered) => {
      if (answered && n?.source && n.report?.started_at !== before.report?.started_at) return done(`${node} has new data, and streams.`);
      return running(`State of ${node}: ${n?.state ?? "removed"}.`, capital(n?.report?.reason ?? ""));
    },
  }),
};

/**
 * @param {State} s
 * @returns {Order}
 */
function resume(s) {
  return {
    label: "Resume",
    obstacle: s.current ? !s.cluster.paused && "The cluster is not paused." : noLeader,
    title: "End the pause",
    effects: [
      s.cluster.settings.auto_failover
        ? `Failover is automatic again. If ${s.cluster.primary} is down, a replica replaces it at once.`
        : "Failover still needs an order, because auto_failover is off.",
    ],
    give: () => post("resume", {}),
    progress: (_, __, answered) => (answered ? done("The pause has ended.") : running("The order is being stored.")),
  };
}

/**
 * @param {Restart} r
 * @returns {Progress}
 */
function restartProgress(r) {
  const lines = [...r.steps.map((step) => `Restart of ${step.node}: ${step.status}.`), capital(r.reason ?? "")];
  if (r.status === "running") return running(...lines);
  return r.status === "done" ? done(...lines) : { level: "warning", lines: [`The order has ended as ${r.status}.`, ...lines], ended: true };
}

const dialog = byId("order", HTMLDialogElement);
const tokenLabel = byId("order-token-label", HTMLLabelElement);
const tokenInput = byId("order-token", HTMLInputElement);
const confirmButton = byId("order-confirm", HTMLButtonElement);
const againButton = byId("order-again", HTMLButtonElement);
const closeButton = byId("order-close", HTMLButtonElement);

/** @type {State | undefined} the newest state; undefined while the companion is gone */
let state;

/**
 * @typedef {object} Question
 * @property {string} kind
 * @property {string} node "" for the cluster
 * @property {Order} order follows the cluster until it is sent
 * @property {string} role of the node; follows likewise
 * @property {{role: string, text: string}} read what the user has been asked
 * @property {boolean} [given]
 * @property {boolean} [answered]
 * @property {Progress} [result]
 */

/** @type {Question | undefined} */
let open;

/** @param {Order} order */
const textOf = (order) => [order.title, order.danger, ...order.effects].join();

/**
 * Reports whether the order has another meaning than the user has read.
 * @param {Question} q
 */
const hasChanged = (q) => q.role !== q.read.role || textOf(q.order) !== q.read.text;

/**
 * @param {State} s
 * @param {string} node
 */
const nodeIn = (s, node) => nodesOf(s).find((n) => n.member.name === node);

/**
 * Makes the order of a question again, for a newer state.
 * @param {Question} q
 * @param {State} s
 */
function renew(q, s) {
  const n = nodeIn(s, q.node);
  q.order = orderOf(s, q.kind, n) ?? { ...q.order, obstacle: `${q.node} has left the cluster.` };
  q.role = n?.role ?? q.role;
}

/**
 * Shows the progress of the open order, and of a restart that any operator has ordered.
 * @param {State | undefined} s undefined if the companion is gone
 */
export function followOrders(s) {
  state = s;
  if (s && open && !open.given) renew(open, s);
  const restart = s?.cluster.restart;
  show("progress", restart?.status === "running" && progressBox(restartProgress(restart)));
  showDialog();
}

/** @param {Progress} p */
function progressBox(p) {
  const lines = p.lines.filter(Boolean).map((line) => h("p", {}, line));
  return h("div", { class: `progress ${p.level}` }, p.ended ? sign(p.level) : h("span", { class: "spinner" }), h("div", {}, lines));
}

/**
 * @param {Level} level
 * @param {string[]} lines
 */
function notice(level, ...lines) {
  return progressBox({ level, lines, ended: true });
}

function showDialog() {
  if (!open) return;
  const { order, node, given, answered, role, read } = open;
  let progress = open.result;
  if (given && !progress) {
    progress = state ? order.progress(state, nodeIn(state, node), Boolean(answered)) : running("The companion does not answer. The order may continue.");
    if (progress.ended) open.result = progress;
  }
  const obstacle = !given && (state ? order.obstacle : "The companion does not answer.");
  const changed = !given && hasChanged(open);
  const change = role === read.role ? "The cluster has changed" : `The role of ${node} has changed from ${read.role} to ${role}`;
  show("order-title", order.title);
  show(
    "order-body",
    changed && notice("warning", `${change} since you opened this dialog.`, obstacle ? "" : "Read what the order does now, and decide again."),
    obstacle
      ? notice("neutral", `Not possible now. ${obstacle}`)
      : [order.danger && notice("warning", order.danger), ...order.effects.map((text) => h("p", {}, text))],
    !obstacle && order.command && h("p", {}, h("span", { class: "command" }, h("code", {}, order.command))),
    progress && progressBox(progress),
  );
  if (given || ((obstacle || changed) && document.activeElement === confirmButton)) closeButton.focus();
  confirmButton.hidden = Boolean(given || obstacle || changed);
  confirmButton.className = order.danger ? "main danger" : "main";
  againButton.hidden = Boolean(obstacle) || !changed;
  show(confirmButton, order.label);
  show(closeButton, given || obstacle ? "Close" : "Cancel");
}

async function confirm() {
  const current = open;
  if (!current || current.given || confirmButton.hidden) return; // Enter in the field of the token also submits
  let sent = false;
  current.given = true;
  current.result = running("The order is being checked.");
  showDialog();
  try {
    await useToken(tokenInput.value, "orders");
    tokenLabel.hidden = true;
    renew(current, await getState()); // the page may be a second behind
    current.result = undefined;
    sent = current.given = !hasChanged(current) && !current.order.obstacle;
    if (sent) await current.order.give();
    current.answered = sent;
    tokenInput.value = "";
  } catch (error) {
    const refused = error instanceof Refused && error.code !== "timeout";
    const outcome = sent ? "Outcome unknown, check the cluster before you repeat the order" : "Not sent, try again";
    const why = error instanceof Refused ? [error.message, capital(error.hint)] : ["the companion does not answer"];
    const lines = [`${refused ? "Refused" : outcome}: ${why[0]}.`, ...why.slice(1)];
    current.result = { level: "warning", lines, ended: true };
    current.given = sent; // after a wrong token, the order can be confirmed again
    if (!sent && refused && error.code === "unauthorized") tokenLabel.hidden = false; // the check on opening may have got no answer
    if (refused || sent) tokenInput.value = ""; // a token that got no answer may be right
  }
  showDialog();
  if (!current.given && !tokenLabel.hidden) tokenInput.focus();
}

/** @type {HTMLButtonElement | undefined} the button that has opened the dialog */
let opener;

byId("cluster", HTMLElement).addEventListener("click", async ({ target }) => {
  if (!(target instanceof HTMLButtonElement) || !state) return;
  const { node = "", order: kind = "" } = target.dataset;
  const n = nodeIn(state, node);
  const order = orderOf(state, kind, n);
  if (!order) return;
  const role = n?.role ?? "";
  opener = target;
  open = { kind, node, order, role, read: { role, text: textOf(order) } };
  show("order-cluster", `Cluster ${clusterName(state)}`);
  const refusal = (await access().catch(() => undefined))?.orders;
  tokenLabel.hidden = refusal?.code !== "unauthorized";
  showDialog();
  dialog.showModal();
});
againButton.addEventListener("click", () => {
  if (open) open.read = { role: open.role, text: textOf(open.order) };
  showDialog();
  closeButton.focus();
});
byId("order-form", HTMLFormElement).addEventListener("submit", (event) => {
  event.preventDefault();
  void confirm();
});
closeButton.addEventListener("click", () => dialog.close());
dialog.addEventListener("close", () => {
  if (dialog.open) return; // the event is late, and the next order has been opened
  open = undefined;
  (opener?.isConnected && opener.checkVisibility() ? opener : byId("verdict", HTMLElement)).focus();
  tokenInput.value = "";
});
