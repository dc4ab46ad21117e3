// A key-value store that is the same at every replica: each applies the entries of the log, in order, to its own copy.
import type { Client, Entry } from "@synod/client";
import { InvalidEntryError, Replica, type StateMachine } from "@synod/client/machine";

type Command = { set: string; to: string } | { delete: string };

/** Any program can append anything. Every replica skips an entry that is not a command. */
function parse({ text }: Entry): Command {
  try {
    const { set, to, delete: key } = JSON.parse(text);
    if (typeof set === "string" && typeof to === "string") return { set, to };
    if (typeof key === "string") return { delete: key };
  } catch {}
  throw new InvalidEntryError("expected a set or delete command in JSON");
}

class Values implements StateMachine {
  values = new Map<string, string>();

  constructor(readonly onChange: () => void) {}

  /** Returns the previous value. It depends only on the entry and the values: no clock, no randomness. */
  apply(entry: Entry): string | undefined {
    const command = parse(entry);
    const key = "set" in command ? command.set : command.delete;
    const previous = this.values.get(key);
    if ("set" in command) this.values.set(key, command.to);
    else this.values.delete(key);
    this.onChange();
    return previous;
  }

  snapshot(): string {
    return JSON.stringify([...this.values]);
  }

  restore(state: Buffer): void {
    this.values = new Map(JSON.parse(state.toString()) as [string, string][]);
    this.onChange();
  }
}

/** Opens the store beside the log's member. It calls `onChange` after each change, whichever replica made it. */
export async function openStore(log: Client, onChange = () => {}) {
  const replica = await Replica.start(log, new Values(onChange));
  const propose = (command: Command) => replica.propose(JSON.stringify(command));
  return {
    /** Sets a value at all replicas, and returns the previous one. */
    set: (key: string, to: string) => propose({ set: key, to }),
    /** Deletes a value at all replicas, and returns it. */
    delete: (key: string) => propose({ delete: key }),
    /** The value, with every change that was acknowledged before this call. */
    get: (key: string) => replica.query(({ values }) => values.get(key)),
    /** All values that this replica has now: at once, also without a leader, but possibly stale. */
    all: () => replica.query(({ values }) => [...values].sort(), { local: true }),
    /** Resolves when the store is closed, and rejects when it fails. */
    done: replica.done,
    close: () => replica.close(),
  };
}
