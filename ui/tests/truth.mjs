// The page says what is true: removed data goes, old data is marked, and nothing is cut or reworded without a mark.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import {
  SYNOD, addDeadLetters, click, descending, expectIndexes, expectText, open, screenshot, serve, startDev, submit, until, viewUrl, withRules,
} from "./harness.mjs";

const expectGone = (page, text) => until(() => page.locator("body").textContent(), (shown) => !shown.includes(text));

for (const removal of ["erased", "deleted", "expired"]) {
  test(`a payload leaves every open view when its stream is ${removal}`, async (t) => {
    const dev = await startDev(t, 1, withRules("{rules: [{category: user, maxAge: 1h}], gracePeriod: 0s}"));
    await dev.append([{ text: "before" }, { text: "12 Rose Lane", type: "mail", tags: ["user:1"] }, { text: "after" }]);
    const views = ["/entries", "/entries?to=3", "/entries?at=2&entry=2", "/entries?types=mail", "/entries?entry=2", "/search?q=user:1", "/search?q=2", "/tables?name=user"];
    // A job keeps its entry from expiring.
    if (removal !== "expired") {
      await dev.call("PUT", "/v1/queues/mail?types=mail");
      const { jobs: [{ receipt }] } = await dev.call("POST", "/v1/queues/mail/claim");
      await dev.call("POST", `/v1/queues/mail/dead-letter?receipts=${receipt}&error=no+12+Rose+Lane`);
      views.push("/queues?name=mail");
    }
    const pages = [];
    for (const view of views) {
      pages.push(await open(t, viewUrl(dev, view)));
      await expectText(pages.at(-1), "main", /12 Rose Lane/);
    }
    if (removal === "expired") dev.control("advance-time", "2h");
    else {
      await pages.at(-1).locator("td.error button").click();
      await dev.call("DELETE", `/v1/streams/user:1?erase=${removal === "erased"}`);
    }
    for (const page of pages) await expectGone(page, "12 Rose Lane");
    assert.equal(await pages[2].getByRole("button", { name: "Download" }).count(), 0);
    await expectText(pages[2], ".list .notice", /Entry 2 was removed/);
    assert.equal(await pages[2].locator("tr.target, tr.selected").count(), 0);
  });
}

for (const role of ["follower", "leader"]) {
  test(`synod ui marks its data as old while its ${role} is cut off`, async (t) => {
    const dev = await startDev(t, 3);
    await dev.append([{ text: "old", tags: ["config:mode"] }]);
    const statuses = await Promise.all([0, 1, 2].map((member) => dev.call("GET", "/v1/status", undefined, member)));
    const member = statuses.findIndex((status) => status.role === role);
    const ui = await serve(t, SYNOD, ["ui", "--socket", dev.socket(member)]);
    const [overview, table] = [await open(t, ui.url), await open(t, viewUrl(ui, "/tables?name=config"))];
    await expectText(overview, "#health", "Healthy");
    await expectText(table, ".rows .mono", "old");
    dev.control("cut", member);
    await until(() => dev.append([{ text: "new", tags: ["config:mode"] }], (member + 1) % 3).catch(String), (response) => response.last_index);
    await expectText(overview, "#health", "Cut off");
    await expectText(overview, `[data-member="dev-${member}"] .state .dot`, "Cut off");
    await expectText(overview, `[data-member="dev-${member}"] [data-label="Lag"]`, /^–/);
    await expectText(table, "#banner", /is cut off.*may be old: it was last known to be current at .* UTC/);
    await expectText(table, "main.stale .rows .mono", "old");
    await screenshot(overview, `cut-off-${role}`);
    assert.doesNotMatch(await overview.locator(".events").textContent(), /healthy again/);
    dev.control("heal", member);
    await expectText(table, "main:not(.stale) .rows .mono", "new");
    await expectText(overview, ".events", /healthy again/);
  });
}

test("every time names its zone, and a schedule's ticks are in its own", async (t) => {
  const dev = await startDev(t, 1);
  await addDeadLetters(dev, "mail", 1);
  await dev.append([{ type: "mail", text: "", delay_ms: 3_600_000 }]);
  await dev.call("PUT", "/v1/schedules/report?config.cron=0+9+1+1+*&config.time_zone=America/New_York&config.entry.type=report");
  const page = await open(t, dev.url, { timezoneId: "Asia/Kathmandu" });
  for (const view of ["/", "/entries?entry=1", "/streams", "/tables?name=order", "/queues?name=mail", "/search?q=order:0", "/entries?time=2001-01-01", "/schedules"]) {
    await page.goto(viewUrl(dev, view));
    await expectText(page, "main", /\d\d:\d\d:\d\d(\.\d+)? UTC\+5:45/);
    assert.doesNotMatch(await page.locator("main").textContent(), / \d\d:\d\d:\d\d(?!(\.\d{3})? UTC)/, view);
  }
  await expectText(page, ".schedules td:last-child", /^\d{4}-01-01 09:00:00 UTC-5\d{4}-01-01 19:45:00 UTC\+5:45$/);
  await click(page, "Entries");
  await submit(page, /^Go to time \(Asia\/Kath?mandu\)$/, "2001-01-01T05:45");
  await page.waitForURL(/time=2001-01-01T00%3A00/);
});

