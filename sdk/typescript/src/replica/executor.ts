/**
 * Carries out the member's instructions. The member decides what is restored, applied, compared and saved. The executor only calls
 * the machine and reports the outcome, so all that a new stream needs to know is where the state is.
 */
import { setImmediate } from "node:timers/promises";
import { decodeEntry, type Entry } from "../entry.js";
import { hasReason, localError, messageOf, warn } from "../errors.js";
import {
  type AnyStateMachine,
  type ApplyOutcome,
  applyEntry,
  digestOf,
  dispose,
  MachineFailedError,
  scratchOf,
  skippedError,
} from "../state.js";
import { now } from "../wait.js";
import { fromMilliseconds, toNumber } from "../wire/codec.js";
import type * as wire from "../wire/messages.js";
import { FAILURES, FINGERPRINTS, type Link } from "./link.js";
import type { Progress } from "./progress.js";
import { restoreState, Snapshot } from "./snapshot.js";

/** Milliseconds of applying after which the event loop gets to run timers and I/O. */
const TIME_SLICE = 10;
/** Milliseconds by which the report of a failure may hold up the stop. */
const FAILURE_REPORT_TIMEOUT = 2_000;

/** The answer to an instruction, without its id. */
type Report = Omit<wire.ReportReplicaRequest, "id">;

/** The parts of a replica that its follower and its executor work with. */
export interface ReplicaParts {
  machine: AnyStateMachine;
  link: Link;
  progress: Progress;
  /** Aborts when the replica stops. */
  stopped: AbortSignal;
  stop(error: unknown): void;
}

export class Executor {
  /** True from the moment at which a restore or a test begins to overwrite the state, until a restore succeeds. */
  isUndefined = false;
  /** The index of the last checkpoint that was restored. */
  restored: number | undefined;
  /** The skipped entries of the last batch whose report has not succeeded. A new stream tells the member of them. */
  unreported: number[] = [];
  readonly #replica: ReplicaParts;
  /** The saves and tests that have not ended, including their reports. None of them rejects. */
  readonly #background = new Set<Promise<void>>();
  #isBusy = false;

  constructor(replica: ReplicaParts) {
    this.#replica = replica;
  }

  /** Executes one instruction, and answers it if it has an id. A rejection is an error of the stream, which `lifetime` ends with. */
  async execute(message: wire.FollowMachineResponse, lifetime: AbortSignal): Promise<void> {
    const id = message.id ?? 0;
    try {
      const report = await this.#dispatch(message, lifetime);
      if (report && toNumber(id) !== 0) await this.#replica.link.report({ ...report, id });
    } catch (error) {
      if (error instanceof MachineFailedError) await this.#fail(id, error);
      throw error;
    }
  }

  /** Resolves when nothing runs in the background. */
  async idle(): Promise<void> {
    await Promise.all(this.#background);
  }

  /** Returns the answer, or undefined if the instruction sends its own. */
  async #dispatch(message: wire.FollowMachineResponse, lifetime: AbortSignal): Promise<Report | undefined> {
    const { restore, entries, compare, save, test } = message;
    const id = message.id ?? 0;
    if (restore) return this.#restore(id, restore);
    if (this.isUndefined && (entries || compare || save || test)) {
      throw localError("INTERNAL", "the member sent an instruction for a state that it has not restored");
    }
    if (entries) await this.#applyAll(entries);
    if (compare) return this.#compare(compare.fingerprint);
    // The member decides when to try again.
    if ((save || test) && this.#isBusy) return { failure: FAILURES.transfer };
    if (save) return this.#save(id, save, lifetime);
    if (test) return this.#test(id, test, lifetime);
    return {};
  }

  /** Stops the replica. The report comes first, because an application that sees the stop exits, and the member would never learn why. */
  async #fail(id: wire.Uint64, error: MachineFailedError): Promise<void> {
    const { link, progress, stop } = this.#replica;
    progress.hold();
    const report = { id, failure: FAILURES[error.method], failedAt: error.index };
    // The replica stops whether or not the member gets the report.
    await link.report(report, FAILURE_REPORT_TIMEOUT).catch(() => undefined);
    stop(error);
  }

