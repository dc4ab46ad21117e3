// Real programs and a headless Chromium for the tests of the page. SYNOD is the path of the program `synod`.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import http from "node:http";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { createInterface } from "node:readline";
import { after } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

export const ROOT = join(dirname(fileURLToPath(import.meta.url)), "../..");
export const SYNOD = process.env.SYNOD ?? join(ROOT, "target/debug/synod");
/** Time limit of any wait: generous, because no test measures time. */
const TIMEOUT_MS = 60_000;

const [playwright, executablePath] = execFileSync(join(ROOT, "tests/tools/browser"), { encoding: "utf8" }).trim().split("\n");
const browser = await createRequire(import.meta.url)(playwright).chromium.launch({ executablePath, args: ["--disable-gpu"] });
after(() => browser.close());

const cleanups = new WeakMap();

/** Runs `cleanup` after the test, before those that were registered earlier. */
function defer(t, cleanup) {
  if (!cleanups.has(t)) {
    cleanups.set(t, []);
    t.after(async () => {
      const errors = [];
      for (const step of cleanups.get(t)) await step().catch((error) => errors.push(error));
      if (errors.length) throw errors[0];
    });
  }
  cleanups.get(t).unshift(cleanup);
}

/** Runs a program until the test ends. Returns the `url` that it prints, its `log` so far, and `stop`. */
export async function serve(t, program, args, env = {}, cwd = undefined) {
  const child = spawn(program, args, { cwd, stdio: ["ignore", "pipe", "pipe"], env: { ...process.env, ...env } });
  const chunks = [];
  child.stderr.on("data", (chunk) => chunks.push(chunk)).pipe(process.stderr);
  const exit = once(child, "exit");
  const stop = async () => child.kill() && (await exit);
  defer(t, stop);
  for await (const line of createInterface({ input: child.stdout })) {
    if (line.includes("#token=")) return { url: line.trim(), log: () => chunks.join(""), stop };
  }
  throw new Error(`${program} ended without an address`);
}

/** Starts `synod dev`. `options` returns further arguments for its directory. */
export async function startDev(t, replicas, options = () => []) {
  const dir = mkdtempSync(join(tmpdir(), "synod-ui-"));
  defer(t, async () => rmSync(dir, { recursive: true }));
  const server = await serve(t, SYNOD, ["dev", "--dir", dir, "--replicas", String(replicas), ...options(dir)]);
  const socket = (member = 0) => join(dir, `dev-${member}.sock`);
  const call = (method, path, body, member) => request(socket(member), method, path, body);
  const control = (...words) => execFileSync(SYNOD, ["dev", ...words.map(String), "--dir", dir], { encoding: "utf8" });
  return { ...server, dir, socket, call, control, append: (entries, member) => call("POST", "/v1/entries", { entries }, member) };
}

async function request(socketPath, method, path, body) {
  const sent = http.request({ socketPath, method, path, agent: false, headers: body ? { "content-type": "application/json" } : {} });
  const [response] = await once(sent.end(JSON.stringify(body)), "response");
  const text = Buffer.concat(await response.toArray()).toString();
  assert.equal(response.statusCode, 200, text);
  return JSON.parse(text);
}

/** The options of `startDev` for these retention rules. */
export const withRules = (rules) => (dir) => {
  writeFileSync(join(dir, "rules"), rules);
  return ["--retention", join(dir, "rules")];
};

/** Claims `count` jobs and settles them: `action` is a path with the start of its query, such as "dead-letter?error=no". */
export async function settleJobs(dev, queue, count, action) {
  const path = `/v1/queues/${encodeURIComponent(queue)}`;
  const { jobs } = await dev.call("POST", `${path}/claim?max=${count}`);
  if (jobs.length) await dev.call("POST", `${path}/${action}`, { receipts: jobs.map((job) => job.receipt) });
  return jobs.map((job) => job.entry.index);
}

/** Creates a queue for the type of its name, with `count` dead letters. Returns their indexes. */
export async function addDeadLetters(dev, queue, count, error = "timeout") {
  await dev.call("PUT", `/v1/queues/${encodeURIComponent(queue)}?types=${encodeURIComponent(queue.replace("/", "-"))}`);
  await dev.append(Array.from({ length: count }, (_, job) => ({ type: queue.replace("/", "-"), tags: [`order:${job}`], text: `job ${job}` })));
  return settleJobs(dev, queue, count, `dead-letter?error=${encodeURIComponent(error)}`);
}

/** Starts `kubectl synod ui` with the kubectl of this folder, for which the members of `dev` are pods. */
export const servePlugin = (t, dev, options = [], env = {}) =>
  serve(t, join(dirname(SYNOD), "kubectl-synod"), ["ui", "shop", ...options],
    { PATH: `${join(ROOT, "ui/tests")}:${process.env.PATH}`, KUBECONFIG: undefined, SYNOD, DEV_DIR: dev.dir, HEALTH_PORT: "1", ...env }, dev.dir);

