// Closing releases everything. Each test is a program, because only a process of its own shows what is left.
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { type Cluster, startCluster } from "@synod/client/testing";
import { runProgram } from "./support.js";

/** `leftovers()` returns the timers and sockets that still exist, including those that do not keep the process alive. */
const PRELUDE = `
  import { createHook } from "node:async_hooks";
  import { getEventListeners } from "node:events";
  import { readdirSync, readlinkSync } from "node:fs";
  import { Client } from "@synod/client";
  import { Replica } from "@synod/client/machine";

  const timers = new Map();
  createHook({
    init: (id, type) => type === "Timeout" && timers.set(id, new Error().stack),
    destroy: (id) => timers.delete(id),
  }).enable();
  Error.stackTraceLimit = 7;
  const target = (fd) => { try { return readlinkSync("/proc/self/fd/" + fd); } catch { return ""; } };
  const sockets = () => readdirSync("/proc/self/fd").filter((fd) => fd > 2 && target(fd).startsWith("socket:"));
  const sdkTimers = () => [...timers.values()].filter((stack) => stack.includes("@synod/client"));
  const pause = () => new Promise((resolve) => setTimeout(resolve, 20));
  const machine = { apply() {}, snapshot: () => "", restore() {} };
  const { signal } = new AbortController();
  async function leftovers() {
    await pause();
    // Node runs the destroy hooks just before the immediates. On a busy machine the pause can end before that phase.
    await new Promise(setImmediate);
    const found = { timers: sdkTimers(), listeners: getEventListeners(signal, "abort").length };
    for (let round = 0; round < 500 && sockets().length > 0; round += 1) await pause();
    return JSON.stringify({ ...found, sockets: sockets().length });
  }
`;
const NOTHING = JSON.stringify({ timers: [], listeners: 0, sockets: 0 });

let cluster: Cluster;

before(async () => {
  cluster = await startCluster({ replicas: 1 });
});
after(() => cluster.stop());

test("closing a busy client releases its timers, sockets and listeners, without an unhandled rejection", async () => {
  const program = `
    process.on("warning", (warning) => console.log(warning.message));
    const log = new Client();
    await Replica.start(log, machine, { signal });
    await Promise.all(Array.from({ length: 50 }, (_, n) => log.append("a", { signal, key: n % 2 ? "key" + n : undefined })));
    await log.checkpoints.fetch(undefined, { signal });
    await log.subscribe("first", { signal });
    log.watchRole({ signal });
    const pending = (await log.subscribe("now")).next({ signal, timeout: 600_000 }).catch((error) => error.reason);
    if (sdkTimers().length === 0 || sockets().length !== 3) throw new Error("the test does not see the resources");
    await log.close();
    console.log(await pending, await leftovers());`;
  assert.equal(await runProgram(cluster, PRELUDE + program), `CLOSED ${NOTHING}`);
});

test("closing a client that cannot connect ends its retries", async () => {
  const program = `
    const log = new Client({ socket: "/nowhere", timeout: 200 });
    const options = { signal, timeout: 600_000 };
    const requests = Promise.allSettled([
      log.append("a", options), log.append("a", { ...options, key: "k" }), log.tail(options), log.subscribe(1, options),
      log.checkpoints.save(1, "a", options), log.checkpoints.fetch(1, options), Replica.start(log, machine, options),
    ]);
    log.watchRole();
    await log.close();
    console.log(...new Set((await requests).map(({ reason }) => reason.reason)), await leftovers());`;
  assert.equal(await runProgram(cluster, PRELUDE + program), `CLOSED ${NOTHING}`);
});

test("a failed start, a failed replica and a closed one leave nothing running, although the client stays open", async () => {
  const program = `
    const log = new Client();
    const fail = () => { throw new Error("on purpose"); };
    await log.checkpoints.save((await log.append("a")).lastIndex, "state");
    await Replica.start(log, { ...machine, restore: fail }).catch((error) => console.log(error.name));
    const controller = new AbortController();
    const cancelled = Replica.start(log, machine, { signal: controller.signal });
    controller.abort();
    await cancelled.catch((error) => console.log(error.name));
    await (await Replica.start(log, machine)).close();
    await Replica.start(log, { ...machine, apply: fail });
    await log.append("b");`;
  assert.equal(await runProgram(cluster, PRELUDE + program), "MachineFailedError\nAbortError");
});