test("a lock shows its holder, and its waiters in order", async (t) => {
  const dev = await startDev(t, 1);
  const acquire = (holder, options = "") => dev.call("POST", `/v1/locks/leader/acquire?holder=${holder}/${crypto.randomUUID().slice(0, 8)}${options}`);
  const { lock } = await acquire("web-0");
  await dev.call("POST", `/v1/locks/leader/renew?token=${lock.token}&ttl_ms=600000`);
  const page = await open(t, viewUrl(dev, "/locks"));
  for (const waiter of ["web-2", "web-1"]) {
    // The request ends with the cluster.
    acquire(waiter, "&wait_ms=120000&timeout_ms=130000").catch(() => null);
    await expectText(page, ".waiters", new RegExp(waiter));
  }
  assert.deepEqual(await page.locator(".client strong").allTextContents(), ["web-0", "web-2", "web-1"]);
});

test("a cut value has a mark, and a page that is exactly full has no next one", async (t) => {
  const dev = await startDev(t, 1);
  const value = "v".repeat(500);
  await dev.append([{ text: "first" }, { text: value, tags: ["config:long"] }, ...Array(25).fill({ text: "", tags: ["order:1"] })]);
  const page = await open(t, viewUrl(dev, "/tables?name=config"));
  await expectText(page, ".rows .mono", /^v{240}… Show all 500 B$/);
  await click(page, "Show all 500 B");
  await expectText(page, "pre", value);
  await submit(page, "Search", "order:1");
  await expectIndexes(page, descending(27, 3).reverse());
  assert.equal(await page.locator(".pager").count(), 0);
  await dev.append([{ text: "", tags: ["order:1"] }]);
  await click(page, "Older");
  await expectIndexes(page, [3]);
  await click(page, "Newer");
  await expectIndexes(page, descending(28, 4).reverse());

  await addDeadLetters(dev, "mail", 20);
  await page.goto(viewUrl(dev, "/queues?name=mail"));
  await page.locator("[data-job]").nth(19).waitFor();
  assert.equal(await page.locator(".pager").count(), 0);
});

test("the search finds a job that a queue has from its former query", async (t) => {
  const dev = await startDev(t, 1);
  await addDeadLetters(dev, "mail", 1);
  await dev.call("POST", "/v1/queues/mail/update?types=other");
  const page = await open(t, viewUrl(dev, "/search?q=order:0"));
  await expectText(page, '[data-queue="mail"] .badge', "dead");
});

test("the list of jobs shows the exception of a Python traceback", async (t) => {
  const dev = await startDev(t, 1);
  const failures = {
    "DatabaseError: UNIQUE failed": String.raw`raise DatabaseError("UNIQUE failed\n[SQL: INSERT INTO users]\n(Background on this error at: the manual)") from OSError()`,
    "ValueError: 1 validation error for User": String.raw`raise ValueError("1 validation error for User\nemail\n  Field required\n    For further information see the manual")`,
    "KeyError: 'to'": `raise ExceptionGroup("unhandled errors in a TaskGroup", [ExceptionGroup("inner", [KeyError("to")]), OSError()])`,
  };
  for (const statement of Object.values(failures)) {
    const program = `import traceback\nclass DatabaseError(Exception): pass\ntry: ${statement}\nexcept Exception: print(traceback.format_exc())`;
    await addDeadLetters(dev, "mail", 1, execFileSync("python3", ["-c", program], { encoding: "utf8", env: { ...process.env, NO_COLOR: "1" } }));
  }
  const page = await open(t, viewUrl(dev, "/queues?name=mail"));
  await page.locator("[data-job]").nth(2).waitFor();
  assert.deepEqual(await page.locator("td.error").allTextContents(), Object.keys(failures));
});

test("the settings of a queue have every option of the schema", async (t) => {
  const dev = await startDev(t, 1);
  await dev.call("PUT", "/v1/queues/mail?types=mail&config.rate=2.5&config.max_leased=7&config.timeout_ms=120000&config.dead_letter_ttl_ms=86400000");
  await dev.call("PUT", "/v1/queues/plain?types=plain");
  const options = Object.keys((await dev.call("GET", "/openapi.json")).components.schemas.QueueConfig.properties);
  const page = await open(t, viewUrl(dev, "/queues?name=mail"));
  await expectText(page, ".settings", /Timeout2 min/);
  for (const expected of [/Rate2\.5 per second/, /Max leased7/, /Dead letter TTL1 d/]) await expectText(page, ".settings", expected);
  await page.goto(viewUrl(dev, "/queues?name=plain"));
  await until(() => page.locator(".settings dt[title]").count(), (shown) => shown === options.length);
  await expectText(page, ".settings", /Dead letter TTLNot set/);
});

test("a pasted name matches, and words of every script are shown as they are spelled", async (t) => {
  const dev = await startDev(t, 1);
  const words = ["می\u200cخواهم", "क्\u200dष", "👩🏽\u200d💻 ❤\ufe0f 1\ufe0f\u20e3", "🏴\u{e0067}\u{e0062}\u{e0073}\u{e0063}\u{e0074}\u{e007f}"];
  await dev.append([...words, "ad\u200dmin\ufe0f"].map((text) => ({ text, type: "note", tags: ["order:17"] })));
  const page = await open(t, viewUrl(dev, "/entries"));
  for (const [label, text] of [["Stream or tag", "order:17 "], ["Category", "\u00a0order"], ["Type", "note\u200e "]]) await submit(page, label, text);
  await page.waitForURL(/tags=order%3A17&categories=order&types=note$/);
  await expectIndexes(page, descending(5, 1));
  assert.deepEqual((await page.locator("td.payload").allTextContents()).reverse(), [...words, "ad\\u200dmin\\ufe0f"]);
  await click(page, "Tables");
  await submit(page, "Table", "order ");
  await submit(page, "Keys that begin with", " 17");
  await page.waitForURL(/name=order&prefix=17$/);
  await expectText(page, ".rows .name", "17");
});
