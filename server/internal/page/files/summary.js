// The verdict and the warnings.

import { h, show, sign } from "./dom.js";
import { capital, time } from "./format.js";

/** @import {Finding, State} from "./types.js" */

/** @param {State} s */
export function showVerdict({ verdict: v }) {
  show(
    "verdict",
    [v.writes, v.survives, v.loss, v.archive].map((j) =>
      h(
        "div",
        { class: `judgment ${j.level}` },
        h("p", {}, sign(j.level), h("strong", {}, j.text, j.at && ` ${time(j.at)}`)),
        j.detail && h("p", { class: "detail" }, j.detail),
      ),
    ),
  );
}

/** A finding is shown when it has lasted this long. Each change of the primary causes some that end by themselves. */
const steadyMS = 2000;

/** @type {Map<string, number> | undefined} when each finding was first seen */
let seen;

/** @param {State} s */
export function showWarnings(s) {
  const now = Date.now();
  /** @param {Finding} f */
  const key = (f) => `${f.code} ${f.node}`;
  const since = new Map(s.findings.map((f) => [key(f), seen ? (seen.get(key(f)) ?? now) : 0]));
  seen = since;
  /** @type {Map<string, Finding[]>} */
  const kinds = new Map();
  for (const f of s.findings) {
    if (now - (since.get(key(f)) ?? now) < steadyMS) continue;
    const kind = f.node ? f.code : f.what;
    kinds.set(kind, [...(kinds.get(kind) ?? []), f]);
  }
  show(
    "warnings",
    [...kinds.values()].flatMap((all) =>
      all.length <= 3
        ? all.map(warning)
        : h("div", {}, all.slice(0, 1).map(warning), h("details", {}, h("summary", {}, `${all.length - 1} more of this kind`), all.slice(1).map(warning))),
    ),
  );
}

/** @param {Finding} f */
function warning(f) {
  const level = f.severity === "problem" ? "bad" : "neutral";
  return h(
    "div",
    { class: `warning-item ${level}` },
    sign(level),
    h(
      "div",
      {},
      h("p", {}, h("strong", {}, f.node ? `${f.node}: ${f.what}` : capital(f.what))),
      h("p", { class: "detail" }, `${capital(f.why)}.`),
      h("p", {}, h("span", { class: "label" }, "What to do"), " ", f.fix),
    ),
  );
}
