/** The requests of one replica to its member. */
import { randomBytes } from "node:crypto";
import { status as Code } from "@grpc/grpc-js";
import type { Checkpoints } from "../checkpoints.js";
import type { Client } from "../client.js";
import type { Channel, ResponseStream } from "../connect.js";
import { deadlineError, hasReason, SynodError } from "../errors.js";
import { ATTEMPT_TIMEOUT, retry } from "../retry.js";
import { Notifier, now, type Signals } from "../wait.js";
import { toNumber } from "../wire/codec.js";
import type * as wire from "../wire/messages.js";

/** The values of `synod.v1.ReplicaFailure`. */
export const FAILURES = { apply: 1, snapshot: 2, restore: 3, restoreFrom: 3, scratch: 3, digest: 4, transfer: 5 } as const;

/** The values of `synod.v1.Fingerprint`. */
export const FINGERPRINTS = { digest: 1, snapshot: 2 } as const;

function randomId(): wire.Uint64 {
  const bytes = randomBytes(8);
  // The id must not be 0.
  return { low: bytes.readInt32LE(0) | 1, high: bytes.readInt32LE(4), unsigned: true };
}

export class Link {
  readonly channel: Channel;
  readonly #checkpoints: Checkpoints;
  readonly #identity: { name: string; replica: wire.Uint64 };
  /** Aborts when the replica stops. */
  readonly #stopped: AbortSignal;
  #syncInFlight: Promise<unknown> = Promise.resolve();
  #nextSync: Promise<number> | undefined;

  constructor(log: Client, name: string, stopped: AbortSignal) {
    this.channel = log.requestChannel();
    this.#checkpoints = name ? log.checkpoints.named(name) : log.checkpoints;
    this.#identity = { name, replica: randomId() };
    this.#stopped = stopped;
  }

  follow(request: wire.FollowMachineRequest): ResponseStream<wire.FollowMachineResponse> {
    return this.channel.serverStream("Machines/FollowMachine", { ...request, ...this.#identity });
  }

  /** Sends a report once. */
  async report(report: wire.ReportReplicaRequest, timeout = ATTEMPT_TIMEOUT): Promise<wire.ReportReplicaResponse> {
    const request = { ...report, ...this.#identity };
    return (await this.channel.unary("Machines/ReportReplica", request, timeout, this.#stopped)).response;
  }

  /** Resolves when every live replica can apply a command with this type and these tags. */
  async admit(type: string, tags: string[], deadline: number, signal: AbortSignal): Promise<void> {
    const request = { name: this.#identity.name, type, tags };
    await this.channel.request("Machines/AdmitCommand", request, { timeout: deadline - now(), signal });
  }

  /** The index that a linearizable query must wait for. */
  sync(deadline: number, signals: Signals): Promise<number> {
    return retry({ deadline, signals }, (timeout) => this.#sharedSync(signals, timeout));
  }

  /** Callers that arrive while one request is in flight share the next one. */
  async #sharedSync(signals: Signals, timeout: number): Promise<number> {
    this.#nextSync ??= this.#syncInFlight.then(() => {
      const index = this.#syncOnce();
      this.#nextSync = undefined;
      this.#syncInFlight = index.catch(() => undefined);
      return index;
    });
    const index = this.#nextSync;
    const settled = new Notifier();
    const notify = (): void => settled.notify();
    index.then(notify, notify);
    if (!(await settled.wait(signals, timeout))) throw deadlineError();
    return index;
  }

  async #syncOnce(): Promise<number> {
    try {
      // The request ends before an attempt of the caller does, so that the caller learns the member's reason.
      const options = { timeout: ATTEMPT_TIMEOUT / 2, signal: this.#stopped };
      const index = toNumber((await this.channel.request("Machines/SyncReplica", this.#identity, options)).index);
      this.channel.context.observeIndex(index);
      return index;
    } catch (error) {
      if (!hasReason(error, "NOT_FOUND", "MACHINE")) throw error;
      const message = "the replica is reconnecting to its member";
      const reconnecting = new SynodError({ reason: "UNAVAILABLE", resource: "MACHINE", message, code: Code.UNAVAILABLE });
      throw Object.assign(reconnecting, { cause: error });
    }
  }

  /** The chunks of the checkpoint that an instruction names. */
  async *download(checkpoint: wire.Checkpoint): AsyncGenerator<Buffer> {
    let hasBegun = false;
    try {
      // A sequential read lets a replica start without a leader.
      for await (const chunk of this.#checkpoints.download(checkpoint, { consistency: "sequential", signal: this.#stopped })) {
        hasBegun = true;
        yield chunk;
      }
    } catch (error) {
      if (hasBegun || !hasReason(error, "NOT_FOUND", "CHECKPOINT")) throw error;
      // A remote client's transfers may reach another member than its stream, and that member may lag.
      yield* this.#checkpoints.download(checkpoint, { signal: this.#stopped });
    }
  }

  upload(begin: wire.SaveBegin, chunks: AsyncIterable<Buffer>): Promise<void> {
    return this.#checkpoints.saveStream(begin, chunks, this.#stopped);
  }
}
