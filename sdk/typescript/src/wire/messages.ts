// Made by scripts/wire.js from proto/proto/synod/v1: do not edit.

/** A 64-bit number on the wire: it is read as its halves, and written from either. */
export type Uint64 = number | { low: number; high: number; unsigned: boolean };

/** Why a request failed: the values of `synod.v1.Reason`. */
export type Reason =
  | "UNSPECIFIED"
  | "NO_LEADER"
  | "OUTCOME_UNKNOWN"
  | "DEADLINE"
  | "BEHIND"
  | "SEQUENCE_GAP"
  | "NOT_ACTIVE"
  | "COMPACTED"
  | "BEYOND_TAIL"
  | "BACKPRESSURE"
  | "DISK_FULL"
  | "INVALID"
  | "DAMAGED"
  | "INTERNAL"
  | "TRANSPORT"
  | "OTHER_LOG"
  | "FENCED"
  | "CLOSED"
  | "UNAUTHENTICATED"
  | "PERMISSION_DENIED"
  | "CONDITION_FAILED"
  | "LEASE_LOST"
  | "DEMOTED"
  | "QUOTA_EXCEEDED"
  | "LOG_MOVED"
  | "UNAVAILABLE"
  | "INTERRUPTED"
  | "NO_CAPACITY"
  | "FORGOTTEN"
  | "NOT_FOUND"
  | "CONFLICT"
  | "TOO_MANY"
  | "TOO_LARGE"
  | "DIVERGED";

/** What a failure is about: the values of `synod.v1.Resource`. */
export type Resource =
  | "UNSPECIFIED"
  | "REQUEST"
  | "ENTRY"
  | "INDEX"
  | "KEY"
  | "SESSION"
  | "SEQUENCE"
  | "SUBSCRIPTION"
  | "CONSUMER"
  | "QUEUE"
  | "JOB"
  | "LOCK"
  | "SCHEDULE"
  | "CHECKPOINT"
  | "TRANSFER"
  | "CONNECTION"
  | "TOKEN"
  | "DISK"
  | "MEMBER"
  | "LEARNER"
  | "LEADERSHIP"
  | "CONFIGURATION"
  | "PENDING_CHANGE"
  | "SETTINGS"
  | "FORMAT_LEVEL"
  | "DEMOTION"
  | "MACHINE";

export interface Consistency {
  linearizable?: Linearizable | null;
  sequential?: Sequential | null;
  staleBounded?: StaleBounded | null;
}

export type Linearizable = Record<string, never>;

export interface Sequential {
  atLeast?: Uint64 | null;
}

export interface StaleBounded {
  max?: Duration | null;
  atLeast?: Uint64 | null;
}

export interface AppendRequest {
  entries?: NewEntry[] | null;
  conditions?: Condition[] | null;
  ack?: Acknowledgement | null;
  cancel?: Cancellation | null;
  fence?: Uint64 | null;
  lock?: LockToken | null;
  table?: string | null;
  requiredQueues?: string[] | null;
  session?: SessionCall | null;
  key?: IdempotencyKey | null;
}

export interface NewEntry {
  payload?: Uint8Array | null;
  headers?: Record<string, string> | null;
  type?: string | null;
  tags?: string[] | null;
  tombstone?: number | null;
  delay?: Duration | null;
  dueTime?: Timestamp | null;
}

export interface Query {
  items?: QueryItem[] | null;
}

export interface QueryItem {
  types?: string[] | null;
  tags?: string[] | null;
  categories?: string[] | null;
}

export interface Condition {
  stream?: string | null;
  version?: Uint64 | null;
  failIf?: Query | null;
  position?: string | null;
  after?: Uint64 | null;
  retainedOnly?: boolean | null;
}

export interface Acknowledgement {
  queue?: string | null;
  receipts?: string[] | null;
  keepLeases?: boolean | null;
}

export interface Cancellation {
  queue?: string | null;
  indexes?: Uint64[] | null;
}

export interface LockToken {
  name?: string | null;
  token?: Uint64 | null;
}

export interface SessionCall {
  session?: Uint64 | null;
  sequence?: Uint64 | null;
  acknowledged?: Uint64 | null;
}

export interface IdempotencyKey {
  key?: Uint8Array | null;
  mintedAt?: Uint64 | null;
}

export interface AppendResponse {
  firstIndex?: Uint64 | null;
  lastIndex?: Uint64 | null;
  duplicate?: boolean | null;
}

export interface LookupKeyRequest {
  key?: IdempotencyKey | null;
  stream?: string | null;
  consistency?: Consistency | null;
}

export interface LookupKeyResponse {
  appended?: AppendResponse | null;
}

export type OpenSessionRequest = Record<string, never>;

export interface OpenSessionResponse {
  session?: Uint64 | null;
}

export interface CloseSessionRequest {
  session?: Uint64 | null;
}

export type CloseSessionResponse = Record<string, never>;

export interface AppendStreamRequest {
  requestId?: Uint64 | null;
  timeoutMs?: number | null;
  appends?: AppendRequest[] | null;
}

export interface AppendStreamResponse {
  requestId?: Uint64 | null;
  failure?: Failure | null;
  outcomes?: AppendOutcome[] | null;
}

export interface AppendOutcome {
  appended?: AppendResponse | null;
  failure?: Failure | null;
  stored?: Entry[] | null;
}

export interface Entry {
  index?: Uint64 | null;
  payload?: Uint8Array | null;
  time?: Timestamp | null;
  headers?: Record<string, string> | null;
  type?: string | null;
  tags?: string[] | null;
  grant?: string | null;
  tombstone?: number | null;
  redacted?: boolean | null;
  dueTime?: Timestamp | null;
  system?: boolean | null;
  redactionMarker?: boolean | null;
}

export interface ReadRequest {
  stream?: string | null;
  query?: Query | null;
  mode?: number | null;
  position?: string | null;
  from?: Uint64 | null;
  reverse?: boolean | null;
  limit?: Uint64 | null;
  maxBytes?: number | null;
  consistency?: Consistency | null;
  retainedOnly?: boolean | null;
}

export interface ReadStreamRequest {
  requestId?: Uint64 | null;
  consistency?: Consistency | null;
  reads?: ReadRequest[] | null;
  timeoutMs?: number | null;
}

export interface ReadStreamResponse {
  pages?: ReadResponse[] | null;
  requestId?: Uint64 | null;
  failure?: Failure | null;
}

export interface ReadResponse {
  entries?: Entry[] | null;
  more?: boolean | null;
  position?: string | null;
  cacheable?: boolean | null;
  next?: Uint64 | null;
  firstIndex?: Uint64 | null;
  lastIndex?: Uint64 | null;
  through?: Uint64 | null;
}

export interface SubscribeRequest {
  from?: Uint64 | null;
  firstRetained?: FirstRetained | null;
  now?: Now | null;
  time?: Timestamp | null;
  position?: string | null;
  consumer?: string | null;
  stream?: string | null;
  query?: Query | null;
  mode?: number | null;
  retainedOnly?: boolean | null;
  requireLeader?: boolean | null;
  until?: Uint64 | null;
  tail?: AtTail | null;
}

export type FirstRetained = Record<string, never>;

export type Now = Record<string, never>;

export type AtTail = Record<string, never>;

export interface SubscribeResponse {
  entries?: Entry[] | null;
  redacted?: Entry[] | null;
  through?: Uint64 | null;
  position?: string | null;
  caughtUp?: CaughtUp | null;
  heartbeat?: Heartbeat | null;
}

export interface CaughtUp {
  lastIndex?: Uint64 | null;
}

export interface Heartbeat {
  lastIndex?: Uint64 | null;
}

export interface TailRequest {
  consistency?: Consistency | null;
}

export interface TailResponse {
  lastIndex?: Uint64 | null;
  firstIndex?: Uint64 | null;
  position?: string | null;
  lastPurgedTombstone?: Uint64 | null;
}

export interface ListStreamsRequest {
  category?: string | null;
  after?: string | null;
  limit?: number | null;
  consistency?: Consistency | null;
  position?: string | null;
}

export interface StreamInfo {
  name?: string | null;
  version?: Uint64 | null;
  time?: Timestamp | null;
}

export interface ListStreamsResponse {
  streams?: StreamInfo[] | null;
  position?: string | null;
  next?: string | null;
}

export interface ListTypesRequest {
  after?: string | null;
  limit?: number | null;
  consistency?: Consistency | null;
}

export interface ListTypesResponse {
  types?: string[] | null;
  next?: string | null;
}

export interface Failure {
  code?: number | null;
  message?: string | null;
  tail?: Uint64 | null;
  firstIndex?: Uint64 | null;
  expectedSequence?: Uint64 | null;
  checkpoint?: Uint64 | null;
  reason?: number | null;
  outcome?: number | null;
  retryAfter?: Duration | null;
  state?: number | null;
  next?: Uint64 | null;
  fencingEpoch?: Uint64 | null;
  conflict?: Uint64 | null;
  resource?: number | null;
  canReload?: boolean | null;
}

export interface Ballot {
  round?: Uint64 | null;
  member?: Uint64 | null;
}

export interface ConfiguredMember {
  member?: Uint64 | null;
  name?: string | null;
  voter?: boolean | null;
}

export interface Configuration {
  version?: Uint64 | null;
  slot?: Uint64 | null;
  effectiveFrom?: Uint64 | null;
  members?: ConfiguredMember[] | null;
  operationId?: Uint8Array | null;
}

export interface PeerStatus {
  member?: Uint64 | null;
  name?: string | null;
  incarnation?: Uint64 | null;
  connected?: boolean | null;
  durableThrough?: Uint64 | null;
  silentMs?: Uint64 | null;
  caughtUp?: boolean | null;
  roundTrip?: Duration | null;
  lagEntries?: Uint64 | null;
  lag?: Duration | null;
  gaveUpLeadership?: boolean | null;
}

export interface RemovedMember {
  member?: Uint64 | null;
  name?: string | null;
  version?: Uint64 | null;
  retired?: boolean | null;
}

export type StatusRequest = Record<string, never>;

export interface StatusResponse {
  member?: Uint64 | null;
  name?: string | null;
  incarnation?: Uint64 | null;
  state?: number | null;
  clusterId?: Uint8Array | null;
  genesisDigest?: Uint8Array | null;
  role?: number | null;
  promised?: Ballot | null;
  leader?: Uint64 | null;
  leaderBallot?: Ballot | null;
  fencingEpoch?: Uint64 | null;
  trimThrough?: Uint64 | null;
  chosenThrough?: Uint64 | null;
  durableThrough?: Uint64 | null;
  appliedSlot?: Uint64 | null;
  lastIndex?: Uint64 | null;
  configuration?: Configuration | null;
  configurationInForce?: boolean | null;
  peers?: PeerStatus[] | null;
  removed?: RemovedMember[] | null;
  ready?: boolean | null;
  reason?: string | null;
  version?: string | null;
  settings?: Settings | null;
  lease?: boolean | null;
  readsUnderLease?: Uint64 | null;
  disk?: Disk | null;
  accessVersion?: string | null;
  demoted?: boolean | null;
  damage?: string | null;
  history?: HistoryStatus | null;
  unreachableLeader?: Uint64 | null;
  behind?: boolean | null;
  retentionRules?: RetentionRule[] | null;
  cause?: number | null;
}

export interface HistoryStatus {
  files?: Uint64 | null;
  bytes?: Uint64 | null;
  sealedThrough?: Uint64 | null;
  compactedThrough?: Uint64 | null;
  removedThrough?: Uint64 | null;
  policy?: RetentionPolicy | null;
  graceLeftMs?: Uint64 | null;
  purge?: PurgeStatus | null;
  missingFiles?: MissingFile[] | null;
  tiering?: TieringStatus | null;
  streamsExceedRetention?: boolean | null;
}

export interface TieringStatus {
  enabled?: boolean | null;
  localBytesLimit?: Uint64 | null;
  localFiles?: Uint64 | null;
  localBytes?: Uint64 | null;
  remoteFiles?: Uint64 | null;
  remoteBytes?: Uint64 | null;
  unverifiedBytes?: Uint64 | null;
  recalling?: boolean | null;
  dependsOnArchive?: boolean | null;
  damagedFiles?: MissingFile[] | null;
  tableBytes?: Uint64 | null;
  evictedBytes?: Uint64 | null;
}

export interface MissingFile {
  name?: string | null;
  firstIndex?: Uint64 | null;
  lastIndex?: Uint64 | null;
}

export interface PurgeStatus {
  deletedThrough?: Uint64 | null;
  purgedThrough?: Uint64 | null;
  waitsFor?: string[] | null;
  overdue?: boolean | null;
  archivePurgedThrough?: Uint64 | null;
  copies?: CopyStatus[] | null;
}

