// What a JavaScript caller can pass. No member is needed: an invalid argument is rejected before any request.
import assert from "node:assert/strict";
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { Client, Entry } from "@synod/client";
import { Replica } from "@synod/client/machine";
import { startCluster } from "@synod/client/testing";
import { unchecked } from "./support.js";

const log = new Client({ socket: "/nowhere", timeout: 50 });
after(() => log.close());

const machine = { apply() {}, snapshot: () => "", restore() {} };
const detached = new Uint8Array(4);
structuredClone(detached.buffer, { transfer: [detached.buffer] });

type Case<T> = [call: () => T, type: typeof TypeError | typeof RangeError, message: RegExp];

const rejections: Case<Promise<unknown>>[] = [
  [() => log.append("x", unchecked({ minted_at: 1 })), TypeError, /"minted_at".*did you mean "mintedAt"/],
  [() => log.append("x", unchecked({ timeout_ms: 1 })), TypeError, /did you mean "timeout"/],
  [() => log.append("x", unchecked({ headers: {} })), TypeError, /"headers".*expected one of .*fence/],
  [() => log.append("x", unchecked(Object.create({ expected: 1 }))), TypeError, /"expected"/],
  [() => log.append("x", unchecked("y")), TypeError, /^options must be an object/],
  [() => log.append("x", unchecked(null)), TypeError, /^options must be an object/],
  [() => log.append("x", unchecked({ key: 4711 })), TypeError, /^key must be a string or a Uint8Array, not 4711/],
  [() => log.append("x", { key: "\udc00" }), RangeError, /^key contains a lone surrogate/],
  [() => log.append("x", { mintedAt: 1 }), TypeError, /^mintedAt needs the option key/],
  [() => log.append("x", unchecked({ fence: null })), TypeError, /^fence/],
  [() => log.append("x", unchecked({ fence: 1n })), TypeError, /^fence/],
  [() => log.append("x", { fence: 2 ** 53 }), RangeError, /^fence/],
  [() => log.append("x", { timeout: 0 }), RangeError, /^timeout/],
  [() => log.append("x", { timeout: 2 ** 31 }), RangeError, /^timeout/],
  [() => log.append("x", unchecked({ timeout: "5" })), TypeError, /^timeout/],
  [() => log.append("x", unchecked({ signal: new AbortController() })), TypeError, /^signal must be an AbortSignal/],
  [() => log.append("a\ud800"), RangeError, /^entry contains a lone surrogate/],
  [() => log.append(detached), TypeError, /^entry is detached/],
  [() => log.append(unchecked(new Uint16Array([256]))), TypeError, /^entry must be/],
  [() => log.append(unchecked(["a"])), TypeError, /^entry must be/],
  [
    () => log.append(unchecked({ order: 1 })),
    TypeError,
    /^entry must be a string, a Uint8Array or { payload, headers, type, tags }/,
  ],
  [() => log.append(unchecked({ payload: undefined })), TypeError, /^entry.payload must be/],
  [() => log.append(unchecked({ payload: "x", header: {} })), TypeError, /"header" in entry/],
  [() => log.append(unchecked({ payload: "x", headers: new Map([["a", "b"]]) })), TypeError, /^entry.headers must be/],
  [() => log.append(unchecked({ payload: "x", headers: { a: 1 } })), TypeError, /^entry.headers\["a"\] must be a string/],
  [() => log.append({ payload: "x", headers: { a: "\ud800" } }), RangeError, /^entry.headers\["a"\] contains/],
  [() => log.appendMany(unchecked("abc")), TypeError, /^entries must be an array/],
  [() => log.appendMany(new Array(2)), TypeError, /^entries\[0\] must be/],
  [() => log.subscribe(unchecked("3")), TypeError, /^start must be an index, "first", "now".*not '3'/],
  [() => log.subscribe(unchecked({ consumer: "c", time: new Date() })), TypeError, /^start must be/],
  [() => log.subscribe({ time: new Date("soon") }), RangeError, /^start.time is an invalid Date/],
  [() => log.subscribe(1, unchecked({ end: 3 })), TypeError, /"end".*until/],
  [() => log.tail(unchecked(AbortSignal.abort())), TypeError, /^options must be an object/],
  [() => log.tail({ consistency: { staleBounded: -1 } }), RangeError, /^consistency.staleBounded/],
  [() => log.bounds(unchecked({ consistency: {} })), TypeError, /^consistency must be/],
  [() => log.status(unchecked({ consistency: "sequential" })), TypeError, /"consistency"/],
  [() => log.logId(unchecked({ x: 1 })), TypeError, /"x"/],
  [() => log.consumers.register("\ud800"), RangeError, /^name contains/],
  [() => log.consumers.advance("c", unchecked("1")), TypeError, /^index/],
  [() => log.consumers.seek("c", 1, unchecked({ x: 1 })), TypeError, /"x"/],
  [() => log.consumers.delete(unchecked(undefined)), TypeError, /^name/],
  [() => log.consumers.get("c", unchecked({ x: 1 })), TypeError, /"x"/],
  [() => log.consumers.list(unchecked({ x: 1 })), TypeError, /"x"/],
  [() => log.checkpoints.save(1, unchecked({ a: 1 })), TypeError, /^state must be/],
  [() => log.checkpoints.fetch(unchecked({ timeout: 1 })), TypeError, /^index/],
  [() => log.checkpoints.list(unchecked({ x: 1 })), TypeError, /"x"/],
  [() => Replica.start(unchecked(machine), machine), TypeError, /^log must be a Client/],
  [() => Replica.start(log, unchecked(class {})), TypeError, /^machine must be an object/],
  [() => Replica.start(log, unchecked({ apply() {} })), TypeError, /^machine.snapshot must be a function/],
  [() => Replica.start(log, { ...machine, async apply() {} }), TypeError, /^machine.apply must be synchronous/],
  [() => Replica.start(log, unchecked({ ...machine, async snapshot() {} })), TypeError, /^machine.snapshot must be synchronous/],
  [() => Replica.start(log, { ...machine, async restore() {} }), TypeError, /^machine.restore must be synchronous/],
  [() => Replica.start(log, unchecked({ ...machine, async digest() {} })), TypeError, /^machine.digest must be synchronous/],
  [() => Replica.start(log, machine, { release: "x".repeat(65) }), RangeError, /^release must have 1 to 64 bytes/],
  [() => Replica.start(log, machine, { tombstones: ["user:17"] }), RangeError, /tombstones must not have a colon/],
  [() => Replica.start(log, machine, unchecked({ onStatus: 1 })), TypeError, /^onStatus must be a function/],
  [() => Replica.start(log, machine, unchecked({ checkpoint_every: 1 })), TypeError, /did you mean "checkpointEvery"/],
  [() => startCluster(unchecked({ members: 1 })), TypeError, /"members"/],
];

