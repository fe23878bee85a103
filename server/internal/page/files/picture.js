// The cluster as a picture: a box for each zone, and in it a tree of the nodes that stream from each other.
// The style sheet draws the arrows inside a zone. Wires lead from a source to its trees in other zones.

import { nodeLink } from "./details.js";
import { byId, h, show, sign } from "./dom.js";
import { age } from "./format.js";
import { byName } from "./nodes.js";

/** @import {NodeView} from "./nodes.js" */

/** Replicas of one source are drawn as a block with one arrow if they do not fit side by side. */
const branchWidth = 200;

/** @param {NodeView[]} nodes */
export function showPicture(nodes) {
  const zones = [...new Set(nodes.map(zoneOf))].sort(byName);
  show(
    "zones",
    zones.map((zone) =>
      h(
        "div",
        { class: nodes.filter((n) => zoneOf(n) === zone).length > 2 ? "zone wide" : "zone" },
        zones.some(Boolean) && h("h3", {}, zone ? ["Zone ", h("bdi", {}, zone)] : "No zone"),
        h("div", { class: "trees" }, trees(nodes, zone)),
      ),
    ),
  );
  drawWires();
}

const picture = byId("picture", HTMLElement);
new ResizeObserver(drawWires).observe(picture);

/** A wire runs above the zones, and changes to another row of zones at the left edge. */
function drawWires() {
  const frame = picture.getBoundingClientRect();
  const cards = [...picture.querySelectorAll(".card")];
  /** @param {Element} e */
  const endAt = (e) => {
    const box = e.getBoundingClientRect();
    const lane = (e.closest(".zone") ?? e).getBoundingClientRect().top - 9;
    return { x: Math.round(box.left + box.width / 2) - frame.left, y: box.top - frame.top, lane: lane - frame.top };
  };
  const wires = [...picture.querySelectorAll(".remote")].map((remote) => {
    const source = cards.find((card) => card.getAttribute("data-node") === remote.getAttribute("data-source"));
    if (!source) return "";
    const [from, to] = [endAt(source), endAt(remote)];
    return `M${from.x} ${from.y}V${from.lane}${from.lane === to.lane ? "" : `H-6V${to.lane}`}H${to.x}V${to.y}`;
  });
  picture.querySelector("#wires")?.setAttribute("d", wires.join(""));
}

/** @param {NodeView} n */
function zoneOf(n) {
  return n.member.zone ?? "";
}

/**
 * @param {NodeView[]} all
 * @param {string} zone
 */
function trees(all, zone) {
  const left = new Set(all.filter((n) => zoneOf(n) === zone));
  const room = Math.min(innerWidth - 100, 1260) / new Set(all.map(zoneOf)).size;

  /**
   * Draws the top element with all nodes below it that are left.
   * @param {HTMLElement} top
   * @param {string} name
   * @returns {HTMLElement}
   */
  function tree(top, name) {
    const below = [...left].filter((n) => n.source === name);
    for (const n of below) left.delete(n);
    const branches = below.map((n) => h("li", {}, tree(card(n), n.member.name)));
    const list = h(
      "ul",
      { class: below.length > Math.max(2, room / branchWidth) ? "block" : "fork", "aria-label": `Replicas that stream from ${name}` },
      branches,
    );
    return h("div", { class: "tree" }, top, below.length > 0 && list);
  }

  const drawn = [];
  for (const n of all) {
    const name = n.member.name;
    if (n.role === "primary" && left.delete(n)) {
      drawn.unshift(tree(card(n), name));
    } else if (zoneOf(n) !== zone && [...left].some((other) => other.source === name)) {
      drawn.push(tree(h("div", { class: "remote", "data-source": name }), name));
    }
  }
  if (left.size > 0) {
    const rest = [...left].map((n) => h("li", {}, card(n)));
    drawn.push(h("div", { class: "loose" }, all.some((n) => n.source) && h("p", {}, "Not streaming"), h("ul", {}, rest)));
  }
  return drawn;
}

/** @param {NodeView} n */
function card(n) {
  return h(
    "div",
    { class: `card ${n.level} ${n.role === "primary" ? "primary" : ""}`, "data-node": n.member.name },
    h("p", {}, h("strong", {}, nodeLink(n.member.name)), " ", h("span", { class: "role" }, n.role)),
    h("p", {}, h("span", { class: "state" }, sign(n.level), n.state), " ", n.lag && h("span", { class: "lag" }, `lag ${n.lag}`)),
    n.age !== undefined && h("p", { class: "lag" }, `last report ${age(n.age)} ago`),
  );
}
