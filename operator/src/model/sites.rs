//! What a site observes of the other sites of its log. All of it is empty for a log without sites.

use std::collections::BTreeMap;

use synod_proto::admin::v1::SpecRecord;

use super::backup::BackupReport;
use super::observation::{Report, VolumeReport};
use crate::crd::SiteRecord;

/// A pod at another site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RemotePod {
    /// The position of its site in [`crate::validate::SiteLayout::others`].
    pub site: usize,
    /// Its ordinal there.
    pub ordinal: u32,
}

/// A pod at any site. The operator sends requests to all of them, but manages only its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PodRef {
    /// The pod of this PaxosCluster with this ordinal.
    Own(u32),
    /// A pod at another site.
    Remote(RemotePod),
}

impl PodRef {
    /// The ordinal of a pod of this PaxosCluster.
    pub fn own(self) -> Option<u32> {
        match self {
            PodRef::Own(ordinal) => Some(ordinal),
            PodRef::Remote(_) => None,
        }
    }
}

impl From<u32> for PodRef {
    fn from(ordinal: u32) -> PodRef {
        PodRef::Own(ordinal)
    }
}

/// What a member at another site has reported.
#[derive(Clone, Debug, PartialEq)]
pub struct RemoteMember {
    /// Its status.
    pub report: Report,
    /// The state of its backup; only the leader is asked.
    pub backup: Option<BackupReport>,
    /// The content of its volume; it is asked only before a voter loses its vote.
    pub volume: Option<VolumeReport>,
}

/// The operator's record in the log. It is read after the configuration, so it knows the site of every configured member,
/// unless that site was dropped.
#[derive(Clone, Debug, PartialEq)]
pub struct LogRecord {
    /// The record as it is stored.
    pub encoded: SpecRecord,
    /// The sites; `None` if the log has none.
    pub sites: Option<SiteRecord>,
    /// See [`crate::crd::ChangesStatus::limits`].
    pub limits: BTreeMap<String, String>,
    /// The queues of this site's spec that the log lacks, or has with another configuration.
    pub differing_queues: Vec<String>,
    /// The same for its schedules.
    pub differing_schedules: Vec<String>,
}

/// The observations beyond this site.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ObservedSites {
    /// The members that have responded.
    pub members: BTreeMap<RemotePod, RemoteMember>,
    /// Why the other pods that were asked have not.
    pub unreachable: BTreeMap<RemotePod, String>,
    /// `None` if it was not read.
    pub record: Option<LogRecord>,
    /// The annotation `synod.dev/promote-site`.
    pub promotion: Option<i64>,
}
