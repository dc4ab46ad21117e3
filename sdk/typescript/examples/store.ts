// A replicated key-value store: `node store.js set greeting hello`, then `node store.js get greeting`.
import { pathToFileURL } from "node:url";
import { Client, type Entry } from "@synod/client";
import { InvalidEntryError, Replica, type StateMachine } from "@synod/client/machine";

/** Parses `{"set": [key, value]}` or `{"delete": key}`. Any program can append anything, so every replica skips what is malformed. */
function parse({ text }: Entry): [key: string, value?: string] {
  let command: Record<string, unknown> = {};
  try {
    if (text.trimStart().startsWith("{")) command = JSON.parse(text);
  } catch {}
  const { set, delete: key, ...unknown } = command;
  // A later release may know this command. To skip it would make the states differ, so the replica stops.
  if (Object.keys(unknown).length > 0) throw new Error(`unknown command: ${Object.keys(unknown)}`);
  if (Array.isArray(set) && set.length === 2 && set.every((part) => typeof part === "string")) return set as [string, string];
  if (typeof key === "string") return [key];
  throw new InvalidEntryError("expected a set or delete command in JSON");
}

export class Store implements StateMachine {
  values = new Map<string, string>();

  /** Returns the previous value. */
  apply(entry: Entry): string | undefined {
    const [key, value] = parse(entry);
    const previous = this.values.get(key);
    if (value === undefined) this.values.delete(key);
    else this.values.set(key, value);
    return previous;
  }

  snapshot(): string {
    return JSON.stringify([...this.values]);
  }

  restore(state: Buffer): void {
    this.values = new Map(JSON.parse(state.toString()));
  }

  /** Equal for equal values, in whichever order they were set. */
  digest(): string {
    return JSON.stringify([...this.values].sort(([one], [other]) => (one < other ? -1 : 1)));
  }
}

if (import.meta.url === pathToFileURL(process.argv[1] ?? "").href) {
  const [action, key = "", value = ""] = process.argv.slice(2);
  await using log = new Client();
  await using store = await Replica.start(log, new Store());
  if (action === "set") console.log("before:", await store.propose(JSON.stringify({ set: [key, value] })));
  else if (action === "delete") console.log("before:", await store.propose(JSON.stringify({ delete: key })));
  else console.log(await store.query(({ values }) => values.get(key)));
}
