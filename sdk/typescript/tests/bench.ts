// Measures appends, reads and subscriptions of 100 bytes beside the leader of a cluster on this machine:
// SYNOD=... node "$(sdk/typescript/install)/build/tests/bench.js" [SECONDS]
import { Client } from "@synod/client";
import { startCluster } from "@synod/client/testing";

const SECONDS = Number(process.argv[2] ?? 5);
const TASKS = [1, 64, 256];
/** Entries that each read and subscription gets. */
const ENTRIES = 1_000;
const payload = Buffer.alloc(100, "x");

type Work = (log: Client) => Promise<number>;

/** Entries a second that so many tasks get through together. */
async function rate(socket: string, tasks: number, work: Work): Promise<number> {
  const log = new Client({ socket });
  await log.append(payload);
  const start = performance.now();
  const end = start + SECONDS * 1_000;
  let entries = 0;
  const task = async (): Promise<void> => {
    while (performance.now() < end) {
      const more = await work(log);
      entries += more;
    }
  };
  await Promise.all(Array.from({ length: tasks }, task));
  const took = performance.now() - start;
  await log.close();
  return Math.round((entries / took) * 1_000);
}

async function count(entries: AsyncIterable<unknown>): Promise<number> {
  let counted = 0;
  for await (const _ of entries) counted += 1;
  return counted;
}

const works: Record<string, Work> = {
  append: (log) => log.append(payload).then(() => 1),
  [`read, ${ENTRIES} each`]: (log) => count(log.read(1, { limit: ENTRIES })),
  [`subscribe, ${ENTRIES} each`]: async (log) => count(await log.subscribe(1, { until: ENTRIES })),
};

const cluster = await startCluster();
const socket = cluster.sockets[await cluster.leader()] as string;
const log = new Client({ socket });
await log.appendMany(Array<Buffer>(ENTRIES).fill(payload));
await log.close();

const show = (cells: unknown[]): void => console.log(`| ${cells.join(" | ")} |`);
show(["entries a second", ...TASKS.map((tasks) => (tasks === 1 ? "1 task" : `${tasks} tasks`))]);
show(["---", ...TASKS.map(() => "---:")]);
for (const [name, work] of Object.entries(works)) {
  const rates: string[] = [];
  for (const tasks of TASKS) rates.push((await rate(socket, tasks, work)).toLocaleString("en"));
  show([name, ...rates]);
}
await cluster.stop();
