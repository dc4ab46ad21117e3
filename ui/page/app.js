// The frame of the page: routing, polling, the header and the theme.
//
// A view is a function that fills an element and returns:
//   show(parameters, signal)  called for each of its URLs; the signal is aborted at the next one
//   poll(signal), pollMs      optional: reads new data, never concurrently
//   draw()                    optional: called when the state of the cluster is new
//   destroy()                 optional

import { isDev, showAppendForm } from "./actions.js";
import { takeToken } from "./api.js";
import { cluster, health, read, refresh } from "./cluster.js";
import { consumers } from "./consumers.js";
import { locks, schedules } from "./coordination.js";
import { element, navigate, notice, render, url } from "./dom.js";
import { entries } from "./entries.js";
import { count } from "./format.js";
import { machines } from "./machines.js";
import { overview } from "./overview.js";
import { queues } from "./queues.js";
import { search } from "./search.js";
import { streams } from "./streams.js";
import { tables } from "./tables.js";

const VIEWS = {
  "/": overview, "/entries": entries, "/streams": streams, "/consumers": consumers, "/queues": queues, "/schedules": schedules, "/locks": locks,
  "/tables": tables, "/machines": machines, "/search": search,
};
const POLL_MS = 1_000;
/** A member counts the backlog of each queue for each request. */
const DEAD_LETTER_POLL_MS = 5_000;
const THEME_KEY = "synod-theme";

const main = document.querySelector("main");
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
let [view, viewPath, navigation] = [null, null, null];

async function route() {
  takeToken();
  navigation?.abort();
  navigation = new AbortController();
  const { signal } = navigation;
  if (viewPath !== location.pathname) {
    view?.destroy?.();
    main.replaceChildren();
    viewPath = location.pathname;
    view = VIEWS[viewPath](main, refreshCluster);
    scrollTo(0, 0);
  }
  for (const link of document.querySelectorAll("nav a")) {
    link.ariaCurrent = link.pathname === viewPath ? "page" : null;
    if (link.ariaCurrent) document.title = `${link.textContent} · Synod`;
  }
  await view.show(new URLSearchParams(location.search), signal);
  while (!signal.aborted && view.poll) {
    await sleep(view.pollMs ?? POLL_MS);
    if (!signal.aborted && !document.hidden && !cluster.error) await view.poll(signal);
  }
}

async function refreshCluster() {
  await refresh();
  const [text, tone] = health();
  render(document.querySelector("#health"), element(`span.badge.dot.${tone}`, {}, text));
  render(document.querySelector("#title"), cluster.title, cluster.actor && element("span.note", {}, `acts as ${cluster.actor}`));
  document.querySelector("#append").hidden = !isDev();
  const advice = cluster.error?.status === 401
    ? "This page needs the token of this session. Open the whole address that the command printed in the terminal."
    : "The command that serves this page does not respond. If it has ended, start it again and open the new address.";
  const newLog = "The log was restored or created again since this page was opened. An index may now be another entry.";
  render(document.querySelector("#banner"), cluster.error ? notice(advice) : cluster.isNewLog && notice(newLog, "warning"));
  main.classList.toggle("stale", Boolean(cluster.error));
  main.hidden = Boolean(cluster.error) && !cluster.members.length;
  view?.draw?.();
}

/** Shows the number of dead letters in the header. It is left out if it is unknown, as with a grant that does not cover queues. */
async function watchDeadLetters() {
  for (const { signal } = new AbortController(); ; await sleep(DEAD_LETTER_POLL_MS)) {
    if (document.hidden || cluster.error) continue;
    const response = await read("queues", {}, signal).catch((error) => error);
    // Each denial would be a line in the audit log.
    if (response.reason === "PERMISSION_DENIED") return;
    const failing = response.queues?.filter((queue) => queue.dead_letters) ?? [];
    const total = failing.reduce((sum, queue) => sum + queue.dead_letters, 0);
    render(document.querySelector("#dead-letters"), total > 0
      && element("a.badge.bad", { href: url("/queues", { name: failing[0].name, state: "dead" }) }, `${count(total)} dead letter${total > 1 ? "s" : ""}`));
  }
}

/** Follows a link between views without loading the page again, which would drop the timeline of the charts. */
function followLink(event) {
  const link = event.target.closest("a[href^='/']");
  if (!link || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
  event.preventDefault();
  navigate(link.href);
}

function setUpTheme() {
  const { dataset } = document.documentElement;
  dataset.theme = localStorage.getItem(THEME_KEY) ?? "";
  document.querySelector("#theme").onclick = () => {
    const isDark = dataset.theme ? dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
    dataset.theme = isDark ? "light" : "dark";
    localStorage.setItem(THEME_KEY, dataset.theme);
  };
}

takeToken();
setUpTheme();
await refreshCluster();
addEventListener("click", followLink);
addEventListener("popstate", route);
document.querySelector("#append").onclick = showAppendForm;
document.querySelector("#search").onsubmit = (event) => {
  event.preventDefault();
  navigate(url("/search", { q: event.target.elements.q.value.trim() }));
};
route();
watchDeadLetters();
for (;;) {
  await sleep(POLL_MS);
  await refreshCluster().catch(reportError);
}
