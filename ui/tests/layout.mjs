// Every view on a laptop's screen, and with as much data as a log can have. Screenshots go to target/ui/views.

import assert from "node:assert/strict";
import { test } from "node:test";
import { addDeadLetters, assertFitsWindow, click, expectText, open, screenshot, settleJobs, shopEntries, startDev, submit, viewUrl, withRules } from "./harness.mjs";

const SCREENS = [{ width: 1280, height: 800 }, { width: 1024, height: 768 }];
const ANSWER_MS = 1_000;
/** Other tests share the machine, so the fastest of several visits counts. */
const VISITS = 3;

const range = (length, make) => Array.from({ length }, (_, number) => make(number));

async function fillShop(dev) {
  await dev.append(shopEntries(0, 40));
  await dev.append(range(120, (user) => ({ text: JSON.stringify({ plan: "pro", seats: user }), tags: [`user:${1000 + user}`] })));
  for (let user = 0; user < 12; user++) await dev.call("DELETE", `/v1/streams/user:${1000 + user}?erase=true`);
  for (let queue = 0; queue < 12; queue++) await dev.call("PUT", `/v1/queues/billing-${queue}?types=bill-${queue}`);
  await addDeadLetters(dev, "invoices", 2);
  await addDeadLetters(dev, "send-confirmation", 30, "smtplib.SMTPRecipientsRefused: {'ada@example.com': (550, b'5.1.1 User unknown')}");
  await dev.append([{ type: "send-confirmation", text: "{}", tags: ["order:1"], delay_ms: 3_600_000 }]);
  await dev.call("PUT", "/v1/consumers/search-index?index=20");
  await dev.call("PUT", "/v1/schedules/daily-report?config.cron=0+9+*+*+*&config.time_zone=America/New_York&config.entry.type=report");
  const { lock } = await dev.call("POST", `/v1/locks/leader/acquire?holder=web-7d9f8b6c5d-x2x4q/${crypto.randomUUID()}`);
  await dev.call("POST", `/v1/locks/leader/renew?token=${lock.token}&ttl_ms=600000`);
}

/** What is beyond the right edge of the window, or of a table that scrolls sideways. */
const cutOffControls = (page) => page.locator("main :is(button, .button, input)").evaluateAll((controls) =>
  controls.filter((control) => control.getBoundingClientRect().right > (control.closest("td, .card") ?? document.body).getBoundingClientRect().right)
    .map((control) => control.outerHTML));

test("the list of each view is on the first screen, with all its buttons", async (t) => {
  const dev = await startDev(t, 3, withRules("rules: [{category: user, keepLast: 1}]"));
  await fillShop(dev);
  const page = await open(t, dev.url, { timezoneId: "Europe/Berlin" });
  await click(page, "32 dead letters");
  await expectText(page, ".others", /invoices: 2/);
  const views = {
    dead: new URL(page.url()).search.replace("?", "/queues?"), overview: "/", entries: "/entries", entry: "/entries?at=9&entry=9", streams: "/streams",
    tables: "/tables", consumers: "/consumers", queues: "/queues", schedules: "/schedules", locks: "/locks", search: "/search?q=order:1",
  };
  for (const [name, path] of Object.entries(views)) {
    await page.goto(viewUrl(dev, path));
    for (const screen of SCREENS) {
      await page.setViewportSize(screen);
      const { y } = await page.locator("main tbody tr").first().boundingBox();
      for (const colorScheme of ["light", "dark"]) {
        await page.emulateMedia({ colorScheme });
        await screenshot(page, `views/${name}-${screen.width}-${colorScheme}`);
      }
      assert.ok(y < screen.height / 2, `${name} at ${screen.width}: the list begins at ${y}`);
      await assertFitsWindow(page);
      assert.deepEqual(await cutOffControls(page), [], `${name} at ${screen.width}`);
      assert.ok(await page.locator(".scroll").evaluateAll((tables) => tables.every((table) => table.scrollWidth <= table.clientWidth)), `${name} scrolls at ${screen.width}`);
    }
  }
});

test("with 100,000 streams, 250 queues and 65,000 dead letters, each view answers within a second", async (t) => {
  const dev = await startDev(t, 1);
  await dev.call("PUT", "/v1/queues/mail?types=mail");
  for (let first = 0; first < 100_000; first += 1_000) {
    const type = first < 65_000 ? "mail" : "other";
    await dev.append(range(1_000, (offset) => ({ type, tags: [`order:${100_000 + first + offset}`], text: "{}" })));
    if (type === "mail") await settleJobs(dev, "mail", 1_000, "dead-letter?error=timeout");
  }
  for (let queue = 100; queue < 349; queue++) await dev.call("PUT", `/v1/queues/queue-${queue}?types=type-${queue}`);
  await dev.append(range(249, (queue) => ({ type: `type-${100 + queue}`, text: "" })));
  const page = await open(t, dev.url);
  await expectText(page, "#dead-letters", "65,000 dead letters");
  const views = {
    "/streams": "order:100000", "/streams?filter=order:1999": "order:199900", "/tables?name=order": "100000", "/entries": "100,249", "/queues": "mail",
    "/queues?filter=348": "queue-348", "/queues?name=mail&state=dead": "1", "/queues?name=mail&after=64000": "64,001", "/search?q=order:100007": "8",
  };
  const slowViews = [];
  for (const [path, firstCell] of Object.entries(views)) {
    const times = [];
    for (let visit = 0; visit < VISITS; visit++) {
      await click(page, "Locks");
      await expectText(page, ".empty strong", "No lock is held");
      const start = performance.now();
      await page.evaluate((target) => import("/assets/dom.js").then(({ navigate }) => navigate(target)), path);
      await page.waitForFunction((text) => document.querySelector("main tbody td")?.textContent.startsWith(text), firstCell);
      times.push(Math.round(performance.now() - start));
    }
    t.diagnostic(`${path}: ${times.join(", ")} ms`);
    if (Math.min(...times) >= ANSWER_MS) slowViews.push(path);
  }
  assert.deepEqual(slowViews, []);

  for (const [view, second] of [["Streams", "order:100050"], ["Queues", "queue-149"]]) {
    await click(page, view);
    await click(page, "Next page");
    await expectText(page, "main td.name", second);
    await click(page, "Next page");
    await page.reload();
    await click(page, "Previous page");
    await expectText(page, "main td.name", second);
  }
  await submit(page, "Name contains", "MAIL ");
  await click(page, "65,000");
  await click(page, "Cancel all dead letters", "button");
  const start = performance.now();
  await click(page, "Discard 65,000 dead letters", "button");
  await expectText(page, ".outcome.good", /Cancelled 65,000 dead letters/);
  t.diagnostic(`discarding all: ${Math.round(performance.now() - start)} ms`);
});