/** The address of a view, with the token of a server's address. */
export const viewUrl = (server, path) => server.url.replace("/#", `${path}#`);

export const click = (page, name, role = "link") => page.getByRole(role, { name, exact: true }).click();

/** Calls `step` every `intervalMs` until the test ends. It may fail, because members are killed. */
export function repeat(t, intervalMs, step) {
  let isRunning = true;
  (async () => {
    for (let round = 0; isRunning; round++) await Promise.allSettled([step(round), sleep(intervalMs)]);
  })();
  defer(t, async () => (isRunning = false));
}

/**
 * Opens a page. The test fails if the page throws, opens a dialog, violates its CSP, or requests anything from another origin.
 * SYNOD_UI_ZONE is the browser's time zone.
 * With SYNOD_UI_SOURCES=1, the page's files are those of the working tree and not those in the program.
 */
export async function open(t, url, options = {}) {
  const context = await browser.newContext({ viewport: { width: 1440, height: 1000 }, timezoneId: process.env.SYNOD_UI_ZONE ?? "UTC", ...options });
  context.setDefaultTimeout(TIMEOUT_MS);
  if (process.env.SYNOD_UI_SOURCES) {
    await context.route("**/assets/**", (route) => route.fulfill({ path: join(ROOT, "ui/page", route.request().url().split("/assets/")[1]) }));
    const page = { path: join(ROOT, "ui/page/index.html") };
    await context.route(({ pathname }) => !/^\/(api|assets)\//.test(pathname), async (route) =>
      route.fulfill({ ...page, headers: { "content-security-policy": (await route.fetch()).headers()["content-security-policy"] } }));
  }
  const [page, problems] = [await context.newPage(), []];
  page.on("pageerror", (error) => problems.push(error.stack));
  page.on("dialog", (dialog) => problems.push(`a dialog: ${dialog.message()}`));
  page.on("console", (message) => /Content.Security.Policy|Trusted/i.test(message.text()) && problems.push(message.text()));
  page.on("request", (sent) => new URL(sent.url()).origin !== new URL(url).origin && problems.push(sent.url()));
  defer(t, async () => {
    await screenshot(page, `last/${t.name.replace(/\W+/g, "-")}`);
    await context.close();
    assert.deepEqual(problems, []);
  });
  await page.goto(url);
  return page;
}

export const screenshot = (page, name, options = {}) => page.screenshot({ path: join(ROOT, `target/ui/${name}.png`), ...options });

/** Waits until `observe` returns a value that `isExpected` accepts, and returns it. */
export async function until(observe, isExpected) {
  for (const deadline = Date.now() + TIMEOUT_MS; ; await sleep(100)) {
    const value = await observe();
    if (isExpected(value)) return value;
    assert.ok(Date.now() < deadline, `${isExpected}: ${JSON.stringify(value)}`);
  }
}

/** Waits until the text of the first element that matches `selector` is `expected`, a string or a pattern. */
export const expectText = (page, selector, expected) =>
  until(() => page.locator(selector).first().textContent(), (text) => (expected instanceof RegExp ? expected.test(text) : text === expected));

/** The indexes in the table of entries, from the top. */
export const shownIndexes = (page) => page.locator("tr[data-index]").evaluateAll((rows) => rows.map((row) => Number(row.dataset.index)));

export const expectIndexes = (page, expected) => until(() => shownIndexes(page), (shown) => shown.join() === expected.join());

export const descending = (from, to, step = 1) => Array.from({ length: (from - to) / step + 1 }, (_, position) => from - position * step);

export async function submit(page, label, value) {
  const input = page.getByLabel(label, { exact: true });
  await input.fill(value);
  await input.press("Enter");
}

export async function assertFitsWindow(page) {
  const { scrollWidth, clientWidth } = await page.locator("html").evaluate(({ scrollWidth, clientWidth }) => ({ scrollWidth, clientWidth }));
  assert.equal(scrollWidth, clientWidth, `${page.url()} is wider than the window`);
}

/** An entry of a shop; every fourth one has the type order-placed. */
export function shopEntry(number) {
  const [order, customer] = [1000 + Math.floor(number / 4), 10 + (Math.floor(number / 4) % 7)];
  const [type, data] = [
    ["order-placed", { items: [{ sku: `A-${number % 90}`, quantity: 1 + (number % 3) }], total: 19.5 + (number % 80), gift: false }],
    ["payment-received", { amount: 19.5 + ((number - 1) % 80), currency: "EUR", method: "card" }],
    ["order-packed", { warehouse: "Rotterdam", parcels: 1 }],
    ["order-shipped", { carrier: "Post", tracking: `NL${7_000_000 + number * 37}` }],
  ][number % 4];
  return { type, tags: [`order-${order}`, `customer-${customer}`], text: JSON.stringify({ order, ...data }) };
}

export const shopEntries = (first, count) => Array.from({ length: count }, (_, offset) => shopEntry(first + offset));
