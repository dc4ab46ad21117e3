// Builds and updates elements. A string only ever becomes a text node, so nothing from the log can become markup.

import { printable } from "./format.js";

/** Returns an element. `tag` may have classes, as in "td.number". Children that are null, undefined or false are skipped. */
export function element(tag, attributes = {}, ...children) {
  const [name, ...classes] = tag.split(".");
  const node = document.createElement(name);
  node.classList.add(...classes.filter(Boolean));
  for (const [key, value] of Object.entries(attributes)) {
    if (typeof value === "function") node[key] = value;
    else if (value !== null && value !== undefined && value !== false) node.setAttribute(key, value === true ? "" : value);
  }
  node.append(...toNodes(children));
  return node;
}

function toNodes(children) {
  const present = children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false);
  return present.map((child) => (child instanceof Node ? child : document.createTextNode(child)));
}

/** Makes the children of `parent` equal to `children`, in place: focus, selections and clicks survive a refresh. */
export function render(parent, ...children) {
  const nodes = toNodes(children);
  const old = [...parent.childNodes];
  nodes.forEach((node, position) => {
    const current = old[position];
    if (!current) parent.append(node);
    else if (current.nodeName !== node.nodeName) current.replaceWith(node);
    else if (node instanceof Element) updateElement(current, node);
    else if (current.data !== node.data) current.data = node.data;
  });
  for (const extra of old.slice(nodes.length)) extra.remove();
}

function updateElement(current, node) {
  for (const name of current.getAttributeNames()) if (!node.hasAttribute(name)) current.removeAttribute(name);
  for (const { name, value } of node.attributes) if (current.getAttribute(name) !== value) current.setAttribute(name, value);
  current.onclick = node.onclick;
  render(current, [...node.childNodes]);
}

/** Returns the URL of a view. A parameter may be a list; null and undefined are left out. */
export function url(path, parameters = {}) {
  const query = new URLSearchParams();
  for (const [name, values] of Object.entries(parameters)) {
    for (const value of [values ?? []].flat()) query.append(name, value);
  }
  return query.size ? `${path}?${query}` : path;
}

/** Shows the view of a URL, and adds it to the browser's history. */
export function navigate(target) {
  history.pushState(null, "", target);
  reload();
}

/** Shows the current view with new data. */
export const reload = () => dispatchEvent(new PopStateEvent("popstate"));

/** `tone` is "good", "warning", "bad", "accent" or "". */
export const badge = (text, tone = "") => element(`span.badge.${tone}`, {}, text);

export const notice = (text, tone = "bad") => element(`p.notice.${tone}`, {}, printable(text));

export const meter = (value, max, label, tone = "") =>
  element(`progress.${tone}`, { value: Math.min(value, max), max: Math.max(max, 1), "aria-label": label });

export const emptyState = (title, ...text) => element("div.empty", {}, element("strong", {}, title), element("p", {}, text));

export const tile = (label, value, note, tone = "") =>
  element("div.card.tile", { "data-tile": label },
    element("span.label", {}, label), element(`span.value.${tone}`, {}, value), element("span.note", {}, note));

export const panel = (title, note, ...content) =>
  element("section.card", {}, element("header", {}, element("h2", {}, title), element("span.note", {}, note)), content);

/** A list of [name, value]; rows that are false are skipped. */
export const facts = (rows) =>
  element("dl.facts", {}, rows.filter(Boolean).map(([name, value]) => [element("dt", {}, name), element("dd", {}, value)]));

/** `columns` are headings, with an optional class as in "Lag.number". */
export function table(name, columns, rows) {
  const headings = columns.map((column) => {
    const [text, ...classes] = column.split(".");
    return element(["th", ...classes].join("."), { scope: "col" }, text);
  });
  return element("div.scroll", {},
    element(`table.${name}`, {}, element("thead", {}, element("tr", {}, headings)), element("tbody", {}, rows)));
}
