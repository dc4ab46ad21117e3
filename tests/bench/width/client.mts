// The client that protocol.py describes, with the TypeScript SDK.
import { createInterface } from "node:readline";
import { type Aggregate, Client, type Entry, type Snapshot } from "@synod/client";
import { Replica } from "@synod/client/machine";

interface Call {
  name: string;
  key: string;
  number: number;
  count: number;
  texts: [string, ...string[]];
}

class Counter {
  count = 0;

  apply(): number {
    return ++this.count;
  }

  snapshot(): string {
    return String(this.count);
  }

  restore(state: Buffer): void {
    this.count = Number(state.toString());
  }
}

const COUNT: Aggregate<number> = { initial: 0, evolve: (count) => count + 1 };
const log = new Client();
const snapshots = new Map<string, Snapshot<number>>();
let proposer: Replica<Counter> | undefined;

async function payloadBytes(entries: AsyncIterable<Entry>): Promise<number> {
  let bytes = 0;
  for await (const entry of entries) bytes += entry.payload.length;
  return bytes;
}

function startReplica(name: string, type: string): Promise<Replica<Counter>> {
  return Replica.start(log, new Counter(), { query: { types: [type] }, checkpointName: name });
}

const operations: Record<string, (call: Call) => Promise<number>> = {
  append: async ({ name, texts }) => (await log.stream(name).append(texts[0])).lastIndex,
  async submit({ name, texts }) {
    const stream = log.stream(name);
    const results = await Promise.all(texts.map((text) => stream.append(text)));
    return Math.max(...results.map((result) => result.lastIndex));
  },
  append_many: async ({ name, texts }) => (await log.stream(name).appendMany(texts)).lastIndex,
  delay: async ({ name, texts, number }) => (await log.stream(name).append(texts[0], { delay: number * 1_000 })).lastIndex,
  read: ({ number, count }) => payloadBytes(log.read(number, { limit: count })),
  subscribe: async ({ number, count }) => payloadBytes(await log.subscribe(number, { until: number + count - 1 })),
  async load({ name }) {
    const { entries } = await log.stream(name).load();
    return entries.reduce((bytes, entry) => bytes + entry.payload.length, 0);
  },
  streams: async ({ name }) => (await log.streams({ category: name })).length,
  decide: async ({ name, texts }) => (await log.stream(name).decide(COUNT, () => texts)).snapshot.state,
  async resume({ name, texts }) {
    const { snapshot } = await log.stream(name).decide(COUNT, () => texts, { snapshot: snapshots.get(name) });
    snapshots.set(name, snapshot);
    return snapshot.state;
  },
  get: async ({ name, key }) => (await log.table(name).get(key))?.value.length ?? 0,
  put: ({ name, key, texts }) => log.table(name).put(key, texts[0]),
  rows: async ({ name }) => (await log.table(name).list()).length,
  async watch({ name }) {
    for await (const update of log.table(name).watch()) return update.rows.length;
    return 0;
  },
  async claim({ name, count }) {
    const queue = log.queue(name);
    const jobs = await queue.claim({ max: count, wait: 5_000 });
    return jobs.length - (await queue.ack(jobs)).length;
  },
  async work({ name, count }) {
    const stop = new AbortController();
    let handled = 0;
    function handle(): void {
      if (++handled >= count) stop.abort();
    }
    await log.queue(name).work(handle, { concurrency: 16, signal: stop.signal });
    return handled;
  },
  async status({ name }) {
    const { backlog, scheduled } = await log.queue(name).get();
    return backlog + scheduled;
  },
  jobs: async ({ name, count }) => (await log.queue(name).jobs({ limit: count })).length,
  async lock({ name }) {
    const held = await log.lock(name).acquire();
    await held.release();
    return held.token;
  },
  advance: ({ name, number }) => log.consumers.advance(name, number),
  schedule: async ({ name, texts }) => Number(await log.schedule(name).put("0 0 29 2 *", texts[0])),
  async propose({ name, texts }) {
    proposer ??= await startReplica(name, name);
    return proposer.propose(texts[0], { type: name });
  },
  async replay({ name }) {
    await using replica = await startReplica(name, "event");
    return await replica.query((machine) => machine.count);
  },
};

console.log(JSON.stringify(Object.keys(operations)));
for await (const line of createInterface({ input: process.stdin })) {
  const request: { operation: string; calls: Call[]; seconds: number } = JSON.parse(line);
  const operation = operations[request.operation];
  const results: number[] = [];
  const began = performance.now();
  for (const call of request.calls) {
    results.push(await operation(call));
    if (performance.now() - began >= request.seconds * 1_000) break;
  }
  console.log(JSON.stringify({ results, seconds: (performance.now() - began) / 1_000 }));
}
