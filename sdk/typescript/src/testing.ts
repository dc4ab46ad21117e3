/**
 * A real cluster for tests: `synod dev`, whose members can be killed, paused and cut off.
 *
 *     const cluster = await startCluster();
 *     test.after(() => cluster.stop());
 *     await cluster.kill(await cluster.leader());
 */
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { Client } from "./client.js";
import { bundledServer } from "./server.js";
import * as validate from "./validate.js";
import { now, sleep } from "./wait.js";

const run = promisify(execFile);

/** Which cluster to start. */
export interface ClusterOptions {
  /** How many members; 3 by default. One starts fast enough for a log in each test. */
  replicas?: number | undefined;
  /** `spec.retention` of a PaxosCluster. */
  retention?: object | undefined;
  /** More options of `synod dev`. */
  args?: readonly string[] | undefined;
  /** The program `synod`; by default `SYNOD`, or the one in this package, or the one on the PATH. */
  program?: string | undefined;
}

const CLUSTER_OPTIONS = {
  replicas: validate.positiveInteger,
  retention: (value: unknown) => JSON.stringify(value),
  args: (value: unknown, name: string) => validate.array(value, name, validate.string),
  program: validate.string,
};

/** How long `leader` waits, in milliseconds. */
const LEADER_TIMEOUT = 30_000;

/** Starts a cluster of members on this machine, whose data is deleted when it stops. */
export async function startCluster(options?: ClusterOptions): Promise<Cluster> {
  const {
    replicas = 3,
    retention,
    args = [],
    program = process.env["SYNOD"] ?? bundledServer() ?? "synod",
  } = validate.options(options, CLUSTER_OPTIONS);
  const dir = await mkdtemp(join(tmpdir(), "synod-"));
  if (retention !== undefined) {
    await writeFile(join(dir, "retention.json"), retention);
    args.push("--retention", join(dir, "retention.json"));
  }
  const child = spawn(program, ["dev", "--replicas", String(replicas), "--dir", dir, ...args], {
    env: { ...process.env, SYNOD_DEV_EXIT_WITH_PARENT: "true" },
    stdio: ["ignore", "pipe", "pipe"],
  });
  const cluster = new Cluster(program, dir, replicas, child);
  let output = "";
  const ready = new Promise<void>((resolve, reject) => {
    // It prints its first line when the log has its settings and can append.
    child.stdout.on("data", () => resolve());
    child.stderr.on("data", (data: Buffer) => {
      output += data.toString();
    });
    child.on("error", (error) => reject(new Error(`${program} cannot be started (set SYNOD to its path): ${error.message}`)));
    child.on("close", () => reject(new Error(`${program} dev ended: ${output}`)));
  });
  try {
    await ready;
    return cluster;
  } catch (error) {
    await cluster.stop();
    throw error;
  }
}

/** A running cluster. Members have numbers from 0. */
export class Cluster implements AsyncDisposable {
  /** Where the members' data is: the argument of `synod dev kill 0 --dir`. */
  readonly directory: string;
  #replicas: number;
  readonly #program: string;
  readonly #child: ChildProcess;
  readonly #clients: Client[] = [];
  readonly #end = (): void => void this.#child.kill("SIGINT");

