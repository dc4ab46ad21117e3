// Schedules, and the locks that are held. The URL of the locks has the name `after` which the page begins.

import { read } from "./cluster.js";
import { element, emptyState, notice, panel, render, table, url } from "./dom.js";
import { count, duration, printable, timestamp } from "./format.js";
import { preview } from "./payload.js";

/** Returns the view of a list, whose name is that of its route and of its field in the response. */
const listView = ({ list, title, columns, cells, empty }) => (root) => {
  let after = null;
  const row = (item) => element("tr", {}, element("td.name", {}, element("strong", {}, printable(item.name))), cells(item));

  async function poll(signal) {
    const page = await read(list, { after }, signal).catch((error) => error);
    if (signal.aborted) return;
    if (page instanceof Error) return render(root, panel(title, null, notice(page.message)));
    render(root, panel(title, page.next && element("a.button", { href: url(`/${list}`, { after: page.next }) }, "Next page"),
      page[list].length ? table(list, ["Name", ...columns], page[list].map(row))
        : emptyState(empty, "On a client port, only those that your grant covers are listed.")));
  }

  function show(parameters, signal) {
    after = parameters.get("after");
    return poll(signal);
  }

  return { show, poll, pollMs: 2_000 };
};

const seconds = (time) => timestamp(time).slice(0, 19);

export const schedules = listView({
  list: "schedules",
  title: "Schedules",
  empty: "There are no schedules",
  columns: ["Cron", "Time zone", "Type", "Missed ticks", "Last tick", "Next tick"],
  cells: ({ config: { cron, time_zone: zone, missed = "once", entry: { type } = {} }, last_index: index, ...schedule }) => [
    element("code", {}, printable(cron)),
    printable(zone || "UTC"),
    type && element("a.chip.accent", { href: url("/entries", { types: type }) }, printable(type)),
    missed,
    index ? element("a", { href: url("/entries", { at: index, entry: index }) }, seconds(schedule.last_time)) : "Never",
    seconds(schedule.next_time),
  ].map((cell) => element("td", {}, cell)),
});

export const locks = listView({
  list: "locks",
  title: "Locks",
  empty: "No lock is held",
  columns: ["Holder", "Value", "Fencing token.number", "TTL.number", "Waiters.number"],
  cells: (lock) => [
    [printable(lock.holder), preview(lock)].map((cell) => element("td.name.mono", {}, cell)),
    [lock.token, duration(lock.ttl_ms / 1000), count(lock.waiters)].map((cell) => element("td.number", {}, cell)),
  ],
});
