import assert from "node:assert/strict";
import { test } from "node:test";
import type { Channel } from "./connect.js";
import { watchRole } from "./role.js";

test("a leader keeps its own epoch, which is exact after 511 recoveries", async () => {
  const sent = [
    { leads: true, fencingEpoch: { high: 511 << 12, low: 7 } },
    { leads: false, fencingEpoch: 3 },
    { leads: true, fencingEpoch: 5 },
  ];
  const channel = { listen: () => ({ next: async () => sent.shift(), cancel: () => undefined }) };
  const epochs: bigint[] = [];
  for await (const role of watchRole(channel as unknown as Channel)) {
    if (epochs.push(BigInt(role.fencingEpoch)) === 3) break;
  }
  assert.deepEqual(epochs, [(511n << 44n) + 7n, (511n << 44n) + 7n, 5n]);
});
