// Every button that changes something: clicked twice, pressed by keyboard during a refresh, and used without a quorum. Meanwhile
// the log keeps growing, and another queue keeps changing.

import assert from "node:assert/strict";
import { test } from "node:test";
import { addDeadLetters, click, expectText, open, repeat, screenshot, settleJobs, startDev, viewUrl } from "./harness.mjs";

/** The pause between the clicks of a slow double click, in which a fast cluster has finished the first. */
const DOUBLE_CLICK_MS = 250;

const button = (page, name) => page.getByRole("button", { name, exact: true });
const queueOf = async (dev, name = "mail") => (await dev.call("GET", `/v1/queues/${name}`)).queue;
const expectOutcome = (page, pattern) => expectText(page, ".outcomes", pattern);
const dismissOutcomes = (page) => page.locator(".outcome button").evaluateAll((buttons) => buttons.forEach((each) => void each.click()));
const nextRefresh = (page) => page.waitForResponse(/\/api\/cluster/);

/** Starts a cluster whose data keeps changing, and opens a page. `posts` are the changes that the page has sent. */
async function start(t, replicas) {
  const dev = await startDev(t, replicas);
  await dev.call("PUT", "/v1/queues/busy?types=busy");
  repeat(t, 100, async () => {
    await dev.append([{ type: "busy", text: "" }]);
    await settleJobs(dev, "busy", 1, "ack");
  });
  const [page, posts] = [await open(t, dev.url), []];
  page.on("request", (request) => request.method() === "POST" && posts.push(request.url()));
  await expectText(page, "#health", "Healthy");
  return { dev, page, posts, visit: (path) => page.goto(viewUrl(dev, path)) };
}

/** Two clicks at one point of the screen, as a mouse sends them, whatever is there by the second. */
async function doubleClick(page, target) {
  await target.click({ trial: true });
  await target.hover();
  for (const clickCount of [1, 2]) {
    await page.mouse.down({ clickCount });
    await page.mouse.up({ clickCount });
    if (clickCount === 1) await page.waitForTimeout(DOUBLE_CLICK_MS);
  }
}

/** Focuses a button, lets the page refresh, and presses Enter twice while the next refresh is in flight. */
async function pressDuringRefresh(page, target) {
  await target.click({ trial: true });
  await page.mouse.move(0, 0);
  await target.focus();
  await nextRefresh(page);
  await page.waitForRequest(/\/api\/cluster/);
  await page.keyboard.press("Enter");
  await page.keyboard.press("Enter");
}

/** Creates two jobs in a state, and returns the view that lists them, and the index of the first. */
async function twoJobs(dev, queue, state) {
  if (state === "dead") return [`/queues?name=${queue}&state=dead`, (await addDeadLetters(dev, queue, 2))[0]];
  await dev.call("PUT", `/v1/queues/${queue}?types=${queue}`);
  const { first_index: index } = await dev.append(Array(2).fill({ type: queue, text: "", delay_ms: 3_600_000 }));
  return [`/queues?name=${queue}&state=scheduled`, index];
}

/** The buttons of a queue: the state of its two jobs, the button, and then its [dead letters, scheduled, backlog, paused]. */
const QUEUE_BUTTONS = [
  { state: "dead", name: (job) => `Cancel job ${job}`, outcome: /Cancelled job/, after: [1, 0, 0, false] },
  { state: "dead", name: (job) => `Retry job ${job}`, outcome: /can run now/, after: [1, 0, 1, false] },
  { state: "scheduled", name: (job) => `Run job ${job} now`, outcome: /can run now/, after: [0, 1, 1, false] },
  { state: "scheduled", name: (job) => `Cancel job ${job}`, outcome: /Cancelled job/, after: [0, 1, 0, false] },
  { state: "dead", name: (_, queue) => `Pause the queue ${queue}`, outcome: /Paused the queue/, after: [2, 0, 0, true] },
  { state: "dead", name: (_, queue) => `Resume the queue ${queue}`, isPaused: true, outcome: /Resumed the queue/, after: [2, 0, 0, false] },
  { state: "dead", name: () => "Retry the 2 on this page", confirm: "Retry 2 dead letters", outcome: /Retried 2 dead/, after: [0, 0, 2, false] },
  { state: "dead", name: () => "Cancel the 2 on this page", confirm: "Discard 2 dead letters", outcome: /Cancelled 2 dead/, after: [0, 0, 0, false] },
  { state: "dead", name: () => "Retry all dead letters", confirm: "Retry 2 dead letters", outcome: /Retried 2 dead/, after: [0, 0, 2, false] },
  { state: "dead", name: () => "Cancel all dead letters", confirm: "Discard 2 dead letters", outcome: /Cancelled 2 dead/, after: [0, 0, 0, false] },
];

