// Builds and updates elements. Strings always become text, never HTML.

/** @import {Level} from "./types.js" */
/** @typedef {Node | string | false | null | undefined} Child */

/**
 * Makes an element. An attribute whose value is false or undefined is left out.
 * @param {string} tag
 * @param {Record<string, string | boolean | undefined>} attributes
 * @param {(Child | Child[])[]} children
 */
export function h(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (value === false || value === undefined) continue;
    if (name === "style")
      element.style.cssText = String(value); // the policy forbids the attribute
    else element.setAttribute(name, value === true ? "" : value);
  }
  for (const child of children.flat()) if (child) element.append(child);
  return element;
}

/**
 * Returns the element with an id.
 * @template {HTMLElement} T
 * @param {string} id
 * @param {new () => T} type
 */
export function byId(id, type) {
  const element = document.getElementById(id);
  if (!(element instanceof type)) throw new Error(`the page has no element ${id}`);
  return element;
}

/**
 * Gives an element new content. It changes only what differs, so that focus and selection stay.
 * @param {Element | string} target the element or its id
 * @param {(Child | Child[])[]} children
 */
export function show(target, ...children) {
  patchChildren(typeof target === "string" ? byId(target, HTMLElement) : target, h("div", {}, ...children));
}

/**
 * @param {Element} old
 * @param {Element} next
 */
function patchChildren(old, next) {
  const wanted = [...next.childNodes];
  wanted.forEach((child, i) => {
    const present = old.childNodes[i];
    if (!present) old.append(child);
    else if (!present.isEqualNode(child)) patch(present, child);
  });
  while (old.childNodes.length > wanted.length) old.lastChild?.remove();
}

/**
 * An element with another data-node is replaced, so that a focused button never begins to mean another node.
 * @param {ChildNode} old
 * @param {ChildNode} next
 */
function patch(old, next) {
  if (!(old instanceof HTMLElement && next instanceof HTMLElement) || old.tagName !== next.tagName || old.dataset.node !== next.dataset.node) {
    old.replaceWith(next);
    return;
  }
  for (const { name } of [...old.attributes]) if (!next.hasAttribute(name) && name !== "open") old.removeAttribute(name); // the user opens details
  for (const { name, value } of next.attributes) {
    if (name === "style") old.style.cssText = value;
    else if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  patchChildren(old, next);
}

const signs = { good: "✓", neutral: "–", warning: "!", bad: "✕" };

/**
 * Returns the sign of a level. Levels differ in shape and in character, not only in colour.
 * @param {Level} level
 */
export function sign(level) {
  return h("span", { class: `sign ${level}`, "aria-hidden": "true" }, signs[level]);
}
