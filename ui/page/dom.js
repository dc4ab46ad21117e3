// The page's elements, which Preact renders. A string only ever becomes a text node, so nothing from the log can become markup.

import { LOCAL_ZONE, cleanInput, printable, timeParts } from "./format.js";
import * as hooks from "./vendor/hooks.js";
import { h } from "./vendor/preact.js";

/** The vendored files are minified and have no types, so these are declared here. */
export const useState = /** @type {<T>(initial: T) => [T, (next: T | ((current: T) => T)) => void]} */ (hooks.useState);
export const useRef = /** @type {<T>(initial: T) => { current: T }} */ (hooks.useRef);
export const useMemo = /** @type {<T>(compute: () => T, inputs: unknown[]) => T} */ (hooks.useMemo);
/** The effect runs before the browser paints, so the user never acts on a page that is half updated. */
export const useEffect = /** @type {(effect: () => void | (() => void), inputs?: unknown[]) => void} */ (hooks.useLayoutEffect);

/**
 * Describes an element or a component. A tag may have classes, as in "td.number".
 * @param {string | Function} tag
 * @param {object} attributes
 * @param {unknown[]} children
 * @returns {object}
 */
export function element(tag, attributes = {}, ...children) {
  if (typeof tag === "function") return h(tag, attributes, children);
  const [name, ...classes] = tag.split(".");
  return h(name, { class: classes.join(" ").trim() || undefined, ...attributes }, children);
}

/** Renders the page again, after a change of state that no component owns. */
export const redraw = () => dispatchEvent(new Event("redraw"));

/** Returns the URL of a view. A parameter may be a list; null and undefined are left out. */
export function url(path, parameters = {}) {
  const query = new URLSearchParams();
  for (const [name, values] of Object.entries(parameters)) {
    for (const value of [values ?? []].flat()) query.append(name, value);
  }
  return query.size ? `${path}?${query}` : path;
}

/** Returns the current URL with some parameters replaced. */
export const changedUrl = (changes) => url(location.pathname, { ...Object.fromEntries(new URLSearchParams(location.search)), ...changes });

/**
 * Shows the view of a URL, and adds it to the browser's history.
 * @param {string} target
 * @param {object | null} state
 */
export function navigate(target, state = null) {
  history.pushState(state, "", target);
  dispatchEvent(new PopStateEvent("popstate"));
}

/** `tone` is "good", "warning", "bad", "accent" or "". */
export const badge = (text, tone = "") => element(`span.badge.${tone}`, {}, text);

/** A name from the log, which is a link if `href` is given. */
export const chip = (text, tone = "", href = "") =>
  element(`${href ? "a" : "span"}.chip.${tone}`, { href: href || undefined, title: printable(text) }, printable(text));

export const notice = (text, tone = "bad") => element(`p.notice.${tone}`, {}, printable(text));

export const meter = (value, max, label, tone = "") =>
  element(`progress.${tone}`, { max: Math.max(max, 1), value: Math.min(value, max), "aria-label": label });

export const emptyState = (title, ...text) => element("div.empty", {}, element("strong", {}, title), element("p", {}, text));

export const tile = (label, value, note, tone = "") =>
  element("div.card.tile", { "data-tile": label },
    element("span.label", {}, label), element(`span.value.${tone}`, {}, value), element("span.note", {}, note));

export const panel = (title, note, ...content) =>
  element("section.card", {}, element("header", {}, element("h2", {}, title), element("div.note", {}, note)), content);

/** A list of [name, value, explanation]; rows that are false are skipped. */
export const facts = (rows) =>
  element("dl.facts", {}, rows.filter(Boolean).map(([name, value, title]) => [element("dt", { title }, name), element("dd", {}, value)]));

/** Links of which one is current. Each is {label, href, isCurrent}. */
export const tabs = (links) =>
  element("div.segments", {}, links.map(({ label, href, isCurrent }) => element("a", { href, "aria-current": isCurrent ? "true" : undefined }, label)));

/** A time with its zone, by default the browser's. `value` is RFC 3339, or milliseconds since 1970. */
export function time(value, { zone = LOCAL_ZONE, hasMilliseconds = false } = {}) {
  const parts = timeParts(value, zone);
  if (!parts) return "–";
  return element("time", { dateTime: parts.utc, title: parts.utc },
    element("span.date", {}, `${parts.date} `), parts.clock, hasMilliseconds && parts.fraction, element("span.zone", {}, ` ${parts.zone}`));
}

/** The items of a query as chips, one item a line. */
export function queryChips(query) {
  const line = ({ types, tags, categories }) =>
    element("div", {}, types.map((type) => chip(type, "accent")), tags.map((tag) => chip(tag)), categories.map((name) => chip(`category ${name}`)));
  return query?.items.length ? query.items.map(line) : "All entries";
}

/** The URL of the entries that match a query. */
export const queryUrl = (query, position = {}) =>
  url("/entries", { ...(query?.items.length > 1 ? { query: JSON.stringify(query) } : query?.items[0]), ...position });

export const entryUrl = (index) => url("/entries", { at: index, entry: index });

/**
 * An input that leads to the URL which `target` returns for its text. It shows `value`, the part of the current URL that it stands
 * for. Without one, it is emptied after use.
 */
export function field(label, { value, ...attributes }, target) {
  function onSubmit(event) {
    event.preventDefault();
    const [input] = event.target.elements;
    const text = cleanInput(input.value);
    if (value === undefined && input.type !== "datetime-local") input.value = "";
    if (text || value !== undefined) navigate(target(text));
  }
  return element("form.field", { key: label, onSubmit }, element("span.label", {}, label),
    element("div", {},
      element(Input, { ...attributes, value, autocomplete: "off", spellcheck: false, "aria-label": label }),
      element("button", { "aria-label": `Apply: ${label}` }, "→")));
}

/** Takes `value` only when that changes, so that a refresh does not undo what the user types. */
function Input({ value, children: _, ...attributes }) {
  const input = useRef(null);
  useEffect(() => {
    input.current.value = value ?? "";
  }, [value]);
  return element("input", { ...attributes, ref: input });
}
