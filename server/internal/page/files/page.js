// Keeps the page current, or says that it is not.

import { access, get, getState, Refused, useToken, watch } from "./api.js";
import { newestStep, showCharts } from "./charts.js";
import { chosenNode, showDetails } from "./details.js";
import { byId, h, show, sign } from "./dom.js";
import { showFindings } from "./findings.js";
import { capital, time } from "./format.js";
import { showHistory } from "./history.js";
import { nodesOf } from "./nodes.js";
import { followOrders } from "./orders.js";
import { showPicture } from "./picture.js";
import { showName, showRecent, showVerdict } from "./summary.js";
import { showTable } from "./table.js";

/** @import {State} from "./types.js" */

const cluster = byId("cluster", HTMLElement);

/** @type {State | undefined} the last state that was shown */
let last;
let chartsDue = 0;

/** @param {number} ms */
function pause(ms) {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

async function refresh() {
  const s = await getState();
  const nodes = nodesOf(s);
  last = s;
  cluster.hidden = cluster.inert = false;
  show("outage");
  show("source", `Live from the companion of ${s.cluster.companion}, ${time(s.now)}`);
  showName(s, s.verdict.writes.text);
  showVerdict(s, showFindings(s));
  showRecent(s);
  showDetails(s, nodes);
  showPicture(nodes);
  showTable(s, nodes);
  showHistory(s.history);
  followOrders(s);
  await refreshCharts(s);
  await pause(100); // limits the requests while the cluster changes quickly
}

/** @param {State} s */
async function refreshCharts(s) {
  if (performance.now() < chartsDue) return;
  const [steps, lag] = await Promise.all([get(`charts.json?after=${newestStep()}`), get("../v1/lag").catch(() => ({}))]);
  chartsDue = performance.now() + 5000;
  const members = s.cluster.members.map((m) => m.name);
  showCharts(steps, lag, s.history, members, chosenNode(), Math.floor(Date.parse(s.now) / 1000));
}

addEventListener("hashchange", ({ oldURL }) => {
  if (!last) return;
  showDetails(last, nodesOf(last));
  chartsDue = 0;
  const origin = [...byId("nodes", HTMLElement).querySelectorAll("a")].find((link) => link.href === oldURL);
  (chosenNode() ? byId("node-title", HTMLElement) : origin)?.focus();
});

/**
 * Marks everything as old, and offers the pages of other companions.
 * @param {unknown} error
 */
function showOutage(error) {
  const others = (last?.cluster.members ?? []).filter((m) => m.name !== last?.cluster.companion).slice(0, 6);
  const links = others.map((m) => h("a", { href: `${location.protocol}//${m.companion}/ui/` }, m.name));
  const who = last ? `The companion of ${last.cluster.companion}` : "The companion";
  cluster.inert = true;
  showName(last, "No connection");
  show("source", "Not connected");
  show("verdict");
  show("warnings");
  followOrders(undefined);
  show(
    "outage",
    h("p", {}, sign("bad"), h("strong", {}, error instanceof Refused ? `${who} refuses: ${error.message}` : `${who} does not answer`)),
    h("p", {}, "The state of the cluster is unknown. ", last && `What you see below is from ${time(last.now)}. `, "The page tries again each second."),
    !(error instanceof Refused) &&
      h("p", {}, "On its machine, ", h("span", { class: "command" }, h("code", {}, "systemctl status helios")), " shows whether it runs."),
    links.length > 0 && h("p", { class: "links" }, "Open the page of another companion:", links),
  );
}

/** Returns when the user has entered a token that permits queries. */
function logIn() {
  const form = byId("login", HTMLFormElement);
  const input = byId("login-token", HTMLInputElement);
  cluster.hidden = true;
  form.hidden = false;
  show("outage");
  input.focus();
  return new Promise((resolve) => {
    form.onsubmit = async (event) => {
      event.preventDefault();
      try {
        await useToken(input.value, "queries");
        form.hidden = true;
        resolve(undefined);
      } catch (error) {
        show("login-error", error instanceof Refused ? `${capital(error.message)}.` : "The companion does not answer. Try again.");
        if (!(error instanceof Refused)) return; // a token that got no answer may be right
      }
      input.value = "";
    };
  });
}

// A hidden tab ends its stream, because a browser has only six connections to one companion.
for (;;) {
  try {
    if (document.hidden) {
      cluster.inert = true;
      showName(last, "");
      await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
    }
    if ((await access()).queries) await logIn();
    await watch(refresh, () => !document.hidden);
  } catch (error) {
    if (!(error instanceof Refused)) console.info(error);
    showOutage(error);
    await pause(1000);
  }
}