/** Creates a queue for each of the buttons. */
async function prepareButtons(dev) {
  const prepared = [];
  for (const [number, each] of QUEUE_BUTTONS.entries()) {
    const queue = `queue-${number}`;
    const [path, job] = await twoJobs(dev, queue, each.state);
    if (each.isPaused) await dev.call("POST", `/v1/queues/${queue}/update?paused=true`);
    prepared.push({ ...each, queue, path, name: each.name(job, queue) });
  }
  return prepared;
}

async function fillAppendForm(page) {
  await click(page, "Append…", "button");
  await page.locator("dialog").getByLabel("Type", { exact: true }).fill("by-hand");
}

const appendedByHand = async (dev) => (await dev.call("GET", "/v1/entries?types=by-hand")).entries.length;

for (const [manner, press] of [["clicked twice", doubleClick], ["pressed by keyboard during a refresh", pressDuringRefresh]]) {
  test(`each button acts once when it is ${manner}`, async (t) => {
    const { dev, page, posts, visit } = await start(t, 1);
    async function expectOneChange(name, outcome) {
      await expectOutcome(page, outcome);
      await nextRefresh(page);
      assert.equal(posts.splice(0).length, 1, name);
      await dismissOutcomes(page);
    }
    for (const { queue, path, name, confirm, outcome, after } of await prepareButtons(dev)) {
      await visit(path);
      if (confirm) {
        await press(page, button(page, name));
        // A second Enter lands on the dialog's safe button, and closes it.
        if (press === pressDuringRefresh) await button(page, name).click();
        assert.deepEqual(posts, [], name);
      }
      await press(page, button(page, confirm ?? name));
      await expectOneChange(name, outcome);
      const { dead_letters: dead, scheduled, backlog, paused } = await queueOf(dev, queue);
      assert.deepEqual([dead, scheduled, backlog, paused], after, name);
    }
    await visit("/");
    await fillAppendForm(page);
    await press(page, button(page, "Append"));
    await expectOneChange("Append", /Appended entry/);
    assert.equal(await appendedByHand(dev), 1);
    if (await page.locator("dialog").count()) await click(page, "Close", "button");
    const faults = [["Pause", /Paused/], ["Resume", /Resumed/], ["Cut off", /Cut off dev-0\./], ["Heal", /Healed/], ["Kill", /Killed/], ["Start", /Started/]];
    for (const [fault, outcome] of faults) {
      await press(page, button(page, `${fault} dev-0`));
      await expectOneChange(fault, outcome);
    }
  });
}

test("without a quorum each button shows its progress and its error, which goes when the cluster is healthy", async (t) => {
  const { dev, page, visit } = await start(t, 3);
  const prepared = await prepareButtons(dev);
  const pages = [];
  for (const { path, name } of prepared) {
    pages.push(await page.context().newPage());
    await pages.at(-1).goto(viewUrl(dev, path));
    await button(pages.at(-1), name).waitFor();
  }
  for (const member of [1, 2]) await click(page, `Kill dev-${member}`, "button");
  await expectText(page, "#health", "No leader");
  await Promise.all(prepared.map(async ({ name, confirm }, number) => {
    const tab = pages[number];
    await expectText(tab, "#banner", /may be old/);
    // The response is held back, so that the progress is seen even if the member rejects the request at once.
    const { promise: seen, resolve } = Promise.withResolvers();
    await tab.route(/timeout_ms/, (route) => seen.then(() => route.continue()));
    await button(tab, name).click();
    if (confirm) await button(tab, confirm).click();
    await expectText(tab, ".outcome .pulse", /…$/);
    resolve();
    await expectText(tab, ".outcome.bad", /The outcome is unknown|Nothing was changed/);
  }));
  await screenshot(pages[0], "no-quorum");
  for (const tab of pages.splice(1)) await tab.close();
  await visit("/");
  // The faults of a dev cluster need no quorum.
  for (const [fault, outcome] of [["Cut off", /Cut off dev-0\./], ["Heal", /Healed/], ["Pause", /Paused/], ["Resume", /Resumed/]]) {
    await click(page, `${fault} dev-0`, "button");
    await expectOutcome(page, outcome);
  }
  for (const member of [1, 2]) await click(page, `Start dev-${member}`, "button");
  await expectText(pages[0], "#health", "Healthy");
  await pages[0].locator(".outcome").waitFor({ state: "detached" });
});

