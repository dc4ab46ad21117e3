// Takes docs/images/ui.png, the overview after a failover: `node ui/tests/screenshot.mjs`. No suite runs it.

import { join } from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { ROOT, expectText, open, repeat, shopEntries, startDev } from "./harness.mjs";

/** The charts show one minute, and the failover should be in its middle. */
const HALF_CHART_MS = 30_000;
const LEADER = '[data-tile="Leader"] .value';

test("the overview after a failover", async (t) => {
  const dev = await startDev(t, 3);
  const page = await open(t, dev.url, { viewport: { width: 1360, height: 758 } });
  const press = (name) => page.getByRole("button", { name, exact: true }).click();
  await expectText(page, "#health", "Healthy");
  await page.getByText("1m", { exact: true }).click();
  const leader = await page.locator(LEADER).textContent();
  const writer = (Number(leader.at(-1)) + 1) % 3;
  repeat(t, 100, (round) => dev.append(shopEntries(round * 60, 60), writer));
  await sleep(HALF_CHART_MS);

  await press(`Kill ${leader}`);
  await expectText(page, LEADER, new RegExp(`^(?!${leader})dev-`));
  await press(`Start ${leader}`);
  await page.mouse.move(0, 0);
  await sleep(HALF_CHART_MS);
  await expectText(page, "#health", "Healthy");
  await page.screenshot({ path: join(ROOT, "docs/images/ui.png") });
});
