// With SYNOD_SOCKET, `main.js` does jobs beside that member until SIGTERM, and `main.js add TEXT...` adds a job for each text and
// prints the results. Without it, `main.js` shows both with a log of three members here.
import { spawn } from "node:child_process";
import { hostname } from "node:os";
import { fileURLToPath } from "node:url";
import { Client } from "@synod/client";
import { startCluster } from "@synod/client/testing";
import { Queue } from "./queue.js";
import { hash } from "./work.js";

async function work(queue: Queue): Promise<void> {
  const end = new AbortController();
  for (const signal of ["SIGINT", "SIGTERM"] as const) process.once(signal, () => end.abort());
  const worker = `${hostname()}-${process.pid}`;
  console.log(`${worker} waits for jobs`);
  await queue.work(worker, hash, end.signal);
}

async function add(queue: Queue, texts: string[]): Promise<void> {
  const one = async (text: string): Promise<void> => {
    const job = await queue.add(text);
    console.log(job.id, text, await queue.result(job));
  };
  await Promise.all(texts.map(one));
}

async function show(): Promise<void> {
  const cluster = await startCluster();
  const program = fileURLToPath(import.meta.url);
  const start = (socket: string) =>
    spawn(process.execPath, [program], { env: { ...process.env, SYNOD_SOCKET: socket }, stdio: "inherit" });
  const workers = cluster.sockets.map(start);
  const log = new Client({ socket: cluster.sockets[0] });
  const queue = await Queue.open(log);
  await add(
    queue,
    Array.from({ length: 20 }, (_, number) => `text ${number}`),
  );
  await queue.close();
  await log.close();
  for (const worker of workers) worker.kill();
  await cluster.stop();
}

const [command, ...texts] = process.argv.slice(2);
if (command !== undefined && (command !== "add" || texts.length === 0)) {
  console.error("usage: main.js [add TEXT...]");
  process.exitCode = 2;
} else if (process.env.SYNOD_SOCKET) {
  const log = new Client();
  const queue = await Queue.open(log);
  await (command ? add(queue, texts) : work(queue));
  await queue.close();
  await log.close();
} else {
  await show();
}
