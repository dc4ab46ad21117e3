import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { Batcher } from "./batcher.js";
import type { Channel } from "./connect.js";
import { Context } from "./context.js";
import { transportError } from "./errors.js";
import type { ReadBatchRequest, ReadResponse } from "./wire/messages.js";

test("loads share the next batch, and what it does not serve is read alone", async () => {
  const batches: { streams: string; respond: (pages: ReadResponse[]) => void; reject: (error: Error) => void }[] = [];
  const alone = { next: 99 };
  const unary = (_: string, { reads }: ReadBatchRequest) =>
    new Promise((resolve, reject) => {
      const respond = (pages: ReadResponse[]) => resolve({ response: { pages } });
      if (reads) batches.push({ streams: reads.map(({ stream }) => stream).join(), respond, reject });
      else resolve({ response: alone });
    });
  const batcher = new Batcher({ context: new Context(60_000, undefined), unary } as unknown as Channel);
  const load = (tag: string, signal?: AbortSignal) => batcher.page({ from: 1, query: { items: [{ tags: [tag] }] } }, { signal });
  const loads = ["first", "served", "unserved", "too long".repeat(32)].map((tag) => load(tag));
  await setImmediate();
  const abort = new AbortController();
  const [late, aborted] = [load("late"), load("aborted", abort.signal)];
  abort.abort();
  await assert.rejects(aborted, { name: "AbortError" });
  const served = { next: 2, entries: [{ tags: ["served"] }] };
  batches[0]?.respond([served, {}]);
  assert.deepEqual(await Promise.all(loads), [alone, served, alone, alone]);
  batches[1]?.reject(transportError("lost"));
  let isSettled = false;
  void late.finally(() => {
    isSettled = true;
  });
  while (!batches[2] && !isSettled) await setImmediate();
  batches[2]?.respond([{ next: 2 }]);
  assert.deepEqual(await late, { next: 2 });
  assert.equal(batches.map(({ streams }) => streams).join(" "), "served,unserved late,aborted late");
});
