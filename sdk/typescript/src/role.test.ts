import assert from "node:assert/strict";
import { test } from "node:test";
import { type Leadership, nextRole } from "./role.js";

test("a leader reports its own epoch, which is exact after 511 recoveries", () => {
  const responses = [
    { leads: true, fencingEpoch: { high: 511 << 12, low: 7, unsigned: true } },
    { leads: false, fencingEpoch: 3 },
    { leads: true, fencingEpoch: 5 },
  ];
  let role: Leadership | undefined;
  const epochs = responses.map((response) => {
    role = nextRole(role, response);
    return BigInt(role.fencingEpoch);
  });
  assert.deepEqual(epochs, [(511n << 44n) + 7n, (511n << 44n) + 7n, 5n]);
});
