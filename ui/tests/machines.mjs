// The view of state machines. tests/process/ui/mod.rs runs this file: it starts the replicas, and sets SYNOD_SOCKET to their log's
// socket and MACHINE to the name of their machine, which contains markup.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { SYNOD, assertFitsWindow, click, expectText, open, screenshot, serve, shownIndexes, startDev, until } from "./harness.mjs";

const cells = (page, column) => page.locator(`.replicas td:nth-child(${column})`).allTextContents();

test("a log without machines says so", async (t) => {
  const page = await open(t, (await startDev(t, 1)).url);
  await click(page, "Machines");
  await expectText(page, ".empty strong", "There are no state machines");
});

test("a stopped replica comes first, with its reason, until it is cleared", async (t) => {
  const name = process.env.MACHINE;
  const ui = await serve(t, SYNOD, ["ui"]);
  const page = await open(t, ui.url.replace("/#", "/machines#"));
  await expectText(page, "main h2", name);
  await until(() => cells(page, 4), (states) => states.join() === "stopped,agreed,agreed");
  assert.deepEqual(await cells(page, 2), ["v2", "v1", "v1"]);
  await expectText(page, ".replicas td.reason", /has diverged/);
  await expectText(page, ".facts", /^Commandsdeposit.*CheckpointIndex \d+, \d+ B, .* oldBlocked releasesv2$/);
  assert.equal(await page.locator("main :is(img, script)").count(), 0);
  for (const [size, width] of [["narrow", 375], ["wide", 1440]]) {
    await page.setViewportSize({ width, height: 1000 });
    await screenshot(page, `machines-${size}`);
    await assertFitsWindow(page);
  }

  execFileSync(SYNOD, ["machine", "update", name, "--clear-stops"]);
  await until(() => cells(page, 4), (states) => states.join() === "agreed,agreed");

  const append = (type) => Number(execFileSync(SYNOD, ["append", "--type", type, "5"]));
  const [other, command] = [append("note"), append("deposit")];
  await click(page, "Show its commands");
  const shown = await until(() => shownIndexes(page), (indexes) => indexes.includes(command));
  assert.ok(!shown.includes(other), `${shown}`);
});
