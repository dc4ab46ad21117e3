//! The replicas of a machine, their releases, and those that have stopped.
//!
//! Each member reports the whole list of the replicas that it serves, whenever that list changes. No heartbeat is written to the log:
//! the member notices a silent replica, and the leader notices a silent member.

use super::bounded_lists::{MAX_PODS, push_bounded};
use super::builders::{Age, Builders};
use super::coverage;
use crate::model::entry::Entry;
use crate::model::query::Query;
use crate::model::range::Range;
use crate::types::{Index, MemberId};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

const MAX_RELEASES: usize = 32;
const MAX_STOPS: usize = 16;

/// Identifies a replica.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReplicaName {
    /// Random, and new with each start.
    #[n(0)]
    pub id: u64,
    /// Where it runs. A replica that restarts with its volume has the same pod.
    #[n(1)]
    pub pod: String,
    /// Identifies its code.
    #[n(2)]
    pub release: String,
}

/// A live replica.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Listed {
    /// Which one it is.
    #[n(0)]
    pub name: ReplicaName,
    /// Whether it is ready to save checkpoints.
    #[n(1)]
    pub saves: bool,
    /// Its position, while it starts or does not keep up.
    #[n(2)]
    pub lagging_at: Option<Index>,
}

/// The replicas of one member that have the same query.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Group {
    /// The commands that they can apply.
    #[n(0)]
    pub query: Query,
    /// The replicas.
    #[n(1)]
    pub replicas: Vec<Listed>,
}

