// The top of the page: the name of the cluster, the verdict, and recent failovers.

import { h, show, sign } from "./dom.js";
import { headline } from "./findings.js";
import { age, clusterName, duration, time } from "./format.js";

/** @import {Finding, State, Transition} from "./types.js" */

/**
 * Names the cluster in the header and in the tab.
 * @param {State | undefined} s
 * @param {string} status for the tab
 */
export function showName(s, status) {
  document.title = [s && clusterName(s), status, "helios"].filter(Boolean).join(" · ");
  if (!s) return;
  show("name", h("strong", { title: `System identifier ${s.cluster.system_id}` }, `Cluster ${clusterName(s)}`), " ", h("small", {}, s.name.members));
}

/**
 * @param {State} s
 * @param {Finding[]} shown the findings below the verdict, which it does not repeat
 */
export function showVerdict({ verdict: v }, shown) {
  show(
    "verdict",
    [v.writes, v.survives, v.loss, v.archive].map((j) =>
      h(
        "div",
        { class: `judgment ${j.level}` },
        h("p", {}, sign(j.level), h("strong", {}, j.text, j.at && ` ${time(j.at)}`)),
        j.detail && !shown.some((f) => headline(f) === j.detail) && h("p", { class: "detail" }, j.detail),
      ),
    ),
  );
}

const recentMS = 3_600_000;

/**
 * Shows the last failover of the last hour, and the last one that may have lost commits.
 * @param {State} s
 */
export function showRecent(s) {
  /** @param {Transition} t */
  const ago = (t) => Date.parse(s.now) - Date.parse(t.at);
  const all = s.history.filter((t) => t.from && t.timeline && !t.planned && !t.aborted && ago(t) < recentMS);
  const lossy = all.findLast((t) => !t.lossless);
  const shown = all.filter((t) => t === all.at(-1) || t === lossy).reverse();
  show(
    "recent",
    shown.map((t) => {
      const level = t.lossless ? "neutral" : "warning";
      const change = t.to === t.from ? `${t.to} is the primary again` : `${t.to} replaced ${t.from} as the primary`;
      const loss = t.lossless ? "No commit was lost." : `The last commits of ${t.from} may have been lost.`;
      const count = t === shown[0] && all.length > 1 && ` · ${all.length} failovers in the last hour`;
      return h(
        "div",
        { class: `finding ${level}` },
        sign(level),
        h(
          "div",
          {},
          h("p", {}, h("strong", {}, `Failover ${age(ago(t))} ago: ${change}.`), ` No writes for ${duration(t.timing.total_ms ?? 0)}. ${loss}`),
          h("p", { class: "detail" }, `${time(t.at)} · ${t.reason}`, count),
        ),
      );
    }),
  );
}
