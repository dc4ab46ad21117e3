// Runs the program beside each of three members, kills the leader between changes, and compares the pages. Then restores
// the log.
import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { Client } from "@synod/client";
import { type Cluster, startCluster } from "@synod/client/testing";

const CHANGES = 60;

/** Starts the program beside a member, and returns the address of its page. */
async function start(socket: string): Promise<{ program: ChildProcess; page: string }> {
  const env = { ...process.env, SYNOD_SOCKET: socket, PORT: "0" };
  const program = spawn(process.execPath, [new URL("main.js", import.meta.url).pathname], {
    env,
    stdio: ["ignore", "pipe", "inherit"],
  });
  const [page] = (await once(createInterface(program.stdout), "line")) as [string];
  return { program, page };
}

/** Makes a change until it is acknowledged, as a person at the page would; any page will do. */
async function change(pages: string[], method: string, key: string, body?: string): Promise<void> {
  const deadline = Date.now() + 60_000;
  for (let at = 0; Date.now() < deadline; at += 1) {
    const response = await fetch(`${pages[at % pages.length]}/values?key=${key}`, { method, body });
    if (response.ok) return;
    console.log(`${key}: ${await response.text()}`);
  }
  throw new Error(`${key} could not be changed within a minute`);
}

async function compare(cluster: Cluster, pages: string[]): Promise<void> {
  const leader = await cluster.leader();
  const others = pages.filter((_, number) => number !== leader);
  const wanted = new Map<string, string>();
  for (let number = 0; number < CHANGES; number += 1) {
    if (number === CHANGES / 2) {
      await cluster.kill(leader);
      console.log(`killed member ${leader}, which led`);
    }
    const key = `key-${number % 10}`;
    await change(number < CHANGES / 2 ? pages : others, "PUT", key, `value-${number}`);
    wanted.set(key, `value-${number}`);
  }
  await change(others, "DELETE", "key-0");
  wanted.delete("key-0");
  await cluster.start(leader);
  for (const [number, page] of pages.entries()) {
    for (let key = 0; key < 10; key += 1) {
      const response = await fetch(`${page}/values?key=key-${key}`);
      const { value } = (await response.json()) as { value?: string };
      assert.equal(value, wanted.get(`key-${key}`), `key-${key} at member ${number}`);
    }
  }
  assert.match(await (await fetch(pages[0] as string)).text(), /<form>/);
}

/** The first event that a browser gets, although it claims to have seen later ones. */
async function firstEvent(page: string): Promise<string> {
  const { body } = await fetch(`${page}/live`, { headers: { "Last-Event-ID": "1000000" } });
  let event = "";
  for await (const part of body?.pipeThrough(new TextDecoderStream()) ?? []) {
    event += part;
    if (event.endsWith("\n\n")) break;
  }
  return event;
}

/** After a restore the programs exit, and new ones show the state of the backup. */
async function restore(cluster: Cluster, replicas: Awaited<ReturnType<typeof start>>[]): Promise<void> {
  const pages = replicas.map(({ page }) => page);
  await change(pages, "PUT", "restored", "kept");
  await cluster.backup();
  await change(pages, "PUT", "restored", "undone");
  const exits = Promise.all(replicas.splice(0).map(({ program }) => once(program, "exit")));
  await cluster.restore();
  for (const exit of await exits) assert.deepEqual(exit, [1, null], "the program does not exit with an error after a restore");
  const replica = await start(cluster.sockets[0] as string);
  replicas.push(replica);
  assert.deepEqual(await (await fetch(`${replica.page}/values?key=restored`)).json(), { value: "kept" });
  assert.match(await firstEvent(replica.page), /^data: .*\["restored","kept"\].*\n\n$/);
}

const cluster = await startCluster();
// Every replica must skip these, at each start.
const log = new Client({ socket: cluster.sockets[0] });
await log.appendMany(["hello", "null", '{"set": 1}']);
await log.close();
const replicas = await Promise.all(cluster.sockets.map(start));
try {
  const pages = replicas.map(({ page }) => page);
  await compare(cluster, pages);
  console.log(`All three replicas have the ${CHANGES} changes, also the one whose member was killed.`);
  await restore(cluster, replicas);
  console.log("After a restore, a restarted replica shows the values of the backup.");
} finally {
  for (const { program } of replicas) {
    const ended = once(program, "exit");
    program.kill("SIGTERM");
    assert.deepEqual(await ended, [0, null], "the program does not end by itself at SIGTERM");
  }
  await cluster.stop();
}
