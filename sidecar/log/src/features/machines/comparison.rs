//! The rounds in which replicas are compared, and the verdicts that follow.
//!
//! A round is opened by an operation, so every member knows its index before it delivers a later entry. The round closes when all
//! running replicas have answered, or when a member has waited long enough.
//!
//! A difference stops a replica only if the digests are known to be comparable. A release may compute its digest in a new way, and an
//! application's digest may depend on the order of a map, so equality must have been seen once before inequality means anything.

use super::builders::Age;
use super::observation::{Fingerprint, Observation};
use super::roster::{Cause, ReplicaName, Roster, Standing, Stop, Trust};
use super::skips::Skips;
use crate::types::Index;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::time::Duration;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Round {
    #[n(0)]
    pub(super) id: u64,
    #[n(1)]
    pub(super) index: Index,
    /// False if the round is only about skipped entries.
    #[n(2)]
    pub(super) has_fingerprints: bool,
    #[n(3)]
    observations: Vec<Observation>,
}

/// The outcome of a round, against which a replica is compared that reaches its index later.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Verdict {
    #[n(0)]
    pub(super) id: u64,
    #[n(1)]
    pub(super) index: Index,
    /// The prevailing fingerprint of each scheme.
    #[n(2)]
    references: Vec<Reference>,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Reference {
    /// The oldest replica's release among those that had the fingerprint.
    #[n(0)]
    release: String,
    #[n(1)]
    fingerprint: Fingerprint,
    /// The replica that had the fingerprint, if it was the only one.
    #[n(2)]
    witness: Option<ReplicaName>,
    /// False if it comes only from a replica that has never agreed with another, whose volume may have had a wrong state.
    #[n(3)]
    is_verified: bool,
    /// The [`Age::builder`] of that oldest replica.
    #[cbor(n(4), default)]
    #[serde(default)]
    builder: u64,
}

/// A replica whose state is wrong after an index, and so are the checkpoints that it has saved since.
#[derive(Clone, Debug)]
pub(super) struct Divergence {
    pub(super) replica: u64,
    pub(super) after: Index,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Comparisons {
    /// The id of the newest round.
    #[n(0)]
    pub(super) rounds: u64,
    #[n(1)]
    pub(super) open: Option<Round>,
    /// Of the newest round that had fingerprints.
    #[n(2)]
    pub(super) verdict: Option<Verdict>,
    /// The longest time that a fingerprint took in that round.
    #[n(3)]
    pub(super) cost: Duration,
    #[n(4)]
    pub(super) skips: Skips,
}

/// A replica's fingerprint in a round.
#[derive(Clone, Copy)]
struct Vote<'a> {
    replica: &'a ReplicaName,
    fingerprint: Fingerprint,
    /// The last entry that another replica may have skipped, unlike this one.
    last_skip: Index,
}

impl<'a> Vote<'a> {
    fn of(own: &'a Observation, skips: &Skips) -> Option<Vote<'a>> {
        Some(Vote {
            replica: &own.replica,
            fingerprint: own.fingerprint?,
            last_skip: skips.last_unshared(own),
        })
    }
}

impl Comparisons {
    /// Opens the round with this id, if it is the next one. Several members may ask for it.
    pub(super) fn open(&mut self, id: u64, index: Index, has_fingerprints: bool) {
        if self.open.is_none() && Some(id) == self.rounds.checked_add(1) {
            self.rounds = id;
            self.open = Some(Round { id, index, has_fingerprints, observations: Vec::new() });
        }
    }

    pub(super) fn abandon_round(&mut self) {
        self.open = None;
    }

    /// Adds an answer to the round with this id, even if that has closed.
    ///
    /// The ids begin again when a machine is registered again, so a delayed answer may be meant for a round of the former record. If it
    /// has the fingerprint of an earlier state, it is ignored, because it would look like a divergence.
    pub(super) fn observe(&mut self, id: u64, own: Observation, roster: &mut Roster) -> Option<Divergence> {
        if let Some(round) = self.open.as_mut().filter(|round| round.id == id) {
            if own.precedes(round.index) {
                return None;
            }
            // A replica answers again on a new stream, which knows less of what it has applied and skipped.
            let is_own = |earlier: &Observation| earlier.replica.id == own.replica.id;
            if round.observations.iter().any(|earlier| is_own(earlier) && earlier.after < own.after) {
                return None;
            }
            round.observations.retain(|earlier| !is_own(earlier));
            if roster.is_running(own.replica.id) {
                round.observations.push(own);
            }
            return None;
        }
        let verdict =
            self.verdict.as_ref().filter(|verdict| verdict.id == id && !own.precedes(verdict.index))?;
        self.cost = self.cost.max(own.took);
        verdict.judge_late(Vote::of(&own, &self.skips)?, roster)
    }

