import assert from "node:assert/strict";
import { EventEmitter } from "node:events";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { Batcher } from "./batcher.js";
import type { Channel } from "./connect.js";
import { Context } from "./context.js";
import type { ReadStreamRequest, ReadStreamResponse } from "./wire/messages.js";

const ALONE = { next: 99 };
const SERVED = { next: 2 };

/** A batcher whose member responds to a batch when it is told to, and to Read at once. */
function fakeMember() {
  const batches: { streams: string; call: EventEmitter; respond: (response: ReadStreamResponse) => void }[] = [];
  const open = new Set<EventEmitter>();
  const duplexStream = () => {
    const call = new EventEmitter();
    const write = ({ requestId, reads }: ReadStreamRequest) => {
      const respond = (response: ReadStreamResponse) => call.emit("data", { ...response, requestId });
      batches.push({ streams: (reads ?? []).map(({ stream }) => stream).join(), call, respond });
    };
    open.add(call);
    return Object.assign(call, { write, cancel: () => open.delete(call) });
  };
  const unary = async () => ({ response: ALONE });
  const batcher = new Batcher(
    { context: new Context(60_000, undefined), unary, duplexStream } as unknown as Channel,
    "linearizable",
  );
  const load = (tag: string, signal?: AbortSignal) => batcher.page({ from: 1, query: { items: [{ tags: [tag] }] } }, { signal });
  const batch = async (number: number) => {
    for (;;) {
      const sent = batches[number];
      if (sent) return sent;
      await setImmediate();
    }
  };
  return { load, batch, open };
}

test("loads share a batch, a slow one delays no other, and what it does not serve is read alone", async () => {
  const { load, batch } = fakeMember();
  const loads = ["served", "unserved", "too long".repeat(32)].map((tag) => load(tag));
  const slow = await batch(0);
  const abort = new AbortController();
  const [late, aborted] = [load("late"), load("aborted", abort.signal)];
  abort.abort();
  await assert.rejects(aborted, { name: "AbortError" });
  const next = await batch(1);
  assert.deepEqual([slow.streams, next.streams], ["served,unserved", "late,aborted"]);
  next.respond({ pages: [SERVED, SERVED] });
  assert.equal(await late, SERVED);
  slow.respond({ pages: [SERVED, {}] });
  assert.deepEqual(await Promise.all(loads), [SERVED, ALONE, ALONE]);
});

test("a load joins another batch after a transient failure", async () => {
  const { load, batch } = fakeMember();
  const page = load("a");
  (await batch(0)).call.emit("end");
  // UNAVAILABLE, with NO_LEADER.
  (await batch(1)).respond({ failure: { code: 14, reason: 1 } });
  (await batch(2)).respond({ pages: [SERVED] });
  assert.equal(await page, SERVED);
});

test("a stream that no load waits for is ended", { timeout: 60_000 }, async () => {
  const { load, batch, open } = fakeMember();
  const abort = new AbortController();
  const aborted = load("a", abort.signal);
  await batch(0);
  abort.abort();
  await assert.rejects(aborted, { name: "AbortError" });
  while (open.size > 0) await setImmediate();
});