export interface CopyStatus {
  kind?: string | null;
  name?: string | null;
  cleanThrough?: Uint64 | null;
  unknown?: boolean | null;
  waitsFor?: string | null;
  dueInMs?: Uint64 | null;
}

export interface RetentionPolicy {
  rules?: RetentionRule[] | null;
  gracePeriodMs?: Uint64 | null;
  purgeWithinMs?: Uint64 | null;
}

export interface RetentionRule {
  types?: string[] | null;
  category?: string | null;
  maxAgeMs?: Uint64 | null;
  maxIdleMs?: Uint64 | null;
  keepLast?: Uint64 | null;
  forever?: boolean | null;
  truncate?: boolean | null;
}

export interface Disk {
  freeBytes?: Uint64 | null;
  reserveBytes?: Uint64 | null;
  spaceLevel?: number | null;
  totalBytes?: Uint64 | null;
  stalled?: boolean | null;
}

export type HistoryRequest = Record<string, never>;

export interface LeadershipRecord {
  fencingEpoch?: Uint64 | null;
  ballot?: Ballot | null;
}

export interface HistoryResponse {
  configurations?: Configuration[] | null;
  leaders?: LeadershipRecord[] | null;
}

export interface Settings {
  version?: Uint64 | null;
  election?: Election | null;
  reads?: Reads | null;
  limits?: Limits | null;
  retention?: Retention | null;
  formatLevel?: number | null;
  sealBytes?: Uint64 | null;
}

export interface Election {
  heartbeatMs?: number | null;
  timeoutMs?: number | null;
}

export interface Reads {
  leases?: boolean | null;
  clockDriftPercent?: number | null;
}

export interface Limits {
  entryBytes?: number | null;
  requestBytes?: number | null;
  sessionRows?: number | null;
  sessionIdleMs?: Uint64 | null;
}

export interface Retention {
  entries?: Uint64 | null;
  bytes?: Uint64 | null;
  ageMs?: Uint64 | null;
  deduplicationWindowMs?: Uint64 | null;
}

export type WatchRoleRequest = Record<string, never>;

export interface WatchRoleResponse {
  role?: number | null;
  leads?: boolean | null;
  fencingEpoch?: Uint64 | null;
  leader?: Uint64 | null;
  remote?: boolean | null;
}

export type ServerInfoRequest = Record<string, never>;

export interface ServerInfoResponse {
  version?: string | null;
  features?: string[] | null;
  limits?: ServerLimits | null;
  readsFormatLevel?: number | null;
  log?: string | null;
  state?: number | null;
  succession?: string[] | null;
}

export interface ServerLimits {
  entryBytes?: Uint64 | null;
  requestBytes?: Uint64 | null;
  requestEntries?: Uint64 | null;
  keyBytes?: Uint64 | null;
  nameBytes?: Uint64 | null;
  consumers?: Uint64 | null;
  checkpoints?: Uint64 | null;
  headers?: Uint64 | null;
  requestHeaders?: Uint64 | null;
  headerNameBytes?: Uint64 | null;
  headerValueBytes?: Uint64 | null;
}

export interface RegisterConsumerRequest {
  name?: string | null;
  index?: Uint64 | null;
  expiry?: Duration | null;
}

export interface RegisterConsumerResponse {
  created?: boolean | null;
  index?: Uint64 | null;
  lag?: Uint64 | null;
}

export interface AdvanceConsumerRequest {
  name?: string | null;
  index?: Uint64 | null;
}

export interface AdvanceConsumerResponse {
  index?: Uint64 | null;
  lag?: Uint64 | null;
}

export interface SeekConsumerRequest {
  name?: string | null;
  index?: Uint64 | null;
}

export interface SeekConsumerResponse {
  index?: Uint64 | null;
  lag?: Uint64 | null;
}

export interface DeleteConsumerRequest {
  name?: string | null;
}

export type DeleteConsumerResponse = Record<string, never>;

export interface ListConsumersRequest {
  consistency?: Consistency | null;
}

export interface GetConsumerRequest {
  name?: string | null;
  consistency?: Consistency | null;
}

export interface GetConsumerResponse {
  consumer?: Consumer | null;
  firstIndex?: Uint64 | null;
  lastIndex?: Uint64 | null;
}

export interface Consumer {
  lag?: Uint64 | null;
  name?: string | null;
  index?: Uint64 | null;
  expiry?: Duration | null;
}

export interface ListConsumersResponse {
  consumers?: Consumer[] | null;
  firstIndex?: Uint64 | null;
  lastIndex?: Uint64 | null;
}

export interface QueueConfig {
  query?: Query | null;
  lease?: Duration | null;
  maxAttempts?: number | null;
  backoff?: Duration | null;
  maxBackoff?: Duration | null;
  orderBy?: string | null;
  maxInFlight?: number | null;
  maxDeadLetters?: number | null;
  timeout?: Duration | null;
  maxLeased?: number | null;
  rate?: number | null;
  onDeadLetter?: number | null;
  runRedacted?: boolean | null;
  maxPerGroup?: number | null;
  deadLetterType?: string | null;
  allEntries?: boolean | null;
  deadLetterTtl?: Duration | null;
}

export interface CreateQueueRequest {
  name?: string | null;
  config?: QueueConfig | null;
  after?: Uint64 | null;
}

export interface CreateQueueResponse {
  created?: boolean | null;
}

export interface UpdateQueueRequest {
  name?: string | null;
  config?: QueueConfig | null;
  paused?: boolean | null;
  after?: Uint64 | null;
  skipExpired?: boolean | null;
  updateMask?: string[] | null;
}

export type UpdateQueueResponse = Record<string, never>;

export interface ClaimRequest {
  queues?: string[] | null;
  max?: number | null;
  wait?: Duration | null;
  worker?: string | null;
  weights?: number[] | null;
  id?: string | null;
  cancel?: boolean | null;
  queries?: Query[] | null;
}

export interface ClaimResponse {
  jobs?: Job[] | null;
  lease?: Duration | null;
  waited?: Duration | null;
  timeout?: Duration | null;
  queue?: string | null;
  idUsed?: boolean | null;
}

export interface Job {
  entry?: Entry | null;
  attempt?: number | null;
  receipt?: string | null;
  streamEnded?: boolean | null;
}

export interface SettleRequest {
  queue?: string | null;
  receipts?: string[] | null;
  ack?: Ack | null;
  fail?: Fail | null;
  extend?: Extend | null;
  deadLetter?: DeadLetter | null;
  release?: Release | null;
}

export type Ack = Record<string, never>;

export interface Fail {
  delay?: Duration | null;
  error?: string | null;
}

export interface Release {
  delay?: Duration | null;
}

export interface Extend {
  lease?: Duration | null;
}

export interface DeadLetter {
  error?: string | null;
}

export interface SettleResponse {
  lost?: string[] | null;
}

export interface GetQueueRequest {
  name?: string | null;
  consistency?: Consistency | null;
}

export interface GetQueueResponse {
  queue?: Queue | null;
}

export interface ListQueuesRequest {
  consistency?: Consistency | null;
}

export interface ListQueuesResponse {
  queues?: Queue[] | null;
}

export interface Queue {
  name?: string | null;
  config?: QueueConfig | null;
  backlog?: Uint64 | null;
  leased?: number | null;
  deadLetters?: number | null;
  acknowledged?: Uint64 | null;
  scanned?: Uint64 | null;
  oldestIndex?: Uint64 | null;
  oldestTime?: Timestamp | null;
  stalled?: string | null;
  paused?: boolean | null;
  scheduled?: Uint64 | null;
  cancelled?: Uint64 | null;
  retrying?: number | null;
  estimated?: boolean | null;
  outcomesFrom?: Uint64 | null;
  records?: number | null;
  recordLimit?: number | null;
  expiredDeadLetters?: Uint64 | null;
  undeclaredJobs?: number | null;
  undeclaredType?: string | null;
}

export interface DeleteQueueRequest {
  name?: string | null;
  ifEmpty?: boolean | null;
}

export type DeleteQueueResponse = Record<string, never>;

export interface JobInfo {
  entry?: Entry | null;
  state?: number | null;
  attempts?: number | null;
  error?: string | null;
  worker?: string | null;
  startTime?: Timestamp | null;
  nextTime?: Timestamp | null;
  errorSummary?: string | null;
}

export interface ListJobsRequest {
  queue?: string | null;
  state?: number | null;
  after?: Uint64 | null;
  limit?: number | null;
  consistency?: Consistency | null;
  stream?: string | null;
}

export interface ListJobsResponse {
  jobs?: JobInfo[] | null;
  next?: Uint64 | null;
}

export interface GetJobRequest {
  queue?: string | null;
  index?: Uint64 | null;
  consistency?: Consistency | null;
}

export interface GetJobResponse {
  job?: JobInfo | null;
  outcome?: number | null;
}

export interface JobsInState {
  indexes?: Uint64[] | null;
  state?: number | null;
}

export interface CancelJobsRequest {
  queue?: string | null;
  indexes?: Uint64[] | null;
  allDead?: boolean | null;
  inState?: JobsInState | null;
  allDeadIfAtMost?: number | null;
}

export interface CancelJobsResponse {
  count?: number | null;
}

export interface RetryJobsRequest {
  queue?: string | null;
  indexes?: Uint64[] | null;
  allDead?: boolean | null;
  inState?: JobsInState | null;
  allDeadIfAtMost?: number | null;
}

export interface RetryJobsResponse {
  count?: number | null;
}

export interface ScheduleConfig {
  cron?: string | null;
  timeZone?: string | null;
  entry?: NewEntry | null;
  missed?: number | null;
  skipIfUnfinishedIn?: string | null;
}

export interface Schedule {
  name?: string | null;
  config?: ScheduleConfig | null;
  nextTime?: Timestamp | null;
  lastTime?: Timestamp | null;
  lastIndex?: Uint64 | null;
}

export interface PutScheduleRequest {
  name?: string | null;
  config?: ScheduleConfig | null;
}

export interface PutScheduleResponse {
  created?: boolean | null;
  nextTime?: Timestamp | null;
}

export interface GetScheduleRequest {
  name?: string | null;
  consistency?: Consistency | null;
}

export interface GetScheduleResponse {
  schedule?: Schedule | null;
}

export interface ListSchedulesRequest {
  consistency?: Consistency | null;
}

export interface ListSchedulesResponse {
  schedules?: Schedule[] | null;
}

export interface DeleteScheduleRequest {
  name?: string | null;
}

export type DeleteScheduleResponse = Record<string, never>;

export interface Lock {
  name?: string | null;
  token?: Uint64 | null;
  holder?: string | null;
  value?: Uint8Array | null;
  ttl?: Duration | null;
  waiters?: number | null;
  waiterIds?: string[] | null;
}

export interface AcquireLockRequest {
  name?: string | null;
  holder?: string | null;
  value?: Uint8Array | null;
  ttl?: Duration | null;
  wait?: Duration | null;
  keepWaiting?: boolean | null;
}

export interface AcquireLockResponse {
  acquired?: boolean | null;
  lock?: Lock | null;
  waited?: Duration | null;
  heldBy?: Lock | null;
}

export interface RenewLockRequest {
  name?: string | null;
  token?: Uint64 | null;
  ttl?: Duration | null;
  value?: Uint8Array | null;
}

export interface RenewLockResponse {
  ttl?: Duration | null;
}

export interface ReleaseLockRequest {
  name?: string | null;
  token?: Uint64 | null;
  holder?: string | null;
}

export interface ReleaseLockResponse {
  released?: boolean | null;
}

export interface GetLockRequest {
  name?: string | null;
  consistency?: Consistency | null;
}

export interface GetLockResponse {
  lock?: Lock | null;
}

export interface ListLocksRequest {
  after?: string | null;
  consistency?: Consistency | null;
  prefix?: string | null;
}

export interface ListLocksResponse {
  locks?: Lock[] | null;
  next?: string | null;
}

export interface WatchLockRequest {
  name?: string | null;
}

export interface WatchLockResponse {
  lock?: Lock | null;
}

export interface WatchLocksRequest {
  prefix?: string | null;
}

export interface LockChange {
  lock?: Lock | null;
  ended?: boolean | null;
}

export interface WatchLocksResponse {
  restart?: boolean | null;
  changes?: LockChange[] | null;
  complete?: boolean | null;
}

export interface Row {
  key?: string | null;
  value?: Uint8Array | null;
  version?: Uint64 | null;
  time?: Timestamp | null;
  deleted?: boolean | null;
}

export interface GetRowsRequest {
  table?: string | null;
  keys?: string[] | null;
  consistency?: Consistency | null;
}

export interface GetRowsResponse {
  rows?: Row[] | null;
  through?: Uint64 | null;
}

export interface ListRowsRequest {
  table?: string | null;
  prefix?: string | null;
  after?: string | null;
  limit?: number | null;
  consistency?: Consistency | null;
  position?: string | null;
}