/// What the comparisons say of a live replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cbor(flat)]
pub enum Standing {
    /// It has not been compared, or has never agreed.
    #[default]
    #[n(0)]
    Unverified,
    /// Its state was equal to another at this index.
    #[n(1)]
    Agreed(#[n(0)] Index),
    /// It agreed before, and differed at this index, but that is no proof that it is wrong.
    #[n(2)]
    Differs(#[n(0)] Index),
    /// It must stop, because of what happened at this index.
    #[n(3)]
    Stopped(#[n(0)] Cause, #[n(1)] Index),
}

/// Why a replica has stopped. No cause has an application's message, because nothing could erase personal data from here.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cbor(flat)]
pub enum Cause {
    /// Its digest differs from that of the other replicas.
    #[n(0)]
    Digest,
    /// It has skipped an entry that another replica has applied.
    #[n(1)]
    Skipped,
    /// It has applied an entry that the others had skipped.
    #[n(2)]
    Applied,
    /// Its release has diverged before.
    #[n(3)]
    Blocked,
    /// The next command has this type, and is outside its query.
    #[n(4)]
    UnknownCommand(#[n(0)] String),
    /// Its query adds this type, of which the log has an entry that was no command.
    #[n(5)]
    EarlierEntry(#[n(0)] String),
    /// It has failed to restore its own snapshot, or has got another state from it.
    #[n(6)]
    SnapshotTest,
    /// The machine's method with this name has failed.
    #[n(7)]
    Failed(#[n(0)] String),
    /// Commands that it needs were removed.
    #[n(8)]
    Compacted,
    /// It could not save the machine's first checkpoint.
    #[n(9)]
    FirstCheckpoint,
    /// It has skipped an entry that a replica of another release has probably applied before it ended.
    #[n(10)]
    SkippedUnconfirmed,
}

impl Cause {
    /// Whether the replica's state is wrong, or would be.
    pub fn is_divergence(&self) -> bool {
        matches!(
            self,
            Cause::Digest | Cause::Skipped | Cause::SkippedUnconfirmed | Cause::Applied | Cause::Blocked
        )
    }
}

/// A replica that has stopped. It is displayed as a sentence that says why, and what to do.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Stop {
    /// Which one it was.
    #[n(0)]
    pub replica: ReplicaName,
    /// Why.
    #[n(1)]
    pub cause: Cause,
    /// Where.
    #[n(2)]
    pub index: Index,
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Stop { replica: ReplicaName { release, .. }, index, .. } = self;
        match &self.cause {
            Cause::Digest => write!(
                f,
                "the replica has diverged: at index {index} its digest differs from that of the others. Revert the release \
                 {release} if it has changed what a command does; otherwise `apply` is not deterministic. If the release only \
                 computes another digest, run `synod machine update NAME --accept-release {release}`"
            ),
            Cause::Skipped => write!(
                f,
                "the replica has diverged: it has rejected the entry {index} as invalid, which another replica has applied. \
                 Run a release that knows this command"
            ),
            Cause::SkippedUnconfirmed => write!(
                f,
                "the replica has diverged: it has rejected the entry {index} as invalid, which the last replica of another \
                 release had got. Run a release that knows this command. If none does, run \
                 `synod machine update NAME --accept-release {release}`"
            ),
            Cause::Applied => write!(
                f,
                "the replica has diverged: it has applied the entry {index}, which the others had rejected as invalid. \
                 Restart it, so that it restores a checkpoint"
            ),
            Cause::Blocked => write!(
                f,
                "the release {release} has diverged from an older one at index {index}, and may not start: revert it. If it \
                 only computes another digest, run `synod machine update NAME --accept-release {release}`"
            ),
            Cause::UnknownCommand(event_type) => write!(
                f,
                "the command at index {index} has the type {event_type:?}, and is outside this replica's query: run a release \
                 that knows it, which continues there. `synod machine update NAME` narrows the query for later entries"
            ),
            Cause::EarlierEntry(event_type) => write!(
                f,
                "this replica's query adds entries that were no commands so far, such as the one of type {event_type:?} at \
                 index {index}: use a new type, or skip the earlier entries with `synod machine update NAME` and a --type for \
                 every type of the new query"
            ),
            Cause::SnapshotTest => write!(
                f,
                "the release {release} cannot restore its own snapshot of the state at index {index}: revert it, or correct \
                 `snapshot`, `restore` or `digest`"
            ),
            Cause::Failed(method) => {
                write!(
                    f,
                    "the machine's `{method}` has failed at index {index}: the application's log has the error"
                )
            }
            Cause::Compacted => write!(
                f,
                "entries after index {index} were removed without a checkpoint that covers them: if they were not this \
                 machine's commands, give the replica a query that a retention rule keeps, and run `synod admin accept-loss` \
                 for its types; otherwise restore a backup, or save a checkpoint"
            ),
            Cause::FirstCheckpoint => write!(
                f,
                "the replica could not save the first checkpoint, at index {index}, without which retention may remove \
                 commands: the application's log has the error"
            ),
        }
    }
}

/// Whether the digests of a release show a divergence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cbor(index_only)]
pub(super) enum Trust {
    /// None of its digests was ever equal to that of another process.
    #[n(0)]
    Unknown,
    #[n(1)]
    Reproducible,
    /// Two of its processes had different digests of one checkpoint.
    #[n(2)]
    Unstable,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Release {
    /// An older release has a lower number.
    #[n(0)]
    pub(super) number: u64,
    /// Releases with the same scheme compute the same digest of a state. It is the number of the oldest of them.
    #[n(1)]
    pub(super) scheme: u64,
    /// It never joins a scheme below this one, because its digest is known to differ from that of such a release.
    #[n(2)]
    pub(super) min_scheme: u64,
    #[n(3)]
    pub(super) trust: Trust,
    /// Whether it has restored a snapshot of its own.
    #[n(4)]
    pub(super) is_tested: bool,
    /// The index at which it has diverged from an older release.
    #[n(5)]
    pub(super) blocked_at: Option<Index>,
    /// The last index at which its digest was equal to that of an older release.
    #[n(6)]
    pub(super) matched_at: Index,
    /// The entries that its last replica to leave has probably applied, although no round has recorded that.
    #[n(7)]
    pub(super) unconfirmed: Option<Range>,
}

/// The replicas of a machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Roster {
    #[n(0)]
    members: BTreeMap<MemberId, Vec<Group>>,
    /// By the id of a live replica.
    #[n(1)]
    standings: BTreeMap<u64, Standing>,
    #[n(2)]
    releases: BTreeMap<String, Release>,
    /// The oldest first.
    #[n(3)]
    stops: Vec<Stop>,
    /// The pods whose stored state has diverged, until they restore a checkpoint; the oldest first.
    #[n(4)]
    tainted_pods: Vec<String>,
    /// For a machine that had states before its registration: the pods whose replicas have caught up since; the oldest first.
    #[n(5)]
    followers: Vec<String>,
    #[cbor(n(6), default)]
    builders: Builders,
    /// The last entry for whose skip a replica was stopped. Others may have restored a checkpoint of that replica.
    #[cbor(n(7), default)]
    pub(super) last_wrong_skip: Index,
}

impl Roster {
    /// The members that serve replicas.
    pub fn members(&self) -> impl Iterator<Item = MemberId> {
        self.members.keys().copied()
    }

    pub(super) fn groups_of(&self, member: MemberId) -> &[Group] {
        self.members.get(&member).map_or(&[], Vec::as_slice)
    }

    /// The live replicas that have no order to stop, each with its query.
    pub fn running(&self) -> impl Iterator<Item = (&Listed, &Query)> {
        let groups = self.members.values().flatten();
        let all = groups.flat_map(|group| group.replicas.iter().map(|listed| (listed, &group.query)));
        all.filter(|(listed, _)| !matches!(self.standing(listed.name.id), Standing::Stopped(..)))
    }

    pub(super) fn is_running(&self, id: u64) -> bool {
        self.running().any(|(listed, _)| listed.name.id == id)
    }

    /// Whether `earlier` has ended in the pod of `later`. Both may have the state of one volume, which must not confirm itself.
    pub(super) fn is_predecessor(&self, earlier: &ReplicaName, later: &ReplicaName) -> bool {
        earlier.pod == later.pod && !self.is_running(earlier.id)
    }

    /// Whether the same replicas are running in both rosters.
    pub(super) fn has_same_replicas(&self, other: &Roster) -> bool {
        self.running().map(|(listed, _)| listed.name.id).eq(other.running().map(|(listed, _)| listed.name.id))
    }

    /// What the comparisons say of a live replica.
    pub fn standing(&self, id: u64) -> &Standing {
        self.standings.get(&id).unwrap_or(&Standing::Unverified)
    }

    /// The replicas that have stopped, and were not replaced since.
    pub fn stops(&self) -> &[Stop] {
        &self.stops
    }

    /// The indexes at which replicas of this release were stopped for their digests.
    pub(super) fn digest_stops(&self, release: &str) -> impl Iterator<Item = Index> {
        let own = self.stops.iter().filter(move |stop| stop.replica.release == release);
        own.filter(|stop| stop.cause == Cause::Digest).map(|stop| stop.index)
    }

    /// The last replica of this release that has stopped because it could not restore any checkpoint.
    pub(super) fn last_failed_restore(&self, release: &str) -> Option<&Stop> {
        let has_failed = |stop: &&Stop| matches!(&stop.cause, Cause::Failed(method) if method == "restore");
        self.stops.iter().filter(has_failed).rfind(|stop| stop.replica.release == release)
    }

    /// The releases that may not start.
    pub fn blocked_releases(&self) -> impl Iterator<Item = &str> {
        self.releases.iter().filter(|(_, release)| release.blocked_at.is_some()).map(|(id, _)| id.as_str())
    }

    /// A running replica that would stop before this command.
    pub fn lacking(&self, command: &Entry) -> Option<&ReplicaName> {
        self.running().find(|(_, query)| !query.matches(command)).map(|(listed, _)| &listed.name)
    }

    /// Whether a running replica lacks some command of `query`.
    pub(super) fn lacks_part_of(&self, query: &Query) -> bool {
        self.running().any(|(_, known)| coverage::difference(query, known).is_some())
    }

    /// The one replica that saves checkpoints. The oldest release is preferred, so that a rollback can read them.
    pub(super) fn saver(&self) -> Option<u64> {
        let candidates = self.running().map(|(listed, _)| listed).filter(|listed| listed.saves);
        let allowed = candidates.filter(|listed| self.blocked_at(&listed.name.release).is_none());
        let best = allowed
            .min_by_key(|listed| (listed.lagging_at.is_some(), self.age_of(&listed.name), listed.name.id));
        best.map(|listed| listed.name.id)
    }

    /// The order for this replica to stop, if a comparison has given one.
    pub(super) fn verdict_on(&self, replica: &ReplicaName) -> Option<Stop> {
        if let Standing::Stopped(cause, index) = self.standing(replica.id) {
            return Some(Stop { replica: replica.clone(), cause: cause.clone(), index: *index });
        }
        self.stops.iter().find(|stop| stop.replica.id == replica.id && stop.cause.is_divergence()).cloned()
    }

    pub(super) fn is_tainted(&self, pod: &str) -> bool {
        self.tainted_pods.iter().any(|tainted| tainted == pod)
    }

    pub(super) fn has_followed(&self, pod: &str) -> bool {
        self.followers.iter().any(|follower| follower == pod)
    }

    pub(super) fn note_followers(&mut self, groups: &[Group]) {
        for replica in current_replicas(groups) {
            if !self.has_followed(&replica.pod) {
                push_bounded(&mut self.followers, replica.pod.clone(), MAX_PODS);
            }
        }
    }

    pub(super) fn release(&self, id: &str) -> Option<&Release> {
        self.releases.get(id)
    }

    pub(super) fn blocked_at(&self, release: &str) -> Option<Index> {
        self.release(release)?.blocked_at
    }

    /// A release that is forgotten counts as the newest.
    pub(super) fn number_of(&self, release: &str) -> u64 {
        self.release(release).map_or(u64::MAX, |release| release.number)
    }

    pub(super) fn age_of(&self, replica: &ReplicaName) -> Age {
        self.builders.age(&replica.pod, self.number_of(&replica.release))
    }

    /// The replica's state was equal, at this index, to one that the release with the number `builder` has built.
    pub(super) fn note_agreement(&mut self, replica: &ReplicaName, builder: u64, index: Index) {
        // A late answer of an ended replica says nothing about what its successor has done to the pod's state.
        if self.is_running(replica.id) {
            self.builders.note_equal(&replica.pod, builder.max(self.number_of(&replica.release)));
            self.standings.insert(replica.id, Standing::Agreed(index));
        }
    }

    /// Whether the two releases are known to compute the same digest of a state.
    pub(super) fn share_scheme(&self, one: &str, other: &str) -> bool {
        self.release(one).zip(self.release(other)).is_some_and(|(one, other)| one.scheme == other.scheme)
    }

    /// Whether nothing has shown yet if the release `newer` computes the digests of `older`, or others.
    pub(super) fn may_share_scheme(&self, older: &str, newer: &str) -> bool {
        let both = self.release(older).zip(self.release(newer));
        both.is_some_and(|(older, newer)| (newer.min_scheme..newer.scheme).contains(&older.scheme))
    }

    /// The record of a release, which is added if it is new.
    pub(super) fn release_mut(&mut self, id: &str) -> &mut Release {
        let number =
            self.releases.values().map(|release| release.number.saturating_add(1)).max().unwrap_or(0);
        if !self.releases.contains_key(id) && self.releases.len() >= MAX_RELEASES {
            self.forget_a_release();
        }
        self.releases.entry(id.into()).or_insert(Release {
            number,
            scheme: number,
            min_scheme: 0,
            trust: Trust::Unknown,
            is_tested: false,
            blocked_at: None,
            matched_at: Index(0),
            unconfirmed: None,
        })
    }

    /// How the newest release that has probably applied this entry, and has no replica left to ask, compares with `own` by age.
    pub(super) fn departed_applier(&self, index: Index, own: &str) -> Option<Ordering> {
        let has_got = |release: &&Release| {
            release.unconfirmed.is_some_and(|range| range.after < index && index <= range.through)
        };
        let newest = self.departed(own).filter(has_got).map(|release| release.number).max()?;
        Some(newest.cmp(&self.number_of(own)))
    }

    /// The last index, from `index` on, before the next entry that has a [`Roster::departed_applier`]; `None` if none follows.
    pub(super) fn before_departed_applier(&self, index: Index, own: &str) -> Option<Index> {
        let ranges = self.departed(own).filter_map(|release| release.unconfirmed);
        ranges.filter(|range| range.through > index).map(|range| range.after.max(index)).min()
    }

    /// The releases other than `own` that have no running replica.
    fn departed(&self, own: &str) -> impl Iterator<Item = &Release> {
        let live = self.live_releases();
        let departed = self.releases.iter().filter(move |(id, _)| *id != own && !live.contains(*id));
        departed.map(|(_, release)| release)
    }

    fn forget_a_release(&mut self) {
        let live = self.live_releases();
        let least_needed =
            self.releases.iter().min_by_key(|(id, release)| (live.contains(*id), release.number));
        if let Some(id) = least_needed.map(|(id, _)| id.clone()) {
            self.releases.remove(&id);
        }
    }

    fn live_releases(&self) -> BTreeSet<String> {
        self.running().map(|(listed, _)| listed.name.release.clone()).collect()
    }

    /// Replaces the replicas of a member.
    pub(super) fn set_groups(&mut self, member: MemberId, groups: Vec<Group>) {
        let before = self.members.remove(&member).unwrap_or_default();
        let current_before: BTreeSet<u64> = current_replicas(&before).map(|name| name.id).collect();
        let arrived: Vec<ReplicaName> =
            current_replicas(&groups).filter(|name| !current_before.contains(&name.id)).cloned().collect();
        if !groups.is_empty() {
            self.members.insert(member, groups.clone());
        }
        for listed in groups.iter().flat_map(|group| &group.replicas) {
            let release = self.release_mut(&listed.name.release).number;
            self.builders.note_running(&listed.name.pod, release);
        }
        let all = self.members.values().flatten().flat_map(|group| &group.replicas);
        let ids: BTreeSet<u64> = all.map(|listed| listed.name.id).collect();
        self.standings.retain(|id, _| ids.contains(id));
        for replica in &arrived {
            self.clear_stops_replaced_by(replica);
        }
    }

    /// A stop is over when its pod runs again, or when a revert has replaced its release. A pod that has diverged and merely
    /// restarts keeps its stop, or nobody would learn of it.
    fn clear_stops_replaced_by(&mut self, running: &ReplicaName) {
        let live = self.live_releases();
        self.stops.retain(|Stop { replica, cause, .. }| {
            let is_other_release = replica.release != running.release;
            let runs_again = replica.pod == running.pod && (is_other_release || !cause.is_divergence());
            let is_reverted = is_other_release && !live.contains(&replica.release);
            replica.id == running.id || !(runs_again || is_reverted)
        });
    }

    pub(super) fn set_standing(&mut self, id: u64, standing: Standing) {
        if self.is_running(id) {
            self.standings.insert(id, standing);
        }
    }

    /// Records that a replica has stopped, or must stop.
    pub(super) fn stop(&mut self, stop: Stop) {
        let ReplicaName { id, pod, .. } = &stop.replica;
        self.set_standing(*id, Standing::Stopped(stop.cause.clone(), stop.index));
        if stop.cause.is_divergence() && stop.cause != Cause::Blocked && !self.is_tainted(pod) {
            push_bounded(&mut self.tainted_pods, pod.clone(), MAX_PODS);
        }
        if matches!(stop.cause, Cause::Skipped | Cause::SkippedUnconfirmed) {
            self.last_wrong_skip = self.last_wrong_skip.max(stop.index);
        }
        self.stops.retain(|earlier| earlier.replica.pod != *pod);
        push_bounded(&mut self.stops, stop, MAX_STOPS);
    }

    pub(super) fn note_restore(&mut self, replica: &ReplicaName) {
        self.tainted_pods.retain(|tainted| *tainted != replica.pod);
        self.builders.note_equal(&replica.pod, self.number_of(&replica.release));
    }

    /// Lets a release start whatever its tests and digests have shown.
    pub(super) fn accept(&mut self, id: &str) {
        let has_differed = self.digest_stops(id).next().is_some() || self.blocked_at(id).is_some();
        let release = self.release_mut(id);
        // Any other stop says nothing about the digests, which must stay comparable with those of other releases.
        if has_differed {
            (release.scheme, release.min_scheme) = (release.number, release.number);
        }
        (release.is_tested, release.blocked_at) = (true, None);
        self.stops.retain(|stop| stop.replica.release != id);
        self.releases.values_mut().for_each(|release| release.unconfirmed = None);
    }

    pub(super) fn clear_stops(&mut self) {
        self.stops.clear();
    }

    pub(super) fn forget_replicas(&mut self) {
        self.members.clear();
        self.standings.clear();
        self.stops.clear();
    }
}

fn current_replicas(groups: &[Group]) -> impl Iterator<Item = &ReplicaName> {
    let all = groups.iter().flat_map(|group| &group.replicas);
    all.filter(|listed| listed.lagging_at.is_none()).map(|listed| &listed.name)
}
