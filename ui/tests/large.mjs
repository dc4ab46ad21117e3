// The page with a large and busy log. It checks the number and size of requests, and only reports times.

import assert from "node:assert/strict";
import { test } from "node:test";
import { descending, expectIndexes, expectText, open, repeat, screenshot, shownIndexes, startDev, submit, until } from "./harness.mjs";

test("the page's work is bounded with ten million entries and 10,000 appends a second", async (t) => {
  const dev = await startDev(t, 1);
  await dev.append([{ text: "needle", tags: ["rare"] }]);
  const batch = (count) => Array(count).fill({ text: "x" });
  let [last, middle] = [0, null];
  while (last < 10_000_000) {
    ({ last_index: last } = await dev.append(batch(4_096)));
    if (last > 5_000_000) middle ??= last - 4_095;
  }
  repeat(t, 100, () => dev.append(batch(1_000)));
  const page = await open(t, dev.url.replace("/#", "/entries#"));
  const sizes = [];
  page.on("response", (response) => response.url().includes("/v1/entries") && sizes.push(Number(response.headers()["content-length"])));
  const measure = async (what, maxRequests, action) => {
    const [start, requests] = [performance.now(), sizes.length];
    await action();
    t.diagnostic(`${what}: ${Math.round(performance.now() - start)} ms, ${sizes.length - requests} requests`);
    assert.ok(sizes.length - requests <= maxRequests, what);
  };
  await measure("tailing 100,000 appends", Infinity, async () => {
    const [first] = await until(() => shownIndexes(page), (shown) => shown.length > 0);
    const shown = await until(() => shownIndexes(page), ([newest]) => newest >= first + 100_000);
    assert.deepEqual(shown, descending(shown[0], shown[0] - 99));
  });
  await screenshot(page, "large");
  await page.getByRole("link", { name: "Pause" }).click();
  await measure("a jump to an index", 3, async () => {
    await submit(page, "Go to index", "1234567");
    await expectText(page, "tr.target .index", "1,234,567");
  });
  const { entries: [{ time }] } = await dev.call("GET", `/v1/entries?from=${middle}&limit=1`);
  await measure("a jump to a time", 26, async () => {
    await page.goto(new URL(`/entries?time=${time}`, dev.url).href);
    await expectText(page, "tr.target .index", middle.toLocaleString("en-US"));
  });
  await measure("a filter that matches the first entry only", Infinity, async () => {
    await page.goto(new URL("/entries?tags=rare", dev.url).href);
    await expectIndexes(page, [1]);
  });
  assert.ok(Math.max(...sizes) < 16 << 10, "no response has more than one page");
});
