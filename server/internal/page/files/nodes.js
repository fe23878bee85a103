// What the picture, the table and the orders say about each node.

import { bytes, duration } from "./format.js";

/** @import {Level, Member, Reported, State} from "./types.js" */

/**
 * @typedef {object} NodeView
 * @property {Member} member
 * @property {Reported | undefined} report undefined if there is no current one
 * @property {string} role
 * @property {string} state
 * @property {Level} level
 * @property {string} source name of the node whose WAL it receives; "" for none
 * @property {string} lag "" unless it is a replica
 * @property {string[]} notes
 */

const order = new Intl.Collator("en", { numeric: true });

/** Compares names so that n2 comes before n10. */
export const byName = order.compare;

/**
 * Returns the nodes, sorted by name.
 * @param {State} s
 * @returns {NodeView[]}
 */
export function nodesOf(s) {
  const reports = new Map(s.current ? s.cluster.bulletin?.nodes.map((n) => [n.name, n]) : []);
  const primary = s.cluster.bulletin?.primary ?? "";
  return s.cluster.members
    .toSorted((a, b) => byName(a.name, b.name))
    .map((member) => {
      const report = s.silent.includes(member.name) ? undefined : reports.get(member.name);
      const [state, level] = stateOf(s, member, report);
      const replica = report?.role === "replica" && ["up", "maintenance"].includes(report.state);
      return {
        member,
        report,
        state,
        level,
        role: roleOf(s, member, report),
        source: replica && report.streaming && primary ? report.via || primary : "",
        lag: !replica || !primary ? "" : report.lag_ns < 0 ? "unknown" : duration(report.lag_ns / 1e6),
        notes: notesOf(s, member, report),
      };
    });
}

/**
 * @param {State} s
 * @param {Member} m
 * @param {Reported | undefined} r
 */
function roleOf(s, m, r) {
  if (m.witness) return "witness";
  if (m.name === s.cluster.primary) {
    if (!s.current) return "last primary";
    return { ready: "primary", elected: "next primary" }[s.cluster.phase] ?? "old primary";
  }
  return r?.role === "primary" ? "old primary" : "replica";
}

/**
 * @param {State} s
 * @param {Member} m
 * @param {Reported | undefined} r
 * @returns {[string, Level]}
 */
function stateOf(s, m, r) {
  if (s.silent.includes(m.name)) return ["no answer", "bad"];
  if (!r) return [s.current ? "unknown" : "waits for a leader", "warning"];
  if (r.state === "maintenance") return ["maintenance", "neutral"];
  if (r.state !== "up") return [r.state, r.state === "starting" ? "warning" : "bad"];
  if (s.cluster.phase !== "ready" && !m.witness) {
    if (m.name !== s.cluster.primary) return ["waits for a primary", "warning"];
    return s.cluster.phase === "elected" ? ["being promoted", "warning"] : ["being replaced", "bad"];
  }
  if (r.role === "replica" && !r.streaming) return ["gets no WAL", "warning"];
  return r.reason ? ["impaired", "warning"] : ["up", "good"];
}

/**
 * @param {State} s
 * @param {Member} m
 * @param {Reported | undefined} r
 */
function notesOf(s, m, r) {
  return [
    r?.reason,
    r?.role === "replica" && r.behind >= 1e6 && `${bytes(r.behind)} behind`,
    r?.apply_delay && `delayed by ${r.apply_delay}`,
    r?.pending_restart && `needs a restart for ${r.pending_restart.join(", ")}`,
    m.name === s.cluster.leader.name && "leads the companions",
    m.nonvoter && "does not vote",
    m.nocandidate && "never promoted",
  ].flatMap((note) => note || []);
}
