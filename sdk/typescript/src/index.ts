/**
 * The client of a Synod log.
 *
 *     const log = new Client();
 *     const { firstIndex } = await log.append("hello");
 *     for await (const entry of log.read(firstIndex)) console.log(entry.index, entry.text);
 *     await log.close();
 */

export type { AppendOptions } from "./append/appender.js";
export type { AppendResult } from "./append/job.js";
export type { Checkpoint, CheckpointDownload, Checkpoints } from "./checkpoints.js";
export { type Bounds, Client, type ClientOptions, type Status } from "./client.js";
export type { ConnectionEvent } from "./connect.js";
export type { Consumer, Consumers, RegisterOptions } from "./consumers.js";
export type { Consistency, ConsistencyOptions, RequestOptions } from "./context.js";
export type { Endpoint } from "./endpoint.js";
export { Entry, type Headers, type NewEntry } from "./entry.js";
export {
  AppendError,
  CompactedError,
  NotAppendedError,
  OutcomeUnknownError,
  type Reason,
  SynodError,
  UnexpectedIndexError,
} from "./errors.js";
export type { NextOptions } from "./feed.js";
export type { ReadOptions } from "./read.js";
export type { Leadership, RoleWatch } from "./role.js";
export type { Start, SubscribeOptions, Subscription } from "./subscription.js";
