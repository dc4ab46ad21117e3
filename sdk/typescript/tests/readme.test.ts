// Every program of README.md, run as it is written.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, test } from "node:test";
import { fileURLToPath } from "node:url";
import { type Cluster, startCluster } from "@synod/client/testing";
import { runProgram } from "./support.js";

const page = readFileSync(fileURLToPath(new URL("../../node_modules/@synod/client/README.md", import.meta.url)), "utf8");
const programs = [...page.matchAll(/^```js\n(.*?)^```$/gms)].map(([, program]) => program as string);
let cluster: Cluster;

before(async () => {
  cluster = await startCluster();
});
after(() => cluster.stop());

assert.ok(programs.length >= 5, `the page has ${programs.length} programs`);
for (const [number, program] of programs.entries()) {
  test(`program ${number + 1} of README.md`, async () => {
    await runProgram(cluster, program);
  });
}
