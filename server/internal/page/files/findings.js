// The diagnosis: each cause with its remedy, and folded below it what only follows from it.

import { byId, h, show, sign } from "./dom.js";
import { capital } from "./format.js";
import { orderButton } from "./orders.js";

/** @import {Finding, Level, State} from "./types.js" */

/** A cause is shown when it has lasted this long. Each change of the primary has some that end by themselves. */
const steadyMS = 2000;

/** @type {Record<Finding["level"], Level>} */
const tones = { outage: "bad", risk: "warning", note: "neutral" };

/** @type {Map<string, number> | undefined} when each code was first seen on each node */
let seen;

/** @param {Finding} f */
const keysOf = (f) => (f.nodes ?? [""]).map((node) => `${f.code} ${node}`);

/** @param {Finding} f */
export const headline = (f) => (f.node ? `${f.node}: ${f.what}` : f.what);

/**
 * Returns the causes that it shows.
 * @param {State} s
 */
export function showFindings(s) {
  const now = Date.now();
  const since = new Map(s.findings.flatMap(keysOf).map((key) => [key, seen ? (seen.get(key) ?? now) : 0]));
  seen = since;
  /** @type {{cause: Finding, effects: Finding[]}[]} */
  const all = [];
  for (const f of s.findings) {
    if (f.cause) all.at(-1)?.effects.push(f);
    else all.push({ cause: f, effects: [] });
  }
  const steady = all.filter(({ cause }) => keysOf(cause).some((key) => now - (since.get(key) ?? now) >= steadyMS));
  show(
    "warnings",
    steady.map(({ cause, effects }) => box(s, cause, effects)),
  );
  return steady.map(({ cause }) => cause);
}

/**
 * @param {State} s
 * @param {Finding} f
 * @param {Finding[]} effects
 */
function box(s, f, effects) {
  const commands = f.commands ?? [];
  const steps = f.fix.split("; ").map((step) => h("li", {}, withCommands(step, commands)));
  const resume = commands.includes("helios resume") && orderButton(s, "resume");
  const summary = h("summary", {}, effects.length === 1 ? "1 finding follows from this" : `${effects.length} findings follow from this`);
  const folded = effects.map((effect) => h("li", {}, sentence(effect)));
  return h(
    "div",
    { class: `finding ${tones[f.level]}`, "data-code": f.code },
    sign(tones[f.level]),
    h(
      "div",
      {},
      h("p", {}, h("span", { class: "level" }, capital(f.level)), " ", h("strong", {}, sentence(f))),
      h("p", { class: "detail" }, `${capital(f.why)}.`),
      h("div", { class: "remedy" }, h("span", { class: "label" }, "What to do"), h("ul", {}, steps), resume),
      effects.length > 0 && h("details", {}, summary, h("ul", {}, folded)),
    ),
  );
}

/** @param {Finding} f */
function sentence(f) {
  return f.node ? headline(f) : capital(f.what);
}

/**
 * Sets the commands in a text as code, each with a button that copies it.
 * @param {string} text
 * @param {string[]} commands
 * @returns {(Node | string)[]}
 */
function withCommands(text, commands) {
  const [command] = commands.filter((c) => c && text.includes(c)).sort((a, b) => text.indexOf(a) - text.indexOf(b) || b.length - a.length);
  if (!command) return [text];
  const at = text.indexOf(command);
  const copy = h("button", { type: "button", class: "copy", "aria-label": `Copy ${command}` });
  return [text.slice(0, at), h("span", { class: "command" }, h("code", {}, command), copy), ...withCommands(text.slice(at + command.length), commands)];
}

let copiedTimer = 0;

byId("warnings", HTMLElement).addEventListener("click", async ({ target }) => {
  const code = target instanceof Element && target.matches(".copy") && target.previousElementSibling;
  if (!code) return;
  const command = code.textContent ?? "";
  let copied = true;
  try {
    await navigator.clipboard.writeText(command);
  } catch {
    getSelection()?.selectAllChildren(code); // without TLS, only a page of localhost has navigator.clipboard
    copied = document.execCommand("copy");
  }
  show("copied", copied ? `Copied: ${command}` : "The browser does not copy. The command is selected.");
  clearTimeout(copiedTimer);
  copiedTimer = setTimeout(() => show("copied"), 4000);
});