  /** @internal */
  constructor(program: string, directory: string, replicas: number, child: ChildProcess) {
    [this.#program, this.directory, this.#child] = [program, directory, child];
    this.#replicas = replicas;
    process.once("exit", this.#end);
  }

  /** The members' sockets. */
  get sockets(): readonly string[] {
    return Array.from({ length: this.#replicas }, (_, member) => join(this.directory, `dev-${member}.sock`));
  }

  async #command(...args: string[]): Promise<void> {
    await run(this.#program, ["dev", ...args, "--dir", this.directory]);
  }

  async #fault(fault: string, member: number, ...args: string[]): Promise<void> {
    if (validate.integer(member, "member") >= this.sockets.length) {
      throw new RangeError(`member must be from 0 to ${this.sockets.length - 1}, not ${member}`);
    }
    await this.#command(fault, String(member), ...args);
  }

  /** A new client of a member, which is closed when the cluster stops. */
  client(member = 0): Client {
    const socket = this.sockets[member];
    if (socket === undefined) throw new RangeError(`member must be from 0 to ${this.sockets.length - 1}, not ${member}`);
    const client = new Client({ socket });
    this.#clients.push(client);
    return client;
  }

  /**
   * Advances the log's time by so many milliseconds: timers and schedules become due, leases and locks expire, and entries age.
   * The clock of this process does not change. It needs a quorum, and no member may be paused.
   */
  async advanceTime(by: number): Promise<void> {
    await this.#command("advance-time", `${validate.positiveInteger(by, "by")}ms`);
  }

  /** Kills a member, as if its machine lost power. */
  kill(member: number): Promise<void> {
    return this.#fault("kill", member);
  }

  /** Starts a member that was killed. */
  start(member: number): Promise<void> {
    return this.#fault("start", member);
  }

  /** Adds members, or removes those with the highest numbers, and resolves when the change is in force. */
  async scale(replicas: number): Promise<void> {
    await this.#command("scale", String(validate.positiveInteger(replicas, "replicas")));
    this.#replicas = replicas;
  }

  /** Kills a member, deletes its data, and resolves when its replacement votes. The others must be a quorum. */
  wipe(member: number): Promise<void> {
    return this.#fault("wipe", member);
  }

  /** Pauses a member: it does nothing until it is resumed. */
  pause(member: number): Promise<void> {
    return this.#fault("pause", member);
  }

  /** Resumes a paused member. */
  resume(member: number): Promise<void> {
    return this.#fault("resume", member);
  }

  /** Cuts a member's links to all others. */
  cut(member: number): Promise<void> {
    return this.#fault("cut", member);
  }

  /** Restores a member's links: neither cut nor slow. */
  heal(member: number): Promise<void> {
    return this.#fault("heal", member);
  }

  /** Makes a member's links slow, by so many milliseconds each way. */
  async slow(member: number, by = 100): Promise<void> {
    await this.#fault("slow", member, "--by", `${String(validate.integer(by, "by"))}ms`);
  }

  /** Takes a backup of the log. It restarts all members, and resolves when the cluster is ready. */
  backup(): Promise<void> {
    return this.#command("backup");
  }

  /** Replaces the log by the last backup, under a new log id. It restarts all members, and resolves when the cluster is ready. */
  restore(): Promise<void> {
    return this.#command("restore");
  }

  /** The number of the member that leads; waits until there is one. */
  async leader(): Promise<number> {
    for (const deadline = now() + LEADER_TIMEOUT; now() < deadline; await sleep(50)) {
      const roles = await Promise.all(this.sockets.map((socket) => leadershipOf(socket)));
      const newest = Math.max(...roles);
      if (newest > 0) return roles.indexOf(newest);
    }
    throw new Error("no member leads: is a quorum running?");
  }

  /** Ends all members, and deletes their data. */
  async stop(): Promise<void> {
    await Promise.all(this.#clients.map((client) => client.close()));
    process.removeListener("exit", this.#end);
    if (this.#child.pid !== undefined && this.#child.exitCode === null && this.#child.signalCode === null) {
      const exit = once(this.#child, "exit");
      this.#end();
      await exit;
    }
    await rm(this.directory, { recursive: true, force: true });
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }
}

/** The epoch under which a member leads; 0 if it does not, or does not respond. */
async function leadershipOf(socket: string): Promise<number> {
  const member = new Client({ socket, timeout: 500 });
  try {
    const { role, fencingEpoch } = await member.status();
    return role === "leader" ? fencingEpoch : 0;
  } catch {
    return 0;
  } finally {
    await member.close();
  }
}
