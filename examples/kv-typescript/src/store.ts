// A key-value store that is the same at every replica: each applies the entries of the log, in order, to its own copy.
import type { Client, Entry } from "@synod/client";
import { InvalidEntryError, Replica, type StateMachine } from "@synod/client/machine";

type Command = { set: string; to: string } | { delete: string };

/** The fields of a JSON object; none for any other text. */
function fieldsOf(text: string): Record<string, unknown> {
  try {
    return text.trimStart().startsWith("{") ? JSON.parse(text) : {};
  } catch {
    return {};
  }
}

/** Any program can append anything. Every replica skips an entry that is malformed. */
function parse({ text }: Entry): Command {
  const { set, to, delete: key, ...unknown } = fieldsOf(text);
  // A later release may know this command. To skip it would make the states differ, so the replica stops.
  if (Object.keys(unknown).length > 0) throw new Error(`unknown command: ${Object.keys(unknown)}`);
  if (typeof set === "string" && typeof to === "string") return { set, to };
  if (typeof key === "string") return { delete: key };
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

  /** Equal for equal values, in whichever order they were set. A replica whose digest differs from the others' stops. */
  digest(): string {
    return JSON.stringify([...this.values].sort(([one], [other]) => (one < other ? -1 : 1)));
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
