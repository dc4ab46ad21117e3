//! The client operations of a run for an external checker: one JSON object per line.

use crate::action::Operation;
use crate::client::PendingRequest;
use crate::oracle::Outcome;
use serde::Serialize;
use synod_paxos::Rejection;

/// An operation from call to return.
#[derive(Debug, Serialize)]
pub struct Event {
    /// The client, which has one call at a time.
    pub client: usize,
    /// append, queue, read, read_stale, open_session, set_cursor, save_checkpoint or change_settings.
    pub op: &'static str,
    /// The payloads of an append, and its expected last index.
    pub input: serde_json::Value,
    /// The first and last index of an append; the last index of a read; the reason of a rejection.
    pub output: serde_json::Value,
    /// ok: it took effect. failed: it certainly did not. unknown: the client cannot know.
    pub outcome: &'static str,
    /// Time of the call, in simulated nanoseconds.
    pub invoke_ns: u64,
    /// Time of the response, in simulated nanoseconds; for an unknown outcome, when the client gave up.
    pub return_ns: u64,
}

impl Event {
    /// Returns the event of an operation that ended at `now`.
    pub fn of(client: usize, open: &PendingRequest, outcome: &Outcome, now: u64) -> Event {
        let input = match &open.operation {
            Operation::Append { expected, identity, .. } => {
                let entries: Vec<String> =
                    open.entries.iter().map(|e| String::from_utf8_lossy(&e.payload).into_owned()).collect();
                serde_json::json!({ "entries": entries, "last_index_is": expected, "identity": identity })
            }
            Operation::Queue { queue, request } => serde_json::json!({ "queue": queue, "request": request }),
            Operation::ReadStale { bound } => serde_json::json!({ "bound_ns": bound }),
            Operation::SetConsumer { index } => serde_json::json!({ "index": index }),
            Operation::SaveCheckpoint { index } => serde_json::json!({ "index": index }),
            Operation::ChangeSettings { version, wanted } => {
                serde_json::json!({ "version": version, "settings": wanted })
            }
            Operation::Read | Operation::OpenSession => serde_json::Value::Null,
        };
        let (word, output) = match outcome {
            Outcome::Appended(first, last) => ("ok", serde_json::json!({ "first": first.0, "last": last.0 })),
            Outcome::Read(index) => ("ok", serde_json::json!({ "last_index": index.0 })),
            Outcome::Session(id) => ("ok", serde_json::json!({ "session": id })),
            Outcome::Checkpoint | Outcome::Queue(_) => ("ok", serde_json::Value::Null),
            Outcome::Settings(version) => ("ok", serde_json::json!({ "version": version })),
            Outcome::Consumer(index) => ("ok", serde_json::json!({ "index": index.0 })),
            Outcome::Rejected(Rejection::Identity(why)) => {
                ("unknown", serde_json::json!({ "why": why.to_string() }))
            }
            Outcome::Rejected(why) => ("failed", serde_json::json!({ "why": why.to_string() })),
            Outcome::Unknown => ("unknown", serde_json::Value::Null),
        };
        let op = match open.operation {
            Operation::Append { .. } => "append",
            Operation::Queue { .. } => "queue",
            Operation::Read => "read",
            Operation::ReadStale { .. } => "read_stale",
            Operation::OpenSession => "open_session",
            Operation::SetConsumer { .. } => "set_cursor",
            Operation::SaveCheckpoint { .. } => "save_checkpoint",
            Operation::ChangeSettings { .. } => "change_settings",
        };
        Event { client, op, input, output, outcome: word, invoke_ns: open.begun, return_ns: now }
    }
}
