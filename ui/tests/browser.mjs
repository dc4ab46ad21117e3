// The page in a headless Chromium, against real members: `make suite NAME=ui`. Screenshots go to target/ui.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { dirname, join } from "node:path";
import { test } from "node:test";
import {
  SYNOD, assertFitsWindow, click, descending, expectIndexes, expectText, open, repeat, screenshot, serve, servePlugin, shopEntries,
  shownIndexes, startDev, submit, until,
} from "./harness.mjs";

const tileValue = (label) => `[data-tile="${label}"] .value`;
const memberState = (name) => `[data-member="${name}"] .state .dot`;
/** The status of a POST to the first member, with the page's token. */
async function post(url, path, body) {
  const headers = { authorization: `Bearer ${url.split("#token=")[1]}` };
  return (await fetch(new URL(`/api/members/dev-0/v1/${path}`, url), { method: "POST", headers, body })).status;
}
const POSITIVE = /^[0-9.,]*[1-9]/;

/** Registers two consumers, a schedule, a lock, and a queue with three dead letters, one retrying job and four leased ones. */
async function addWorkers(dev, { consumer = "billing", queue = "fulfilment", error = "the warehouse responded with 503" } = {}) {
  const path = `/v1/queues/${encodeURIComponent(queue)}`;
  await dev.call("PUT", `/v1/consumers/${encodeURIComponent(consumer)}?index=150`);
  await dev.call("PUT", "/v1/consumers/search-index?index=400&expiry_ms=3600000");
  await dev.call("PUT", `${path}?after=0&types=order-placed&config.lease_ms=600000`);
  await dev.call("PUT", `${path.replace("queues", "schedules")}?config.cron=0+0+1+1+*&config.time_zone=Europe/Berlin&config.entry.type=report`);
  const { lock } = await dev.call("POST", `${path.replace("queues", "locks")}/acquire?holder=pod-1`);
  await dev.call("POST", `${path.replace("queues", "locks")}/renew?token=${lock.token}&ttl_ms=600000`);
  const { jobs } = await dev.call("POST", `${path}/claim?max=10`);
  const receipts = (from, to) => jobs.slice(from, to).map((job) => `receipts=${job.receipt}`).join("&");
  await dev.call("POST", `${path}/dead-letter?${receipts(0, 3)}&error=${encodeURIComponent(error)}`);
  await dev.call("POST", `${path}/fail?${receipts(3, 4)}&delay_ms=600000`);
  await dev.call("POST", `${path}/ack?${receipts(4, 6)}`);
}

test("the overview follows a failover and each fault", async (t) => {
  const dev = await startDev(t, 3, (dir) => ["--backup", `file://${dir}/archive`]);
  const page = await open(t, dev.url, { viewport: { width: 1440, height: 1180 } });
  await expectText(page, "#health", "Healthy");
  const leader = await page.locator(tileValue("Leader")).textContent();
  const writer = (Number(leader.at(-1)) + 1) % 3;
  await expectText(page, `[data-member="dev-${writer}"] [data-label="Round trip"]`, /\d m?s$/);
  repeat(t, 50, (round) => dev.append(shopEntries(round * 40, 4 * Math.round(8 + 2 * Math.sin(round / 50))), writer));
  await expectText(page, tileValue("Append rate"), POSITIVE);
  await expectText(page, tileValue("Append latency"), /\d m?s$/);
  await expectText(page, '[data-chart="Disk write latency"] .legend b', /\d m?s$/);
  await expectText(page, "section:has(h2:text('Backup')) dd", /^\d{4}-.* to \d{4}-/);

  await click(page, `Kill ${leader}`, "button");
  await expectText(page, memberState(leader), "Killed");
  const successor = await expectText(page, tileValue("Leader"), new RegExp(`^(?!${leader})dev-`));
  await expectText(page, ".events", new RegExp(`${successor} became the leader`));
  await expectText(page, "#health", "Degraded");
  await expectText(page, `[data-member="${leader}"] [data-label="Lag"]`, /^\d+,\d{3}/);
  await screenshot(page, "failover");
  await click(page, `Start ${leader}`, "button");
  await expectText(page, "#health", "Healthy");

  // A paused member accepts connections and never responds. The others must stay live.
  for (const [fault, state, repair] of [["Pause", "Paused", "Resume"], ["Cut off", "Cut off", "Heal"]]) {
    await click(page, `${fault} ${leader}`, "button");
    await expectText(page, memberState(leader), state);
    await expectText(page, `[data-member="${leader}"] [data-label="Lag"]`, /^\d+,\d{3}/);
    await click(page, `${repair} ${leader}`, "button");
    await expectText(page, "#health", "Healthy");
  }
  await screenshot(page, "overview");
  await page.emulateMedia({ colorScheme: "dark" });
  await screenshot(page, "overview-dark");

  // The live tail moves to another member with the leader, and the log can be read without a quorum.
  await click(page, "Entries");
  await until(() => shownIndexes(page), (shown) => shown.length > 0);
  const failures = [];
  page.on("response", (response) => response.ok() || failures.push(response.url()));
  const inject = (fault, member) => execFileSync(SYNOD, ["dev", fault, member, "--dir", dev.dir], { encoding: "utf8" });
  const survivor = (Number(inject("pause", "leader")) + 1) % 3;
  const { last_index: index } = await until(() => dev.append(shopEntries(0, 1), survivor).catch(String), (response) => response.last_index);
  const shown = await until(() => shownIndexes(page), ([newest]) => newest >= index);
  assert.deepEqual(shown, descending(shown[0], shown[0] - 99));
  assert.deepEqual(failures, [], "no read waits for the paused leader until it times out");
  inject("kill", String(survivor));
  await expectText(page, "#health", "No leader");
  await click(page, "Oldest");
  await expectIndexes(page, descending(100, 1));
});

