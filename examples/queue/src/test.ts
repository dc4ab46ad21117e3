// Six workers do jobs while the leader, a worker's member and two workers are killed. Each job must have one result, and be
// reported as done by one worker. Then the log is restored.
import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { Client } from "@synod/client";
import { type Cluster, startCluster } from "@synod/client/testing";
import { Queue } from "./queue.js";
import { hash } from "./work.js";

const JOBS = 120;

/** The jobs that each worker said it did. */
const done = new Map<number, string>();

function startWorker(socket: string): ChildProcess {
  const program = new URL("main.js", import.meta.url).pathname;
  const worker = spawn(process.execPath, [program], {
    env: { ...process.env, SYNOD_SOCKET: socket },
    stdio: ["ignore", "pipe", "inherit"],
  });
  createInterface(worker.stdout).on("line", (line) => {
    const [name, did, id] = line.split(" ");
    if (did !== "did") return console.log(line);
    assert.ok(!done.has(Number(id)), `job ${id} was done by ${done.get(Number(id))} and by ${name}`);
    done.set(Number(id), name as string);
  });
  return worker;
}

const isRunning = (worker: ChildProcess): boolean => worker.exitCode === null && worker.signalCode === null;

/** After a restore the workers exit, waits fail, and a stored job is not mistaken for the one that now has its id. */
async function restore(cluster: Cluster, queue: Queue, workers: ChildProcess[]): Promise<void> {
  await cluster.backup();
  const undone = await queue.add("undone");
  const waiting = assert.rejects(queue.result({ ...undone, id: 0 }), { reason: "OTHER_LOG" });
  const exits = Promise.all(workers.filter(isRunning).map((worker) => once(worker, "exit")));
  await cluster.restore();
  await waiting;
  for (const exit of await exits) assert.deepEqual(exit, [1, null], "a worker does not exit with an error after a restore");
  const log = new Client({ socket: cluster.sockets[0] });
  try {
    const restored = await Queue.open(log);
    await restored.add("new");
    await assert.rejects(restored.result(undone), /another log/);
  } finally {
    await log.close();
  }
}

const cluster = await startCluster();
const workers = cluster.sockets.flatMap((socket) => [startWorker(socket), startWorker(socket)]);
const leader = await cluster.leader();
const log = new Client({ socket: cluster.sockets[(leader + 1) % 3] });
try {
  // Every replica must skip these.
  await log.appendMany(["hello", "null", '{"do": "add"}']);
  const queue = await Queue.open(log);
  const texts = Array.from({ length: JOBS }, (_, number) => `text ${number}`);
  const results = texts.map(async (text, number) => {
    const result = await queue.result(await queue.add(text, text));
    if (number === JOBS / 3) {
      await cluster.kill(leader);
      console.log(`killed member ${leader}, which led: its two workers cannot continue`);
    }
    if (number === JOBS / 2) {
      workers[((leader + 1) % 3) * 2]?.kill("SIGKILL");
      workers[((leader + 2) % 3) * 2]?.kill("SIGKILL");
      console.log("killed two of the other workers");
    }
    assert.ok("result" in result, `${text}: ${JSON.stringify(result)}`);
    assert.equal(result.result, await hash(text), text);
    return result.worker;
  });
  const by = new Set(await Promise.all(results));
  assert.ok(by.size >= 3, `only ${by.size} workers did jobs`);
  // The killed ones may have died between a result and its line.
  assert.ok(done.size >= JOBS - 4, `the workers reported ${done.size} jobs`);
  await cluster.start(leader);
  console.log(`${JOBS} jobs have one result each, from ${by.size} workers.`);
  await restore(cluster, queue, workers);
  console.log("After a restore, the workers have exited, and a job of the old log is rejected.");
} finally {
  for (const worker of workers) {
    if (!isRunning(worker)) continue;
    worker.kill("SIGTERM");
    await once(worker, "exit");
  }
  await log.close();
  await cluster.stop();
}
