// The page with limited permissions: `synod ui` on a client port, and `kubectl synod ui --allow-actions`.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync, renameSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { test } from "node:test";
import { SYNOD, addDeadLetters, click, expectText, open, screenshot, serve, servePlugin, startDev, submit, until, viewUrl } from "./harness.mjs";

/** Limits the only grant of a dev cluster to the category `order` and to its own queues. Returns the grant's name. */
async function limitGrant(dev) {
  const path = join(dev.dir, "access/access.json");
  const access = JSON.parse(readFileSync(path, "utf8"));
  const [{ name, subjects }] = access.grants;
  const grants = [{ name, subjects, allow: ["read", "consume"], categories: { read: ["order"] } }];
  writeFileSync(`${path}.new`, JSON.stringify({ ...access, version: "limited", grants }));
  renameSync(`${path}.new`, path);
  await until(() => dev.call("GET", "/v1/status"), (status) => status.access_version === "limited");
  return name;
}

test("synod ui on a client port shows what its grant covers, and says what it does not", async (t) => {
  const address = `127.2.${(process.pid >> 8) & 255}.${process.pid & 255}:7403`;
  const dev = await startDev(t, 1, () => ["--listen", address, "--auth", "--log", "synod::audit=info"]);
  const queue = `${await limitGrant(dev)}/ship`;
  await dev.append([{ text: "public", tags: ["order:1"] }, { text: "secret", type: "secret", tags: ["salary:secret"] }]);
  const path = `/v1/queues/${encodeURIComponent(queue)}`;
  await dev.call("PUT", `${path}?categories=order`);
  await dev.call("PUT", "/v1/queues/secret?types=secret");
  const { jobs: [{ receipt }] } = await dev.call("POST", `${path}/claim`);
  await dev.call("POST", `${path}/dead-letter?receipts=${receipt}`);
  const options = [`--endpoint=https://${address}`, "--token-file=access/token", "--ca-file=access/ca.crt"];
  const ui = await serve(t, SYNOD, ["ui", ...options], {}, dev.dir);
  const page = await open(t, ui.url);
  const views = {
    "/": /Healthy/, "/entries": /public/, "/entries?categories=order": /public/, "/search?q=order:1": /public.*dead/, "/tables?name=order": /public/,
    "/tables?name=salary": /grant/, "/queues": /ship/, "/consumers": /no consumers/, "/schedules": /grant/, "/locks": /grant/, "/machines": /grant/,
    "/streams": /Name a category that your grant covers/,
  };
  for (const [view, expected] of Object.entries(views)) {
    await page.goto(viewUrl(ui, view));
    await expectText(page, "main", expected);
    assert.doesNotMatch(await page.locator("body").textContent(), /secret/, view);
    assert.equal(await page.locator("main.stale").count(), 0, view);
  }
  await screenshot(page, "limited-grant");
  await submit(page, "Name begins with", "order:");
  await expectText(page, ".streams .name", "order:1");

  // A view that is denied does not ask again, since each denial is a line in the audit log.
  const requests = [];
  page.on("request", (request) => request.url().includes("/v1/locks") && requests.push(request.url()));
  await click(page, "Locks");
  for (let refresh = 0; refresh < 5; refresh++) await page.waitForResponse(/api\/cluster/);
  assert.equal(requests.length, 1);

  await click(page, "1 dead letter");
  await click(page, "Retry job 1", "button");
  const command = await expectText(page, "dialog pre", /--if-state=dead/);
  execFileSync("bash", ["-c", command], { cwd: "/", env: { PATH: `${dirname(SYNOD)}:${process.env.PATH}` } });
  assert.equal((await dev.call("GET", path)).queue.dead_letters, 0);
});

test("each action of kubectl synod ui --allow-actions is a new exec, and one audit line with its user", async (t) => {
  const dev = await startDev(t, 1, () => ["--log", "synod::audit=info"]);
  const [first, second] = await addDeadLetters(dev, "mail", 3);
  const { first_index: timer } = await dev.append([{ type: "mail", text: "", delay_ms: 3_600_000 }]);
  const page = await open(t, viewUrl(await servePlugin(t, dev, ["--allow-actions"]), "/queues?name=mail"));
  const execs = () => readFileSync(join(dev.dir, "execs"), "utf8").split("\n").filter((line) => line.endsWith("relay") && line.includes("dev-0")).length;
  const audited = () => dev.log().split("\n").filter((line) => line.includes("claimed:alice@example.com"));
  const actions = [
    [`Retry job ${first}`, "RetryJobs"], [`Cancel job ${second}`, "CancelJobs"], [`Run job ${timer} now`, "RetryJobs"],
    ["Pause the queue mail", "UpdateQueue"], ["Resume the queue mail", "UpdateQueue"],
  ];
  for (const [number, [name, rpc]] of actions.entries()) {
    const before = await page.getByRole("button", { name, exact: true }).waitFor().then(execs);
    await page.getByRole("button", { name, exact: true }).dblclick();
    const lines = await until(audited, (lines) => lines.length > number);
    assert.equal(lines.length, number + 1);
    assert.match(lines[number], new RegExp(`Queues\\.${rpc}.*mail|mail.*Queues\\.${rpc}`));
    assert.ok(execs() > before, `${name} must not reuse a connection from before a revocation`);
  }
  assert.ok(await page.locator("#append").isHidden());
});
