//! The record of one job.

use crate::model::encoding::is_default;
use crate::model::jobs::Match;
use crate::model::terms::TermHash;
use alloc::string::String;
use core::time::Duration;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Identifies a claim and its retries: a hash of the client's grant and of the id that the client chose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize, Deserialize)]
#[serde(transparent)]
#[cbor(transparent)]
pub struct ClaimId(#[n(0)] pub u64);

/// Identifies the query that a worker has declared: its hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize, Deserialize)]
#[serde(transparent)]
#[cbor(transparent)]
pub struct DeclarationId(#[n(0)] pub u64);

/// What a job waits for. Times are in log time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cbor(flat)]
pub enum JobState {
    /// A claim, and the earlier jobs of its group.
    #[default]
    #[n(0)]
    Ready,
    /// The end of its backoff or snooze.
    #[n(1)]
    Delayed(#[n(0)] Duration),
    /// Its worker, until the lease expires.
    #[n(2)]
    Leased(#[n(0)] Duration),
}

/// What an unfinished job waits for. Unlike [`JobState`], it also covers dead letters and jobs without a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum JobStatus {
    /// A claim.
    #[n(0)]
    Available,
    /// Its due time.
    #[n(1)]
    Scheduled,
    /// Its worker.
    #[n(2)]
    Leased,
    /// The end of its backoff or snooze.
    #[n(3)]
    Retrying,
    /// Other jobs of its group.
    #[n(4)]
    Blocked,
    /// An administrator: it is a dead letter.
    #[n(5)]
    Dead,
}

/// An entry that a queue tracks. A snapshot may have 100,000 of them, so it leaves out the fields that have their defaults.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cbor(map)]
pub struct Job {
    /// See [`Match::group`].
    #[n(0)]
    pub group: Option<TermHash>,
    /// See [`Match::bytes`].
    #[cbor(n(1), skip_if = "is_default")]
    #[serde(default)]
    pub bytes: u32,
    /// Number of deliveries so far, without those that a demotion, restore or recovery interrupted.
    #[cbor(n(2), skip_if = "is_default")]
    #[serde(default)]
    pub attempts: u32,
    /// The token of its only valid receipt, if it has one.
    #[n(3)]
    pub token: Option<u64>,
    /// What it waits for.
    #[cbor(n(4), skip_if = "is_default")]
    #[serde(default)]
    pub state: JobState,
    /// Whether its last attempt follows an expired lease. A queue leases one such job at a time, so that a job which kills
    /// its worker makes no dead letters of those that it has interrupted before.
    #[cbor(n(5), skip_if = "is_default")]
    #[serde(default)]
    pub is_suspect: bool,
    /// Whether it was cancelled while it ran. Its record stays until its worker reports or its lease ends, so that neither its
    /// group nor `max_leased` lets another job overlap with it.
    #[cbor(n(6), skip_if = "is_default")]
    #[serde(default)]
    pub is_cancelled: bool,
    /// Available jobs are leased by turn, and then by index.
    #[cbor(n(7), skip_if = "is_default")]
    #[serde(default)]
    pub(super) turn: u64,
    /// Whether it is a timer that runs early. A marker hides it from scans, so this record is all that the queue has of it.
    #[cbor(n(8), skip_if = "is_default")]
    #[serde(default)]
    pub(super) is_expedited: bool,
    /// When its last attempt began.
    #[cbor(n(9), skip_if = "is_default")]
    #[serde(default)]
    pub started: Duration,
    /// The worker of that attempt; may be empty.
    #[cbor(n(10), skip_if = "is_default")]
    #[serde(default)]
    pub worker: String,
    /// The error of its last failed attempt; may be empty.
    #[cbor(n(11), skip_if = "is_default")]
    #[serde(default)]
    pub error: String,
    /// The claim that has leased it, while its worker may not have received it.
    #[n(12)]
    pub(super) claim: Option<ClaimId>,
    /// Whether it has come back from a worker unfinished.
    #[cbor(n(13), skip_if = "is_default")]
    #[serde(default)]
    pub(super) has_returned: bool,
    /// The declaration of the first claim that has passed over the job, because its worker does not know such jobs.
    #[n(14)]
    pub passed_over_by: Option<DeclarationId>,
    /// When it became a dead letter, if it is one and the log's format level recorded that.
    #[n(15)]
    pub died: Option<Duration>,
}

impl Job {
    pub(super) fn new(found: &Match) -> Job {
        Job {
            group: found.group,
            bytes: found.bytes,
            attempts: 0,
            token: None,
            state: JobState::Ready,
            is_suspect: false,
            is_cancelled: false,
            turn: 0,
            is_expedited: false,
            started: Duration::ZERO,
            worker: String::new(),
            error: String::new(),
            claim: None,
            has_returned: false,
            passed_over_by: None,
            died: None,
        }
    }

    /// The end of its lease or delay.
    pub fn due(&self) -> Option<Duration> {
        match self.state {
            JobState::Ready => None,
            JobState::Delayed(due) | JobState::Leased(due) => Some(due),
        }
    }

    pub(super) fn is_leased(&self) -> bool {
        matches!(self.state, JobState::Leased(_))
    }
}
