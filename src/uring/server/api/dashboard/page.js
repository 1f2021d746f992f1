// Helpers for creating DOM elements and updating them in place. Data from the cluster is always inserted as
// text, never as HTML.

import { moment } from "./formats.js";

// The end of a session takes this element out of the document, so late replies draw where nobody sees them.
const BODY = document.body;
export const $ = (id) => BODY.querySelector(`#${id}`);
const SVG = "http://www.w3.org/2000/svg";
const LINES_MAX = 100;
const HANDLERS = ["onclick", "onpointerenter", "onpointerleave"];
// Control characters and bidirectional overrides. They are escaped so that one name can't impersonate
// another.
const INVISIBLE = /[\0-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]/g;

const visible = (text) => text.replace(INVISIBLE, (each) => `\\u${each.charCodeAt(0).toString(16).padStart(4, "0")}`);
const present = (children) => children.filter((child) => child || child === 0).map((child) => child instanceof Node ? child : visible(`${child}`));

// Creates an element from a tag name, a class (or null) and children, as in element("td", "number", "1",
// icon("ok")). Children that are null, false or "" are skipped.
export function element(name, kind, ...children) {
  const made = document.createElement(name);
  if (kind) made.className = kind;
  made.append(...present(children));
  return made;
}

// Sets attributes and event handlers, and returns the element. Null and undefined attributes are skipped.
export function having(made, attributes) {
  for (const [name, value] of Object.entries(attributes)) {
    if (HANDLERS.includes(name)) made[name] = value;
    else if (name === "style") made.style.cssText = value; // the content security policy forbids the style attribute
    else if (value !== null && value !== undefined) made.setAttribute(name, value);
  }
  return made;
}

export const button = (kind, onclick, ...children) => having(element("button", kind, ...children), { type: "button", onclick });

export const link = (href, text) => having(element("a", "link", text), { href });

// Returns a single line of text that is truncated if too long, with the full text as a tooltip.
export const clipped = (kind, text) => having(element("span", kind ? `clip ${kind}` : "clip", text), { title: text });

export function shape(name, attributes, title) {
  const made = having(document.createElementNS(SVG, name), attributes);
  if (title) made.append(Object.assign(document.createElementNS(SVG, "title"), { textContent: title }));
  return made;
}

export function icon(name, kind) {
  const made = shape("svg", { class: kind ? `icon ${kind}` : "icon", "aria-hidden": "true" });
  made.append(shape("use", { href: `#i-${name}` }));
  return made;
}

// Updates parent to have the given children. Existing elements are reused where possible, which preserves the
// focus, text selection and open <details>. Old and new elements are matched by their data-key.
export function update(parent, ...children) {
  const focused = document.activeElement;
  merge(parent, present(children).map((child) => child instanceof Node ? child : new Text(child)));
  if (focused !== document.activeElement && focused?.isConnected) focused.focus({ preventScroll: true });
}

const identity = (node) => `${node.nodeName} ${node.dataset?.key ?? ""}`;

function merge(parent, wanted) {
  const unused = new Map();
  for (const node of parent.childNodes) {
    if (!unused.has(identity(node))) unused.set(identity(node), []);
    unused.get(identity(node)).push(node);
  }
  const kept = wanted.map((node) => {
    const old = unused.get(identity(node))?.shift();
    return old && old !== node ? imitate(old, node) : node;
  });
  for (const node of [...unused.values()].flat()) node.remove();
  let next = parent.firstChild;
  for (const node of kept) {
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
  }
}

function imitate(old, model) {
  if (old instanceof Text) {
    if (old.data !== model.data) old.data = model.data;
    return old;
  }
  for (const name of old.getAttributeNames()) if (name !== "open" && !model.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of model.attributes) if (name !== "open" && old.getAttribute(name) !== value) having(old, { [name]: value });
  for (const name of HANDLERS) if (old[name] !== model[name]) old[name] = model[name];
  merge(old, [...model.childNodes]);
  return old;
}

// Sets an element's text and class only if they have changed, which preserves the user's text selection.
export function write(id, text, kind) {
  update($(id), text);
  if (kind !== undefined && $(id).className !== kind) $(id).className = kind;
}

// A double click or a held key must not act on what its first click has brought up.
export function onSingleClick(id, act) {
  $(id).addEventListener("click", ({ detail }) => detail > 1 || act());
  $(id).addEventListener("keydown", (event) => event.repeat && event.key === "Enter" && event.preventDefault());
}

// Shows an empty-state message, or hides it if text is "".
export function empty(id, text) {
  write(id, text);
  $(id).hidden = !text;
}

export function line(secondsAgo, text, sign) {
  return element("li", null, element("time", null, moment(secondsAgo)), sign, element("span", null, text));
}

export function log(id, text) {
  $(id).prepend(line(0, text.slice(0, 300)));
  while ($(id).childElementCount > LINES_MAX) $(id).lastElementChild.remove();
}
