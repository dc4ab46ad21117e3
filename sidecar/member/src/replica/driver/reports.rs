//! The driver's reports on the state of its core.

use super::peers::Identity;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use synod_log::Settings;
use synod_log::backup::{ArchiveHold, Demotion, Succession};
use synod_log::checkpoints::Checkpoints;
use synod_log::membership::Configuration;
use synod_paxos::space::DiskFull;
use synod_paxos::status::{MemberState, Role};
use synod_paxos::{Ballot, Index, MemberId, Node, Slot, Status};
use tokio::sync::watch;

/// The core's status, with the newest configuration that it has applied.
#[derive(Clone, Debug)]
pub struct StatusReport {
    /// The status as the core reports it.
    pub status: Status,
    /// The newest configuration, and whether it is in force.
    pub configuration: Option<(Configuration, bool)>,
    /// How far the newest entry's time is ahead of this member's clock; zero up to a minute.
    pub entry_time_ahead: Duration,
    /// The same for the schedule that has ticked furthest.
    pub schedule_ahead: Duration,
}

impl StatusReport {
    /// A member's name in the newest configuration, or else its id.
    pub fn name_of(&self, member: MemberId) -> String {
        name_in(self.configuration.as_ref().map(|(latest, _)| latest), member)
    }
}

fn name_in(configuration: Option<&Configuration>, member: MemberId) -> String {
    let configured = configuration.and_then(|configuration| configuration.members.get(&member));
    configured.map_or_else(|| member.to_string(), |configured| configured.name.clone())
}

/// A link from a member to the leader that does not work, by the names of its ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokenLink {
    /// The member that cannot reach the leader.
    pub member: String,
    /// The leader.
    pub leader: String,
}

impl std::fmt::Display for BrokenLink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} cannot reach the leader {}", self.member, self.leader)
    }
}

/// The configurations and leaderships so far.
#[derive(Clone, Debug, Default)]
pub struct ClusterHistory {
    /// Oldest first.
    pub configurations: Vec<Configuration>,
    /// Fencing epoch and ballot of each leadership, oldest first.
    pub leaders: Vec<(Slot, Ballot)>,
}

/// A member's current state. It is published at each change, so that every request can read it at no cost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatusSummary {
    /// Whether the member is active in its cluster.
    pub state: MemberState,
    /// Its role in the configuration.
    pub role: Role,
    /// The fencing epoch of the newest leadership that it has applied.
    pub epoch: Slot,
    /// Whether it leads and has applied its own leadership as the newest one, so that `epoch` names it.
    pub leads: bool,
    /// The leader, if it is known.
    pub leader: Option<MemberId>,
    /// See [`Node::unreachable_leader`].
    pub broken_link: Option<Arc<BrokenLink>>,
    /// How often the log was recovered from the loss of a quorum.
    pub recoveries: u32,
    /// The settings in force; `None` if the member does not know them yet.
    pub settings: Option<Settings>,
    /// The newest format level that the member reads.
    pub readable_level: u32,
    /// Why appends are rejected for lack of disk space; `None` if they are accepted.
    pub no_room: Option<DiskFull>,
    /// See [`Node::is_full_alone`].
    pub is_full_alone: bool,
    /// See [`Node::is_behind`].
    pub is_behind: bool,
    /// The trim hold of the archive, if there is one.
    pub archive: Option<ArchiveHold>,
    /// Why the log accepts no writes; `None` if it does.
    pub demotion: Option<Demotion>,
    /// The switchovers that have led to this log.
    pub succession: Succession,
    /// See [`Node::commit_latency`].
    pub commit_latency: Duration,
}

impl StatusSummary {
    pub(super) fn of(node: &Node, identity: &watch::Sender<Identity>) -> StatusSummary {
        let system = node.system();
        let newest = system.and_then(|system| system.newest_leader());
        let broken_link = node.unreachable_leader().map(|leader| {
            let leader = name_in(system.map(|system| system.configurations().latest()), leader);
            Arc::new(BrokenLink { member: identity.borrow().name.clone(), leader })
        });
        StatusSummary {
            state: node.member_state().clone(),
            role: node.role(),
            epoch: system.map_or(Slot(0), |system| system.fencing_epoch()),
            // A leader may apply the first entry of its successor before it learns that it was replaced.
            leads: node.role() == Role::Leader && newest.map(|(_, ballot)| ballot) == node.leader(),
            leader: node.leader().map(|ballot| ballot.member),
            broken_link,
            recoveries: system.map_or(0, |system| system.recoveries()),
            settings: system.map(|system| *system.settings()),
            readable_level: node.readable_level(),
            no_room: node.disk_full(),
            is_full_alone: node.is_full_alone(),
            is_behind: node.is_behind(),
            archive: system.and_then(|system| system.archive()),
            demotion: system.and_then(|system| system.demotions().current()),
            succession: system.map(|system| system.provenance().succession().clone()).unwrap_or_default(),
            commit_latency: node.commit_latency(),
        }
    }

    /// Whether the member rejects writes that other members accept.
    pub fn is_impaired(&self) -> bool {
        self.is_behind || self.is_full_alone || self.broken_link.is_some()
    }

    /// Whether the member lags while its own disk is full. It then drops the entries of its peers, and cannot catch up until
    /// it has space.
    pub fn is_behind_with_full_disk(&self) -> bool {
        self.is_behind && self.no_room == Some(DiskFull::Own)
    }

    /// Why the member is inactive; `None` if it is active or about to become so.
    pub fn inactive_reason(&self) -> Option<&str> {
        match &self.state {
            MemberState::Active | MemberState::Joining | MemberState::Recovering => None,
            MemberState::Uninitialized => {
                Some("this member belongs to no cluster yet: initialize it, or add it to one")
            }
            MemberState::Removed => Some("this member was removed from its cluster: use another"),
            MemberState::Quarantined(why) | MemberState::Halted(why) => Some(why),
        }
    }
}

/// What the log knows of the application's positions, as far as this member has applied it.
#[derive(Clone, Debug, Default)]
pub struct ApplicationState {
    /// Named positions that the log is not trimmed past.
    pub consumers: BTreeMap<String, Index>,
    /// Expiry of each consumer that expires: it is removed after this time without an update.
    pub consumer_expiry: BTreeMap<String, Duration>,
    /// The newest checkpoints of each name.
    pub checkpoints: Checkpoints,
    /// The newest configuration; `None` if this member belongs to no cluster.
    pub configuration: Option<Configuration>,
    /// The first index that can be read here.
    pub first_index: Index,
    /// The last index applied here.
    pub last_index: Index,
}
