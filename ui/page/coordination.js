// Schedules, and the locks that are held. The URL has a `filter` of names, and the name `after` which the page begins.

import { read } from "./cluster.js";
import { chip, element, emptyState, entryUrl, panel, time, url } from "./dom.js";
import { LOCAL_ZONE, count, duration, printable, timeParts } from "./format.js";
import { filterField, isNarrowed, list, pager, readPage, slicePage } from "./list.js";
import { preview } from "./payload.js";
import { loaded, usePoll } from "./polling.js";

const POLL_MS = 2_000;
const LOCK_PAGE = 50;
const SHOWN_WAITERS = 3;
/** A lock's value has at most this many bytes, so it is shown whole. */
const LOCK_VALUE_BYTES = 1_024;

const nameCell = (name) => element("td.name", {}, element("strong", {}, printable(name)));

const emptyList = (title, parameters) =>
  isNarrowed(parameters) ? emptyState("No name matches") : emptyState(title, "On a client port, only those that your grant covers are listed.");

export function Schedules({ parameters }) {
  const polled = usePoll([], POLL_MS, (signal) => read("v1/schedules", {}, signal));
  const { items, next } = slicePage(polled.data?.schedules ?? [], parameters);
  const columns = ["Name", "Cron", "Type", "Missed ticks", "Last tick", "Next tick"];
  return panel("Schedules", [filterField("Name contains", parameters), pager(next)],
    loaded(polled, () => list({ name: "schedules", columns, items, row: scheduleRow, empty: emptyList("There are no schedules", parameters) })));
}

function scheduleRow({ name, config, last_index: index, last_time: last, next_time: next }) {
  const { cron, missed = "once", entry: { type } = {} } = config;
  const zone = config.time_zone || "UTC";
  const cells = [
    [element("code", {}, printable(cron)), element("span.note", {}, printable(zone))],
    type && chip(type, "accent", url("/entries", { types: type })),
    missed,
    index ? element("a", { href: entryUrl(index) }, tick(last, zone)) : "Never",
    tick(next, zone),
  ];
  return element("tr", {}, nameCell(name), cells.map((cell) => element("td", {}, cell)));
}

/** A tick in the schedule's zone, where it agrees with the cron expression, and below it in the browser's zone if that differs. */
function tick(value, zone) {
  const isLocal = timeParts(value, zone)?.zone === timeParts(value, LOCAL_ZONE)?.zone;
  return [time(value, { zone }), !isLocal && element("span.note", {}, time(value))];
}

export function Locks({ parameters }) {
  const [prefix, after] = [parameters.get("filter"), parameters.get("after")];
  const polled = usePoll([prefix, after], POLL_MS, (signal) =>
    readPage({ after, size: LOCK_PAGE, cursorOf: (lock) => lock.name }, async (after) => {
      const { locks, next } = await read("v1/locks", { prefix, after }, signal);
      return { items: locks, next };
    }));
  const columns = ["Name", "Holder", "Value", "Waiters, in order", "Fencing token.number", "TTL.number"];
  return panel("Locks", [filterField("Name begins with", parameters), pager(polled.data?.next)],
    loaded(polled, ({ items }) => list({ name: "locks", columns, items, row: lockRow, empty: emptyList("No lock is held", parameters) })));
}

function lockRow(lock) {
  return element("tr", {},
    nameCell(lock.name),
    element("td.holder", {}, client(lock.holder)),
    element("td.name.mono", {}, preview(lock, LOCK_VALUE_BYTES)),
    element("td.waiters", {}, waiters(lock)),
    [lock.token, duration(lock.ttl_ms / 1000)].map((cell) => element("td.number", {}, cell)));
}

/** The SDKs make the id of an acquisition from the name of their host, a slash and a random part. */
function client(id) {
  const [, host = id, random] = /^([^/]+)\/(.+)$/.exec(id) ?? [];
  return element("div.client", { title: printable(id) }, element("strong", {}, printable(host)), random && element("span.note.mono", {}, ` ${printable(random)}`));
}

function waiters({ waiters: total, waiter_ids: ids = [] }) {
  if (!ids.length) return total ? count(total) : "None";
  const rest = ids.slice(SHOWN_WAITERS);
  return [
    ids.slice(0, SHOWN_WAITERS).map(client),
    rest.length > 0 && element("details", {}, element("summary", {}, `${count(rest.length)} more`), rest.map(client)),
  ];
}