test("an append that has failed without a quorum is not stored twice", async (t) => {
  const { dev, page } = await start(t, 3);
  await fillAppendForm(page);
  // The leader takes the append, and the paused members accept it when they resume.
  const leader = Number((await page.locator('[data-tile="Leader"] .value').textContent()).at(-1));
  const followers = [1, 2].map((step) => (leader + step) % 3);
  for (const member of followers) dev.control("pause", member);
  await click(page, "Append", "button");
  await expectText(page, "dialog .notice", /The outcome is unknown|Nothing was changed/);
  for (const member of followers) dev.control("resume", member);
  await expectText(page, "#health", "Healthy");
  // This time the append succeeds, and its response is lost.
  await page.route(/v1\/entries\?timeout/, (route) => route.fetch().then(() => route.abort()), { times: 1 });
  await click(page, "Append", "button");
  await expectText(page, "dialog .notice", /Failed to fetch.*safe to press Append again/);
  await click(page, "Close", "button");
  await click(page, "Append…", "button");
  await click(page, "Append", "button");
  await expectOutcome(page, /The earlier attempt had appended entry/);
  assert.equal(await appendedByHand(dev), 1);
});

test("a button under the pointer, or with the focus, stays with its job while the list changes", async (t) => {
  const { dev, page, posts, visit } = await start(t, 1);
  const jobs = await addDeadLetters(dev, "mail", 8);
  const remove = async (job) => {
    await dev.call("POST", `/v1/queues/mail/cancel?indexes=${job}`);
    await page.locator(`[data-job="${job}"]`).waitFor({ state: "detached" });
  };
  const pressMouse = () => page.mouse.down().then(() => page.mouse.up());
  await visit("/queues?name=mail&state=dead");

  await button(page, `Cancel job ${jobs[1]}`).hover();
  await remove(jobs[0]);
  await screenshot(page, "held-rows");
  await pressMouse();
  await expectOutcome(page, new RegExp(`Cancelled job ${jobs[1]}\\.`));
  await page.locator(`[data-job="${jobs[1]}"]`).waitFor({ state: "detached" });
  await pressMouse();

  await page.mouse.move(0, 0);
  await button(page, `Cancel job ${jobs[3]}`).focus();
  await remove(jobs[2]);
  await page.keyboard.press("Enter");
  await expectOutcome(page, new RegExp(`Cancelled job ${jobs[3]}\\.`));
  await button(page, `Cancel job ${jobs[4]}`).focus();
  await remove(jobs[4]);
  await page.keyboard.press("Enter");

  // Something above the list, such as a warning, moves all rows down by one.
  await button(page, `Cancel job ${jobs[6]}`).hover();
  const { height } = await page.locator(`[data-job="${jobs[6]}"]`).boundingBox();
  await page.locator("#banner").evaluate((banner, pixels) => banner.style.setProperty("height", `${pixels}px`), height);
  await pressMouse();
  await expectOutcome(page, /The page changed just before you pressed/);
  assert.deepEqual([posts.length, (await queueOf(dev)).dead_letters], [2, 3]);
});

test("a confirmation has its focus on the safe button, and reaches only the dead letters that it has named", async (t) => {
  const { dev, page, visit } = await start(t, 1);
  const jobs = await addDeadLetters(dev, "mail", 5);
  await visit("/queues?name=mail");
  await page.locator(".states a", { hasText: "dead" }).click();
  await click(page, "Cancel all dead letters", "button");
  await expectText(page, ":focus", "Go back");
  await button(page, "Discard 5 dead letters").click({ trial: true });
  await screenshot(page, "confirmation");
  await page.goBack();
  await page.locator("dialog").waitFor({ state: "detached" });
  await addDeadLetters(dev, "mail", 1);
  await visit("/queues?name=mail&state=dead");

  await click(page, "Cancel the 6 on this page", "button");
  await dev.call("POST", "/v1/queues/mail/retry", { indexes: jobs });
  await click(page, "Discard 6 dead letters", "button");
  await expectOutcome(page, /Cancelled 1 of 6 dead letters/);
  assert.equal((await queueOf(dev)).backlog, 5);

  // The page still shows a job as available, which a worker has claimed since.
  await click(page, "available");
  await button(page, `Cancel job ${jobs[0]}`).waitFor();
  await page.route(/\/jobs\?/, () => {});
  await dev.call("POST", "/v1/queues/mail/claim?max=5");
  await click(page, `Cancel job ${jobs[0]}`, "button");
  await expectOutcome(page, /is no longer available, so nothing was changed/);
  assert.equal((await queueOf(dev)).leased, 5);
  await expectText(page, ".old", /This was read at .* UTC.*may be old/);
});

