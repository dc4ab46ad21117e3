// The machine of the conformance suite: the example's store, with the commands and the quirks that the suite adds.
import { type Client, Entry } from "@synod/client";
import { InvalidEntryError, type SnapshotStream } from "@synod/client/machine";
import { Store } from "../examples/store.js";

/** The arguments of `machine_start` that shape the machine. */
interface Shape {
  digest: boolean | undefined;
  scratch: boolean | undefined;
  streamed: boolean | undefined;
  quirk: "skips_delete" | "upper_case" | "new_format" | "broken_snapshot" | undefined;
}

/** Bytes in a chunk of a streamed snapshot. The size is odd, so that the chunks do not line up with the SDK's. */
const CHUNK_BYTES = 100_003;

function* chunksOf(state: Buffer): Generator<Buffer> {
  for (let start = 0; start < state.length; start += CHUNK_BYTES) yield state.subarray(start, start + CHUNK_BYTES);
}

export class TestStore {
  readonly store = new Store();

  constructor(
    readonly log: Client,
    readonly shape: Shape,
  ) {}

  apply(entry: Entry): string | undefined {
    const { text } = entry;
    if (entry.tombstone) {
      this.store.values.set(entry.tags[0] ?? "", "ended");
    } else if (text.startsWith('{"fail":')) {
      this.store.values.set(JSON.parse(text).fail, "half");
      throw new Error("failed on purpose");
    } else if (text === '{"tail":true}') {
      this.log.tail().catch(() => undefined);
    } else {
      return this.#applyToStore(entry);
    }
    return undefined;
  }

  #applyToStore(entry: Entry): string | undefined {
    const { quirk } = this.shape;
    try {
      const command = JSON.parse(entry.text);
      if (quirk === "skips_delete" && "delete" in command) throw new Error("this release cannot delete");
      if (quirk === "upper_case" && "set" in command) command.set[1] = command.set[1].toUpperCase();
      return this.store.apply(new Entry(entry.index, JSON.stringify(command)));
    } catch (cause) {
      // The suite's machine also skips the commands at which the example fails.
      throw new InvalidEntryError("expected a set or delete command", { cause });
    }
  }

  snapshot(): string | SnapshotStream {
    const { quirk, streamed } = this.shape;
    const prefix = quirk === "new_format" || quirk === "broken_snapshot" ? "#" : "";
    const state = prefix + JSON.stringify(Object.fromEntries(this.store.values));
    return streamed ? chunksOf(Buffer.from(state)) : state;
  }

  restore(state: Buffer): void {
    const text = this.shape.quirk === "new_format" ? state.toString().replace(/^#/, "") : state.toString();
    this.store.values = new Map(Object.entries(JSON.parse(text)));
  }
}

/** A machine that has only the optional methods that its shape asks for. */
export function testStore(log: Client, shape: Shape): TestStore {
  const machine = new TestStore(log, shape);
  const restoreFrom = async (chunks: AsyncIterable<Buffer>): Promise<void> => {
    const parts: Buffer[] = [];
    for await (const chunk of chunks) parts.push(chunk);
    machine.restore(Buffer.concat(parts));
  };
  return Object.assign(
    machine,
    shape.digest && { digest: () => machine.store.digest() },
    shape.scratch && { scratch: () => testStore(log, shape) },
    shape.streamed && { restoreFrom },
  );
}
