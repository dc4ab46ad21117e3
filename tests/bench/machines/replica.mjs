// The replica that measure.py describes, in JavaScript.
import { randomBytes } from "node:crypto";
import { createInterface } from "node:readline";
import { Client } from "@synod/client";
import { Replica } from "@synod/client/machine";

const BLOCK = randomBytes(1 << 20);

class Large {
  mebibytes = 0;

  apply(entry) {
    const [word, number] = entry.payload.toString().split(" ");
    if (word === "grow") this.mebibytes = Number(number);
  }

  snapshot() {
    return Array(this.mebibytes).fill(BLOCK);
  }

  async restoreFrom(chunks) {
    let bytes = 0;
    for await (const chunk of chunks) bytes += chunk.length;
    this.mebibytes = bytes / BLOCK.length;
  }

  digest() {
    return String(this.mebibytes);
  }
}

const replica = await Replica.start(new Client({ socket: process.argv[2] }), new Large());
await replica.waitUntilCurrent();
console.log(String(await replica.query((machine) => machine.mebibytes)));
for await (const _ of createInterface({ input: process.stdin })) {
  const end = performance.now() + 1_000;
  let longest = 0;
  for (let began = performance.now(); began < end; began = performance.now()) {
    await replica.propose("command");
    longest = Math.max(longest, performance.now() - began);
  }
  console.log(String(Math.round(longest * 1_000)));
}
