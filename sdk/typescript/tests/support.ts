// Helpers of the tests.
import { execFile } from "node:child_process";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import type { Batch, Entry } from "@synod/client";
import type { Cluster } from "@synod/client/testing";

export const run = promisify(execFile);

/** Passes a value that the types forbid, as a JavaScript caller can. */
export const unchecked = (value: unknown): never => value as never;

export async function texts(entries: AsyncIterable<Entry>): Promise<string[]> {
  const found: string[] = [];
  for await (const entry of entries) found.push(entry.text);
  return found;
}

/** Polls until a condition holds, for at most a minute. */
export async function eventually(condition: () => unknown): Promise<void> {
  for (const deadline = Date.now() + 60_000; !(await condition()); await sleep(20)) {
    if (Date.now() > deadline) throw new Error(`still not true: ${condition}`);
  }
}

/** Collects the SDK's warnings until it is disposed. */
export function captureWarnings(): string[] & Disposable {
  const messages: string[] = [];
  const listener = ({ name, message }: Error): void => void (name === "SynodWarning" && messages.push(message));
  process.on("warning", listener);
  return Object.assign(messages, { [Symbol.dispose]: () => void process.off("warning", listener) });
}

/** Runs a JavaScript module beside the first member. Rejects unless it ends by itself, with code 0, within a minute. */
export async function runProgram(cluster: Cluster, source: string): Promise<string> {
  // With NODE_TEST_CONTEXT, a test in the program would not set the exit code.
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined, SYNOD_SOCKET: cluster.sockets[0] };
  // The program finds the package from its working directory.
  const cwd = fileURLToPath(new URL(".", import.meta.url));
  const program = run(process.execPath, ["--input-type=module"], { env, cwd, timeout: 60_000 });
  program.child.stdin?.end(source);
  return (await program).stdout.trim();
}

export async function retainEntries(cluster: Cluster, count: number): Promise<void> {
  const args = ["admin", "settings", "--data-dir", join(cluster.directory, "dev-0"), "--retain-entries", String(count)];
  await run(process.env["SYNOD"] ?? "synod", args);
}

/** A read model that has the indexes of its entries. */
export class MemoryModel {
  stored = "";
  indexes: number[] = [];

  position(): string {
    return this.stored;
  }

  async apply({ entries, position }: Batch): Promise<boolean> {
    this.indexes.push(...entries.map(({ index }) => index));
    this.stored = position;
    return true;
  }
}