    /// Whether every running replica has answered the open round.
    pub(super) fn is_complete(&self, roster: &Roster) -> bool {
        self.open.as_ref().is_some_and(|round| {
            let has_answered = |id: u64| round.observations.iter().any(|own| own.replica.id == id);
            roster.running().all(|(listed, _)| has_answered(listed.name.id))
        })
    }

    /// Whether the answers to the open round already show that a replica must stop because of a skipped entry.
    pub(super) fn has_contradiction(&self) -> bool {
        let observations = self.open.as_ref().map_or(&[][..], |round| &round.observations);
        observations.iter().any(|own| self.skips.contradiction(own, observations).is_some())
    }

    /// Judges the open round.
    pub(super) fn close(&mut self, roster: &mut Roster) -> Vec<Divergence> {
        let Some(round) = self.open.take() else { return Vec::new() };
        let mut divergences = Vec::new();
        let mut consistent = Vec::new();
        for own in &round.observations {
            let Some((cause, index)) = self.skips.contradiction(own, &round.observations) else {
                consistent.push(own.clone());
                continue;
            };
            // A release that has dropped a command is at fault. One that does not know a command yet must stay available for a rollback.
            let appliers = round.observations.iter().filter(|other| other.has_applied(index));
            let oldest = appliers.map(|other| roster.number_of(&other.replica.release)).min();
            if cause == Cause::Skipped
                && oldest.is_some_and(|oldest| oldest < roster.number_of(&own.replica.release))
            {
                roster.release_mut(&own.replica.release).blocked_at = Some(index);
            }
            roster.stop(Stop { replica: own.replica.clone(), cause, index });
            divergences.push(Divergence { replica: own.replica.id, after: index.previous() });
        }
        // The replica of a newer release may return to say what it has done with the entry.
        consistent.retain(|own| {
            let mut open = own.skipped.iter().filter(|index| !self.skips.is_judged(**index));
            !open
                .any(|index| roster.departed_applier(*index, &own.replica.release) == Some(Ordering::Greater))
        });
        self.skips.record(&consistent);
        if round.has_fingerprints {
            self.cost = consistent.iter().map(|own| own.took).max().unwrap_or_default();
            // The state of a replica that has skipped an entry is no reference until it is known that the others skip it too.
            let is_settled =
                |own: &&Observation| own.skipped.iter().all(|index| self.skips.is_judged(*index));
            let votes = consistent.iter().filter(is_settled).filter_map(|own| Vote::of(own, &self.skips));
            let votes = without_predecessors(&votes.collect::<Vec<_>>(), roster);
            let references = judge(&votes, round.index, roster, &mut divergences);
            self.verdict = Some(Verdict { id: round.id, index: round.index, references });
        }
        divergences
    }
}

/// Leaves out the vote of an ended replica whose pod has voted again.
fn without_predecessors<'a>(votes: &[Vote<'a>], roster: &Roster) -> Vec<Vote<'a>> {
    let mut kept = Vec::new();
    for (position, vote) in votes.iter().enumerate() {
        if !votes[position + 1..].iter().any(|later| roster.is_predecessor(vote.replica, later.replica)) {
            kept.push(*vote);
        }
    }
    kept
}

