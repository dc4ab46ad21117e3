//! Bounds on all input from outside. Those that decide how an entry is applied are replicated
//! ([`crate::settings::Limits`]); these are the highest values that settings can have.

pub use crate::types::settings::{BATCH_BYTES, CONFLICT_WINDOW, ENTRY_BYTES, SESSION_ROWS};

use core::time::Duration;

/// Maximum number of entries in one command, and in one slot's batch.
pub const BATCH_ENTRIES: usize = 4_096;
/// Maximum size of an encoded value, in bytes: a full batch in which each entry has its own command with the
/// longest grant, and the longest name or key.
pub const VALUE_BYTES: usize = BATCH_BYTES + BATCH_ENTRIES * 432 + 2_048;
/// Maximum number of headers of one entry.
pub const HEADERS: usize = 32;
/// Maximum length of a header's name, in bytes; the minimum is 1.
pub const HEADER_NAME_BYTES: usize = 64;
/// Maximum length of a header's value, in bytes.
pub const HEADER_VALUE_BYTES: usize = 1_024;
/// Maximum number of headers in one command, over all its entries. It bounds the memory that one request can
/// take.
pub const REQUEST_HEADERS: usize = 8_192;
/// Maximum number of tags of one entry, and of one item of a query.
pub const TAGS: usize = 64;
/// Maximum length of a tag or a type, in bytes; the minimum is 1.
pub const TAG_BYTES: usize = 255;
/// Maximum number of tags in one command, over all its entries.
pub const REQUEST_TAGS: usize = 8_192;
/// Maximum number of items of a query.
pub const QUERY_ITEMS: usize = 128;
/// Maximum number of types and tags in a query, over all its items.
pub const QUERY_TERMS: usize = 1_024;
/// Maximum number of conditions of one append. Together they have at most the items and terms of one query.
pub const CONDITIONS: usize = 16;
/// Maximum number of candidates that one page of a filtered read examines.
pub const PAGE_CANDIDATES: usize = 65_536;
/// Maximum number of queues.
pub const QUEUES: usize = 256;
/// Maximum number of jobs and dead letters that one queue takes from the pool of records. The pool has twice as many.
pub const QUEUE_RECORDS: usize = 65_536;
/// Number of records that each queue may use even if the pool is empty.
pub const QUEUE_GUARANTEED_RECORDS: usize = 64;
/// Number of cancelled and discarded jobs that a queue remembers. It remembers as many expired dead letters.
pub const QUEUE_OUTCOMES: usize = 4_096;
/// Maximum number of queues in one claim.
pub const CLAIM_QUEUES: usize = QUEUES;

/// Maximum length of the id of a claim, in bytes.
pub const CLAIM_ID_BYTES: usize = 64;

/// Number of claims whose ids the log remembers, besides those that still have leases.
pub const USED_CLAIMS: usize = 8_192;

/// Number of queries of deleted queues that the log remembers.
pub const DELETED_QUERIES: usize = 256;

/// Maximum number of queues that an append requires.
pub const REQUIRED_QUEUES: usize = 64;
/// Maximum number of one group's jobs that a claim offers to its queue.
pub const SCAN_GROUP_MATCHES: usize = 32;
/// Maximum number of rewinds of the due clock whose timers a queue has yet to pass again.
pub const CLOCK_REWINDS: usize = 16;
/// Maximum total length of the types and tags in a queue's query, in bytes.
pub const QUEUE_QUERY_BYTES: usize = 16 << 10;
/// Maximum number of queries that a queue keeps.
pub const QUEUE_QUERIES: usize = 8;
/// The longest run of one attempt at a job.
pub const JOB_TIMEOUT: core::ops::RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(30 * 24 * 3_600);
/// Maximum length of a worker's name, in bytes.
pub const WORKER_BYTES: usize = 64;
/// Maximum number of groups whose next jobs one claim offers to its queue.
pub const SCAN_GROUPS: usize = 256;
/// Maximum delay of a retry.
pub const QUEUE_DELAY: Duration = Duration::from_secs(24 * 3_600);
/// Length of a job's lease.
pub const QUEUE_LEASE: core::ops::RangeInclusive<Duration> = Duration::from_secs(1)..=QUEUE_DELAY;
/// Maximum number of jobs that one request claims, settles, requeues or discards by name.
pub const JOBS_PER_REQUEST: usize = 1_000;
/// Maximum number of matches that one claim offers to its queue.
pub const SCAN_MATCHES: usize = 4_096;
/// Maximum length of a dead letter's error, in bytes.
pub const JOB_ERROR_BYTES: usize = 256;
/// Maximum number of holders and waiters of all locks together.
pub const LOCK_RECORDS: usize = 16_384;
/// Number of arrivals and ends of holders that a member remembers for its watches.
pub const LOCK_CHANGES: usize = 4_096;
/// Maximum number of waiters of one lock.
pub const LOCK_WAITERS: usize = 1_024;
/// Maximum length of the id of a lock's holder, in bytes.
pub const LOCK_HOLDER_BYTES: usize = 64;
/// Maximum size of a lock's value, in bytes.
pub const LOCK_VALUE_BYTES: usize = 1_024;
/// How long a lock is held without a renewal.
pub const LOCK_TTL: core::ops::RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_hours(24);
/// The longest TTL of a holder that has not renewed its lock, and so may never have learned that it has it.
pub const LOCK_FIRST_TTL: Duration = Duration::from_secs(15);

