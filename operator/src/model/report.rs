//! What a member reports on its admin port, as plain data.

use std::time::Duration;

pub use synod_types::{Ballot, MemberState};

use crate::model::names::{ClusterId, MemberId};
use crate::model::settings::{Policy, Tiering, VersionedSettings};

/// The status that one member reported.
#[derive(Clone, Debug, PartialEq)]
pub struct Report {
    /// Its id.
    pub member: MemberId,
    /// Number of its starts.
    pub incarnation: u64,
    /// Its state.
    pub state: MemberState,
    /// The cluster on its disk.
    pub cluster: Option<ClusterId>,
    /// Digest of the genesis; empty if unknown.
    pub genesis_digest: Vec<u8>,
    /// Whether it considers itself the leader.
    pub leads: bool,
    /// The leader it knows.
    pub leader: Option<MemberId>,
    /// That leader's ballot.
    pub ballot: Ballot,
    /// The leader, if this member has no working link to it.
    pub unreachable_leader: Option<MemberId>,
    /// Last slot up to which it knows every slot to be chosen.
    pub chosen_through: u64,
    /// The last application index that it has applied.
    pub last_index: u64,
    /// The newest configuration that it has applied.
    pub config: Option<Config>,
    /// Whether that configuration is in force.
    pub in_force: bool,
    /// Its view of its peers.
    pub peers: Vec<Peer>,
    /// The members that were removed by chosen entries.
    pub removed: Vec<Removed>,
    /// Whether it is ready, as `/readyz` defines it.
    pub ready: bool,
    /// Why it is not ready, or quarantined.
    pub reason: String,
    /// The same for decisions.
    pub cause: synod_types::Cause,
    /// Version of the sidecar.
    pub version: String,
    /// The space on its disk.
    pub disk_space: DiskSpace,
    /// Free bytes on its disk.
    pub free_bytes: u64,
    /// Size of its disk; 0 from sidecars that do not say.
    pub disk_bytes: u64,
    /// Whether its disk has completed no write for seconds. It still responds to its peers, but stores nothing.
    pub disk_hangs: bool,
    /// How far it is in a CA rotation.
    pub trust: Trust,
    /// The version of the grants that it has loaded; empty without a client port.
    pub access_version: String,
    /// Whether its log is demoted. Its backup report has the details.
    pub demoted: bool,
    /// The replicated settings; `None` before it knows a log, and from sidecars without such settings.
    pub settings: Option<VersionedSettings>,
    /// The format level of its log; 0 before it knows a log.
    pub format_level: u32,
    /// The retention rules; `None` before it knows a log, and if this operator does not understand them.
    pub policy: Option<Policy>,
    /// The grace period and the purge.
    pub retention: crate::crd::RetentionStatus,
    /// The tiering settings; `None` before it knows a log.
    pub tiering: Option<Tiering>,
    /// What is local and what is remote.
    pub history: crate::crd::HistoryStatus,
}

impl Report {
    /// A member in either state may have entries that a recovery must keep.
    pub fn is_active_or_recovering(&self) -> bool {
        matches!(self.state, MemberState::Active | MemberState::Recovering)
    }

    /// Whether the member has a log, and it is not `own`.
    pub fn has_other_log(&self, own: Option<ClusterId>) -> bool {
        self.cluster.is_some() && self.cluster != own
    }
}

/// The space on a member's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskSpace {
    /// Enough, or not reported.
    #[default]
    Plenty,
    /// Less than four times the reserve.
    Low,
    /// Less than the reserve: appends are rejected.
    Full,
}

/// How far a member is in a CA rotation, as the TLS handshake shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trust {
    /// It knows only the old CA.
    Old,
    /// It accepts certificates of the new CA, but still presents one of the old.
    Both,
    /// It presents a certificate of the newest CA.
    #[default]
    Newest,
}

/// A configuration of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Config {
    /// Its version. A change names the version that it is based on.
    pub version: u64,
    /// Its members.
    pub members: Vec<ConfigMember>,
}

impl Config {
    /// The given member; `None` if it is not in this configuration.
    pub fn get(&self, member: MemberId) -> Option<&ConfigMember> {
        self.members.iter().find(|m| m.member == member)
    }

    /// The members that vote.
    pub fn voters(&self) -> impl Iterator<Item = &ConfigMember> {
        self.members.iter().filter(|m| m.voter)
    }
}

/// A member in a configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigMember {
    /// Its id.
    pub member: MemberId,
    /// The pod for which it was added, which never serves as an identity.
    pub name: String,
    /// Whether it votes.
    pub voter: bool,
}

/// The leader's view of a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The peer.
    pub member: MemberId,
    /// Whether it is connected to the leader.
    pub connected: bool,
    /// Whether it is caught up with the log.
    pub caught_up: bool,
    /// The recent round-trip time to it, if that is known.
    pub round_trip: Option<Duration>,
    /// How long it takes to store what is chosen; zero from sidecars that do not say.
    pub lag: Duration,
    /// Number of entries that it has yet to apply, if that is known.
    pub lag_entries: Option<u64>,
    /// Whether it recently gave up leadership because of its disk or its links.
    pub gave_up_leadership: bool,
}

impl Peer {
    /// Twice the lag of a healthy member when every sync takes 2 s.
    const MAX_LAG: Duration = Duration::from_secs(30);

    /// Whether its lag is more than slow disks explain.
    pub(crate) fn lags_far(&self) -> bool {
        self.lag > Peer::MAX_LAG
    }

    /// A peer about which nothing was measured.
    pub fn new(member: MemberId, connected: bool, caught_up: bool) -> Peer {
        let lag = Duration::ZERO;
        Peer {
            member,
            connected,
            caught_up,
            round_trip: None,
            lag,
            lag_entries: None,
            gave_up_leadership: false,
        }
    }
}

/// A removed member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Removed {
    /// Its id.
    pub member: MemberId,
    /// The version of the configuration without it.
    pub version: u64,
    /// Whether a quorum without it has stored everything that it voted for, so that its disk may be deleted.
    pub retired: bool,
}

/// What a member reports about the content of its volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VolumeReport {
    /// Bytes that a successor of the member would store.
    pub data_bytes: u64,
    /// Number of history files and checkpoints that it has yet to fetch.
    pub missing_files: u64,
}
