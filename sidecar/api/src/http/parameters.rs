//! The parameters of the routes, in the groups that routes share.

use synod_log::limits;

/// The type of a parameter's value.
#[derive(Clone, Copy, Debug)]
pub(super) enum Value {
    /// A number in this range.
    Number(u64, u64),
    /// An index of at least this value, or this keyword.
    IndexOrKeyword(u64, &'static str),
    /// One of these words.
    Word(&'static [&'static str]),
    /// One to this many characters.
    Text(usize),
    /// Any text.
    AnyText,
    /// A time in the format of RFC 3339.
    Time,
    /// A SHA-256 in hexadecimal.
    Digest,
    /// Up to this many values; the parameter is repeated for each.
    List(&'static Value, usize),
    /// A query as JSON.
    Query,
}

/// A parameter in the path, the query string or a header.
#[derive(Debug)]
pub(super) struct Parameter {
    pub(super) name: &'static str,
    pub(super) value: Value,
    pub(super) description: &'static str,
}

pub(super) const fn param(name: &'static str, value: Value, description: &'static str) -> Parameter {
    Parameter { name, value, description }
}

const INDEXES: Value = Value::Number(0, u64::MAX);

pub(super) const TIMEOUT: &[Parameter] = &[param(
    "timeout_ms",
    Value::Number(1, 600_000),
    "Timeout in milliseconds, 1 to 600000; 30000 by default.",
)];
pub(super) const CONSISTENCY: &[Parameter] = &[
    param(
        "consistency",
        Value::Word(&["linearizable", "sequential", "stale-bounded"]),
        "linearizable (the default), sequential or stale-bounded.",
    ),
    param("at_least", INDEXES, "With sequential: wait until this member has applied this index."),
    param(
        "max_staleness_ms",
        Value::Number(0, u32::MAX as u64),
        "With stale-bounded: the maximum staleness, in milliseconds.",
    ),
];
pub(super) const APPEND: &[Parameter] = &[
    param(
        "fence",
        INDEXES,
        "A fencing epoch. The request fails with FENCED if a later leadership has started.",
    ),
    param("lock", Value::Text(limits::NAME_BYTES), "The name of a lock that the caller must hold."),
    param(
        "lock_token",
        INDEXES,
        "That lock's token. The request fails with LOCK_LOST unless it is the current one.",
    ),
    param("minted_at", INDEXES, "An index that the log had when the idempotency key was made."),
];
pub(super) const FROM: &[Parameter] = &[param(
    "from",
    Value::Number(1, u64::MAX),
    "The index of the first entry, from 1; by default the first that can be read.",
)];
pub(super) const STREAM: &[Parameter] = &[
    param(
        "from",
        Value::IndexOrKeyword(1, "now"),
        "The index of the first entry, from 1, or `now` for new entries only; by default the first that can be read.",
    ),
    param(
        "time",
        Value::Time,
        "Start at the first entry with this time (RFC 3339) or a later one, instead of `from`.",
    ),
    param(
        "consumer",
        Value::Text(253),
        "Start after the position of this registered consumer, instead of `from`.",
    ),
    param(
        "until",
        Value::IndexOrKeyword(0, "tail"),
        "End after this index, or with `tail` after the last entry that is acknowledged now; by default never.",
    ),
];
pub(super) const PAGE: &[Parameter] = &[
    param("limit", Value::Number(1, 4_096), "Maximum number of entries, 1 to 4096; 1024 by default."),
    param(
        "max_bytes",
        Value::Number(1, 1 << 20),
        "Approximate maximum size of all payloads in bytes, 1 to 1048576; 262144 by default. At least one entry is returned.",
    ),
];
pub(super) const CHECKPOINT_NAME: &[Parameter] = &[param(
    "name",
    Value::Text(limits::NAME_BYTES),
    "The name of the checkpoints; by default `default`, and for a remote client `GRANT/default`.",
)];
pub(super) const ALL_NAMES: &[Parameter] =
    &[param("all", FLAG, "true: list every name that the client may use.")];
pub(super) const REVERSE: &[Parameter] = &[param(
    "reverse",
    FLAG,
    "true: return the newest entries first, from `from` or the end of the log backwards.",
)];
pub(super) const INDEX: &[Parameter] =
    &[param("index", INDEXES, "The last index that the consumer has processed.")];
pub(super) const SEEK_INDEX: &[Parameter] =
    &[param("index", INDEXES, "The last index that counts as processed; 0 to start before the first entry.")];
pub(super) const KEY: &[Parameter] = &[param(
    "Idempotency-Key",
    Value::Text(64),
    "1 to 64 bytes: retries with the same key are appended once.",
)];
pub(super) const EXPIRY: &[Parameter] = &[param(
    "expiry_ms",
    Value::Number(0, u64::MAX),
    "Milliseconds that the consumer may be inactive before it is removed: 10000 or more; 0 for no limit.",
)];
pub(super) const STATE: &[Parameter] = &[
    param("digest", Value::Digest, "SHA-256 of the whole state, in hexadecimal."),
    param("length", INDEXES, "Length of the whole state in bytes."),
];
pub(super) const SAVE: &[Parameter] = &[
    param(
        "digest",
        Value::Digest,
        "SHA-256 of the whole state, in hexadecimal. The received state must have it.",
    ),
    param(
        "offset",
        INDEXES,
        "With digest: the number of bytes that the member already has. The body continues after them.",
    ),
];
pub(super) const LAST_EVENT_ID: &[Parameter] = &[param(
    "Last-Event-ID",
    Value::Text(4_096),
    "The id of the last received event, or an index. It takes precedence over `from`, `time` and `consumer`.",
)];

/// A type or tag.
pub(super) const TAG: Value = Value::Text(255);
/// Maximum number of jobs of a claim, a page or an acknowledgement in a body.
pub(super) const MAX_JOBS: usize = limits::JOBS_PER_REQUEST;
/// Maximum number of types, receipts or indexes in a URL, which must fit the header section.
const MAX_VALUES: usize = 100;
/// Maximum time that a claim waits, in milliseconds.
pub(super) const MAX_WAIT_MS: u64 = 300_000;
const DAY_MS: u64 = 86_400_000;
const LEASE_MS: Value = Value::Number(1_000, DAY_MS);
const ROWS: Value = Value::Number(1, 65_536);

pub(super) const LABELS: &[Parameter] = &[
    param("type", TAG, "The type of each entry."),
    param("tag", Value::List(&TAG, limits::TAGS), "A tag to add to each entry; may be repeated."),
];
pub(super) const DUE: &[Parameter] = &[
    param(
        "delay_ms",
        Value::Number(0, crate::convert::MAX_DELAY.as_secs() * 1_000),
        "Queues deliver each entry this many milliseconds after the append.",
    ),
    param(
        "due_time",
        Value::Time,
        "Queues deliver each entry at this time (RFC 3339), instead of `delay_ms`.",
    ),
];
pub(super) const EXPECTED: &[Parameter] = &[param(
    "expected",
    INDEXES,
    "Append only if this is the index of the last entry of the stream, or without a stream of the log; 0 if there is none. \
     Otherwise the request fails with CONDITION_FAILED.",
)];
pub(super) const FILTER: &[Parameter] = &[
    param("type", Value::List(&TAG, MAX_VALUES), "Only entries of this type; if repeated, of any of them."),
    param("stream", TAG, "Only entries of this stream."),
    param("category", TAG, "Only entries of the streams of this category, such as `order`."),
    param(
        "tag",
        Value::List(&TAG, limits::TAGS),
        "Only entries with this tag; if repeated, with all of them. `order:*` is any tag of the category `order`, so \
         pass a name that contains a user's input as `stream`.",
    ),
    param(
        "query",
        Value::Query,
        "Only entries that match any item of this query, instead of `type`, `stream`, `category` and `tag`.",
    ),
];
pub(super) const STREAM_FROM: &[Parameter] = &[param(
    "from",
    Value::Number(1, u64::MAX),
    "The index at which to begin; 1 by default. The request fails with COMPACTED if the default retention may have \
     removed a later entry of the stream.",
)];
const FLAG: Value = Value::Word(&["true", "false"]);
pub(super) const RETAINED_ONLY: &[Parameter] = &[param(
    "retained_only",
    FLAG,
    "true: consider the entries that remain, instead of failing with COMPACTED.",
)];
pub(super) const RAW: &[Parameter] = &[param(
    "raw",
    FLAG,
    "true: return the entries as they were appended, also those of deleted streams, or fail with COMPACTED.",
)];
pub(super) const READ_STATE: &[Parameter] = &[param(
    "state",
    FLAG,
    "true: return the present state of the filter's streams, without tombstones and expired entries.",
)];
pub(super) const CONTINUATION: &[Parameter] = &[
    param("seen", INDEXES, "If you have a copy of the matches before `from`: `through` of its last page."),
    param("resume_token", Value::AnyText, "`resume_token` of the previous page, instead of `seen`."),
];
pub(super) const NOTICES: &[Parameter] = &[param(
    "notices",
    FLAG,
    "true: also send redaction markers, and with a filter of only types the tombstones of all streams.",
)];
pub(super) const ERASE: &[Parameter] = &[param(
    "erase",
    FLAG,
    "true: also redact the entries that are in other streams, and purge the bytes by a deadline.",
)];
/// Maximum number of streams or types in a page.
pub(super) const MAX_NAMES: u64 = 1_000;
pub(super) const CATEGORY: &[Parameter] =
    &[param("category", TAG, "Only the streams of this category, such as `order`.")];
pub(super) const NAME_PAGE: &[Parameter] = &[
    param("after", Value::AnyText, "Return the names after this one."),
    param("limit", Value::Number(1, MAX_NAMES), "Maximum number of names; 100 by default."),
];
pub(super) const QUEUE_START: &[Parameter] = &[param(
    "after",
    INDEXES,
    "Only entries after this index are jobs; by default all. Ignored if the queue exists.",
)];
pub(super) const QUEUE: &[Parameter] = &[
    param("lease_ms", LEASE_MS, "How long a worker has for a job, in milliseconds; 30000 by default."),
    param(
        "max_attempts",
        Value::Number(1, 1_000_000),
        "Attempts before a job becomes a dead letter; 5 by default.",
    ),
    param(
        "backoff_ms",
        Value::Number(1, DAY_MS),
        "The delay after the first failed attempt, then doubled; 1000 by default.",
    ),
    param("max_backoff_ms", Value::Number(1, DAY_MS), "The longest such delay; 600000 by default."),
    param(
        "order_by",
        TAG,
        "A tag prefix. Jobs with the same tag of this prefix are a group, and groups take turns.",
    ),
    param(
        "max_per_group",
        ROWS,
        "How many jobs of a group run at once. With 1, the default, they run in order.",
    ),
    param(
        "dead_letter_type",
        Value::AnyText,
        "The type of the entry that is appended when a job becomes dead; empty, the default, for none.",
    ),
    param("max_in_flight", ROWS, "How many jobs are leased or prefetched at once; 1000 by default."),
    param(
        "max_dead_letters",
        ROWS,
        "With this many dead letters the queue takes no new jobs; 65536 by default.",
    ),
    param(
        "job_timeout_ms",
        Value::Number(1_000, 30 * DAY_MS),
        "The longest run of one attempt; an hour by default.",
    ),
    param(
        "max_leased",
        Value::Number(0, 65_536),
        "How many jobs may be leased at once; 0, the default, for any number.",
    ),
    param(
        "rate",
        Value::Text(32),
        "Leases per second, a decimal from 0.001 to 1000000; 0, the default, for any number.",
    ),
    param(
        "on_dead_letter",
        Value::Word(&["continue", "block"]),
        "Whether a group continues after its dead letter, the default, or waits for it.",
    ),
    param(
        "run_redacted",
        FLAG,
        "true: a job that an erasure has redacted runs without its payload, and is not cancelled.",
    ),
];
pub(super) const SEEK: &[Parameter] = &[
    param(
        "after",
        INDEXES,
        "Seeks a paused queue: its jobs become the matching entries after this index, finished ones included.",
    ),
    param(
        "skip_expired",
        FLAG,
        "true: continue without the jobs that have exceeded the grant's retention hold.",
    ),
];
pub(super) const SNOOZE: &[Parameter] = &[param(
    "delay_ms",
    Value::Number(0, DAY_MS),
    "Milliseconds until the jobs are available again; 0 by default.",
)];
pub(super) const PAUSED: &[Parameter] =
    &[param("paused", FLAG, "true pauses the queue, and false resumes it.")];
/// In the order of their numbers in the protocol, from 1.
pub(super) const JOB_STATES: &[&str] = &["available", "scheduled", "leased", "retrying", "blocked", "dead"];
pub(super) const JOB_PAGE: &[Parameter] = &[
    param("stream", TAG, "Only the jobs with this tag."),
    param("state", Value::Word(JOB_STATES), "Only the jobs in this state."),
    param("after", INDEXES, "Return the jobs after this index."),
    param("limit", Value::Number(1, MAX_JOBS as u64), "Maximum number of jobs; 100 by default."),
];
pub(super) const JOB: &[Parameter] = &[param("index", Value::Number(1, u64::MAX), "The index of the job.")];
pub(super) const JOBS: &[Parameter] = &[param(
    "index",
    Value::List(&Value::Number(1, 1 << 62), MAX_VALUES),
    "The index of a job; may be repeated.",
)];
pub(super) const CLAIM: &[Parameter] = &[
    param(
        "queue",
        Value::List(&Value::Text(limits::NAME_BYTES), limits::CLAIM_QUEUES - 1),
        "A further queue, which is tried if the earlier ones have no job; may be repeated.",
    ),
    param(
        "weight",
        Value::List(&Value::Number(1, u32::MAX as u64), limits::CLAIM_QUEUES),
        "Choose among the queues by weight instead. Repeat it for each queue, that of the path first.",
    ),
    param("worker", Value::Text(limits::WORKER_BYTES), "The worker's name, which lists of jobs show."),
    param("max", Value::Number(1, MAX_JOBS as u64), "Maximum number of jobs; 1 by default."),
    param(
        "wait_ms",
        Value::Number(0, MAX_WAIT_MS),
        "How long to wait for a job, in milliseconds and in addition to the timeout; 0 by default.",
    ),
];
pub(super) const RECEIPTS: &[Parameter] = &[param(
    "receipt",
    Value::List(&Value::Text(64), MAX_VALUES),
    "The receipt of a claimed job; may be repeated.",
)];
pub(super) const DELAY: &[Parameter] = &[param(
    "delay_ms",
    Value::Number(0, DAY_MS),
    "Milliseconds until the jobs are available again; by default the queue's backoff.",
)];
pub(super) const ERROR: &[Parameter] =
    &[param("error", Value::AnyText, "Why the attempt failed. A dead letter keeps the first 256 bytes.")];
pub(super) const LEASE: &[Parameter] =
    &[param("lease_ms", LEASE_MS, "The new lease from now, in milliseconds; by default the queue's.")];
pub(super) const DEAD_LETTER_PAGE: &[Parameter] = &[
    param("after", INDEXES, "Return the dead letters after this index."),
    param("limit", Value::Number(1, MAX_JOBS as u64), "Maximum number of dead letters; 100 by default."),
];
pub(super) const DEAD_LETTERS: &[Parameter] = &[
    param("index", Value::List(&INDEXES, MAX_VALUES), "The index of a dead letter; may be repeated."),
    param("all", FLAG, "true: all dead letters, instead of `index`."),
];
pub(super) const HOLDER: &[Parameter] = &[param(
    "holder",
    Value::Text(limits::LOCK_HOLDER_BYTES),
    "An id that is unique to one acquisition, such as a UUID. A retry with it keeps its token or its position.",
)];
pub(super) const ACQUIRE: &[Parameter] = &[
    param("value", Value::AnyText, "What others see while the caller holds the lock: at most 1 KiB."),
    param("ttl_ms", LEASE_MS, "Milliseconds for which it is held without a renewal; 15000 by default."),
    param(
        "wait_ms",
        Value::Number(0, MAX_WAIT_MS),
        "How long to wait for it, in milliseconds and in addition to the timeout; 0 by default.",
    ),
    param(
        "keep_waiting",
        FLAG,
        "true: remain a waiter for up to one TTL, to repeat the request with the same holder.",
    ),
];
pub(super) const LOCK_TOKEN: &[Parameter] = &[param("token", INDEXES, "The caller's fencing token.")];
pub(super) const LOCK_PAGE: &[Parameter] =
    &[param("after", Value::AnyText, "Return the names after this one.")];
pub(super) const LOCK_PREFIX: &[Parameter] =
    &[param("prefix", Value::AnyText, "Only the locks whose names begin with this.")];
pub(super) const REQUIRE_LEADER: &[Parameter] =
    &[param("require_leader", FLAG, "true: end with NO_LEADER if the member is cut off from the leader.")];
pub(super) const ROW_KEY: &[Parameter] = &[param("key", TAG, "The row's key.")];
pub(super) const PREFIX: &[Parameter] =
    &[param("prefix", Value::AnyText, "Only the keys that begin with this.")];
pub(super) const CHANGES_AFTER: &[Parameter] = &[param(
    "after",
    INDEXES,
    "Send only the changes after this index; by default the current rows come first.",
)];
pub(super) const SCHEDULE: &[Parameter] = &[
    param(
        "cron",
        Value::Text(limits::CRON_BYTES),
        "A cron expression of five fields, or of six with the second first.",
    ),
    param(
        "time_zone",
        Value::Text(limits::CRON_BYTES),
        "An IANA time zone, such as Europe/Berlin; UTC by default.",
    ),
    param(
        "missed",
        Value::Word(&["skip", "once", "all"]),
        "Which ticks that are over a minute late are appended; once by default.",
    ),
    param(
        "skip_if_unfinished_in",
        Value::Text(limits::NAME_BYTES),
        "Skip ticks while the previous tick is an unfinished job of this queue.",
    ),
];
