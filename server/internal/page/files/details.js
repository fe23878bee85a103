// The view of one node, at #node=NAME.

import { byId, h, show, sign } from "./dom.js";
import { age, bytes, capital, number, time } from "./format.js";
import { describeOrder, nodeOrders, orderButton } from "./orders.js";

/** @import {Child} from "./dom.js" */
/** @import {NodeView} from "./nodes.js" */
/** @import {State} from "./types.js" */

/** Returns the name of the node in the address of the page; "" for the whole cluster. */
export function chosenNode() {
  return new URLSearchParams(location.hash.slice(1)).get("node") ?? "";
}

/** @param {string} name */
export function nodeLink(name) {
  return h("a", { href: `#${new URLSearchParams({ node: name })}` }, name);
}

/**
 * @param {State} s
 * @param {NodeView[]} nodes
 */
export function showDetails(s, nodes) {
  const name = chosenNode();
  byId("node", HTMLElement).hidden = !name;
  for (const part of document.querySelectorAll(".overview")) part.toggleAttribute("hidden", Boolean(name));
  const n = nodes.find((n) => n.member.name === name);
  show("node-title", `Node ${name}`);
  if (!n) return show("node-body", h("p", {}, "The cluster has no such member."));
  const facts = factsOf(s, n).map(([title, ...value]) => h("div", {}, h("dt", {}, title), h("dd", {}, value[0] ? value : "unknown")));
  const orders = nodeOrders(n).map((kind) => h("li", {}, orderButton(s, kind, n), h("span", { class: "detail" }, describeOrder(s, kind, n))));
  const old = n.age === undefined ? "There is no report of this node." : `These values are old: the last report was ${age(n.age)} ago.`;
  show(
    "node-body",
    h("p", { class: "headline" }, h("span", { class: "state" }, sign(n.level), `${capital(n.role)}, ${n.state}`), h("small", {}, n.notes.join("; "))),
    !n.report && h("p", { class: "progress warning" }, sign("warning"), old),
    h("dl", { class: n.report ? undefined : "old" }, facts),
    h("ul", { class: "node-orders", "data-node": name }, orders),
  );
}

/**
 * Returns the title and the value of each fact.
 * @param {State} s
 * @param {NodeView} n
 * @returns {[string, ...Child[]][]}
 */
function factsOf(s, { member, last: r, report, source, lag }) {
  /** @param {string | false | undefined} text */
  const detail = (text) => text && h("small", {}, text);
  /** @type {[string, ...Child[]][]} */
  const places = [["Companion", member.companion, detail(member.zone && `in zone ${member.zone}`)]];
  if (member.witness) return places;
  const v = r?.vitals ?? {};
  const started = Date.parse(r?.started_at ?? "");
  const runs = report && ["up", "maintenance"].includes(report.state);
  const used = v.disk_used_percent ?? 0;
  const timeline = r?.timeline && String(r.timeline);
  return [
    ["PostgreSQL", v.version],
    ["Uptime", runs && started > 0 && age(Date.parse(s.now) - started), detail(`started ${time(started)}`)],
    ["Timeline", timeline || undefined, detail(r?.timeline !== s.cluster.timeline && `the cluster is on ${s.cluster.timeline}`)],
    ["WAL position", r?.current_lsn ?? r?.replay_lsn, detail(r?.current_lsn ? "written" : `replayed; received ${r?.receive_lsn}`)],
    ["Disk of the data", v.disk_mb ? `${used}% of ${bytes(v.disk_mb * 1e6)} used` : undefined, meter(used / 100)],
    ["Connections", v.max_connections ? `${v.connections} of ${v.max_connections}` : undefined, meter((v.connections ?? 0) / (v.max_connections ?? 1))],
    ["Transactions", report?.tps !== undefined && `${number(report.tps)} per second`],
    ["Gets WAL from", report && (source || "no node"), detail(source && `lag ${lag}, ${bytes(report?.behind ?? 0)} behind`)],
    ["Address for clients", member.postgres],
    ...places,
  ];
}

/** @param {number} part between 0 and 1 */
function meter(part) {
  return h("span", { class: `meter ${part >= 0.9 ? "warning" : "neutral"}`, "aria-hidden": "true" }, h("span", { style: `width: ${100 * part}%` }));
}