export interface ListRowsResponse {
  rows?: Row[] | null;
  next?: string | null;
  through?: Uint64 | null;
  position?: string | null;
}

export interface WatchTableRequest {
  table?: string | null;
  prefix?: string | null;
  after?: Uint64 | null;
  position?: string | null;
}

export interface WatchTableResponse {
  rows?: Row[] | null;
  through?: Uint64 | null;
  position?: string | null;
}

export interface Checkpoint {
  index?: Uint64 | null;
  length?: Uint64 | null;
  digest?: Uint8Array | null;
}

export interface SaveCheckpointRequest {
  begin?: SaveBegin | null;
  chunk?: Uint8Array | null;
  finish?: SaveFinish | null;
}

export interface SaveBegin {
  index?: Uint64 | null;
  length?: Uint64 | null;
  digest?: Uint8Array | null;
  offset?: Uint64 | null;
  name?: string | null;
  ticket?: Uint8Array | null;
  fingerprint?: Uint8Array | null;
}

export interface SaveFinish {
  length?: Uint64 | null;
  digest?: Uint8Array | null;
}

export interface SaveCheckpointResponse {
  checkpoint?: Checkpoint | null;
}

export interface GetUploadRequest {
  checkpoint?: Checkpoint | null;
}

export interface GetUploadResponse {
  bytes?: Uint64 | null;
}

export interface FetchCheckpointRequest {
  index?: Uint64 | null;
  digest?: Uint8Array | null;
  offset?: Uint64 | null;
  consistency?: Consistency | null;
  name?: string | null;
}

export interface FetchCheckpointResponse {
  checkpoint?: Checkpoint | null;
  chunk?: Uint8Array | null;
}

export interface ListCheckpointsRequest {
  consistency?: Consistency | null;
  name?: string | null;
  all?: boolean | null;
}

export interface ListedCheckpoint {
  checkpoint?: Checkpoint | null;
  here?: boolean | null;
  name?: string | null;
  validThrough?: Uint64 | null;
}

export interface ListCheckpointsResponse {
  checkpoints?: ListedCheckpoint[] | null;
}

export interface DeleteCheckpointsRequest {
  name?: string | null;
}

export type DeleteCheckpointsResponse = Record<string, never>;

export interface FollowMachineRequest {
  name?: string | null;
  replica?: Uint64 | null;
  release?: string | null;
  host?: string | null;
  query?: Query | null;
  tombstones?: string[] | null;
  applied?: Uint64 | null;
  stored?: StoredPosition | null;
  started?: boolean | null;
  checkpointEvery?: Uint64 | null;
  checkpointInterval?: Duration | null;
  hasDigest?: boolean | null;
  hasScratch?: boolean | null;
  skipped?: Uint64[] | null;
}

export interface StoredPosition {
  logId?: string | null;
  time?: Timestamp | null;
}

export interface FollowMachineResponse {
  id?: Uint64 | null;
  restore?: RestoreCheckpoint | null;
  entries?: ApplyEntries | null;
  compare?: CompareState | null;
  save?: SaveState | null;
  test?: TestSnapshot | null;
  status?: ReplicaStatus | null;
}

export interface RestoreCheckpoint {
  checkpoint?: Checkpoint | null;
  fingerprint?: number | null;
}

export interface ApplyEntries {
  entries?: Entry[] | null;
  invalid?: Uint64[] | null;
  through?: Uint64 | null;
}

export interface CompareState {
  fingerprint?: number | null;
}

export interface SaveState {
  ticket?: Uint8Array | null;
}

export interface TestSnapshot {
  checkpoint?: Checkpoint | null;
}

export interface ReplicaStatus {
  caughtUp?: boolean | null;
  cutOff?: boolean | null;
  checkpoint?: Uint64 | null;
  needsAdmission?: boolean | null;
  warning?: string | null;
  ticket?: Uint8Array | null;
}

export interface ReportReplicaRequest {
  name?: string | null;
  replica?: Uint64 | null;
  id?: Uint64 | null;
  fingerprint?: Uint8Array | null;
  took?: Duration | null;
  restoredFingerprint?: Uint8Array | null;
  checkpointFingerprint?: Uint8Array | null;
  skipped?: Uint64[] | null;
  failure?: number | null;
  failedAt?: Uint64 | null;
}

export interface ReportReplicaResponse {
  continues?: boolean | null;
  skipThrough?: Uint64 | null;
}

export interface SyncReplicaRequest {
  name?: string | null;
  replica?: Uint64 | null;
}

export interface SyncReplicaResponse {
  index?: Uint64 | null;
}

export interface AdmitCommandRequest {
  name?: string | null;
  type?: string | null;
  tags?: string[] | null;
}

export type AdmitCommandResponse = Record<string, never>;

export interface ListMachinesRequest {
  consistency?: Consistency | null;
}

export interface ListMachinesResponse {
  machines?: MachineInfo[] | null;
  unchecked?: string | null;
}

export interface MachineInfo {
  name?: string | null;
  query?: Query | null;
  tombstones?: string[] | null;
  allTombstones?: boolean | null;
  checkpoint?: Checkpoint | null;
  checkpointTime?: Timestamp | null;
  validThrough?: Uint64 | null;
  replicas?: ReplicaInfo[] | null;
  blockedReleases?: string[] | null;
}

export interface ReplicaInfo {
  pod?: string | null;
  release?: string | null;
  state?: number | null;
  lag?: Uint64 | null;
  reason?: string | null;
}

export interface UpdateMachineRequest {
  name?: string | null;
  query?: Query | null;
  tombstones?: TombstoneCategories | null;
  acceptRelease?: string | null;
  clearStops?: boolean | null;
  unregister?: boolean | null;
}

export interface TombstoneCategories {
  categories?: string[] | null;
}

export interface UpdateMachineResponse {
  machine?: MachineInfo | null;
}

export interface Duration {
  seconds?: Uint64 | null;
  nanos?: number | null;
}

export interface Timestamp {
  seconds?: Uint64 | null;
  nanos?: number | null;
}

export interface Detail {
  typeUrl?: string | null;
  value?: Uint8Array | null;
}

export interface Status {
  code?: number | null;
  message?: string | null;
  details?: Detail[] | null;
}

/** The request and response of each method. */
export interface Methods {
  "Log/Append": { request: AppendRequest; response: AppendResponse };
  "Log/AppendStream": { request: AppendStreamRequest; response: AppendStreamResponse };
  "Log/Read": { request: ReadRequest; response: ReadResponse };
  "Log/ReadStream": { request: ReadStreamRequest; response: ReadStreamResponse };
  "Log/Subscribe": { request: SubscribeRequest; response: SubscribeResponse };
  "Log/Tail": { request: TailRequest; response: TailResponse };
  "Log/ListStreams": { request: ListStreamsRequest; response: ListStreamsResponse };
  "Log/ListTypes": { request: ListTypesRequest; response: ListTypesResponse };
  "Log/LookupKey": { request: LookupKeyRequest; response: LookupKeyResponse };
  "Log/OpenSession": { request: OpenSessionRequest; response: OpenSessionResponse };
  "Log/CloseSession": { request: CloseSessionRequest; response: CloseSessionResponse };
  "Consumers/RegisterConsumer": { request: RegisterConsumerRequest; response: RegisterConsumerResponse };
  "Consumers/AdvanceConsumer": { request: AdvanceConsumerRequest; response: AdvanceConsumerResponse };
  "Consumers/SeekConsumer": { request: SeekConsumerRequest; response: SeekConsumerResponse };
  "Consumers/DeleteConsumer": { request: DeleteConsumerRequest; response: DeleteConsumerResponse };
  "Consumers/GetConsumer": { request: GetConsumerRequest; response: GetConsumerResponse };
  "Consumers/ListConsumers": { request: ListConsumersRequest; response: ListConsumersResponse };
  "Queues/CreateQueue": { request: CreateQueueRequest; response: CreateQueueResponse };
  "Queues/UpdateQueue": { request: UpdateQueueRequest; response: UpdateQueueResponse };
  "Queues/Claim": { request: ClaimRequest; response: ClaimResponse };
  "Queues/Settle": { request: SettleRequest; response: SettleResponse };
  "Queues/GetQueue": { request: GetQueueRequest; response: GetQueueResponse };
  "Queues/ListQueues": { request: ListQueuesRequest; response: ListQueuesResponse };
  "Queues/DeleteQueue": { request: DeleteQueueRequest; response: DeleteQueueResponse };
  "Queues/ListJobs": { request: ListJobsRequest; response: ListJobsResponse };
  "Queues/GetJob": { request: GetJobRequest; response: GetJobResponse };
  "Queues/CancelJobs": { request: CancelJobsRequest; response: CancelJobsResponse };
  "Queues/RetryJobs": { request: RetryJobsRequest; response: RetryJobsResponse };
  "Schedules/PutSchedule": { request: PutScheduleRequest; response: PutScheduleResponse };
  "Schedules/GetSchedule": { request: GetScheduleRequest; response: GetScheduleResponse };
  "Schedules/ListSchedules": { request: ListSchedulesRequest; response: ListSchedulesResponse };
  "Schedules/DeleteSchedule": { request: DeleteScheduleRequest; response: DeleteScheduleResponse };
  "Locks/AcquireLock": { request: AcquireLockRequest; response: AcquireLockResponse };
  "Locks/RenewLock": { request: RenewLockRequest; response: RenewLockResponse };
  "Locks/ReleaseLock": { request: ReleaseLockRequest; response: ReleaseLockResponse };
  "Locks/GetLock": { request: GetLockRequest; response: GetLockResponse };
  "Locks/ListLocks": { request: ListLocksRequest; response: ListLocksResponse };
  "Locks/WatchLock": { request: WatchLockRequest; response: WatchLockResponse };
  "Locks/WatchLocks": { request: WatchLocksRequest; response: WatchLocksResponse };
  "Tables/GetRows": { request: GetRowsRequest; response: GetRowsResponse };
  "Tables/ListRows": { request: ListRowsRequest; response: ListRowsResponse };
  "Tables/WatchTable": { request: WatchTableRequest; response: WatchTableResponse };
  "Checkpoints/SaveCheckpoint": { request: SaveCheckpointRequest; response: SaveCheckpointResponse };
  "Checkpoints/GetUpload": { request: GetUploadRequest; response: GetUploadResponse };
  "Checkpoints/FetchCheckpoint": { request: FetchCheckpointRequest; response: FetchCheckpointResponse };
  "Checkpoints/ListCheckpoints": { request: ListCheckpointsRequest; response: ListCheckpointsResponse };
  "Checkpoints/DeleteCheckpoints": { request: DeleteCheckpointsRequest; response: DeleteCheckpointsResponse };
  "Machines/FollowMachine": { request: FollowMachineRequest; response: FollowMachineResponse };
  "Machines/ReportReplica": { request: ReportReplicaRequest; response: ReportReplicaResponse };
  "Machines/SyncReplica": { request: SyncReplicaRequest; response: SyncReplicaResponse };
  "Machines/AdmitCommand": { request: AdmitCommandRequest; response: AdmitCommandResponse };
  "Machines/ListMachines": { request: ListMachinesRequest; response: ListMachinesResponse };
  "Machines/UpdateMachine": { request: UpdateMachineRequest; response: UpdateMachineResponse };
  "Cluster/Status": { request: StatusRequest; response: StatusResponse };
  "Cluster/History": { request: HistoryRequest; response: HistoryResponse };
  "Cluster/WatchRole": { request: WatchRoleRequest; response: WatchRoleResponse };
  "Cluster/ServerInfo": { request: ServerInfoRequest; response: ServerInfoResponse };
}

