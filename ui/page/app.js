// The frame of the page: routing, the header and the theme.
//
// A view is a component that gets the `parameters` of the URL. The whole page is rendered again whenever the URL or the state of the
// cluster changes, and Preact updates the elements that differ.

import { guardPresses, isDev } from "./actions.js";
import { takeToken } from "./api.js";
import { showAppendForm } from "./append.js";
import { cluster, health, read, refresh, staleness } from "./cluster.js";
import { Consumers } from "./consumers.js";
import { Locks, Schedules } from "./coordination.js";
import { closeDialog, openedDialog } from "./dialog.js";
import { element, navigate, notice, redraw, time, url } from "./dom.js";
import { Entries } from "./entries.js";
import { cleanInput, plural } from "./format.js";
import { Machines } from "./machines.js";
import { Outcomes, expireOutcomes } from "./outcomes.js";
import { Overview } from "./overview.js";
import { refreshViews, usePoll } from "./polling.js";
import { Queues } from "./queues.js";
import { Search } from "./search.js";
import { Streams } from "./streams.js";
import { Tables } from "./tables.js";
import { render } from "./vendor/preact.js";

const VIEWS = {
  "/": ["Overview", Overview], "/entries": ["Entries", Entries], "/streams": ["Streams", Streams], "/tables": ["Tables", Tables],
  "/consumers": ["Consumers", Consumers], "/queues": ["Queues", Queues], "/schedules": ["Schedules", Schedules], "/locks": ["Locks", Locks],
  "/machines": ["Machines", Machines], "/search": ["Search", Search],
};
const POLL_MS = 1_000;
/** A member counts the backlog of each queue for each request. */
const DEAD_LETTER_POLL_MS = 5_000;
const THEME_KEY = "synod-theme";

function App() {
  const [title, view] = VIEWS[location.pathname];
  document.title = `${title} · Synod`;
  const { data, isOld } = usePoll([], DEAD_LETTER_POLL_MS, (signal) => read("v1/queues", {}, signal));
  const failing = (data?.queues ?? []).filter((queue) => queue.dead_letters).sort((a, b) => b.dead_letters - a.dead_letters);
  const isStale = Boolean(cluster.error || staleness());
  return [
    header(deadLetterBadge(failing, isOld || isStale)),
    element("div", { id: "banner", role: "alert" }, banners()),
    element(isStale ? "main.stale" : "main", { hidden: Boolean(cluster.error) && !cluster.members.length },
      element(view, { parameters: new URLSearchParams(location.search), failing })),
    openedDialog(),
    element(Outcomes),
  ];
}

function header(deadLetters) {
  const link = ([path, [title]]) => element("a", { href: path, "aria-current": path === location.pathname ? "page" : undefined }, title);
  const [state, tone] = health();
  const themeLabel = "Switch between light and dark";
  return element("header.top", {},
    element("a.brand", { href: "/" }, element("img", { src: "/assets/icon.svg", alt: "", width: 26, height: 26 }), "Synod"),
    element("span.cluster-name", { id: "title" }, cluster.title, cluster.actor && element("span.note", {}, `acts as ${cluster.actor}`)),
    element("nav", { "aria-label": "Views" }, Object.entries(VIEWS).filter(([path]) => path !== "/search").map(link)),
    element("form", { id: "search", role: "search", onSubmit: search },
      element("input", { name: "q", type: "search", required: true, placeholder: "Stream or index", "aria-label": "Search" })),
    element("button", { id: "append", hidden: !isDev(), onClick: showAppendForm }, "Append…"),
    element("span", { id: "dead-letters", role: "status" }, deadLetters),
    element("span", { id: "health", role: "status" }, element(`span.badge.dot.${tone}`, {}, state)),
    element("button.icon", { id: "theme", title: themeLabel, "aria-label": themeLabel, onClick: switchTheme }));
}

/** It leads to the queue that has the most. It is left out if the number is unknown, as with a grant that does not cover queues. */
function deadLetterBadge(failing, isOld) {
  const total = failing.reduce((sum, queue) => sum + queue.dead_letters, 0);
  return total > 0
    && element(`a.badge.bad.${isOld ? "stale" : ""}`, { href: url("/queues", { name: failing[0].name, state: "dead" }) }, plural(total, "dead letter"));
}

function banners() {
  if (cluster.error?.status === 401) return notice("This page needs the token of this session. Open the whole address that the command printed in the terminal.");
  const reason = cluster.error ? "The command that serves this page does not respond. If it has ended, start it again and open the new address." : staleness();
  return [
    reason && element(`p.notice.${cluster.error ? "bad" : "warning"}`, {}, reason, " What you see may be old",
      cluster.currentAt && [": it was last known to be current at ", time(cluster.currentAt)], "."),
    cluster.isNewLog && notice("The log was restored or created again since this page was opened. An index may now be another entry.", "warning"),
  ];
}

function search(event) {
  event.preventDefault();
  navigate(url("/search", { q: cleanInput(event.target.elements.q.value) }));
}

function switchTheme() {
  const { dataset } = document.documentElement;
  const isDark = dataset.theme ? dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  dataset.theme = isDark ? "light" : "dark";
  localStorage.setItem(THEME_KEY, dataset.theme);
}

/** Follows a link between views without loading the page again, which would drop the timeline of the charts. */
function followLink(event) {
  const link = event.target.closest("a[href^='/']");
  if (!link || event.defaultPrevented || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
  event.preventDefault();
  const isOtherView = link.pathname !== location.pathname || link.pathname === "/queues";
  navigate(link.href);
  if (isOtherView) scrollTo(0, 0);
}

async function refreshCluster() {
  await refresh();
  expireOutcomes();
  redraw();
}

takeToken();
document.documentElement.dataset.theme = localStorage.getItem(THEME_KEY) ?? "";
guardPresses();
addEventListener("click", followLink);
addEventListener("redraw", () => render(element(App), document.querySelector("#app")));
// A hidden page reads nothing, so it may still have what was removed meanwhile.
document.addEventListener("visibilitychange", refreshViews);
await refreshCluster();
addEventListener("popstate", () => {
  takeToken();
  // A question belongs to the view that has asked it.
  closeDialog();
});
for (;;) {
  await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  await refreshCluster().catch(reportError);
}
