//! Decides whether one change may be applied now.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use sha2::{Digest, Sha256};

use super::record::Record;
use crate::crd::{PendingChange, Prerequisite};
use crate::model::names::ClusterId;

/// How a spec relates to the log that it meets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Relation {
    /// The log was created from this very spec, and is being set up.
    New,
    /// The spec has agreed with the log before, so a difference is an edit.
    Owned,
    /// The log was restored, promoted or adopted. A difference may mean that the spec is older than the log.
    Inherited,
}

/// A difference between the spec and the log that could do harm.
pub(super) struct Change {
    /// The part of the spec.
    pub(super) field: String,
    /// The values that tell it from other changes of that part.
    pub(super) values: String,
    /// What is at stake. It has no number that changes with each append.
    pub(super) message: String,
}

/// The decisions of one review.
pub(super) struct Gate<'a> {
    pub(super) cluster: ClusterId,
    pub(super) now: Timestamp,
    pub(super) relation: Relation,
    /// The grace period in force, or that of the spec if it is longer.
    pub(super) grace_period: Duration,
    /// The annotation `synod.dev/confirm`.
    pub(super) confirmations: &'a str,
    /// The changes that wait according to the status.
    pub(super) announced: &'a [PendingChange],
    /// The record in the log.
    pub(super) stored: &'a Record,
    /// The record after this review.
    pub(super) record: Record,
    pub(super) pending: Vec<PendingChange>,
    /// The messages of the changes that have passed.
    pub(super) permitted: Vec<String>,
}

impl Gate<'_> {
    /// Whether the change is confirmed, or its grace period has ended. Time alone never overwrites an inherited log.
    pub(super) fn delay(&mut self, change: Change) -> bool {
        if self.relation == Relation::Inherited {
            return self.confirm(change);
        }
        let id = self.id(&change);
        let seconds = i64::try_from(self.grace_period.as_secs()).unwrap_or(i64::MAX);
        // The record is not written while the cluster is paused or hibernated, so it may have the deadline of a change that was
        // reverted since. A grace period counts only while the status shows it.
        let is_announced = self.announced.iter().any(|change| change.confirmation.as_ref() == Some(&id));
        let has_begun = is_announced || self.stored.permitted.contains(&id);
        let deadline = match self.stored.deadlines.get(&id) {
            Some(recorded) if has_begun => *recorded,
            _ => self.now.as_second().saturating_add(seconds),
        };
        self.record.deadlines.insert(id.clone(), deadline);
        self.decide(change, id, Some(Timestamp::from_second(deadline).unwrap_or(Timestamp::MAX)))
    }

    /// Whether the change is confirmed.
    pub(super) fn confirm(&mut self, mut change: Change) -> bool {
        if self.relation == Relation::Inherited {
            change.message += ". The log was restored, promoted or adopted, so this spec may be out of date";
        }
        let id = self.id(&change);
        self.decide(change, id, None)
    }

    /// Reports a change that no confirmation permits.
    pub(super) fn block(&mut self, field: String, message: String) {
        let waits_for = Prerequisite::Correction;
        self.pending.push(PendingChange { field, waits_for, message, applies_at: None, confirmation: None });
    }

    fn decide(
        &mut self,
        Change { field, message, .. }: Change,
        id: String,
        deadline: Option<Timestamp>,
    ) -> bool {
        if self.relation == Relation::New {
            return true;
        }
        let is_confirmed = self.confirmations.split(',').any(|confirmation| confirmation.trim() == id);
        if is_confirmed || deadline.is_some_and(|deadline| deadline <= self.now) {
            self.record.permitted.insert(id);
            self.permitted.push(format!("spec.{field}: {message}"));
            return true;
        }
        let waits_for =
            if deadline.is_some() { Prerequisite::GracePeriod } else { Prerequisite::Confirmation };
        self.pending.push(PendingChange {
            field,
            waits_for,
            message,
            applies_at: deadline.map(Time),
            confirmation: Some(id),
        });
        false
    }

    /// Names this change of this log. The same change gets another id when it is made again, so a confirmation that stays in
    /// Git, or returns with an old manifest, permits nothing.
    fn id(&self, Change { field, values, .. }: &Change) -> String {
        let topic = field.split(['[', '.']).next().unwrap_or_default();
        let mut hash = Sha256::digest(format!("{} {field} {values}", self.cluster));
        loop {
            let id = format!("{topic}-{}", hex::encode(&hash[..6]));
            inject!(ChangeConfirmationReused, return id);
            if !self.stored.used.contains(&id) {
                return id;
            }
            hash = Sha256::digest(hash);
        }
    }
}