/** The descriptor of all messages and services, as protobufjs reads it. */
export const descriptor: object = {"synod":{"nested":{"v1":{"options":{"csharp_namespace":"Synod.V1","java_multiple_files":true,"java_outer_classname":"MachinesProto","java_package":"dev.synod.v1"},"nested":{"Log":{"methods":{"Append":{"requestType":"AppendRequest","responseType":"AppendResponse"},"AppendStream":{"requestType":"AppendStreamRequest","requestStream":true,"responseType":"AppendStreamResponse","responseStream":true},"Read":{"requestType":"ReadRequest","responseType":"ReadResponse"},"ReadStream":{"requestType":"ReadStreamRequest","requestStream":true,"responseType":"ReadStreamResponse","responseStream":true},"Subscribe":{"requestType":"SubscribeRequest","responseType":"SubscribeResponse","responseStream":true},"Tail":{"requestType":"TailRequest","responseType":"TailResponse"},"ListStreams":{"requestType":"ListStreamsRequest","responseType":"ListStreamsResponse"},"ListTypes":{"requestType":"ListTypesRequest","responseType":"ListTypesResponse"},"LookupKey":{"requestType":"LookupKeyRequest","responseType":"LookupKeyResponse"},"OpenSession":{"requestType":"OpenSessionRequest","responseType":"OpenSessionResponse"},"CloseSession":{"requestType":"CloseSessionRequest","responseType":"CloseSessionResponse"}}},"Consistency":{"oneofs":{"kind":{"oneof":["linearizable","sequential","staleBounded"]}},"fields":{"linearizable":{"type":"Linearizable","id":1},"sequential":{"type":"Sequential","id":2},"staleBounded":{"type":"StaleBounded","id":3,"protoName":"stale_bounded"}}},"Linearizable":{"fields":{}},"Sequential":{"fields":{"atLeast":{"type":"uint64","id":1,"protoName":"at_least"}}},"StaleBounded":{"fields":{"max":{"type":"google.protobuf.Duration","id":1},"atLeast":{"type":"uint64","id":2,"protoName":"at_least"}}},"AppendRequest":{"oneofs":{"_fence":{"oneof":["fence"]},"identity":{"oneof":["session","key"]}},"fields":{"entries":{"rule":"repeated","type":"NewEntry","id":10},"conditions":{"rule":"repeated","type":"Condition","id":13},"ack":{"type":"Acknowledgement","id":3},"cancel":{"type":"Cancellation","id":15},"fence":{"type":"uint64","id":4,"options":{"proto3_optional":true}},"lock":{"type":"LockToken","id":7},"table":{"type":"string","id":11},"requiredQueues":{"rule":"repeated","type":"string","id":16,"protoName":"required_queues"},"session":{"type":"SessionCall","id":5},"key":{"type":"IdempotencyKey","id":6}},"reserved":[[1,1],[2,2],[8,8],[9,9],[12,12],[35,35]]},"NewEntry":{"oneofs":{"due":{"oneof":["delay","dueTime"]}},"fields":{"payload":{"type":"bytes","id":1},"headers":{"keyType":"string","type":"string","id":2},"type":{"type":"string","id":3},"tags":{"rule":"repeated","type":"string","id":4},"tombstone":{"type":"Tombstone","id":5},"delay":{"type":"google.protobuf.Duration","id":6},"dueTime":{"type":"google.protobuf.Timestamp","id":7,"protoName":"due_time"}}},"Tombstone":{"values":{"TOMBSTONE_UNSPECIFIED":0,"TOMBSTONE_DELETE":1,"TOMBSTONE_ERASE":2,"TOMBSTONE_IDLE":3}},"Query":{"fields":{"items":{"rule":"repeated","type":"QueryItem","id":1}}},"QueryItem":{"fields":{"types":{"rule":"repeated","type":"string","id":1},"tags":{"rule":"repeated","type":"string","id":2},"categories":{"rule":"repeated","type":"string","id":3}}},"Condition":{"oneofs":{"_version":{"oneof":["version"]}},"fields":{"stream":{"type":"string","id":5},"version":{"type":"uint64","id":6,"options":{"proto3_optional":true}},"failIf":{"type":"Query","id":1,"protoName":"fail_if"},"position":{"type":"string","id":7},"after":{"type":"uint64","id":2},"retainedOnly":{"type":"bool","id":3,"protoName":"retained_only"}},"reserved":[[4,4]]},"Acknowledgement":{"fields":{"queue":{"type":"string","id":1},"receipts":{"rule":"repeated","type":"string","id":2},"keepLeases":{"type":"bool","id":3,"protoName":"keep_leases"}}},"Cancellation":{"fields":{"queue":{"type":"string","id":1},"indexes":{"rule":"repeated","type":"uint64","id":2}}},"LockToken":{"fields":{"name":{"type":"string","id":1},"token":{"type":"uint64","id":2}}},"SessionCall":{"fields":{"session":{"type":"uint64","id":1},"sequence":{"type":"uint64","id":2},"acknowledged":{"type":"uint64","id":3}}},"IdempotencyKey":{"oneofs":{"_mintedAt":{"oneof":["mintedAt"]}},"fields":{"key":{"type":"bytes","id":1},"mintedAt":{"type":"uint64","id":2,"protoName":"minted_at","options":{"proto3_optional":true}}}},"AppendResponse":{"fields":{"firstIndex":{"type":"uint64","id":1,"protoName":"first_index"},"lastIndex":{"type":"uint64","id":2,"protoName":"last_index"},"duplicate":{"type":"bool","id":3}}},"LookupKeyRequest":{"fields":{"key":{"type":"IdempotencyKey","id":1},"stream":{"type":"string","id":2},"consistency":{"type":"Consistency","id":3}}},"LookupKeyResponse":{"fields":{"appended":{"type":"AppendResponse","id":1}}},"OpenSessionRequest":{"fields":{}},"OpenSessionResponse":{"fields":{"session":{"type":"uint64","id":1}}},"CloseSessionRequest":{"fields":{"session":{"type":"uint64","id":1}}},"CloseSessionResponse":{"fields":{}},"AppendStreamRequest":{"fields":{"requestId":{"type":"uint64","id":1,"protoName":"request_id"},"timeoutMs":{"type":"uint32","id":3,"protoName":"timeout_ms"},"appends":{"rule":"repeated","type":"AppendRequest","id":5}},"reserved":[[2,2],[4,4]]},"AppendStreamResponse":{"fields":{"requestId":{"type":"uint64","id":1,"protoName":"request_id"},"failure":{"type":"Failure","id":3},"outcomes":{"rule":"repeated","type":"AppendOutcome","id":5}},"reserved":[[2,2],[4,4]]},"AppendOutcome":{"fields":{"appended":{"type":"AppendResponse","id":1},"failure":{"type":"Failure","id":2},"stored":{"rule":"repeated","type":"Entry","id":3}}},"Entry":{"fields":{"index":{"type":"uint64","id":1},"payload":{"type":"bytes","id":2},"time":{"type":"google.protobuf.Timestamp","id":3},"headers":{"keyType":"string","type":"string","id":4},"type":{"type":"string","id":5},"tags":{"rule":"repeated","type":"string","id":6},"grant":{"type":"string","id":7},"tombstone":{"type":"Tombstone","id":8},"redacted":{"type":"bool","id":9},"dueTime":{"type":"google.protobuf.Timestamp","id":10,"protoName":"due_time"},"system":{"type":"bool","id":11},"redactionMarker":{"type":"bool","id":12,"protoName":"redaction_marker"}}},"ReadMode":{"values":{"READ_MODE_UNSPECIFIED":0,"READ_MODE_STATE":1,"READ_MODE_EVENTS":2,"READ_MODE_CHANGES":3,"READ_MODE_RAW":4}},"ReadRequest":{"oneofs":{"_stream":{"oneof":["stream"]}},"fields":{"stream":{"type":"string","id":6,"options":{"proto3_optional":true}},"query":{"type":"Query","id":7},"mode":{"type":"ReadMode","id":14},"position":{"type":"string","id":15},"from":{"type":"uint64","id":1},"reverse":{"type":"bool","id":5},"limit":{"type":"uint64","id":2},"maxBytes":{"type":"uint32","id":4,"protoName":"max_bytes"},"consistency":{"type":"Consistency","id":3},"retainedOnly":{"type":"bool","id":9,"protoName":"retained_only"}},"reserved":[[8,8],[10,13]]},"ReadStreamRequest":{"fields":{"requestId":{"type":"uint64","id":1,"protoName":"request_id"},"consistency":{"type":"Consistency","id":2},"reads":{"rule":"repeated","type":"ReadRequest","id":3},"timeoutMs":{"type":"uint32","id":4,"protoName":"timeout_ms"}}},"ReadStreamResponse":{"fields":{"pages":{"rule":"repeated","type":"ReadResponse","id":1},"requestId":{"type":"uint64","id":2,"protoName":"request_id"},"failure":{"type":"Failure","id":3}}},"ReadResponse":{"fields":{"entries":{"rule":"repeated","type":"Entry","id":1},"more":{"type":"bool","id":9},"position":{"type":"string","id":10},"cacheable":{"type":"bool","id":11},"next":{"type":"uint64","id":2},"firstIndex":{"type":"uint64","id":3,"protoName":"first_index"},"lastIndex":{"type":"uint64","id":4,"protoName":"last_index"},"through":{"type":"uint64","id":5}},"reserved":[[6,8]]},"SubscribeRequest":{"oneofs":{"start":{"oneof":["from","firstRetained","now","time"]},"_stream":{"oneof":["stream"]},"end":{"oneof":["until","tail"]}},"fields":{"from":{"type":"uint64","id":1},"firstRetained":{"type":"FirstRetained","id":2,"protoName":"first_retained"},"now":{"type":"Now","id":3},"time":{"type":"google.protobuf.Timestamp","id":5},"position":{"type":"string","id":16},"consumer":{"type":"string","id":4},"stream":{"type":"string","id":17,"options":{"proto3_optional":true}},"query":{"type":"Query","id":10},"mode":{"type":"ReadMode","id":18},"retainedOnly":{"type":"bool","id":11,"protoName":"retained_only"},"requireLeader":{"type":"bool","id":35,"protoName":"require_leader"},"until":{"type":"uint64","id":7},"tail":{"type":"AtTail","id":8}},"reserved":[[12,15]]},"FirstRetained":{"fields":{}},"Now":{"fields":{}},"AtTail":{"fields":{}},"SubscribeResponse":{"oneofs":{"event":{"oneof":["caughtUp","heartbeat"]}},"fields":{"entries":{"rule":"repeated","type":"Entry","id":1},"redacted":{"rule":"repeated","type":"Entry","id":7},"through":{"type":"uint64","id":4},"position":{"type":"string","id":6},"caughtUp":{"type":"CaughtUp","id":2,"protoName":"caught_up"},"heartbeat":{"type":"Heartbeat","id":3}},"reserved":[[5,5]]},"CaughtUp":{"fields":{"lastIndex":{"type":"uint64","id":1,"protoName":"last_index"}}},"Heartbeat":{"fields":{"lastIndex":{"type":"uint64","id":1,"protoName":"last_index"}}},"TailRequest":{"fields":{"consistency":{"type":"Consistency","id":1}}},"TailResponse":{"oneofs":{"_lastPurgedTombstone":{"oneof":["lastPurgedTombstone"]}},"fields":{"lastIndex":{"type":"uint64","id":1,"protoName":"last_index"},"firstIndex":{"type":"uint64","id":2,"protoName":"first_index"},"position":{"type":"string","id":3},"lastPurgedTombstone":{"type":"uint64","id":4,"protoName":"last_purged_tombstone","options":{"proto3_optional":true}}}},"ListStreamsRequest":{"fields":{"category":{"type":"string","id":1},"after":{"type":"string","id":2},"limit":{"type":"uint32","id":3},"consistency":{"type":"Consistency","id":4},"position":{"type":"string","id":5}}},"StreamInfo":{"fields":{"name":{"type":"string","id":1},"version":{"type":"uint64","id":2},"time":{"type":"google.protobuf.Timestamp","id":3}}},"ListStreamsResponse":{"fields":{"streams":{"rule":"repeated","type":"StreamInfo","id":1},"position":{"type":"string","id":3},"next":{"type":"string","id":2}}},"ListTypesRequest":{"fields":{"after":{"type":"string","id":1},"limit":{"type":"uint32","id":2},"consistency":{"type":"Consistency","id":3}}},"ListTypesResponse":{"fields":{"types":{"rule":"repeated","type":"string","id":1},"next":{"type":"string","id":2}}},"Reason":{"values":{"REASON_UNSPECIFIED":0,"REASON_NO_LEADER":1,"REASON_OUTCOME_UNKNOWN":2,"REASON_DEADLINE":3,"REASON_BEHIND":5,"REASON_SEQUENCE_GAP":8,"REASON_NOT_ACTIVE":14,"REASON_COMPACTED":15,"REASON_BEYOND_TAIL":16,"REASON_BACKPRESSURE":27,"REASON_DISK_FULL":28,"REASON_INVALID":34,"REASON_DAMAGED":40,"REASON_INTERNAL":43,"REASON_TRANSPORT":64,"REASON_OTHER_LOG":67,"REASON_FENCED":68,"REASON_CLOSED":69,"REASON_UNAUTHENTICATED":70,"REASON_PERMISSION_DENIED":71,"REASON_CONDITION_FAILED":75,"REASON_LEASE_LOST":76,"REASON_DEMOTED":80,"REASON_QUOTA_EXCEEDED":82,"REASON_LOG_MOVED":110,"REASON_UNAVAILABLE":111,"REASON_INTERRUPTED":112,"REASON_NO_CAPACITY":113,"REASON_FORGOTTEN":114,"REASON_NOT_FOUND":115,"REASON_CONFLICT":116,"REASON_TOO_MANY":117,"REASON_TOO_LARGE":118,"REASON_DIVERGED":119},"reserved":[[4,4],[6,7],[9,13],[17,26],[29,33],[35,39],[41,42],[44,63],[65,66],[72,74],[77,79],[81,81],[83,109]]},"Resource":{"values":{"RESOURCE_UNSPECIFIED":0,"RESOURCE_REQUEST":1,"RESOURCE_ENTRY":2,"RESOURCE_INDEX":3,"RESOURCE_KEY":4,"RESOURCE_SESSION":5,"RESOURCE_SEQUENCE":6,"RESOURCE_SUBSCRIPTION":7,"RESOURCE_CONSUMER":8,"RESOURCE_QUEUE":9,"RESOURCE_JOB":10,"RESOURCE_LOCK":11,"RESOURCE_SCHEDULE":12,"RESOURCE_CHECKPOINT":13,"RESOURCE_TRANSFER":14,"RESOURCE_CONNECTION":15,"RESOURCE_TOKEN":16,"RESOURCE_DISK":17,"RESOURCE_MEMBER":18,"RESOURCE_LEARNER":19,"RESOURCE_LEADERSHIP":20,"RESOURCE_CONFIGURATION":21,"RESOURCE_PENDING_CHANGE":22,"RESOURCE_SETTINGS":23,"RESOURCE_FORMAT_LEVEL":24,"RESOURCE_DEMOTION":25,"RESOURCE_MACHINE":26}},"Outcome":{"values":{"OUTCOME_UNSPECIFIED":0,"OUTCOME_NOT_APPENDED":1,"OUTCOME_UNKNOWN":2}},"Failure":{"oneofs":{"_tail":{"oneof":["tail"]},"_firstIndex":{"oneof":["firstIndex"]},"_expectedSequence":{"oneof":["expectedSequence"]},"_checkpoint":{"oneof":["checkpoint"]},"_next":{"oneof":["next"]},"_fencingEpoch":{"oneof":["fencingEpoch"]},"_conflict":{"oneof":["conflict"]},"_canReload":{"oneof":["canReload"]}},"fields":{"code":{"type":"uint32","id":1},"message":{"type":"string","id":2},"tail":{"type":"uint64","id":3,"options":{"proto3_optional":true}},"firstIndex":{"type":"uint64","id":4,"protoName":"first_index","options":{"proto3_optional":true}},"expectedSequence":{"type":"uint64","id":5,"protoName":"expected_sequence","options":{"proto3_optional":true}},"checkpoint":{"type":"uint64","id":6,"options":{"proto3_optional":true}},"reason":{"type":"Reason","id":7},"outcome":{"type":"Outcome","id":8},"retryAfter":{"type":"google.protobuf.Duration","id":9,"protoName":"retry_after"},"state":{"type":"MemberState","id":10},"next":{"type":"uint64","id":11,"options":{"proto3_optional":true}},"fencingEpoch":{"type":"uint64","id":12,"protoName":"fencing_epoch","options":{"proto3_optional":true}},"conflict":{"type":"uint64","id":13,"options":{"proto3_optional":true}},"resource":{"type":"Resource","id":14},"canReload":{"type":"bool","id":15,"protoName":"can_reload","options":{"proto3_optional":true}}}},"Cluster":{"methods":{"Status":{"requestType":"StatusRequest","responseType":"StatusResponse"},"History":{"requestType":"HistoryRequest","responseType":"HistoryResponse"},"WatchRole":{"requestType":"WatchRoleRequest","responseType":"WatchRoleResponse","responseStream":true},"ServerInfo":{"requestType":"ServerInfoRequest","responseType":"ServerInfoResponse"}}},"MemberState":{"values":{"MEMBER_STATE_UNSPECIFIED":0,"MEMBER_STATE_UNINITIALIZED":1,"MEMBER_STATE_JOINING":2,"MEMBER_STATE_RECOVERING":3,"MEMBER_STATE_ACTIVE":4,"MEMBER_STATE_QUARANTINED":5,"MEMBER_STATE_REMOVED":6,"MEMBER_STATE_HALTED":7}},"Role":{"values":{"ROLE_UNSPECIFIED":0,"ROLE_NONE":1,"ROLE_LEARNER":2,"ROLE_FOLLOWER":3,"ROLE_CANDIDATE":4,"ROLE_LEADER":5}},"Ballot":{"fields":{"round":{"type":"uint64","id":1},"member":{"type":"fixed64","id":2}}},"ConfiguredMember":{"fields":{"member":{"type":"fixed64","id":1},"name":{"type":"string","id":2},"voter":{"type":"bool","id":3}}},"Configuration":{"fields":{"version":{"type":"uint64","id":1},"slot":{"type":"uint64","id":2},"effectiveFrom":{"type":"uint64","id":3,"protoName":"effective_from"},"members":{"rule":"repeated","type":"ConfiguredMember","id":4},"operationId":{"type":"bytes","id":5,"protoName":"operation_id"}}},"PeerStatus":{"oneofs":{"_lagEntries":{"oneof":["lagEntries"]}},"fields":{"member":{"type":"fixed64","id":1},"name":{"type":"string","id":2},"incarnation":{"type":"uint64","id":3},"connected":{"type":"bool","id":4},"durableThrough":{"type":"uint64","id":5,"protoName":"durable_through"},"silentMs":{"type":"uint64","id":6,"protoName":"silent_ms"},"caughtUp":{"type":"bool","id":7,"protoName":"caught_up"},"roundTrip":{"type":"google.protobuf.Duration","id":8,"protoName":"round_trip"},"lagEntries":{"type":"uint64","id":9,"protoName":"lag_entries","options":{"proto3_optional":true}},"lag":{"type":"google.protobuf.Duration","id":10},"gaveUpLeadership":{"type":"bool","id":11,"protoName":"gave_up_leadership"}}},"RemovedMember":{"fields":{"member":{"type":"fixed64","id":1},"name":{"type":"string","id":2},"version":{"type":"uint64","id":3},"retired":{"type":"bool","id":4}}},"StatusRequest":{"fields":{}},"StatusResponse":{"oneofs":{"_leader":{"oneof":["leader"]},"_unreachableLeader":{"oneof":["unreachableLeader"]},"_cause":{"oneof":["cause"]}},"fields":{"member":{"type":"fixed64","id":1},"name":{"type":"string","id":2},"incarnation":{"type":"uint64","id":3},"state":{"type":"MemberState","id":4},"clusterId":{"type":"bytes","id":5,"protoName":"cluster_id"},"genesisDigest":{"type":"bytes","id":6,"protoName":"genesis_digest"},"role":{"type":"Role","id":7},"promised":{"type":"Ballot","id":8},"leader":{"type":"fixed64","id":9,"options":{"proto3_optional":true}},"leaderBallot":{"type":"Ballot","id":10,"protoName":"leader_ballot"},"fencingEpoch":{"type":"uint64","id":11,"protoName":"fencing_epoch"},"trimThrough":{"type":"uint64","id":12,"protoName":"trim_through"},"chosenThrough":{"type":"uint64","id":13,"protoName":"chosen_through"},"durableThrough":{"type":"uint64","id":14,"protoName":"durable_through"},"appliedSlot":{"type":"uint64","id":15,"protoName":"applied_slot"},"lastIndex":{"type":"uint64","id":16,"protoName":"last_index"},"configuration":{"type":"Configuration","id":17},"configurationInForce":{"type":"bool","id":18,"protoName":"configuration_in_force"},"peers":{"rule":"repeated","type":"PeerStatus","id":19},"removed":{"rule":"repeated","type":"RemovedMember","id":20},"ready":{"type":"bool","id":21},"reason":{"type":"string","id":22},"version":{"type":"string","id":23},"settings":{"type":"Settings","id":24},"lease":{"type":"bool","id":25},"readsUnderLease":{"type":"uint64","id":26,"protoName":"reads_under_lease"},"disk":{"type":"Disk","id":27},"accessVersion":{"type":"string","id":28,"protoName":"access_version"},"demoted":{"type":"bool","id":29},"damage":{"type":"string","id":30},"history":{"type":"HistoryStatus","id":31},"unreachableLeader":{"type":"fixed64","id":41,"protoName":"unreachable_leader","options":{"proto3_optional":true}},"behind":{"type":"bool","id":42},"retentionRules":{"rule":"repeated","type":"RetentionRule","id":43,"protoName":"retention_rules"},"cause":{"type":"NotReadyCause","id":44,"options":{"proto3_optional":true}}},"reserved":[[40,40]]},"NotReadyCause":{"values":{"NOT_READY_CAUSE_UNSPECIFIED":0,"NOT_READY_CAUSE_OTHER":1,"NOT_READY_CAUSE_DIVERGED":2,"NOT_READY_CAUSE_RESTORED_COPY":3,"NOT_READY_CAUSE_UNDECIDED":4}},"HistoryStatus":{"oneofs":{"_graceLeftMs":{"oneof":["graceLeftMs"]}},"fields":{"files":{"type":"uint64","id":1},"bytes":{"type":"uint64","id":2},"sealedThrough":{"type":"uint64","id":3,"protoName":"sealed_through"},"compactedThrough":{"type":"uint64","id":4,"protoName":"compacted_through"},"removedThrough":{"type":"uint64","id":5,"protoName":"removed_through"},"policy":{"type":"RetentionPolicy","id":6},"graceLeftMs":{"type":"uint64","id":7,"protoName":"grace_left_ms","options":{"proto3_optional":true}},"purge":{"type":"PurgeStatus","id":8},"missingFiles":{"rule":"repeated","type":"MissingFile","id":9,"protoName":"missing_files"},"tiering":{"type":"TieringStatus","id":10},"streamsExceedRetention":{"type":"bool","id":11,"protoName":"streams_exceed_retention"}}},"TieringStatus":{"oneofs":{"_localBytesLimit":{"oneof":["localBytesLimit"]}},"fields":{"enabled":{"type":"bool","id":1},"localBytesLimit":{"type":"uint64","id":2,"protoName":"local_bytes_limit","options":{"proto3_optional":true}},"localFiles":{"type":"uint64","id":3,"protoName":"local_files"},"localBytes":{"type":"uint64","id":4,"protoName":"local_bytes"},"remoteFiles":{"type":"uint64","id":5,"protoName":"remote_files"},"remoteBytes":{"type":"uint64","id":6,"protoName":"remote_bytes"},"unverifiedBytes":{"type":"uint64","id":7,"protoName":"unverified_bytes"},"recalling":{"type":"bool","id":8},"dependsOnArchive":{"type":"bool","id":9,"protoName":"depends_on_archive"},"damagedFiles":{"rule":"repeated","type":"MissingFile","id":10,"protoName":"damaged_files"},"tableBytes":{"type":"uint64","id":11,"protoName":"table_bytes"},"evictedBytes":{"type":"uint64","id":12,"protoName":"evicted_bytes"}}},"MissingFile":{"fields":{"name":{"type":"string","id":1},"firstIndex":{"type":"uint64","id":2,"protoName":"first_index"},"lastIndex":{"type":"uint64","id":3,"protoName":"last_index"}}},"PurgeStatus":{"oneofs":{"_archivePurgedThrough":{"oneof":["archivePurgedThrough"]}},"fields":{"deletedThrough":{"type":"uint64","id":1,"protoName":"deleted_through"},"purgedThrough":{"type":"uint64","id":2,"protoName":"purged_through"},"waitsFor":{"rule":"repeated","type":"string","id":3,"protoName":"waits_for"},"overdue":{"type":"bool","id":4},"archivePurgedThrough":{"type":"uint64","id":5,"protoName":"archive_purged_through","options":{"proto3_optional":true}},"copies":{"rule":"repeated","type":"CopyStatus","id":20}}},"CopyStatus":{"oneofs":{"_dueInMs":{"oneof":["dueInMs"]}},"fields":{"kind":{"type":"string","id":1},"name":{"type":"string","id":2},"cleanThrough":{"type":"uint64","id":3,"protoName":"clean_through"},"unknown":{"type":"bool","id":4},"waitsFor":{"type":"string","id":5,"protoName":"waits_for"},"dueInMs":{"type":"uint64","id":6,"protoName":"due_in_ms","options":{"proto3_optional":true}}}},"RetentionPolicy":{"oneofs":{"_gracePeriodMs":{"oneof":["gracePeriodMs"]},"_purgeWithinMs":{"oneof":["purgeWithinMs"]}},"fields":{"rules":{"rule":"repeated","type":"RetentionRule","id":1},"gracePeriodMs":{"type":"uint64","id":2,"protoName":"grace_period_ms","options":{"proto3_optional":true}},"purgeWithinMs":{"type":"uint64","id":3,"protoName":"purge_within_ms","options":{"proto3_optional":true}}}},"RetentionRule":{"oneofs":{"_category":{"oneof":["category"]},"_maxAgeMs":{"oneof":["maxAgeMs"]},"_maxIdleMs":{"oneof":["maxIdleMs"]},"_keepLast":{"oneof":["keepLast"]}},"fields":{"types":{"rule":"repeated","type":"string","id":1},"category":{"type":"string","id":2,"options":{"proto3_optional":true}},"maxAgeMs":{"type":"uint64","id":3,"protoName":"max_age_ms","options":{"proto3_optional":true}},"maxIdleMs":{"type":"uint64","id":4,"protoName":"max_idle_ms","options":{"proto3_optional":true}},"keepLast":{"type":"uint64","id":5,"protoName":"keep_last","options":{"proto3_optional":true}},"forever":{"type":"bool","id":6},"truncate":{"type":"bool","id":7}}},"Disk":{"fields":{"freeBytes":{"type":"uint64","id":1,"protoName":"free_bytes"},"reserveBytes":{"type":"uint64","id":2,"protoName":"reserve_bytes"},"spaceLevel":{"type":"SpaceLevel","id":3,"protoName":"space_level"},"totalBytes":{"type":"uint64","id":4,"protoName":"total_bytes"},"stalled":{"type":"bool","id":5}}},"SpaceLevel":{"values":{"SPACE_LEVEL_UNSPECIFIED":0,"SPACE_LEVEL_PLENTY":1,"SPACE_LEVEL_LOW":2,"SPACE_LEVEL_FULL":3,"SPACE_LEVEL_SPENT":4}},"HistoryRequest":{"fields":{}},"LeadershipRecord":{"fields":{"fencingEpoch":{"type":"uint64","id":1,"protoName":"fencing_epoch"},"ballot":{"type":"Ballot","id":2}}},"HistoryResponse":{"fields":{"configurations":{"rule":"repeated","type":"Configuration","id":1},"leaders":{"rule":"repeated","type":"LeadershipRecord","id":2}}},"Settings":{"oneofs":{"_formatLevel":{"oneof":["formatLevel"]},"_sealBytes":{"oneof":["sealBytes"]}},"fields":{"version":{"type":"uint64","id":1},"election":{"type":"Election","id":2},"reads":{"type":"Reads","id":3},"limits":{"type":"Limits","id":4},"retention":{"type":"Retention","id":5},"formatLevel":{"type":"uint32","id":6,"protoName":"format_level","options":{"proto3_optional":true}},"sealBytes":{"type":"uint64","id":7,"protoName":"seal_bytes","options":{"proto3_optional":true}}}},"Election":{"fields":{"heartbeatMs":{"type":"uint32","id":1,"protoName":"heartbeat_ms"},"timeoutMs":{"type":"uint32","id":2,"protoName":"timeout_ms"}}},"Reads":{"oneofs":{"_clockDriftPercent":{"oneof":["clockDriftPercent"]}},"fields":{"leases":{"type":"bool","id":1},"clockDriftPercent":{"type":"uint32","id":2,"protoName":"clock_drift_percent","options":{"proto3_optional":true}}}},"Limits":{"fields":{"entryBytes":{"type":"uint32","id":1,"protoName":"entry_bytes"},"requestBytes":{"type":"uint32","id":2,"protoName":"request_bytes"},"sessionRows":{"type":"uint32","id":3,"protoName":"session_rows"},"sessionIdleMs":{"type":"uint64","id":4,"protoName":"session_idle_ms"}}},"Retention":{"oneofs":{"_entries":{"oneof":["entries"]},"_bytes":{"oneof":["bytes"]},"_ageMs":{"oneof":["ageMs"]},"_deduplicationWindowMs":{"oneof":["deduplicationWindowMs"]}},"fields":{"entries":{"type":"uint64","id":1,"options":{"proto3_optional":true}},"bytes":{"type":"uint64","id":2,"options":{"proto3_optional":true}},"ageMs":{"type":"uint64","id":3,"protoName":"age_ms","options":{"proto3_optional":true}},"deduplicationWindowMs":{"type":"uint64","id":4,"protoName":"deduplication_window_ms","options":{"proto3_optional":true}}}},"WatchRoleRequest":{"fields":{}},"WatchRoleResponse":{"oneofs":{"_leader":{"oneof":["leader"]}},"fields":{"role":{"type":"Role","id":1},"leads":{"type":"bool","id":2},"fencingEpoch":{"type":"uint64","id":3,"protoName":"fencing_epoch"},"leader":{"type":"fixed64","id":4,"options":{"proto3_optional":true}},"remote":{"type":"bool","id":5}}},"ServerInfoRequest":{"fields":{}},"ServerInfoResponse":{"fields":{"version":{"type":"string","id":1},"features":{"rule":"repeated","type":"string","id":2},"limits":{"type":"ServerLimits","id":3},"readsFormatLevel":{"type":"uint32","id":4,"protoName":"reads_format_level"},"log":{"type":"string","id":5},"state":{"type":"MemberState","id":6},"succession":{"rule":"repeated","type":"string","id":16}}},"ServerLimits":{"fields":{"entryBytes":{"type":"uint64","id":1,"protoName":"entry_bytes"},"requestBytes":{"type":"uint64","id":2,"protoName":"request_bytes"},"requestEntries":{"type":"uint64","id":3,"protoName":"request_entries"},"keyBytes":{"type":"uint64","id":4,"protoName":"key_bytes"},"nameBytes":{"type":"uint64","id":5,"protoName":"name_bytes"},"consumers":{"type":"uint64","id":6},"checkpoints":{"type":"uint64","id":7},"headers":{"type":"uint64","id":8},"requestHeaders":{"type":"uint64","id":9,"protoName":"request_headers"},"headerNameBytes":{"type":"uint64","id":10,"protoName":"header_name_bytes"},"headerValueBytes":{"type":"uint64","id":11,"protoName":"header_value_bytes"}}},"Consumers":{"methods":{"RegisterConsumer":{"requestType":"RegisterConsumerRequest","responseType":"RegisterConsumerResponse"},"AdvanceConsumer":{"requestType":"AdvanceConsumerRequest","responseType":"AdvanceConsumerResponse"},"SeekConsumer":{"requestType":"SeekConsumerRequest","responseType":"SeekConsumerResponse"},"DeleteConsumer":{"requestType":"DeleteConsumerRequest","responseType":"DeleteConsumerResponse"},"GetConsumer":{"requestType":"GetConsumerRequest","responseType":"GetConsumerResponse"},"ListConsumers":{"requestType":"ListConsumersRequest","responseType":"ListConsumersResponse"}}},"RegisterConsumerRequest":{"oneofs":{"_index":{"oneof":["index"]}},"fields":{"name":{"type":"string","id":1},"index":{"type":"uint64","id":2,"options":{"proto3_optional":true}},"expiry":{"type":"google.protobuf.Duration","id":3}}},"RegisterConsumerResponse":{"fields":{"created":{"type":"bool","id":2},"index":{"type":"uint64","id":1},"lag":{"type":"uint64","id":3}}},"AdvanceConsumerRequest":{"fields":{"name":{"type":"string","id":1},"index":{"type":"uint64","id":2}}},"AdvanceConsumerResponse":{"fields":{"index":{"type":"uint64","id":1},"lag":{"type":"uint64","id":2}}},"SeekConsumerRequest":{"oneofs":{"_index":{"oneof":["index"]}},"fields":{"name":{"type":"string","id":1},"index":{"type":"uint64","id":2,"options":{"proto3_optional":true}}}},"SeekConsumerResponse":{"fields":{"index":{"type":"uint64","id":1},"lag":{"type":"uint64","id":2}}},"DeleteConsumerRequest":{"fields":{"name":{"type":"string","id":1}}},"DeleteConsumerResponse":{"fields":{}},"ListConsumersRequest":{"fields":{"consistency":{"type":"Consistency","id":1}}},"GetConsumerRequest":{"fields":{"name":{"type":"string","id":1},"consistency":{"type":"Consistency","id":2}}},"GetConsumerResponse":{"fields":{"consumer":{"type":"Consumer","id":1},"firstIndex":{"type":"uint64","id":2,"protoName":"first_index"},"lastIndex":{"type":"uint64","id":3,"protoName":"last_index"}}},"Consumer":{"fields":{"lag":{"type":"uint64","id":3},"name":{"type":"string","id":1},"index":{"type":"uint64","id":2},"expiry":{"type":"google.protobuf.Duration","id":4}}},"ListConsumersResponse":{"fields":{"consumers":{"rule":"repeated","type":"Consumer","id":1},"firstIndex":{"type":"uint64","id":2,"protoName":"first_index"},"lastIndex":{"type":"uint64","id":3,"protoName":"last_index"}}},"Queues":{"methods":{"CreateQueue":{"requestType":"CreateQueueRequest","responseType":"CreateQueueResponse"},"UpdateQueue":{"requestType":"UpdateQueueRequest","responseType":"UpdateQueueResponse"},"Claim":{"requestType":"ClaimRequest","responseType":"ClaimResponse"},"Settle":{"requestType":"SettleRequest","responseType":"SettleResponse"},"GetQueue":{"requestType":"GetQueueRequest","responseType":"GetQueueResponse"},"ListQueues":{"requestType":"ListQueuesRequest","responseType":"ListQueuesResponse"},"DeleteQueue":{"requestType":"DeleteQueueRequest","responseType":"DeleteQueueResponse"},"ListJobs":{"requestType":"ListJobsRequest","responseType":"ListJobsResponse"},"GetJob":{"requestType":"GetJobRequest","responseType":"GetJobResponse"},"CancelJobs":{"requestType":"CancelJobsRequest","responseType":"CancelJobsResponse"},"RetryJobs":{"requestType":"RetryJobsRequest","responseType":"RetryJobsResponse"}}},"QueueConfig":{"oneofs":{"_maxLeased":{"oneof":["maxLeased"]},"_rate":{"oneof":["rate"]},"_runRedacted":{"oneof":["runRedacted"]},"_deadLetterType":{"oneof":["deadLetterType"]}},"fields":{"query":{"type":"Query","id":1},"lease":{"type":"google.protobuf.Duration","id":2},"maxAttempts":{"type":"uint32","id":3,"protoName":"max_attempts"},"backoff":{"type":"google.protobuf.Duration","id":4},"maxBackoff":{"type":"google.protobuf.Duration","id":5,"protoName":"max_backoff"},"orderBy":{"type":"string","id":6,"protoName":"order_by"},"maxInFlight":{"type":"uint32","id":7,"protoName":"max_in_flight"},"maxDeadLetters":{"type":"uint32","id":8,"protoName":"max_dead_letters"},"timeout":{"type":"google.protobuf.Duration","id":9},"maxLeased":{"type":"uint32","id":10,"protoName":"max_leased","options":{"proto3_optional":true}},"rate":{"type":"double","id":11,"options":{"proto3_optional":true}},"onDeadLetter":{"type":"OnDeadLetter","id":12,"protoName":"on_dead_letter"},"runRedacted":{"type":"bool","id":13,"protoName":"run_redacted","options":{"proto3_optional":true}},"maxPerGroup":{"type":"uint32","id":14,"protoName":"max_per_group"},"deadLetterType":{"type":"string","id":15,"protoName":"dead_letter_type","options":{"proto3_optional":true}},"allEntries":{"type":"bool","id":16,"protoName":"all_entries"},"deadLetterTtl":{"type":"google.protobuf.Duration","id":17,"protoName":"dead_letter_ttl"}}},"OnDeadLetter":{"values":{"ON_DEAD_LETTER_UNSPECIFIED":0,"ON_DEAD_LETTER_CONTINUE":1,"ON_DEAD_LETTER_BLOCK":2}},"CreateQueueRequest":{"oneofs":{"_after":{"oneof":["after"]}},"fields":{"name":{"type":"string","id":1},"config":{"type":"QueueConfig","id":2},"after":{"type":"uint64","id":3,"options":{"proto3_optional":true}}}},"CreateQueueResponse":{"fields":{"created":{"type":"bool","id":1}}},"UpdateQueueRequest":{"oneofs":{"_paused":{"oneof":["paused"]},"_after":{"oneof":["after"]}},"fields":{"name":{"type":"string","id":1},"config":{"type":"QueueConfig","id":2},"paused":{"type":"bool","id":3,"options":{"proto3_optional":true}},"after":{"type":"uint64","id":4,"options":{"proto3_optional":true}},"skipExpired":{"type":"bool","id":5,"protoName":"skip_expired"},"updateMask":{"rule":"repeated","type":"string","id":6,"protoName":"update_mask"}}},"UpdateQueueResponse":{"fields":{}},"ClaimRequest":{"fields":{"queues":{"rule":"repeated","type":"string","id":6},"max":{"type":"uint32","id":2},"wait":{"type":"google.protobuf.Duration","id":3},"worker":{"type":"string","id":4},"weights":{"rule":"repeated","type":"uint32","id":7},"id":{"type":"string","id":8},"cancel":{"type":"bool","id":9},"queries":{"rule":"repeated","type":"Query","id":10}},"reserved":[[1,1],[5,5]]},"ClaimResponse":{"fields":{"jobs":{"rule":"repeated","type":"Job","id":1},"lease":{"type":"google.protobuf.Duration","id":2},"waited":{"type":"google.protobuf.Duration","id":3},"timeout":{"type":"google.protobuf.Duration","id":4},"queue":{"type":"string","id":5},"idUsed":{"type":"bool","id":6,"protoName":"id_used"}}},"Job":{"fields":{"entry":{"type":"Entry","id":1},"attempt":{"type":"uint32","id":2},"receipt":{"type":"string","id":3},"streamEnded":{"type":"bool","id":4,"protoName":"stream_ended"}}},"SettleRequest":{"oneofs":{"action":{"oneof":["ack","fail","extend","deadLetter","release"]}},"fields":{"queue":{"type":"string","id":1},"receipts":{"rule":"repeated","type":"string","id":2},"ack":{"type":"Ack","id":3},"fail":{"type":"Fail","id":4},"extend":{"type":"Extend","id":5},"deadLetter":{"type":"DeadLetter","id":6,"protoName":"dead_letter"},"release":{"type":"Release","id":7}},"nested":{"Ack":{"fields":{}},"Fail":{"fields":{"delay":{"type":"google.protobuf.Duration","id":1},"error":{"type":"string","id":2}}},"Release":{"fields":{"delay":{"type":"google.protobuf.Duration","id":1}}},"Extend":{"fields":{"lease":{"type":"google.protobuf.Duration","id":1}}},"DeadLetter":{"fields":{"error":{"type":"string","id":1}}}}},"SettleResponse":{"fields":{"lost":{"rule":"repeated","type":"string","id":1}}},"GetQueueRequest":{"fields":{"name":{"type":"string","id":1},"consistency":{"type":"Consistency","id":2}}},"GetQueueResponse":{"fields":{"queue":{"type":"Queue","id":1}}},"ListQueuesRequest":{"fields":{"consistency":{"type":"Consistency","id":1}}},"ListQueuesResponse":{"fields":{"queues":{"rule":"repeated","type":"Queue","id":1}}},"Queue":{"fields":{"name":{"type":"string","id":1},"config":{"type":"QueueConfig","id":2},"backlog":{"type":"uint64","id":3},"leased":{"type":"uint32","id":4},"deadLetters":{"type":"uint32","id":6,"protoName":"dead_letters"},"acknowledged":{"type":"uint64","id":7},"scanned":{"type":"uint64","id":8},"oldestIndex":{"type":"uint64","id":9,"protoName":"oldest_index"},"oldestTime":{"type":"google.protobuf.Timestamp","id":10,"protoName":"oldest_time"},"stalled":{"type":"string","id":11},"paused":{"type":"bool","id":12},"scheduled":{"type":"uint64","id":13},"cancelled":{"type":"uint64","id":14},"retrying":{"type":"uint32","id":15},"estimated":{"type":"bool","id":16},"outcomesFrom":{"type":"uint64","id":17,"protoName":"outcomes_from"},"records":{"type":"uint32","id":18},"recordLimit":{"type":"uint32","id":19,"protoName":"record_limit"},"expiredDeadLetters":{"type":"uint64","id":20,"protoName":"expired_dead_letters"},"undeclaredJobs":{"type":"uint32","id":21,"protoName":"undeclared_jobs"},"undeclaredType":{"type":"string","id":22,"protoName":"undeclared_type"}},"reserved":[[5,5]]},"DeleteQueueRequest":{"fields":{"name":{"type":"string","id":1},"ifEmpty":{"type":"bool","id":2,"protoName":"if_empty"}}},"DeleteQueueResponse":{"fields":{}},"JobState":{"values":{"JOB_STATE_UNSPECIFIED":0,"JOB_STATE_AVAILABLE":1,"JOB_STATE_SCHEDULED":2,"JOB_STATE_LEASED":3,"JOB_STATE_RETRYING":4,"JOB_STATE_BLOCKED":5,"JOB_STATE_DEAD":6}},"JobInfo":{"oneofs":{"_errorSummary":{"oneof":["errorSummary"]}},"fields":{"entry":{"type":"Entry","id":1},"state":{"type":"JobState","id":2},"attempts":{"type":"uint32","id":3},"error":{"type":"string","id":4},"worker":{"type":"string","id":5},"startTime":{"type":"google.protobuf.Timestamp","id":6,"protoName":"start_time"},"nextTime":{"type":"google.protobuf.Timestamp","id":7,"protoName":"next_time"},"errorSummary":{"type":"string","id":8,"protoName":"error_summary","options":{"proto3_optional":true}}}},"ListJobsRequest":{"fields":{"queue":{"type":"string","id":1},"state":{"type":"JobState","id":2},"after":{"type":"uint64","id":3},"limit":{"type":"uint32","id":4},"consistency":{"type":"Consistency","id":5},"stream":{"type":"string","id":6}}},"ListJobsResponse":{"fields":{"jobs":{"rule":"repeated","type":"JobInfo","id":1},"next":{"type":"uint64","id":2}}},"GetJobRequest":{"fields":{"queue":{"type":"string","id":1},"index":{"type":"uint64","id":2},"consistency":{"type":"Consistency","id":3}}},"GetJobResponse":{"fields":{"job":{"type":"JobInfo","id":1},"outcome":{"type":"JobOutcome","id":2}}},"JobOutcome":{"values":{"JOB_OUTCOME_UNSPECIFIED":0,"JOB_OUTCOME_DONE":1,"JOB_OUTCOME_DEAD":2,"JOB_OUTCOME_CANCELLED":3,"JOB_OUTCOME_UNKNOWN":4}},"JobsInState":{"fields":{"indexes":{"rule":"repeated","type":"uint64","id":1},"state":{"type":"JobState","id":2}}},"CancelJobsRequest":{"oneofs":{"_allDeadIfAtMost":{"oneof":["allDeadIfAtMost"]}},"fields":{"queue":{"type":"string","id":1},"indexes":{"rule":"repeated","type":"uint64","id":2},"allDead":{"type":"bool","id":3,"protoName":"all_dead"},"inState":{"type":"JobsInState","id":4,"protoName":"in_state"},"allDeadIfAtMost":{"type":"uint32","id":5,"protoName":"all_dead_if_at_most","options":{"proto3_optional":true}}}},"CancelJobsResponse":{"fields":{"count":{"type":"uint32","id":1}}},"RetryJobsRequest":{"oneofs":{"_allDeadIfAtMost":{"oneof":["allDeadIfAtMost"]}},"fields":{"queue":{"type":"string","id":1},"indexes":{"rule":"repeated","type":"uint64","id":2},"allDead":{"type":"bool","id":3,"protoName":"all_dead"},"inState":{"type":"JobsInState","id":4,"protoName":"in_state"},"allDeadIfAtMost":{"type":"uint32","id":5,"protoName":"all_dead_if_at_most","options":{"proto3_optional":true}}}},"RetryJobsResponse":{"fields":{"count":{"type":"uint32","id":1}}},"Schedules":{"methods":{"PutSchedule":{"requestType":"PutScheduleRequest","responseType":"PutScheduleResponse"},"GetSchedule":{"requestType":"GetScheduleRequest","responseType":"GetScheduleResponse"},"ListSchedules":{"requestType":"ListSchedulesRequest","responseType":"ListSchedulesResponse"},"DeleteSchedule":{"requestType":"DeleteScheduleRequest","responseType":"DeleteScheduleResponse"}}},"MissedTicks":{"values":{"MISSED_TICKS_UNSPECIFIED":0,"MISSED_TICKS_SKIP":1,"MISSED_TICKS_ONCE":2,"MISSED_TICKS_ALL":3}},"ScheduleConfig":{"fields":{"cron":{"type":"string","id":1},"timeZone":{"type":"string","id":2,"protoName":"time_zone"},"entry":{"type":"NewEntry","id":3},"missed":{"type":"MissedTicks","id":4},"skipIfUnfinishedIn":{"type":"string","id":5,"protoName":"skip_if_unfinished_in"}}},"Schedule":{"fields":{"name":{"type":"string","id":1},"config":{"type":"ScheduleConfig","id":2},"nextTime":{"type":"google.protobuf.Timestamp","id":3,"protoName":"next_time"},"lastTime":{"type":"google.protobuf.Timestamp","id":4,"protoName":"last_time"},"lastIndex":{"type":"uint64","id":5,"protoName":"last_index"}}},"PutScheduleRequest":{"fields":{"name":{"type":"string","id":1},"config":{"type":"ScheduleConfig","id":2}}},"PutScheduleResponse":{"fields":{"created":{"type":"bool","id":1},"nextTime":{"type":"google.protobuf.Timestamp","id":2,"protoName":"next_time"}}},"GetScheduleRequest":{"fields":{"name":{"type":"string","id":1},"consistency":{"type":"Consistency","id":2}}},"GetScheduleResponse":{"fields":{"schedule":{"type":"Schedule","id":1}}},"ListSchedulesRequest":{"fields":{"consistency":{"type":"Consistency","id":1}}},"ListSchedulesResponse":{"fields":{"schedules":{"rule":"repeated","type":"Schedule","id":1}}},"DeleteScheduleRequest":{"fields":{"name":{"type":"string","id":1}}},"DeleteScheduleResponse":{"fields":{}},"Locks":{"methods":{"AcquireLock":{"requestType":"AcquireLockRequest","responseType":"AcquireLockResponse"},"RenewLock":{"requestType":"RenewLockRequest","responseType":"RenewLockResponse"},"ReleaseLock":{"requestType":"ReleaseLockRequest","responseType":"ReleaseLockResponse"},"GetLock":{"requestType":"GetLockRequest","responseType":"GetLockResponse"},"ListLocks":{"requestType":"ListLocksRequest","responseType":"ListLocksResponse"},"WatchLock":{"requestType":"WatchLockRequest","responseType":"WatchLockResponse","responseStream":true},"WatchLocks":{"requestType":"WatchLocksRequest","responseType":"WatchLocksResponse","responseStream":true}}},"Lock":{"fields":{"name":{"type":"string","id":1},"token":{"type":"uint64","id":2},"holder":{"type":"string","id":3},"value":{"type":"bytes","id":4},"ttl":{"type":"google.protobuf.Duration","id":5},"waiters":{"type":"uint32","id":6},"waiterIds":{"rule":"repeated","type":"string","id":7,"protoName":"waiter_ids"}}},"AcquireLockRequest":{"fields":{"name":{"type":"string","id":1},"holder":{"type":"string","id":2},"value":{"type":"bytes","id":3},"ttl":{"type":"google.protobuf.Duration","id":4},"wait":{"type":"google.protobuf.Duration","id":5},"keepWaiting":{"type":"bool","id":6,"protoName":"keep_waiting"}}},"AcquireLockResponse":{"fields":{"acquired":{"type":"bool","id":1},"lock":{"type":"Lock","id":2},"waited":{"type":"google.protobuf.Duration","id":3},"heldBy":{"type":"Lock","id":4,"protoName":"held_by"}}},"RenewLockRequest":{"oneofs":{"_value":{"oneof":["value"]}},"fields":{"name":{"type":"string","id":1},"token":{"type":"uint64","id":2},"ttl":{"type":"google.protobuf.Duration","id":3},"value":{"type":"bytes","id":4,"options":{"proto3_optional":true}}}},"RenewLockResponse":{"fields":{"ttl":{"type":"google.protobuf.Duration","id":1}}},"ReleaseLockRequest":{"fields":{"name":{"type":"string","id":1},"token":{"type":"uint64","id":2},"holder":{"type":"string","id":3}}},"ReleaseLockResponse":{"fields":{"released":{"type":"bool","id":1}}},"GetLockRequest":{"fields":{"name":{"type":"string","id":1},"consistency":{"type":"Consistency","id":2}}},"GetLockResponse":{"fields":{"lock":{"type":"Lock","id":1}}},"ListLocksRequest":{"fields":{"after":{"type":"string","id":1},"consistency":{"type":"Consistency","id":2},"prefix":{"type":"string","id":3}}},"ListLocksResponse":{"fields":{"locks":{"rule":"repeated","type":"Lock","id":1},"next":{"type":"string","id":2}}},"WatchLockRequest":{"fields":{"name":{"type":"string","id":1}}},"WatchLockResponse":{"fields":{"lock":{"type":"Lock","id":1}}},"WatchLocksRequest":{"fields":{"prefix":{"type":"string","id":1}}},"LockChange":{"fields":{"lock":{"type":"Lock","id":1},"ended":{"type":"bool","id":2}}},"WatchLocksResponse":{"fields":{"restart":{"type":"bool","id":1},"changes":{"rule":"repeated","type":"LockChange","id":2},"complete":{"type":"bool","id":3}}},"Tables":{"methods":{"GetRows":{"requestType":"GetRowsRequest","responseType":"GetRowsResponse"},"ListRows":{"requestType":"ListRowsRequest","responseType":"ListRowsResponse"},"WatchTable":{"requestType":"WatchTableRequest","responseType":"WatchTableResponse","responseStream":true}}},"Row":{"fields":{"key":{"type":"string","id":1},"value":{"type":"bytes","id":2},"version":{"type":"uint64","id":3},"time":{"type":"google.protobuf.Timestamp","id":4},"deleted":{"type":"bool","id":5}}},"GetRowsRequest":{"fields":{"table":{"type":"string","id":1},"keys":{"rule":"repeated","type":"string","id":2},"consistency":{"type":"Consistency","id":3}}},"GetRowsResponse":{"fields":{"rows":{"rule":"repeated","type":"Row","id":1},"through":{"type":"uint64","id":2}}},"ListRowsRequest":{"fields":{"table":{"type":"string","id":1},"prefix":{"type":"string","id":2},"after":{"type":"string","id":3},"limit":{"type":"uint32","id":4},"consistency":{"type":"Consistency","id":5},"position":{"type":"string","id":6}}},"ListRowsResponse":{"fields":{"rows":{"rule":"repeated","type":"Row","id":1},"next":{"type":"string","id":2},"through":{"type":"uint64","id":3},"position":{"type":"string","id":4}}},"WatchTableRequest":{"oneofs":{"_after":{"oneof":["after"]}},"fields":{"table":{"type":"string","id":1},"prefix":{"type":"string","id":2},"after":{"type":"uint64","id":3,"options":{"proto3_optional":true}},"position":{"type":"string","id":4}}},"WatchTableResponse":{"oneofs":{"_through":{"oneof":["through"]}},"fields":{"rows":{"rule":"repeated","type":"Row","id":1},"through":{"type":"uint64","id":2,"options":{"proto3_optional":true}},"position":{"type":"string","id":3}}},"Checkpoints":{"methods":{"SaveCheckpoint":{"requestType":"SaveCheckpointRequest","requestStream":true,"responseType":"SaveCheckpointResponse"},"GetUpload":{"requestType":"GetUploadRequest","responseType":"GetUploadResponse"},"FetchCheckpoint":{"requestType":"FetchCheckpointRequest","responseType":"FetchCheckpointResponse","responseStream":true},"ListCheckpoints":{"requestType":"ListCheckpointsRequest","responseType":"ListCheckpointsResponse"},"DeleteCheckpoints":{"requestType":"DeleteCheckpointsRequest","responseType":"DeleteCheckpointsResponse"}}},"Checkpoint":{"fields":{"index":{"type":"uint64","id":1},"length":{"type":"uint64","id":2},"digest":{"type":"bytes","id":3}}},"SaveCheckpointRequest":{"oneofs":{"part":{"oneof":["begin","chunk","finish"]}},"fields":{"begin":{"type":"SaveBegin","id":1},"chunk":{"type":"bytes","id":2},"finish":{"type":"SaveFinish","id":3}}},"SaveBegin":{"oneofs":{"_length":{"oneof":["length"]}},"fields":{"index":{"type":"uint64","id":1},"length":{"type":"uint64","id":2,"options":{"proto3_optional":true}},"digest":{"type":"bytes","id":3},"offset":{"type":"uint64","id":4},"name":{"type":"string","id":5},"ticket":{"type":"bytes","id":6},"fingerprint":{"type":"bytes","id":7}}},"SaveFinish":{"fields":{"length":{"type":"uint64","id":1},"digest":{"type":"bytes","id":2}}},"SaveCheckpointResponse":{"fields":{"checkpoint":{"type":"Checkpoint","id":1}}},"GetUploadRequest":{"fields":{"checkpoint":{"type":"Checkpoint","id":1}}},"GetUploadResponse":{"fields":{"bytes":{"type":"uint64","id":1}}},"FetchCheckpointRequest":{"oneofs":{"_index":{"oneof":["index"]}},"fields":{"index":{"type":"uint64","id":1,"options":{"proto3_optional":true}},"digest":{"type":"bytes","id":2},"offset":{"type":"uint64","id":3},"consistency":{"type":"Consistency","id":4},"name":{"type":"string","id":5}}},"FetchCheckpointResponse":{"fields":{"checkpoint":{"type":"Checkpoint","id":1},"chunk":{"type":"bytes","id":2}}},"ListCheckpointsRequest":{"fields":{"consistency":{"type":"Consistency","id":1},"name":{"type":"string","id":2},"all":{"type":"bool","id":3}}},"ListedCheckpoint":{"fields":{"checkpoint":{"type":"Checkpoint","id":1},"here":{"type":"bool","id":2},"name":{"type":"string","id":3},"validThrough":{"type":"uint64","id":4,"protoName":"valid_through"}}},"ListCheckpointsResponse":{"fields":{"checkpoints":{"rule":"repeated","type":"ListedCheckpoint","id":1}}},"DeleteCheckpointsRequest":{"fields":{"name":{"type":"string","id":1}}},"DeleteCheckpointsResponse":{"fields":{}},"Machines":{"methods":{"FollowMachine":{"requestType":"FollowMachineRequest","responseType":"FollowMachineResponse","responseStream":true},"ReportReplica":{"requestType":"ReportReplicaRequest","responseType":"ReportReplicaResponse"},"SyncReplica":{"requestType":"SyncReplicaRequest","responseType":"SyncReplicaResponse"},"AdmitCommand":{"requestType":"AdmitCommandRequest","responseType":"AdmitCommandResponse"},"ListMachines":{"requestType":"ListMachinesRequest","responseType":"ListMachinesResponse"},"UpdateMachine":{"requestType":"UpdateMachineRequest","responseType":"UpdateMachineResponse"}}},"FollowMachineRequest":{"oneofs":{"_applied":{"oneof":["applied"]}},"fields":{"name":{"type":"string","id":1},"replica":{"type":"uint64","id":2},"release":{"type":"string","id":3},"host":{"type":"string","id":4},"query":{"type":"Query","id":5},"tombstones":{"rule":"repeated","type":"string","id":6},"applied":{"type":"uint64","id":7,"options":{"proto3_optional":true}},"stored":{"type":"StoredPosition","id":8},"started":{"type":"bool","id":9},"checkpointEvery":{"type":"uint64","id":10,"protoName":"checkpoint_every"},"checkpointInterval":{"type":"google.protobuf.Duration","id":11,"protoName":"checkpoint_interval"},"hasDigest":{"type":"bool","id":12,"protoName":"has_digest"},"hasScratch":{"type":"bool","id":13,"protoName":"has_scratch"},"skipped":{"rule":"repeated","type":"uint64","id":14}}},"StoredPosition":{"fields":{"logId":{"type":"string","id":1,"protoName":"log_id"},"time":{"type":"google.protobuf.Timestamp","id":2}}},"FollowMachineResponse":{"oneofs":{"instruction":{"oneof":["restore","entries","compare","save","test","status"]}},"fields":{"id":{"type":"uint64","id":1},"restore":{"type":"RestoreCheckpoint","id":2},"entries":{"type":"ApplyEntries","id":3},"compare":{"type":"CompareState","id":4},"save":{"type":"SaveState","id":5},"test":{"type":"TestSnapshot","id":6},"status":{"type":"ReplicaStatus","id":7}}},"Fingerprint":{"values":{"FINGERPRINT_UNSPECIFIED":0,"FINGERPRINT_DIGEST":1,"FINGERPRINT_SNAPSHOT":2}},"RestoreCheckpoint":{"fields":{"checkpoint":{"type":"Checkpoint","id":1},"fingerprint":{"type":"Fingerprint","id":2}}},"ApplyEntries":{"fields":{"entries":{"rule":"repeated","type":"Entry","id":1},"invalid":{"rule":"repeated","type":"uint64","id":2},"through":{"type":"uint64","id":3}}},"CompareState":{"fields":{"fingerprint":{"type":"Fingerprint","id":1}}},"SaveState":{"fields":{"ticket":{"type":"bytes","id":1}}},"TestSnapshot":{"fields":{"checkpoint":{"type":"Checkpoint","id":1}}},"ReplicaStatus":{"fields":{"caughtUp":{"type":"bool","id":1,"protoName":"caught_up"},"cutOff":{"type":"bool","id":2,"protoName":"cut_off"},"checkpoint":{"type":"uint64","id":3},"needsAdmission":{"type":"bool","id":4,"protoName":"needs_admission"},"warning":{"type":"string","id":5},"ticket":{"type":"bytes","id":6}}},"ReplicaFailure":{"values":{"REPLICA_FAILURE_UNSPECIFIED":0,"REPLICA_FAILURE_APPLY":1,"REPLICA_FAILURE_SNAPSHOT":2,"REPLICA_FAILURE_RESTORE":3,"REPLICA_FAILURE_DIGEST":4,"REPLICA_FAILURE_TRANSFER":5}},"ReportReplicaRequest":{"fields":{"name":{"type":"string","id":1},"replica":{"type":"uint64","id":2},"id":{"type":"uint64","id":3},"fingerprint":{"type":"bytes","id":4},"took":{"type":"google.protobuf.Duration","id":5},"restoredFingerprint":{"type":"bytes","id":6,"protoName":"restored_fingerprint"},"checkpointFingerprint":{"type":"bytes","id":7,"protoName":"checkpoint_fingerprint"},"skipped":{"rule":"repeated","type":"uint64","id":8},"failure":{"type":"ReplicaFailure","id":9},"failedAt":{"type":"uint64","id":10,"protoName":"failed_at"}}},"ReportReplicaResponse":{"fields":{"continues":{"type":"bool","id":1},"skipThrough":{"type":"uint64","id":2,"protoName":"skip_through"}}},"SyncReplicaRequest":{"fields":{"name":{"type":"string","id":1},"replica":{"type":"uint64","id":2}}},"SyncReplicaResponse":{"fields":{"index":{"type":"uint64","id":1}}},"AdmitCommandRequest":{"fields":{"name":{"type":"string","id":1},"type":{"type":"string","id":2},"tags":{"rule":"repeated","type":"string","id":3}}},"AdmitCommandResponse":{"fields":{}},"ListMachinesRequest":{"fields":{"consistency":{"type":"Consistency","id":1}}},"ListMachinesResponse":{"fields":{"machines":{"rule":"repeated","type":"MachineInfo","id":1},"unchecked":{"type":"string","id":2}}},"MachineInfo":{"fields":{"name":{"type":"string","id":1},"query":{"type":"Query","id":2},"tombstones":{"rule":"repeated","type":"string","id":3},"allTombstones":{"type":"bool","id":4,"protoName":"all_tombstones"},"checkpoint":{"type":"Checkpoint","id":5},"checkpointTime":{"type":"google.protobuf.Timestamp","id":6,"protoName":"checkpoint_time"},"validThrough":{"type":"uint64","id":7,"protoName":"valid_through"},"replicas":{"rule":"repeated","type":"ReplicaInfo","id":8},"blockedReleases":{"rule":"repeated","type":"string","id":9,"protoName":"blocked_releases"}}},"ReplicaState":{"values":{"REPLICA_STATE_UNSPECIFIED":0,"REPLICA_STATE_AGREED":1,"REPLICA_STATE_UNVERIFIED":2,"REPLICA_STATE_DIFFERS":3,"REPLICA_STATE_STOPPED":4}},"ReplicaInfo":{"fields":{"pod":{"type":"string","id":1},"release":{"type":"string","id":2},"state":{"type":"ReplicaState","id":3},"lag":{"type":"uint64","id":4},"reason":{"type":"string","id":5}}},"UpdateMachineRequest":{"fields":{"name":{"type":"string","id":1},"query":{"type":"Query","id":2},"tombstones":{"type":"TombstoneCategories","id":3},"acceptRelease":{"type":"string","id":4,"protoName":"accept_release"},"clearStops":{"type":"bool","id":5,"protoName":"clear_stops"},"unregister":{"type":"bool","id":6}}},"TombstoneCategories":{"fields":{"categories":{"rule":"repeated","type":"string","id":1}}},"UpdateMachineResponse":{"fields":{"machine":{"type":"MachineInfo","id":1}}}}}}},"google":{"nested":{"protobuf":{"nested":{"Duration":{"fields":{"seconds":{"type":"int64","id":1},"nanos":{"type":"int32","id":2}}},"Timestamp":{"fields":{"seconds":{"type":"int64","id":1},"nanos":{"type":"int32","id":2}}}}},"rpc":{"nested":{"Detail":{"fields":{"typeUrl":{"type":"string","id":1,"protoName":"type_url"},"value":{"type":"bytes","id":2}}},"Status":{"fields":{"code":{"type":"int32","id":1},"message":{"type":"string","id":2},"details":{"rule":"repeated","type":"Detail","id":3}}}}}}}};