const exceptions: Case<unknown>[] = [
  [() => new Client(unchecked("/run/synod.sock")), TypeError, /^options must be an object/],
  [() => new Client(unchecked({ log_id: "a" })), TypeError, /did you mean "logId"/],
  [() => new Client(), TypeError, /SYNOD_SOCKET is not set/],
  [() => new Client({ socket: "" }), RangeError, /^socket/],
  [() => new Client({ socket: `/${"x".repeat(107)}` }), RangeError, /107 bytes/],
  [() => new Client({ endpoint: { url: "https://shop" } }), RangeError, /HOST:PORT/],
  [() => new Client({ endpoint: { url: "https://me:secret@shop:7402" } }), RangeError, /^(?!.*secret).*HOST:PORT/],
  [() => new Client({ endpoint: { url: "https://shop:7402" } }), TypeError, /SYNOD_CA_FILE/],
  [() => new Client({ endpoint: { url: "https://shop:7402", caFile: "/dev/null" } }), RangeError, /no PEM certificate/],
  [() => new Client({ endpoint: { url: "http://127.shop:7402", tokenFile: "/missing" } }), RangeError, /only to loopback/],
  [() => new Client({ endpoint: { url: "http://[::1]:7402", tokenFile: "/missing" } }), RangeError, /token file .missing/],
  [() => new Client({ endpoint: { url: "http://localhost:7402", tokenFile: "/dev/null" } }), RangeError, /one token/],
  [() => log.read(-1), RangeError, /^from/],
  [() => log.read(1, unchecked({ reverse: "false" })), TypeError, /^reverse/],
  [() => log.notBefore(Number.NaN), RangeError, /^index/],
  [() => log.watchRole(unchecked({ timeout: 1 })), TypeError, /"timeout"/],
  [() => log.onConnection(unchecked("lost")), TypeError, /^listener/],
  [() => new Entry(0, "x"), RangeError, /^index/],
  [() => new Entry(1, "x", {}, unchecked(0)), TypeError, /^time/],
  [() => new (Replica as unknown as new (...args: unknown[]) => unknown)(log, machine), TypeError, /Replica.start/],
];

test("functions that return a promise reject an invalid argument by name, and do not throw", async () => {
  for (const [call, { name }, message] of rejections) await assert.rejects(call(), { name, message }, String(call));
});

test("other functions and constructors throw", () => {
  delete process.env["SYNOD_SOCKET"];
  for (const [call, { name }, message] of exceptions) assert.throws(call, { name, message }, String(call));
});

test("a token file may have a byte order mark and CRLF, and UTF-16 is named", async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), "synod-"));
  const endpoint = { url: "http://localhost:7402", tokenFile: join(dir.path, "token") };
  writeFileSync(endpoint.tokenFile, "\ufeffsecret\r\n\r\n");
  await new Client({ endpoint }).close();
  writeFileSync(endpoint.tokenFile, "\ufeffsecret", "utf16le");
  assert.throws(() => new Client({ endpoint }), /UTF-16/);
});