/// Maximum number of schedules.
pub const SCHEDULES: usize = 256;
/// Maximum length of a cron expression, and of the name of a time zone, in bytes.
pub const CRON_BYTES: usize = 255;
/// Maximum size of a schedule's entry, in bytes.
pub const SCHEDULE_ENTRY_BYTES: usize = 8 << 10;
/// Maximum number of commands of one session whose outcomes are remembered until the client confirms that it has
/// them.
pub const SESSION_WINDOW: usize = 4_096;
/// Maximum length of an idempotency key, in bytes; the minimum is 1.
pub const KEY_BYTES: usize = 64;
/// Maximum number of grants.
pub const GRANTS: usize = 256;
/// Maximum length of a grant's name, in bytes.
pub const GRANT_NAME_BYTES: usize = 63;
/// Maximum number of named consumers.
pub const CONSUMERS: usize = 1_024;
/// How long a consumer's owner may be silent before the consumer is removed automatically.
pub const CONSUMER_EXPIRY: core::ops::RangeInclusive<Duration> =
    Duration::from_secs(10)..=Duration::from_secs(100 * 365 * 24 * 3_600);
/// Maximum number of application checkpoints that the log keeps for one name.
pub const CHECKPOINTS: usize = 8;
/// Maximum number of names of checkpoints.
pub const CHECKPOINT_NAMES: usize = 64;
/// Maximum size of an operation on a machine, in bytes.
pub const MACHINE_OPERATION_BYTES: usize = 512 << 10;
/// Maximum size of the types and tags in a machine's query, in bytes.
pub const MACHINE_QUERY_BYTES: usize = 32 << 10;
/// Maximum length of the text that identifies an application's release, in bytes.
pub const RELEASE_BYTES: usize = 64;
/// Maximum length of the name of a replica's pod, in bytes: a grant's name and a host name.
pub const POD_BYTES: usize = 320;
/// Maximum number of successors that the log remembers as dismissed.
pub const DISMISSED_SUCCESSORS: usize = 64;
/// Maximum number of snapshot points: slots at which every member takes a snapshot, kept until the log is trimmed past
/// them.
pub const SNAPSHOT_POINTS: usize = 64;
/// Maximum size of an encoded system state, which is a snapshot, in bytes. It bounds the memory used to
/// assemble a fetched one.
pub const SNAPSHOT_BYTES: u64 = 512 << 20;
/// Maximum number of members in one configuration, learners included.
pub const MEMBERS: usize = 31;
/// Maximum length of a member's name, in bytes.
pub const NAME_BYTES: usize = 253;
/// Number of slots between a configuration entry and its effect.
pub const ALPHA: core::ops::RangeInclusive<u32> = 1..=4_096;
/// Maximum number of configurations that the state keeps. Older ones are dropped once they govern nothing.
pub const CONFIGURATIONS: usize = 4_096;
/// Maximum number of history files.
pub const HISTORY_FILES: usize = 1_024;
/// Maximum number of snapshot points by which the age of entries is known.
pub const TIMELINE_POINTS: usize = 256;
/// Maximum number of types and categories that have a rule in force, or entries that have expired by a former one.
pub const FLOORS: usize = 4_096;
/// Number of types and categories without a rule whose removals are told apart. Further ones share a record.
pub const GAP_NAMES: usize = 1_024;
/// Maximum number of sets of rules in their grace period.
pub const FORMER_RULES: usize = 16;
/// Maximum number of deletions that await their purge. Each member has them in memory.
pub const TOMBSTONES: u64 = 1 << 20;
/// Maximum value of a stored position or counter. Real ones never get near it; a larger one could overflow when it is raised.
pub const COUNTER: u64 = 1 << 62;
