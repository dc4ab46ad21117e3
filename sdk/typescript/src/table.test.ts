import assert from "node:assert/strict";
import { test } from "node:test";
import type { Channel } from "./connect.js";
import { Context } from "./context.js";
import { CompactedError, localError, transportError } from "./errors.js";
import { Table } from "./table.js";
import type { WatchTableRequest } from "./wire/messages.js";

test("a table watch resumes after a break, and starts again after COMPACTED", async () => {
  const [lost, compacted] = [transportError("lost"), localError("COMPACTED", "trimmed")];
  const script = [
    { key: "partial", end: lost },
    { key: "a", through: 5, end: lost },
    { key: "b", through: 6, end: compacted },
    { key: "partial", end: compacted },
    { key: "c", through: 9, end: compacted },
    { key: "", end: compacted },
  ];
  const serverStream = (_: string, { after }: WatchTableRequest) => {
    const { key, end, through } = script.shift() ?? assert.fail("too many streams");
    const messages = key ? [{ rows: [{ key, value: Buffer.from(String(after ?? 0)) }], through }] : [];
    return { next: async () => messages.shift() ?? Promise.reject(end), cancel: () => undefined };
  };
  const channel = { context: new Context(1_000, undefined), serverStream } as unknown as Channel;
  const [watch, values] = [new Table(channel, assert.fail, "t").watch(), new Map<string, Buffer>()];
  for (const copy of ["a,0", "a,0 b,5", "c,0"]) {
    (await watch.next()).value?.applyTo(values);
    assert.equal([...values].join(" "), copy);
  }
  await assert.rejects(watch.next(), CompactedError);
});