  async #applyAll({ entries, invalid, through }: wire.ApplyEntries): Promise<void> {
    const { link, progress, stopped } = this.#replica;
    const skippedByAll = new Set(invalid?.map(toNumber));
    this.unreported = [];
    let skipThrough = 0;
    let sliceEnd = now() + TIME_SLICE;
    for (const message of entries ?? []) {
      if (now() > sliceEnd) {
        await setImmediate();
        sliceEnd = now() + TIME_SLICE;
      }
      stopped.throwIfAborted();
      const entry = decodeEntry(message);
      const { index } = entry;
      link.channel.context.observeIndex(index);
      const isKnownInvalid = skippedByAll.has(index);
      const outcome = isKnownInvalid ? { error: skippedError(index) } : this.#apply(entry);
      if ("error" in outcome) {
        if (!isKnownInvalid) {
          this.unreported.push(index);
          if (index > skipThrough) skipThrough = await this.#reportSkips();
        }
        warn(outcome.error.message);
      }
      progress.record(index, outcome);
    }
    progress.trim();
    if (this.unreported.length > 0) await this.#reportSkips();
    if (toNumber(through) > progress.applied) progress.moveTo(toNumber(through));
  }

  #apply(entry: Entry): ApplyOutcome {
    try {
      return applyEntry(this.#replica.machine, entry);
    } catch (error) {
      // The hold must begin at once, before a query can see the half-applied state.
      this.#replica.progress.hold();
      throw error;
    }
  }

  /**
   * Another replica may have applied the entries, so nobody may see the state until the member has agreed. Resolves to the index up
   * to which further entries may be skipped before they are reported.
   */
  async #reportSkips(): Promise<number> {
    const { link, progress, stop } = this.#replica;
    progress.hold();
    try {
      const { skipThrough } = await link.report({ skipped: this.unreported });
      this.unreported = [];
      return toNumber(skipThrough);
    } catch (error) {
      if (hasReason(error, "DIVERGED")) stop(error);
      throw error;
    } finally {
      progress.release();
    }
  }

  #discardState(): void {
    if (!this.isUndefined) this.#replica.progress.hold();
    this.isUndefined = true;
  }

  async #restore(id: wire.Uint64, { checkpoint, fingerprint }: wire.RestoreCheckpoint): Promise<Report | undefined> {
    const { machine, link, progress } = this.#replica;
    const index = toNumber(checkpoint?.index);
    this.#discardState();
    try {
      await restoreState(machine, index, link.download(checkpoint ?? {}));
    } catch (error) {
      await this.#reportFailedRestore(id, index, error);
      return undefined;
    }
    this.isUndefined = false;
    this.restored = index;
    progress.moveTo(index);
    progress.release();
    return this.#compare(fingerprint);
  }

  /** Resolves if the member offers another checkpoint. Only the member knows that, so a failed report leads to a new stream. */
  async #reportFailedRestore(id: wire.Uint64, index: number, cause: unknown): Promise<void> {
    const isFault = cause instanceof MachineFailedError;
    const failure = isFault ? FAILURES.restore : FAILURES.transfer;
    if ((await this.#replica.link.report({ id, failure, failedAt: index })).continues) {
      return warn(`the checkpoint at index ${index} could not be restored, so another one is tried: ${messageOf(cause)}`);
    }
    if (isFault) this.#replica.stop(cause);
    throw cause;
  }

  /** The member limits how often it compares by the time that this takes. */
  async #compare(kind: number | null | undefined): Promise<Report> {
    const { machine, progress } = this.#replica;
    const began = now();
    let fingerprint: Buffer | null = null;
    if (kind === FINGERPRINTS.digest) fingerprint = digestOf(machine, progress.applied);
    if (kind === FINGERPRINTS.snapshot) fingerprint = await this.#hashSnapshot();
    return { fingerprint, took: fromMilliseconds(now() - began) };
  }

  async #hashSnapshot(): Promise<Buffer> {
    const { machine, progress, stopped } = this.#replica;
    const snapshot = new Snapshot(machine, progress.applied);
    return snapshot.sha256(stopped).finally(() => snapshot.close());
  }

  /** Takes a snapshot, and uploads it while further entries are applied. */
  #save(id: wire.Uint64, { ticket = null }: wire.SaveState, lifetime: AbortSignal): undefined {
    const { machine, progress } = this.#replica;
    const fingerprint = digestOf(machine, progress.applied);
    const snapshot = new Snapshot(machine, progress.applied);
    this.#inBackground(id, lifetime, this.#upload(snapshot, ticket, fingerprint));
  }

  async #upload(snapshot: Snapshot, ticket: Uint8Array | null, fingerprint: Buffer | null): Promise<Report> {
    const { link, stopped } = this.#replica;
    const { index } = snapshot;
    try {
      await link.upload({ index, ticket, fingerprint }, snapshot.chunks(stopped));
      return { fingerprint };
    } catch (error) {
      if (error instanceof MachineFailedError || stopped.aborted) throw error;
      // It is normal that the log moves on during an upload.
      const isSuperseded = hasReason(error, "CONFLICT", "CHECKPOINT") || hasReason(error, "COMPACTED");
      if (!isSuperseded) warn(`the checkpoint at index ${index} was not saved: ${messageOf(error)}`);
      return { failure: FAILURES.transfer, failedAt: index };
    } finally {
      await snapshot.close();
    }
  }

  /** Shows that this release can restore its own snapshot. The member compares the fingerprints from before and after. */
  async #test(id: wire.Uint64, { checkpoint }: wire.TestSnapshot, lifetime: AbortSignal): Promise<Report | undefined> {
    const { machine, progress } = this.#replica;
    const scratch = scratchOf(machine, progress.applied);
    // The result of a test in the machine itself is not trusted, so the member sends a restore next.
    if (!scratch) return this.#roundTrip(machine);
    this.#inBackground(id, lifetime, this.#testInScratch(scratch, checkpoint));
    return undefined;
  }

  async #testInScratch(scratch: AnyStateMachine, checkpoint: wire.Checkpoint | null | undefined): Promise<Report> {
    try {
      const report = await this.#roundTrip(scratch);
      return checkpoint ? { ...report, checkpointFingerprint: await this.#fingerprintOf(checkpoint, scratch) } : report;
    } finally {
      await dispose(scratch, "a scratch instance");
    }
  }

  /** Restores a snapshot of the machine into the target. The snapshot is taken before this first waits. */
  async #roundTrip(target: AnyStateMachine): Promise<Report> {
    const { machine, progress, stopped } = this.#replica;
    const index = progress.applied;
    const fingerprint = digestOf(machine, index);
    const snapshot = new Snapshot(machine, index);
    if (target === machine) this.#discardState();
    await restoreState(target, index, snapshot.copies(stopped)).finally(() => snapshot.close());
    return { fingerprint, restoredFingerprint: digestOf(target, index) };
  }

  async #fingerprintOf(checkpoint: wire.Checkpoint, scratch: AnyStateMachine): Promise<Buffer | null> {
    const index = toNumber(checkpoint.index);
    try {
      await restoreState(scratch, index, this.#replica.link.download(checkpoint));
      return digestOf(scratch, index);
    } catch {
      // Another release may have saved the checkpoint, so a failure here says nothing about this one.
      return null;
    }
  }

  #inBackground(id: wire.Uint64, lifetime: AbortSignal, task: Promise<Report>): void {
    this.#isBusy = true;
    const reported = this.#reportWhenDone(id, lifetime, task).finally(() => this.#background.delete(reported));
    this.#background.add(reported);
  }

  async #reportWhenDone(id: wire.Uint64, lifetime: AbortSignal, task: Promise<Report>): Promise<void> {
    try {
      const report = await task;
      // The member may answer the report with the next task at once.
      this.#isBusy = false;
      // The id means nothing to a later stream, and the member asks again if it needs to.
      if (!lifetime.aborted) await this.#replica.link.report({ ...report, id }).catch(() => undefined);
    } catch (error) {
      if (error instanceof MachineFailedError) await this.#fail(id, error);
      else this.#replica.stop(error);
    }
  }
}
