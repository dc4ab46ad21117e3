//! The pods of a log's sites, and the log's record of those sites.

use std::collections::BTreeMap;

use synod_proto::admin::v1::SpecRecord;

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