/// Judges the fingerprints of a round, and returns the prevailing ones.
fn judge(
    votes: &[Vote<'_>],
    index: Index,
    roster: &mut Roster,
    divergences: &mut Vec<Divergence>,
) -> Vec<Reference> {
    let mut first_with: BTreeMap<Fingerprint, &str> = BTreeMap::new();
    for vote in votes.iter().filter(|vote| vote.fingerprint.is_digest) {
        if let Some(other) = first_with.insert(vote.fingerprint, &vote.replica.release) {
            note_equal_digests(other, &vote.replica.release, index, roster);
        }
    }
    let mut by_scheme: BTreeMap<Option<u64>, Vec<Vote<'_>>> = BTreeMap::new();
    for vote in votes {
        by_scheme.entry(scheme(&vote.replica.release, vote.fingerprint, roster)).or_default().push(*vote);
    }
    let mut references = Vec::new();
    for comparable in by_scheme.values() {
        let reference = prevailing(comparable, roster);
        for vote in comparable {
            match &reference {
                // Alone, a replica has nobody to differ from any more.
                _ if comparable.len() == 1 => {
                    if matches!(roster.standing(vote.replica.id), Standing::Differs(_)) {
                        roster.set_standing(vote.replica.id, Standing::Unverified);
                    }
                }
                // To prevail by the age of its release is no agreement.
                Some(lone) if !lone.is_confirmed() && lone.fingerprint == vote.fingerprint => {}
                Some(reference) => divergences.extend(reference.judge(*vote, index, roster)),
                None => note_difference(*vote, index, roster),
            }
        }
        references.extend(reference);
    }
    references
}

/// Fingerprints are comparable if this is equal. All snapshots count as one scheme, since their bytes never stop a replica.
fn scheme(release: &str, fingerprint: Fingerprint, roster: &Roster) -> Option<u64> {
    fingerprint.is_digest.then(|| roster.release(release).map_or(u64::MAX, |release| release.scheme))
}

/// The fingerprint that most of the oldest replicas have, or after a tie, that most of all replicas have.
fn prevailing(votes: &[Vote<'_>], roster: &Roster) -> Option<Reference> {
    let age = |vote: &Vote<'_>| roster.age_of(vote.replica);
    let oldest = votes.iter().map(age).min()?;
    let fingerprint =
        plurality(votes.iter().filter(|vote| age(vote) == oldest)).or_else(|| plurality(votes.iter()))?;
    let agreeing: Vec<&Vote<'_>> = votes.iter().filter(|vote| vote.fingerprint == fingerprint).collect();
    let first = agreeing.iter().min_by_key(|vote| age(vote))?;
    let (release, builder) = (first.replica.release.clone(), age(first).builder);
    let is_confirmed = agreeing.len() > 1;
    let has_agreed = |vote: &&Vote<'_>| matches!(roster.standing(vote.replica.id), Standing::Agreed(_));
    let is_verified = is_confirmed || agreeing.iter().any(has_agreed);
    let witness = (!is_confirmed).then(|| first.replica.clone());
    Some(Reference { release, fingerprint, witness, is_verified, builder })
}

fn plurality<'a>(votes: impl Iterator<Item = &'a Vote<'a>>) -> Option<Fingerprint> {
    let mut counts: BTreeMap<Fingerprint, usize> = BTreeMap::new();
    for vote in votes {
        *counts.entry(vote.fingerprint).or_default() += 1;
    }
    let most = counts.values().max().copied()?;
    counts.retain(|_, count| *count == most);
    counts.pop_first().filter(|_| counts.is_empty()).map(|(fingerprint, _)| fingerprint)
}

impl Reference {
    fn age(&self, roster: &Roster) -> Age {
        let release = roster.number_of(&self.release);
        Age { builder: self.builder.max(release), release }
    }

    fn is_confirmed(&self) -> bool {
        self.witness.is_none()
    }

    /// Whether the fingerprint comes only from this replica, or from its predecessor.
    fn is_only_from(&self, replica: &ReplicaName, roster: &Roster) -> bool {
        let is_same =
            |witness: &ReplicaName| witness.id == replica.id || roster.is_predecessor(witness, replica);
        self.witness.as_ref().is_some_and(is_same)
    }

    fn judge(&self, vote: Vote<'_>, index: Index, roster: &mut Roster) -> Option<Divergence> {
        let ReplicaName { id, release, .. } = vote.replica;
        if vote.fingerprint == self.fingerprint {
            roster.note_agreement(vote.replica, self.builder, index);
            return None;
        }
        let (own_age, other_age) = (roster.age_of(vote.replica), self.age(roster));
        let is_outweighed = own_age > other_age || own_age == other_age && self.is_confirmed();
        let trust = |release: &str| roster.release(release).map(|release| release.trust);
        let is_proof = self.fingerprint.is_digest
            && trust(release) == Some(Trust::Reproducible)
            && trust(&self.release) == Some(Trust::Reproducible);
        if !(is_outweighed && is_proof) {
            note_difference(vote, index, roster);
            return None;
        }
        // Without a block, the pod would restart, restore a checkpoint and agree, and the rollout would replace the correct pods.
        // But a wrong block may leave no release that can run. The release is not to blame for a state that it has found on a
        // volume or in a checkpoint, for a command that an older release has skipped, or if another of its replicas agrees.
        let agreed = if let Standing::Agreed(agreed) = roster.standing(*id) { Some(*agreed) } else { None };
        let since_skip = vote.last_skip.max(roster.last_wrong_skip)..index;
        let has_diverged_itself = agreed.is_some_and(|agreed| since_skip.contains(&agreed));
        let has_matched_since_skip =
            roster.release(release).is_some_and(|own| since_skip.contains(&own.matched_at));
        // If the older release has two states itself, the newer one may have restored the wrong one.
        let is_undisputed =
            self.is_verified && roster.digest_stops(&self.release).all(|at| Some(at) < agreed);
        let is_newer = own_age.release > other_age.release;
        if is_newer && is_undisputed && has_diverged_itself && has_matched_since_skip {
            roster.release_mut(release).blocked_at = Some(index);
        }
        let after = agreed.unwrap_or_default();
        roster.stop(Stop { replica: vote.replica.clone(), cause: Cause::Digest, index });
        Some(Divergence { replica: *id, after })
    }
}

impl Verdict {
    pub(super) fn has_references(&self) -> bool {
        !self.references.is_empty()
    }

    pub(super) fn has_digests(&self) -> bool {
        self.references.iter().any(|reference| reference.fingerprint.is_digest)
    }

    fn judge_late(&self, vote: Vote<'_>, roster: &mut Roster) -> Option<Divergence> {
        let release = &vote.replica.release;
        let equal = self.references.iter().find(|reference| reference.fingerprint == vote.fingerprint);
        // A replica answers a closed round again on each new stream.
        if equal.is_some_and(|equal| equal.is_only_from(vote.replica, roster)) {
            return None;
        }
        if let Some(equal) = equal.filter(|_| vote.fingerprint.is_digest) {
            note_equal_digests(&equal.release, release, self.index, roster);
        }
        let own_scheme = scheme(release, vote.fingerprint, roster);
        let is_comparable =
            |reference: &&Reference| scheme(&reference.release, reference.fingerprint, roster) == own_scheme;
        self.references.iter().find(is_comparable)?.judge(vote, self.index, roster)
    }
}

/// A difference is reported if the replica has agreed before, or if other processes of its release have.
fn note_difference(vote: Vote<'_>, index: Index, roster: &mut Roster) {
    let ReplicaName { id, release, .. } = vote.replica;
    let is_reproducible = roster.release(release).is_some_and(|release| release.trust == Trust::Reproducible);
    if *roster.standing(*id) != Standing::Unverified || vote.fingerprint.is_digest && is_reproducible {
        roster.set_standing(*id, Standing::Differs(index));
    }
}

/// Two processes of these releases have computed the same digest of the state at `index`.
pub(super) fn note_equal_digests(one: &str, other: &str, index: Index, roster: &mut Roster) {
    for id in [one, other] {
        let release = roster.release_mut(id);
        if release.trust == Trust::Unknown {
            release.trust = Trust::Reproducible;
        }
    }
    let (older, newer) = by_age(one, other, roster);
    let scheme = roster.release_mut(older).scheme;
    let newer = roster.release_mut(newer);
    if one != other {
        newer.matched_at = newer.matched_at.max(index);
    }
    if scheme >= newer.min_scheme {
        newer.scheme = newer.scheme.min(scheme);
    }
}

/// Two processes of these releases have computed different digests of one checkpoint, so the difference is in their digests.
pub(super) fn note_different_digests(one: &str, other: &str, roster: &mut Roster) {
    let (older, newer) = by_age(one, other, roster);
    let other_scheme = roster.release_mut(older).scheme;
    let release = roster.release_mut(newer);
    if older == newer {
        release.trust = Trust::Unstable;
        return;
    }
    // It may still share the scheme of a release between the two.
    release.min_scheme = release.min_scheme.max(other_scheme.saturating_add(1));
    if release.scheme < release.min_scheme {
        release.scheme = release.number;
    }
}

fn by_age<'a>(one: &'a str, other: &'a str, roster: &Roster) -> (&'a str, &'a str) {
    if roster.number_of(one) <= roster.number_of(other) { (one, other) } else { (other, one) }
}