test("entries are tailed, paged, filtered and found, each at its own URL", async (t) => {
  const dev = await startDev(t, 1);
  const page = await open(t, dev.url.replace("/#", "/entries#"));
  await expectText(page, ".empty strong", "The log is empty");
  assert.ok(!page.url().includes("token"), page.url());
  await dev.append(shopEntries(0, 200));
  await expectIndexes(page, descending(200, 101));
  await dev.append(shopEntries(200, 8));
  await expectIndexes(page, descending(208, 109));

  await click(page, "Pause");
  await dev.append(shopEntries(208, 192));
  await click(page, "Older");
  await expectIndexes(page, descending(108, 9));
  await click(page, "Newer");
  await expectIndexes(page, descending(208, 109));
  await submit(page, "Go to index", "250");
  await expectIndexes(page, descending(255, 156));
  await expectText(page, "tr.target .index", "250");
  await submit(page, "Go to index", "9,999");
  await expectText(page, ".list .notice", /no entry 9,999/);
  const outside = { "to=0": /no entry 0\./, "from=401": /no entry 401/, "time=2001-01-01": /no entries before/, "time=9999-01-01": /no entries after/ };
  for (const [position, warning] of Object.entries(outside)) {
    await page.goto(new URL(`/entries?${position}`, dev.url).href);
    await expectText(page, ".list .notice", warning);
  }

  // The input has whole seconds.
  const second = new Date(Math.ceil(Date.now() / 1000) * 1000);
  await until(Date.now, (now) => now > second);
  await dev.append(shopEntries(400, 20));
  await submit(page, "Go to time (UTC)", second.toISOString().slice(0, 19).replace(/:00$/, ""));
  await expectText(page, "tr.target .index", "401");
  assert.equal(await page.locator(".list .notice").count(), 0);

  await click(page, "Live tail");
  await submit(page, "Type", "order-placed");
  await expectIndexes(page, descending(417, 21, 4));
  await submit(page, "Stream or tag", "customer-10");
  await expectIndexes(page, descending(393, 1, 28));
  await dev.append(shopEntries(420, 8));
  await expectIndexes(page, descending(421, 1, 28));
  await page.locator('tr[data-index="393"] .payload').click();
  await expectText(page, "pre", /^\{\n {2}"order": 1098,\n {2}"items": \[\n {4}\{\n/);
  await page.reload();
  await expectIndexes(page, descending(421, 1, 28));
  await expectText(page, ".details h2", "Entry 393");
  await expectText(page, ".details", /Appended by\s*A member's own socket/);
  await screenshot(page, "entries-filtered");
  await page.locator(".chips a").first().click();
  await expectIndexes(page, descending(425, 29, 4));
  await page.goBack();
  await expectIndexes(page, descending(421, 1, 28));

  await click(page, "Entries");
  await expectIndexes(page, descending(428, 329));
  await screenshot(page, "entries");

  // After a restore the same indexes are other entries.
  execFileSync(SYNOD, ["dev", "backup", "--dir", dev.dir]);
  await dev.append([{ text: "lost" }, { text: "lost" }]);
  await expectIndexes(page, descending(430, 331));
  const details = await open(t, dev.url.replace("/#", "/entries?at=429&entry=429#"));
  await expectText(details, "pre", "lost");
  execFileSync(SYNOD, ["dev", "restore", "--dir", dev.dir]);
  await dev.append([{ text: "new" }]);
  await expectIndexes(page, descending(429, 330));
  await expectText(page, "td.payload", "new");
  await expectText(details, "pre", "new");
  await expectText(details, "#banner", /was restored/);
  await dev.stop();
  await expectText(page, "#banner", /does not respond/);
});

test("an open page follows the ends of the log as it grows and is trimmed", async (t) => {
  const dev = await startDev(t, 1, (dir) => {
    writeFileSync(join(dir, "rules"), "{rules: [{truncate: true}], gracePeriod: 0s}");
    return ["--retention", join(dir, "rules")];
  });
  const page = await open(t, dev.url.replace("/#", "/entries?at=35#"));
  const visit = (parameters) => page.goto(new URL(`/entries?${parameters}`, dev.url).href);
  await expectText(page, ".empty strong", "The log is empty");
  await dev.append(shopEntries(0, 32));
  await expectText(page, ".list .notice", /no entry 35/);
  await dev.append(shopEntries(32, 8));
  await expectText(page, "tr.target .index", "35");
  assert.equal(await page.locator(".list .notice").count(), 0);
  await visit("tags=order-1000&from=1,200");
  await expectText(page, ".list .notice", /no entry 1,200/);
  await expectIndexes(page, descending(4, 1));
  await visit("at=-5");
  await expectText(page, ".list .notice", /not valid/);

  const configure = (...settings) => execFileSync(SYNOD, ["admin", "settings", "--data-dir", join(dev.dir, "dev-0"), ...settings]);
  await visit("tags=order-1000");
  await expectIndexes(page, descending(4, 1));
  configure("--retain-entries", "500", "--deduplication-window", "0");
  const appendAndWait = async () => {
    const { last_index: last } = await dev.append(shopEntries(40, 200));
    // A page that falls behind the trim starts again, which would hide stale rows.
    await expectText(page, ".list header .note", new RegExp(`to ${last.toLocaleString("en")}$`));
    return dev.call("GET", "/v1/tail");
  };
  await until(appendAndWait, (tail) => tail.first_index > 4);
  await expectText(page, ".empty strong", "No entry matches");
  await visit("at=2");
  await expectText(page, ".list .notice", /Entry 2 was removed/);
  await screenshot(page, "trimmed");
  await click(page, "Live tail");
  configure("--retain-age", "1000ms");
  await expectText(page, ".empty strong", "All entries were removed");
});

test("streams and rules are listed, and an erased stream leaves the live tail", async (t) => {
  const dev = await startDev(t, 1, (dir) => {
    writeFileSync(join(dir, "rules"), "rules: [{category: chat, maxIdle: 2d}, {types: [paid], keep: forever}]");
    return ["--retention", join(dir, "rules")];
  });
  await dev.append([{ text: "secret", tags: ["user:1"] }, { text: "secret", type: "paid", tags: ["user:1", "order:1"] }]);
  const page = await open(t, dev.url.replace("/#", "/streams#"));
  await expectText(page, "section:has(h2:text('Retention')) dd", /chat:\* until idle for 2 d/);
  await expectText(page, "td.name", "order:1");
  await screenshot(page, "streams");
  await click(page, "user");
  await expectText(page, "td.name", "user:1");
  await click(page, "Entries");
  await expectIndexes(page, [2, 1]);
  await dev.call("DELETE", "/v1/streams/user:1?erase=true");
  await expectIndexes(page, [3, 2]);
  assert.deepEqual(await page.locator("td.payload").allTextContents(), ["stream erased", "redacted"]);
});

test("hostile payloads and names are shown as text", async (t) => {
  const dev = await startDev(t, 1);
  const markup = `"'><img src=x onerror=alert(1)><script>alert(2)</script><a href="javascript:alert(3)">&amp;`;
  const cases = [
    [{ text: markup, type: markup, tags: [markup, "__proto__", "a&tag=b#c"], headers: { note: markup } }, markup],
    [{ text: JSON.stringify({ [markup]: markup }) }, JSON.stringify({ [markup]: markup }, null, 2)],
    [{ text: '{"id":12345678901234567890,"id":1.10,"e":{ }}' }, '{\n  "id": 12345678901234567890,\n  "id": 1.10,\n  "e": {}\n}'],
    [{ text: "pay \u202e001\u0000\u001b[31m" }, "pay \\u202e001\\u0000\\u001b[31m"],
    [{ base64: Buffer.from("\xff\x00<svg>", "latin1").toString("base64") }, /^0000 {2}ff 00 3c 73 76 67 3e +\.\.<svg>\n$/],
    [{ text: "" }, ""],
    [{ text: "[".repeat(400_000) + "]".repeat(400_000) }, /^\[\n {2}\[/],
    [{ text: `"${"\\\\".repeat(500_000)}"` }, /^"\\\\/],
    [{ text: "W".repeat(1_000_000), type: "T".repeat(255), tags: descending(64, 1).map((tag) => String(tag).padEnd(255, "g")) }, /^W{1000}/],
    [{ base64: Buffer.alloc(1_000_000, 0xfe).toString("base64") }, /^0000 {2}fe fe/],
  ];
  await dev.append(shopEntries(0, 400));
  for (const [entry] of cases) await dev.append([entry]);
  const name = `../${markup}?`;
  await addWorkers(dev, { consumer: name, queue: name, error: markup });
  const page = await open(t, dev.url.replace("/#", "/entries#"));
  const assertNoMarkup = async () => {
    assert.equal(await page.locator("main :is(img, script, svg, [href^='javascript'])").count(), 0);
    await assertFitsWindow(page);
  };
  for (const [position, [, expected]] of cases.entries()) {
    await page.locator(`tr[data-index="${401 + position}"] .index a`).click();
    await expectText(page, ".details h2", `Entry ${401 + position}`);
    const text = await expectText(page, "pre", expected);
    assert.ok(text.length < 1_000_000);
    assert.equal(await page.locator(".details .notice").count(), position >= 6 ? 1 : 0, "only large payloads are truncated");
    await assertNoMarkup();
    if (position === 0 || position === 9) await screenshot(page, `hostile-${position}`);
  }
  const [download] = await Promise.all([page.waitForEvent("download"), click(page, "Download", "button")]);
  assert.ok(readFileSync(await download.path()).equals(Buffer.alloc(1_000_000, 0xfe)));
  await submit(page, "Stream or tag", "a&tag=b#c");
  await expectIndexes(page, [401]);
  await assertNoMarkup();
  await click(page, "Consumers");
  await expectText(page, ".consumers .name", name);
  await assertNoMarkup();
  await click(page, "Queues");
  await click(page, name);
  await expectText(page, ".jobs td.error", markup);
  await assertNoMarkup();
  await submit(page, "Search", "1");
  await expectText(page, ".job .error", markup);
  await assertNoMarkup();
  await submit(page, "Search", markup);
  await expectText(page, ".found .chip.accent", markup);
  await assertNoMarkup();
  for (const view of ["Schedules", "Locks"]) {
    await click(page, view);
    await expectText(page, `.${view.toLowerCase()} .name`, name);
    await assertNoMarkup();
  }

  // The second line of defence: even a bug in the page could not create markup.
  page.removeAllListeners("console");
  await assert.rejects(page.evaluate(() => (document.body.innerHTML = "<b>")), /TrustedHTML/);
});

test("every view works in a narrow window and in dark mode", async (t) => {
  const dev = await startDev(t, 3);
  await dev.append(shopEntries(0, 400));
  await addWorkers(dev);
  const page = await open(t, dev.url, { colorScheme: "dark" });
  const views = {
    overview: ["/", "#health", "Healthy"],
    details: ["/entries?at=397&entry=397", "pre", /"order": 1099/],
    list: ["/entries", "td.index", "400"],
    consumers: ["/consumers", ".consumers tbody tr", /^billing150250Never$/],
    schedules: ["/schedules", ".schedules tbody tr", /^fulfilment0 0 1 1 \*Europe\/BerlinreportonceNever\d{4}-01-01 00:00:00 UTC\+1\d{4}-12-31 23:00:00 UTC$/],
    locks: ["/locks", ".locks tbody tr", /^fulfilmentpod-1.*None.*10 min$/],
    search: ["/search?q=order-1000", ".job .error", /503/],
    tables: ["/tables?name=none", ".empty strong", /No rows/],
    queues: ["/queues?name=fulfilment", ".jobs td.error", "the warehouse responded with 503"],
  };
  for (const [name, [path, selector, expected]] of Object.entries(views)) {
    await page.goto(new URL(path, dev.url).href);
    await expectText(page, selector, expected);
    for (const [size, width, height] of [["wide", 1440, 1000], ["narrow", 375, 1100]]) {
      await page.setViewportSize({ width, height });
      await screenshot(page, `${name}-dark-${size}`);
      await assertFitsWindow(page);
    }
  }
  const numbers = { Backlog: "95", Leased: "4", Retrying: "1", Done: "2", "Dead letters": "3" };
  for (const [label, value] of Object.entries(numbers)) await expectText(page, tileValue(label), value);
  const brightness = () => page.evaluate(() => Number(/\d+/.exec(getComputedStyle(document.body).backgroundColor)));
  assert.ok((await brightness()) < 50);
  await page.locator("#theme").click();
  await page.reload();
  await until(brightness, (red) => red > 200);
});

test("a dev cluster retries, cancels, pauses and appends, but not for another site", async (t) => {
  const dev = await startDev(t, 1);
  await dev.append(shopEntries(0, 400));
  await addWorkers(dev);
  const page = await open(t, dev.url);
  const expectJobs = (expected) => until(() => page.locator(".jobs td.index").allTextContents(), (shown) => shown.join() === expected.join());
  await click(page, "3 dead letters");
  await expectJobs([1, 5, 9]);
  await click(page, "Retry job 1", "button");
  await expectJobs([5, 9]);
  await click(page, "Cancel job 5", "button");
  await expectText(page, "#dead-letters", "1 dead letter");
  await click(page, "leased 4");
  await expectJobs([25, 29, 33, 37]);
  await click(page, "all");
  await expectText(page, '[data-job="1"] .badge', "available");
  await click(page, "Pause the queue fulfilment", "button");
  await expectText(page, "main h2", /paused/);
  await screenshot(page, "console");
  await click(page, "Resume the queue fulfilment", "button");
  await expectText(page, "main h2", "Queues / fulfilment");
  await click(page, "Next page");
  await expectText(page, ".jobs td.index", "93");

  await click(page, "Append…", "button");
  await submit(page, "Type", "x".repeat(300));
  await expectText(page, "dialog .notice", /type/);
  await page.getByLabel("Type").fill("test");
  await page.getByLabel("Tags").fill("a:1 b:2");
  await screenshot(page, "append");
  await submit(page, "Payload", "hello");
  await page.locator("dialog").waitFor({ state: "detached" });

  // Cross-site request forgery, in the browser that has the token.
  const site = createServer((_, response) => response.writeHead(200, { "content-type": "text/html" }).end()).listen(0, "127.0.0.1");
  t.after(() => site.close());
  const attacker = await page.context().newPage();
  await attacker.goto(`http://127.0.0.1:${site.address().port}/api/`);
  await attacker.setContent(`<form method=post enctype=text/plain action="${new URL("/api/members/dev-0/v1/entries", dev.url)}"><button name=forged>`);
  const [forged] = await Promise.all([attacker.waitForResponse(/entries/), attacker.locator("button").click()]);
  assert.equal(forged.status(), 401);
  await attacker.close();
  const { entries } = await dev.call("GET", "/v1/entries?from=401");
  assert.deepEqual(entries.map(({ type, tags, text }) => [type, tags, text]), [["test", ["a:1", "b:2"], "hello"]]);
});

test("a read-only page offers commands that work, whatever the name of the queue and the directory", async (t) => {
  const dev = await startDev(t, 1);
  await dev.append(shopEntries(0, 400));
  const { url } = await serve(t, SYNOD, ["ui", "--socket", "dev-0.sock"], {}, dev.dir);
  const page = await open(t, url, { permissions: ["clipboard-read", "clipboard-write"] });
  await expectText(page, "#health", "Healthy");
  assert.ok(await page.locator("#append").isHidden());
  for (const queue of ["--a '; exit 1; $(false) `false`", "b\\'\u202e"]) {
    await addWorkers(dev, { queue });
    const state = () => dev.call("GET", `/v1/queues/${encodeURIComponent(queue)}`);
    await page.goto(new URL(`/queues?state=dead&name=${encodeURIComponent(queue)}`, url).href);
    for (const [action, field, expected] of [["Retry job 1", "dead_letters", 2], ["Cancel job 5", "cancelled", 1], [/^Pause the queue/, "paused", true], ["Retry all dead letters", "dead_letters", 0]]) {
      await page.getByRole("button", { name: action, exact: true }).click();
      await click(page, "Copy", "button");
      await expectText(page, "dialog .primary", "Copied");
      if (field === "cancelled") await screenshot(page, "command");
      assert.notEqual((await state()).queue[field], expected);
      const command = await page.evaluate(() => navigator.clipboard.readText());
      execFileSync("bash", ["-c", command], { env: { PATH: `${dirname(SYNOD)}:${process.env.PATH}` } });
      assert.equal((await state()).queue[field], expected);
      await click(page, "Close", "button");
    }
  }
});

test("synod ui shows the cluster without fault buttons, and only with the token", async (t) => {
  const dev = await startDev(t, 3);
  const { url } = await serve(t, SYNOD, ["ui", "--socket", dev.socket()]);
  const page = await open(t, url.split("#")[0]);
  await expectText(page, "#banner", /needs the token/);
  await page.goto(url);
  await expectText(page, tileValue("Healthy members"), "3 of 3");
  await expectText(page, tileValue("Leader"), /^dev-\d$/);
  await expectText(page, '[data-chart="Append latency"] .message', /--metrics/);
  assert.equal(await page.locator("main button").count(), 0);
  await screenshot(page, "socket");
});

test("synod ui reports no election when only its own member is killed, and keeps its token", async (t) => {
  const dev = await startDev(t, 3);
  const statuses = () => Promise.all([0, 1, 2].map((member) => dev.call("GET", "/v1/status", undefined, member)));
  const follower = (await until(statuses, (all) => all.some(({ role }) => role === "leader"))).findIndex(({ role }) => role !== "leader");
  const { url } = await serve(t, SYNOD, ["ui", "--socket", dev.socket(follower)]);
  const page = await open(t, url);
  await expectText(page, tileValue("Leader"), /^dev-\d$/);
  await page.goto(`${new URL(url).origin}/?#token=0`);
  await expectText(page, tileValue("Leader"), /^dev-\d$/);
  execFileSync(SYNOD, ["dev", "kill", String(follower), "--dir", dev.dir]);
  await expectText(page, tileValue("Leader"), "Unknown");
  const assertNoElection = async () => assert.doesNotMatch(await page.locator("main").textContent(), /There is no leader|became the leader/);
  await assertNoElection();
  execFileSync(SYNOD, ["dev", "start", String(follower), "--dir", dev.dir]);
  await expectText(page, tileValue("Leader"), /^dev-\d$/);
  await assertNoElection();
});

test("a button from before a restore does not change the restored log", async (t) => {
  const dev = await startDev(t, 1);
  await dev.append(shopEntries(0, 400));
  await addWorkers(dev);
  const { cluster_id: logId } = await dev.call("GET", "/v1/status");
  const page = await open(t, dev.url);
  await click(page, "3 dead letters");
  await expectText(page, '[data-job="5"] .badge', "dead");
  // The page's reads get no response, so it does not learn of the restore, and the old jobs stay.
  await page.route(/\/api\//, (route) => route.request().method() === "POST" && route.continue());
  for (const command of ["backup", "restore"]) dev.control(command);
  await click(page, "Cancel job 5", "button");
  await expectText(page, ".outcome.bad", new RegExp(`the request is for log ${logId}`));
  assert.equal((await dev.call("GET", "/v1/queues/fulfilment")).queue.cancelled, 0);
});

test("synod ui --log-id does not show a restored log", async (t) => {
  const dev = await startDev(t, 1);
  await dev.append(shopEntries(0, 4));
  const { cluster_id: logId } = await dev.call("GET", "/v1/status");
  const { url } = await serve(t, SYNOD, ["ui", "--socket", dev.socket(), "--log-id", logId]);
  const page = await open(t, url);
  await expectText(page, "#health", "Healthy");
  for (const command of ["backup", "restore"]) execFileSync(SYNOD, ["dev", command, "--dir", dev.dir]);
  await expectText(page, "[data-member] .state", new RegExp(`the request is for log ${logId}`));
});

test("kubectl synod ui reuses its connections, and shows why a pod is unreachable", async (t) => {
  const healthPort = "27402";
  const dev = await startDev(t, 3, () => ["--health-port", healthPort]);
  execFileSync(SYNOD, ["dev", "kill", "2", "--dir", dev.dir]);
  const { url } = await servePlugin(t, dev, [], { HEALTH_PORT: healthPort, KUBECONFIG: "config" });
  const page = await open(t, url);
  repeat(t, 100, () => dev.append(shopEntries(0, 4)));
  await expectText(page, "#title", "web/shop");
  await expectText(page, tileValue("Append latency"), /\d m?s$/);
  await expectText(page, '[data-member="shop-9"] .state', /^Unreachable.*does not have a host assigned$/);
  await expectText(page, '[data-member="shop-9"] .site', "shop");
  // A member whose pod does not exist is still a member.
  await expectText(page, memberState("dev-2"), "Disconnected");
  await expectText(page, "#health", "Degraded");
  assert.equal(await page.locator("main button").count(), 0);
  await screenshot(page, "kubectl");
  const execs = readFileSync(join(dev.dir, "execs"), "utf8").trim().split("\n");
  assert.ok(execs.length >= 4 && execs.length <= 6, "for each pod: the status, the metrics, and at most one for the dead letters");
  await click(page, "Entries");
  await until(() => shownIndexes(page), (shown) => shown.length === 100);
  await dev.call("PUT", "/v1/queues/mail?types=mail");
  await click(page, "Queues");
  await click(page, "Pause the queue mail", "button");
  await expectText(page, "dialog pre", /^env KUBECONFIG=\/\S+\/config kubectl --namespace=web exec dev-\d -c synod -- synod queue pause --log-id=\S+ -- mail$/);
  assert.equal(await post(url, "queues/mail/update?paused=true"), 404);
});

test("an entry of a remote client names its grant", async (t) => {
  const address = `127.1.${(process.pid >> 8) & 255}.${process.pid & 255}:7403`;
  const dev = await startDev(t, 1, () => ["--listen", address]);
  execFileSync(SYNOD, ["append", "--endpoint", `http://${address}`, "remote"]);
  const page = await open(t, dev.url.replace("/#", "/entries?entry=1#"));
  await expectText(page, ".details", /Appended by\s*Grant anonymous/);
});

test("the search shows what happened to an order", async (t) => {
  const dev = await startDev(t, 1);
  for (const queue of ["charge?types=placed", "ship?types=paid", "mail?categories=order"]) await dev.call("PUT", `/v1/queues/${queue}`);
  const event = (type, order) => ({ type, tags: [`order:${order}`, "customer:4"], text: JSON.stringify({ order, total: 25 }) });
  await dev.append([event("placed", 39), event("paid", 39), { ...event("reminder", 39), delay_ms: 3_600_000 }]);
  await dev.append(descending(70, 41).map((order) => event("placed", order)));
  for (const [queue, settle] of [["charge", "ack?"], ["ship", "dead-letter?error=no+such+address&"], ["mail", "fail?delay_ms=600000&error=SMTP+451&"]]) {
    const { jobs } = await dev.call("POST", `/v1/queues/${queue}/claim`);
    await dev.call("POST", `/v1/queues/${queue}/${settle}receipts=${jobs[0].receipt}`);
  }
  await dev.call("POST", "/v1/queues/mail/cancel?indexes=2");
  const page = await open(t, dev.url);
  const expectStates = (expected) => until(() => page.locator(".job .badge").allTextContents(), (shown) => shown.join(" ") === expected);
  await expectText(page, "#health", "Healthy");
  await submit(page, "Search", "order:39");
  await expectIndexes(page, [1, 2, 3]);
  await expectStates("done retrying cancelled dead scheduled");
  await expectText(page, '[data-queue="ship"]', /1 attempt.*no such address/);
  await screenshot(page, "search");
  await submit(page, "Search", "2");
  await expectStates("cancelled dead");
  await click(page, "Retry job 2", "button");
  await expectStates("cancelled available");
  await click(page, "customer:4");
  await expectIndexes(page, descending(33, 9).reverse());
  await click(page, "Older");
  await expectIndexes(page, descending(8, 1).reverse());
  await submit(page, "Search", "9,999");
  await expectText(page, ".empty strong", "There is no such entry");
});

test("ten tracebacks fit a screen, and a timer can run now", async (t) => {
  const dev = await startDev(t, 1);
  await dev.call("PUT", "/v1/queues/mail?types=send-confirmation");
  const mail = (order) => ({ type: "send-confirmation", tags: [`order:${order}`, `customer:${crypto.randomUUID()}`, "tenant:acme"], text: JSON.stringify({ order, to: "ada@example.com" }) });
  await dev.append([...descending(1010, 1001).map(mail), { ...mail(1011), delay_ms: 3_600_000 }]);
  const exception = "smtplib.SMTPRecipientsRefused: {'ada@example.com': (550, b'5.1.1 User unknown')}";
  const frame = '  File "/app/shop/mail.py", line 41, in send\n    server.send_message(message)\n';
  const errors = [
    `Traceback (most recent call last):\n${frame.repeat(12)}${exception}\n`,
    `TypeError: Cannot read properties of undefined (reading 'email')${"\n    at send (file:///app/mail.js:41:17)".repeat(10)}`,
    `send mail: ${"dial tcp 10.0.0.7:587: connect: connection refused; ".repeat(8)}`,
  ];
  const { jobs } = await dev.call("POST", "/v1/queues/mail/claim?max=10&worker=mailer-7d9f8b6c5d-x2x4q:17");
  for (const [number, { receipt }] of jobs.entries()) {
    const action = number < 8 ? "dead-letter?" : "fail?delay_ms=600000&";
    await dev.call("POST", `/v1/queues/mail/${action}receipts=${receipt}&error=${encodeURIComponent(errors[number % 3])}`);
  }
  const page = await open(t, dev.url.replace("/#", "/queues?name=mail#"), { viewport: { width: 1440, height: 800 } });
  await expectText(page, '[data-job="1"] .error', exception);
  await expectText(page, '[data-job="2"] .error', /^TypeError.*'email'\)$/);
  await screenshot(page, "failed-jobs");
  const last = await page.locator('[data-job="10"]').boundingBox();
  assert.ok(last.y + last.height <= 800, "the first and the last job are not visible together");
  await page.locator('[data-job="1"] .error button').click();
  assert.ok((await page.locator("dialog pre").innerText()).endsWith(frame + exception));
  await screenshot(page, "traceback");
  await click(page, "Close", "button");
  await expectText(page, '[data-job="11"] .buttons button', "Run now");
  await click(page, "Run job 11 now", "button");
  await expectText(page, '[data-job="11"] .badge', "available");
  await submit(page, "Search", "order:1010");
  assert.ok((await page.locator(".job .error").innerText()).endsWith(frame + exception));
  await screenshot(page, "search-traceback");
});

test("the rows of a table are listed, paged and filtered", async (t) => {
  const dev = await startDev(t, 1, (dir) => {
    writeFileSync(join(dir, "rules"), "rules: [{category: config, keepLast: 1}]");
    return ["--retention", join(dir, "rules")];
  });
  const rows = [["database", "old"], ["database", "<b>new</b>"], ...descending(199, 100).map((flag) => [`flag/${flag}`, "on"])];
  await dev.append(rows.map(([key, text]) => ({ text, tags: [`config:${key}`] })));
  const page = await open(t, dev.url.replace("/#", "/tables#"));
  await expectText(page, ".rows tbody tr", /^database<b>new<\/b>2/);
  await screenshot(page, "tables");
  await click(page, "Next page");
  await expectText(page, ".rows .name", "flag/199");
  await submit(page, "Keys that begin with", "flag/15");
  await expectText(page, ".rows .name", "flag/150");
});

test("kubectl synod ui --allow-actions settles dead letters in bulk, as its user and while they may exec", async (t) => {
  const dev = await startDev(t, 1, () => ["--log", "synod::audit=info"]);
  await dev.append(shopEntries(0, 400));
  await dev.call("PUT", "/v1/queues/ship?types=order-placed");
  async function fail(count) {
    const { jobs } = await dev.call("POST", `/v1/queues/ship/claim?max=${count}`);
    await dev.call("POST", `/v1/queues/ship/dead-letter?error=timeout&${jobs.map((job) => `receipts=${job.receipt}`).join("&")}`);
  }
  await fail(65);
  const { url } = await servePlugin(t, dev, ["--allow-actions"]);
  const page = await open(t, url.replace("/#", "/queues?name=ship&state=dead#"));
  await expectText(page, "#title", /acts as alice@example.com/);
  await expectText(page, ".jobs .labels", "order-placedcustomer-10order-1000");
  await screenshot(page, "dead-letters");
  async function settle(action, expected) {
    await expectText(page, ".states [aria-current]", `dead ${(await dev.call("GET", "/v1/queues/ship")).queue.dead_letters}`);
    await click(page, action, "button");
    await page.locator("dialog .confirm").click();
    await until(() => dev.call("GET", "/v1/queues/ship"), ({ queue }) => [queue.dead_letters, queue.backlog, queue.cancelled].join() === expected.join());
  }
  await settle("Cancel the 20 on this page", [45, 35, 20]);
  await expectText(page, ".jobs td.index", "81");
  await settle("Retry the 20 on this page", [25, 55, 20]);
  await settle("Retry all dead letters", [0, 80, 20]);
  await fail(30);
  await settle("Cancel all dead letters", [0, 50, 50]);
  const audited = () => dev.log().split("\n").filter((line) => line.includes("claimed:alice@example.com"));
  await until(audited, (lines) => lines.map((line) => /Queues\.(\w+)/.exec(line)[1]).join() === "CancelJobs,RetryJobs,RetryJobs,CancelJobs");

  assert.deepEqual([await post(url, "entries"), await post(url, "queues/ship/update?types=other")], [405, 403]);
  assert.equal(await post(url, "queues/ship/update?paused=true", '{"after": 0}'), 403);
  // The open connections still read, but an action needs the permission now.
  writeFileSync(join(dev.dir, "revoked"), "");
  await click(page, "Pause the queue ship", "button");
  await expectText(page, ".outcome.bad", /Nothing was changed.*pods\/exec/);
  assert.equal((await dev.call("GET", "/v1/queues/ship")).queue.paused, false);
});
