// Lists: their rows, their pages and their filters.

import { changedUrl, element, field, navigate, useRef, useState } from "./dom.js";
import { Fragment } from "./vendor/preact.js";

/** A member may return a short or empty page before the end, so a page may need several requests. */
const PAGE_REQUESTS = 4;
/** The number of items on a page of a list that a member returns whole. */
const SLICE_ITEMS = 50;

/**
 * @typedef {object} ListProperties
 * @property {string} name The class of the table.
 * @property {string[]} columns Headings, with optional classes as in "Lag.number".
 * @property {any[]} items
 * @property {(item: any) => string | number} [identify] What identifies an item; by default its name.
 * @property {(item: any) => object} row Returns the `tr` of an item.
 * @property {unknown} [empty] What is shown instead of a table without rows.
 */

/** @param {ListProperties} properties */
export const list = (properties) => element(List, properties);

/**
 * A table whose rows keep their elements, and so their focus, for as long as their items are listed.
 *
 * While the pointer is in a cell with buttons, the rows also keep their places: an item that has left is replaced by a gap of its
 * height, and new items go to the end. Otherwise a refresh would move another row's button under the pointer.
 * @param {ListProperties} properties
 */
function List({ name, columns, items, identify = (item) => item.name, row, empty }) {
  const [heldHeights, setHeldHeights] = useState(/** @type {Map<unknown, number> | null} */ (null));
  const shownKeys = useRef(/** @type {unknown[]} */ ([]));
  const byKey = new Map(/** @type {[unknown, any][]} */ (items.map((item) => [identify(item), item])));
  shownKeys.current = [...new Set([...(heldHeights?.keys() ?? []), ...byKey.keys()])];
  if (!shownKeys.current.length) return empty;

  function onPointerMove({ target, currentTarget: body }) {
    if (!target.closest("td.actions")) setHeldHeights(null);
    else if (heldHeights?.size !== body.rows.length) {
      setHeldHeights(new Map(shownKeys.current.map((key, position) => [key, body.rows[position].getBoundingClientRect().height])));
    }
  }
  const gap = (key) =>
    element("tr.gone", { style: { height: `${heldHeights?.get(key)}px` } },
      element("td.actions", { colSpan: columns.length }, "No longer in this list"));
  const rows = shownKeys.current.map((key) => element(Fragment, { key }, byKey.has(key) ? row(byKey.get(key)) : gap(key)));
  return element("div.scroll", {},
    element(`table.${name}`, {},
      element("thead", {}, element("tr", {}, columns.map(heading))),
      element("tbody", { onPointerMove, onPointerLeave: () => setHeldHeights(null) }, rows)));
}

/** @param {string} column */
function heading(column) {
  const [text, ...classes] = column.split(".");
  return element(["th", ...classes].join("."), { scope: "col" }, text);
}

/**
 * A link to another page, which is disabled without `href`.
 * @param {string} label
 * @param {string | false | undefined} href
 * @param {unknown[]} [trail] The cursors of the pages before that one.
 */
export function pageLink(label, href, trail) {
  if (!href) return element("a.button", { "aria-disabled": "true" }, label);
  /** @param {MouseEvent} event */
  function onClick(event) {
    if (event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
    event.preventDefault();
    navigate(String(href), { trail });
  }
  return element("a.button", { href, onClick }, label);
}

/**
 * The links to the first, the previous and the next page; nothing if there is only one. A member pages only forwards, so the cursors
 * of the earlier pages are kept in the browser's history.
 * @param {string | number | undefined} next The cursor of the next page, if there is one.
 */
export function pager(next, { parameter = "after", labels = ["First page", "Previous page", "Next page"] } = {}) {
  const current = new URLSearchParams(location.search).get(parameter);
  if (!current && !next) return null;
  const trail = history.state?.trail ?? [];
  const pageUrl = (cursor) => changedUrl({ [parameter]: cursor });
  return element("div.buttons.pager", {},
    pageLink(labels[0], Boolean(current) && pageUrl(null)),
    pageLink(labels[1], trail.length > 0 && pageUrl(trail.at(-1)), trail.slice(0, -1)),
    pageLink(labels[2], Boolean(next) && pageUrl(next), [...trail, current]));
}

/**
 * Reads a page of up to `size` items. It asks for one more, so that it offers no next page that would be empty.
 * @param {{ after: string | null, size: number, cursorOf: (item: any) => string | number }} position
 * @param {(after: string | number | null, limit: number) => Promise<{ items: any[], next?: string | number }>} readSome
 */
export async function readPage({ after, size, cursorOf }, readSome) {
  const items = [];
  /** @type {string | number | null} */
  let cursor = after;
  for (let request = 0; request < PAGE_REQUESTS; request++) {
    const some = await readSome(cursor, size + 1 - items.length);
    items.push(...some.items);
    if (items.length > size) return { items: items.slice(0, size), next: cursorOf(items[size - 1]) };
    if (!some.next) return { items };
    cursor = some.next;
  }
  return { items, next: cursor };
}

/**
 * The page that the URL selects of a whole list: those items after the name `after` whose names contain `filter`.
 * @template {{ name: string }} Item
 * @param {Item[]} all
 * @param {URLSearchParams} parameters
 */
export function slicePage(all, parameters) {
  const [filter, after] = [parameters.get("filter")?.toLowerCase() ?? "", parameters.get("after") ?? ""];
  const rest = all.filter(({ name }) => name > after && name.toLowerCase().includes(filter)).sort((a, b) => (a.name < b.name ? -1 : 1));
  return { items: rest.slice(0, SLICE_ITEMS), next: rest.length > SLICE_ITEMS ? rest[SLICE_ITEMS - 1].name : undefined };
}

/**
 * The input for a parameter of the URL that narrows a list. It leads to the first page.
 * @param {string} label
 * @param {URLSearchParams} parameters
 */
export const filterField = (label, parameters, parameter = "filter") =>
  field(label, { value: parameters.get(parameter) ?? "" }, (text) => changedUrl({ [parameter]: text || null, after: null }));

/**
 * Whether the URL selects only a part of a list, so that an empty page does not mean an empty list.
 * @param {URLSearchParams} parameters
 */
export const isNarrowed = (parameters) => parameters.has("filter") || parameters.has("after");