test("an action on all dead letters spares those that die while its confirmation is open", async (t) => {
  const { dev, page, visit } = await start(t, 1);
  const deadLetters = async () => (await dev.call("GET", "/v1/queues/mail/jobs?state=dead")).jobs.map((job) => job.entry.index);
  async function confirmAfter(change, size) {
    await visit("/queues?name=mail&state=dead");
    await click(page, "Cancel all dead letters", "button");
    const discard = button(page, `Discard ${size} dead letters`);
    await discard.click({ trial: true });
    const unseen = await change();
    await discard.click();
    return unseen;
  }
  // As many die as leave, so the number stays the same.
  const jobs = await addDeadLetters(dev, "mail", 5);
  const later = await confirmAfter(async () => {
    await dev.call("POST", "/v1/queues/mail/cancel", { indexes: jobs.slice(0, 3) });
    return addDeadLetters(dev, "mail", 3);
  }, 5);
  await expectOutcome(page, /Cancelled 2 of 5 dead letters/);
  assert.deepEqual(await deadLetters(), later);

  const ofNewQueue = await confirmAfter(async () => {
    await dev.call("DELETE", "/v1/queues/mail");
    await dev.call("PUT", "/v1/queues/mail?types=other");
    await dev.append(Array(2).fill({ type: "other", text: "" }));
    return settleJobs(dev, "mail", 2, "dead-letter?error=other");
  }, 3);
  await expectOutcome(page, /Cancelled 0 of 3 dead letters/);
  assert.deepEqual([ofNewQueue.length, await deadLetters()], [2, ofNewQueue]);
});

test("the second click on a dialog's button does not reach the row below it", async (t) => {
  const { page, visit } = await start(t, 1);
  await visit("/entries");
  await page.locator("main tbody tr").nth(15).waitFor();
  await fillAppendForm(page);
  await doubleClick(page, button(page, "Append"));
  await expectOutcome(page, /Appended entry/);
  assert.equal(new URL(page.url()).search, "");
});

test("a log that cannot check the state yet is changed only after a warning", async (t) => {
  const { dev, page, visit } = await start(t, 1);
  const [path, job] = await twoJobs(dev, "mail", "scheduled");
  // A new log has the newest format level, so the responses of an older one are imitated. tests/process/upgrade has real ones.
  await page.route(/api\/cluster/, async (route) =>
    route.fulfill({ body: (await (await route.fetch()).text()).replace(/"format_level":\d+/, '"format_level":12') }));
  await page.route(/in_state/, (route) => route.fulfill({ status: 409, json: { reason: "CONFLICT", resource: "FORMAT_LEVEL", detail: "level 13" } }));
  await visit(path);
  await click(page, `Cancel job ${job}`, "button");
  await expectText(page, "dialog .question", /cannot check that the job is still scheduled/);
  assert.equal((await queueOf(dev)).scheduled, 2);
  await click(page, `Cancel job ${job}, whatever its state`, "button");
  await expectOutcome(page, /Cancelled job/);
  await page.unrouteAll({ behavior: "ignoreErrors" });
});

test("a retry is followed to its result", async (t) => {
  const { dev, page, visit } = await start(t, 1);
  const [job] = await addDeadLetters(dev, "mail", 1);
  await visit("/queues?name=mail&state=dead");
  for (const [action, result] of [["dead-letter?error=again", /failed again/], ["ack", /is done/]]) {
    await click(page, `Retry job ${job}`, "button");
    await expectOutcome(page, /waits for a worker/);
    await settleJobs(dev, "mail", 1, action);
    await expectOutcome(page, result);
  }
});
