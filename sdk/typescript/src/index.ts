/**
 * The client of a Synod log.
 *
 *     const log = new Client();
 *     const { firstIndex } = await log.append("hello");
 *     for await (const entry of log.read(firstIndex)) console.log(entry.index, entry.text);
 *     await log.close();
 */

export type { Aggregate, Change, DecideOptions, Decision, FoldOptions, Snapshot } from "./aggregate.js";
export type { AppendResult } from "./append/job.js";
export type { AppendOptions } from "./append/request.js";
export type { Checkpoint, CheckpointDownload, Checkpoints, ListedCheckpoint } from "./checkpoints.js";
export { type Bounds, Client, type ClientOptions, type Status } from "./client.js";
export type { ConnectionEvent } from "./connect.js";
export type { Consumer, Consumers, RegisterOptions } from "./consumers.js";
export type { Consistency, ConsistencyOptions, RequestOptions } from "./context.js";
export type { Endpoint } from "./endpoint.js";
export { type Due, Entry, type Headers, type Labels, type NewEntry, type Tombstone } from "./entry.js";
export {
  AppendError,
  CompactedError,
  ConditionFailedError,
  NotAppendedError,
  OutcomeUnknownError,
  PermanentError,
  type Reason,
  type Resource,
  SynodError,
} from "./errors.js";
export type { DeleteOptions, EventStream, History, StreamAppendOptions } from "./event-stream.js";
export type { NextOptions } from "./feed.js";
export type { ListOptions, StreamInfo } from "./listing.js";
export type { LoadOptions, Matches } from "./load.js";
export type { AcquireOptions, HeldLock, ListLocksOptions, Lock, LockInfo, LockWatch } from "./lock.js";
export type { LocksWatch, LockUpdate } from "./lock-watch.js";
export type { Position } from "./position.js";
export type { Batch, ProjectOptions, ReadModel } from "./projection.js";
export { type Condition, lastIndexIs, type Query, type QueryItem, versionIs } from "./query.js";
export { type Cancellation, type Job, type JobInfo, type JobOutcome, type JobState, Snooze } from "./queues/job.js";
export type {
  AllDeadOptions,
  ChangeJobsOptions,
  CreateQueueOptions,
  ListJobsOptions,
  Queue,
  QueueConfig,
  QueueInfo,
  Receipts,
  UpdateQueueOptions,
} from "./queues/queue.js";
export type { ClaimOptions, QueueSet, WorkOptions } from "./queues/set.js";
export type { Handler } from "./queues/worker.js";
export type { ModeOptions, ReadOptions } from "./read.js";
export type { Leadership, RoleWatch } from "./role.js";
export type { MissedTicks, Schedule, ScheduleInfo, ScheduleOptions } from "./schedule.js";
export type { Start, SubscribeOptions, Subscription } from "./subscription.js";
export type { ListRowsOptions, Row, Table, TableUpdate, TableWatch, WatchTableOptions } from "./table.js";
