//! Simulated applications: each sends one operation after the other to a member, and gives up after a while.

use crate::action::{Identity, Operation};
use crate::streams::requests::{HeldJob, queue_name};
use bytes::Bytes;
use std::time::Duration;
use synod_log::queues::QueueOperation;
use synod_log::value::{Append, CheckpointOperation, Condition, Entry};
use synod_log::{limits, value};
use synod_paxos::{Consistency, Digest, Index, Input, MemberId, RequestId, SessionId};

/// An operation in flight.
#[derive(Clone, Debug)]
pub struct PendingRequest {
    /// The member that it was sent to.
    pub at: MemberId,
    /// Its id at that member.
    pub request: RequestId,
    /// The operation.
    pub operation: Operation,
    /// The entries that it appends, if any.
    pub entries: Vec<Entry>,
    /// When it was first sent, in simulated nanoseconds.
    pub begun: u64,
    /// The highest index in any response before the operation began.
    pub floor: Index,
    /// Number of attempts.
    pub tries: u32,
}

impl PendingRequest {
    /// The input for its member; `None` for a claim, which the resolver prepares.
    pub(crate) fn input(&self, client: usize) -> Option<Input> {
        let request = self.request;
        let operation = match &self.operation {
            Operation::Append { number, expected, identity, events, .. } => {
                let identity = match identity {
                    None => value::Identity::None,
                    Some(Identity::Session { session, sequence }) => value::Identity::Session {
                        session: SessionId(*session),
                        sequence: *sequence,
                        acknowledged: sequence - 1,
                    },
                    Some(Identity::Key { minted }) => value::Identity::Key {
                        key: payload(client, *number, 0),
                        minted_at: Some(Index(*minted)),
                    },
                };
                let preconditions = events.and_then(|events| events.preconditions());
                let append = Append { identity, entries: self.entries.clone().into(), preconditions };
                value::Operation::Append(append.with_condition(expected.map(Index).map(Condition::at_tail)))
            }
            Operation::Queue { queue, request } => {
                let action = request.action(*queue)?;
                value::Operation::Queue(Box::new(QueueOperation { name: queue_name(*queue), action }))
            }
            // The driver chooses a random session id.
            Operation::OpenSession => {
                let number = self.request.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
                value::Operation::Session(value::SessionOperation::OpenAs { session: SessionId(number) })
            }
            Operation::SetConsumer { index } => {
                // Some names have the maximum length.
                let long = if client % 3 == 1 { limits::NAME_BYTES } else { 0 };
                value::Operation::Consumer(value::ConsumerOperation::Set {
                    name: format!("{client:0>long$}"),
                    index: Index(*index),
                })
            }
            Operation::SaveCheckpoint { index } => value::Operation::Checkpoint(CheckpointOperation::Save {
                name: format!("app-{}", index % 2),
                checkpoint: value::Checkpoint {
                    index: Index(*index),
                    length: *index,
                    digest: Digest([0; 32]),
                },
            }),
            Operation::ChangeSettings { version, wanted } => {
                value::Operation::ChangeSettings { expected_version: *version, settings: wanted.settings() }
            }
            Operation::Read => return Some(Input::Read { request, consistency: Consistency::Linearizable }),
            Operation::ReadStale { bound } => {
                let consistency = Consistency::StaleBounded(Duration::from_nanos(*bound));
                return Some(Input::Read { request, consistency });
            }
        };
        Some(Input::Command { request, operation })
    }

    /// Whether this retries an append with an idempotency key.
    pub(crate) fn is_keyed_retry(&self) -> bool {
        self.tries > 1
            && matches!(self.operation, Operation::Append { identity: Some(Identity::Key { .. }), .. })
    }

    /// Whether the operation is safe to retry.
    pub(crate) fn has_identity(&self) -> bool {
        matches!(self.operation, Operation::Append { identity: Some(_), .. })
    }
}

/// Returns the entries of an append. Every third append has some entries with headers.
pub(crate) fn entries(client: usize, operation: &Operation, padding: usize) -> Vec<Entry> {
    let Operation::Append { number, entries, events, .. } = operation else { return Vec::new() };
    let entry = |part| {
        let payload = padded_payload(payload(client, *number, part), padding);
        let headers = if number % 3 == 1 { part % 3 + part / 3 % 2 } else { 0 };
        let header = |n| (format!("header-{n}"), format!("{client}-{number}-{part}"));
        let entry =
            Entry::new(payload, &(0..headers).map(header).collect()).expect("headers within their bounds");
        match events {
            Some(events) => events.tag(entry, part),
            None => entry,
        }
    };
    (0..*entries).map(entry).collect()
}

/// A simulated application.
#[derive(Debug, Default)]
pub struct Client {
    /// The current operation.
    pub open: Option<PendingRequest>,
    /// An append with an identity and an unknown outcome, which is retried until the outcome is known.
    pub unresolved: Option<PendingRequest>,
    /// The last index that it has seen.
    pub seen: Index,
    /// Number of its appends and reads that succeeded.
    pub successes: u64,
    /// Its session, and the sequence number of the last call.
    pub session: Option<(u64, u64)>,
    /// The known position of its consumer.
    pub consumer: Option<Index>,
    /// The receipts of the jobs that it has claimed.
    pub jobs: Vec<HeldJob>,
}

/// Returns a payload that is unique within a run.
pub fn payload(client: usize, number: u64, part: usize) -> Bytes {
    Bytes::from(format!("c{client}-{number}-{part}"))
}

/// Returns the payload followed by `padding` more bytes.
fn padded_payload(payload: Bytes, padding: usize) -> Bytes {
    if padding == 0 {
        return payload;
    }
    let mut filled = Vec::with_capacity(payload.len() + padding);
    filled.extend_from_slice(&payload);
    filled.resize(payload.len() + padding, b'.');
    Bytes::from(filled)
}
