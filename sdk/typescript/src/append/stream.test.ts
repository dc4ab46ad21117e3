// The append stream against a fake channel, for states that a real member does not reach on demand.
import assert from "node:assert/strict";
import { EventEmitter } from "node:events";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { Metadata } from "@grpc/grpc-js";
import type { Channel } from "../connect.js";
import { Context } from "../context.js";
import type { AppendStreamRequest } from "../wire/messages.js";
import type { Attempt } from "./job.js";
import { AppendStream } from "./stream.js";

/** A stream to a member that responds only when it is told to. */
function fixture() {
  const context = new Context(1_000, undefined);
  const written: AppendStreamRequest[] = [];
  const attempts: Attempt[] = [];
  const call = Object.assign(new EventEmitter(), {
    write: (request: AppendStreamRequest) => written.push(request),
    end() {},
    cancel() {},
  });
  const channel = { context, duplexStream: () => call, unary: async () => ({ response: { session: 1 } }) };
  const stream = new AppendStream(channel as unknown as Channel);
  const common = { request: {}, deadline: Infinity, size: 1 };
  return {
    context,
    written,
    attempts,
    pushJob: () => stream.pushJob({ ...common, isCancelled: false, complete() {} }),
    pushKeyed: () => stream.pushKeyed({ ...common, isSent: false, complete: (attempt) => attempts.push(attempt) }),
    async accept(headers: Record<string, string>) {
      await setImmediate();
      const metadata = new Metadata();
      for (const [name, value] of Object.entries(headers)) metadata.set(name, value);
      call.emit("metadata", metadata);
      await setImmediate();
    },
    [Symbol.asyncDispose]: () => stream.close(0),
  };
}

test("appends share messages, and at most 512 with a key are in flight", async () => {
  await using member = fixture();
  for (let count = 0; count < 2_000; count += 1) {
    member.pushKeyed();
    member.pushJob();
  }
  await member.accept({ "synod-log": "a" });
  const groups = member.written.splice(0);
  assert.deepEqual([groups.length, groups.flatMap(({ appends }) => appends).length], [10, 2_512]);
});

for (const [headers, reason] of [
  [{ "synod-log": "b" }, "OTHER_LOG"],
  [{}, "NOT_ACTIVE"],
] as const) {
  test(`a stream that was opened without a log id sends nothing if its response means ${reason}`, async () => {
    await using member = fixture();
    member.pushKeyed();
    await setImmediate();
    // A concurrent request binds the client.
    member.context.logCheck()("a");
    await member.accept(headers);
    assert.deepEqual(member.written, []);
    assert.deepEqual(
      member.attempts.map((attempt) => "notSent" in attempt && attempt.notSent.reason),
      [reason],
    );
  });
}
