// The table of nodes, with the buttons for orders.

import { nodeLink } from "./details.js";
import { h, show, sign } from "./dom.js";
import { number } from "./format.js";
import { nodeOrders, orderButton, whyNoOrders } from "./orders.js";

/** @import {NodeView} from "./nodes.js" */
/** @import {State} from "./types.js" */

/**
 * @param {State} s
 * @param {NodeView[]} nodes
 */
export function showTable(s, nodes) {
  /** @type {[string, string, (n: NodeView) => import("./dom.js").Child[]][]} title, class, and content */
  const all = [
    ["Role", "", (n) => [n.role]],
    ["State", "", (n) => [h("span", { class: "state" }, sign(n.level), n.state)]],
    ["Zone", "", (n) => [n.member.zone && h("bdi", {}, n.member.zone)]],
    ["Address", "address", (n) => [n.member.postgres || n.member.companion]],
    ["Lag", "number", (n) => [n.lag]],
    ["Tx/s", "number", (n) => [n.report?.tps !== undefined && number(n.report.tps)]],
    ["Notes", "notes", (n) => [n.notes.join("; ")]],
    ["Orders", "orders", (n) => nodeOrders(n).map((kind) => orderButton(s, kind, n))],
  ];
  const columns = all.filter(([title]) => title !== "Zone" || nodes.some((n) => n.member.zone));
  const head = columns.map(([title, kind]) => h("th", { scope: "col", class: kind }, title));
  const rows = nodes.map((n) =>
    h(
      "tr",
      { "data-node": n.member.name },
      h("th", { scope: "row" }, nodeLink(n.member.name)),
      columns.map(([title, kind, content]) => h("td", { class: kind, "data-title": title }, content(n))),
    ),
  );
  show("no-orders", whyNoOrders(s));
  show("nodes", h("table", {}, h("thead", {}, h("tr", {}, h("th", { scope: "col" }, "Node"), head)), h("tbody", {}, rows)));
}
