// Each change of the primary as a bar of its steps.

import { h, show } from "./dom.js";
import { duration, time } from "./format.js";

/** @import {Transition} from "./types.js" */

const steps = {
  detect: "notice the failure",
  fence: "end the old primary's term",
  seal: "ask the replicas",
  elect: "choose one",
  promote: "promote it",
};

/** @param {Transition[]} all the oldest first */
export function showHistory(all) {
  const changes = all.filter((t) => t.from).reverse();
  if (changes.length === 0) {
    show("history", h("p", { class: "detail" }, "The primary has not changed yet."));
    return;
  }
  const longest = Math.max(1, ...changes.map((t) => t.timing.total_ms ?? 0));
  const key = Object.entries(steps).map(([name, meaning], i) => h("li", {}, h("span", { class: `step ${name}` }, String(i + 1)), `${name}: ${meaning}`));
  show(
    "history",
    h("ul", { class: "key" }, key),
    h(
      "ol",
      {},
      changes.map((t) => row(t, longest)),
    ),
  );
}

/**
 * @param {Transition} t
 * @param {number} longest milliseconds of the longest bar
 */
function row(t, longest) {
  const total = t.timing.total_ms ?? 0;
  const parts = Object.keys(steps).map((name) => ({ name, ms: t.timing[`${name}_ms`] ?? 0 }));
  const segments = parts.map(
    ({ name, ms }, i) => ms > 0 && h("span", { class: `step ${name}`, style: `flex-grow: ${ms}` }, ms > longest / 50 && String(i + 1)),
  );
  const planned = t.upgrade ? "Major upgrade" : t.in_place ? "Restart" : t.to === t.from ? "Planned stop" : "Switchover";
  const kind = t.planned ? planned : t.forced ? "Forced failover" : "Failover";
  let outcome = t.timeline ? `${duration(total)} without writes` : "under way";
  if (t.aborted) outcome = `aborted: ${t.aborted}`;
  else if (t.timeline && t.lossless) outcome += ", no commit lost";
  else if (t.timeline && !t.planned) outcome += ", commits may have been lost";
  const times = parts.filter(({ ms }) => ms > 0).map(({ name, ms }) => `${name} ${duration(ms)}`);
  return h(
    "li",
    {},
    h("div", {}, h("p", {}, h("strong", {}, `${kind} ${t.from} → ${t.to || "?"}`), ` ${outcome}`), h("p", { class: "detail" }, `${time(t.at)} · ${t.reason}`)),
    h(
      "div",
      {},
      h("div", { class: "bar", style: `width: ${(100 * total) / longest}%`, "aria-hidden": "true" }, segments),
      h("p", { class: "detail" }, times.join(" · ")),
    ),
  );
}
