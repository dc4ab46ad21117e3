//! What one reconcile leaves for the next: its reads, and the state for polling the leader.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::jiff::Timestamp;

use crate::build::Kind;
use crate::crd::PaxosCluster;
use crate::members::{Access, Target};
use crate::model::names::MemberId;
use crate::model::observation::{ObservedPod, ObservedPvc, ObservedSet, UnboundPvc};
use crate::model::rejection::Rejection;
use crate::plan::RoleLabel;
use crate::validate::Desired;

/// A cluster's objects as read from the API server. While the cluster is stable, they are reused until a watch reports a
/// change. docs: design/operator-rules.md, "Idle clusters".
#[derive(Clone)]
pub struct ClusterObjects {
    pub(crate) set: Option<ObservedSet>,
    /// Whether there is a StatefulSet of that name that this PaxosCluster does not own.
    pub(crate) is_foreign: bool,
    pub(crate) set_hash: Option<String>,
    pub(crate) pods: BTreeMap<u32, ObservedPod>,
    pub(crate) pvcs: BTreeMap<u32, ObservedPvc>,
    pub(crate) unbound_pvcs: Vec<UnboundPvc>,
    pub(crate) budget: Option<i32>,
    pub(crate) budget_pods: usize,
    pub(crate) budget_outdated: bool,
    pub(crate) access: Access,
    pub(crate) rejections: Vec<Rejection>,
    pub(crate) inherited: Inherited,
}

/// What existing objects determine, whatever the spec says. [`Desired`] and [`crate::model::names::ClusterName`] describe the fields.
#[derive(Clone)]
pub(crate) struct Inherited {
    pub(crate) has_orphaned_set: bool,
    pub(crate) tls_id: Option<String>,
}

impl Inherited {
    pub(crate) fn apply_to(&self, mut desired: Desired) -> Desired {
        desired.has_orphaned_set = self.has_orphaned_set;
        if let Some(id) = &self.tls_id {
            desired.name.tls_id.clone_from(id);
        }
        desired
    }
}

impl ClusterObjects {
    /// Completes a validated spec with the ids that the existing objects use.
    pub fn resolve(&self, desired: Desired) -> Desired {
        self.inherited.apply_to(desired)
    }
}

/// What was read of a stable cluster, and how many changes the watches had reported by then.
pub struct CachedReads {
    /// The PaxosCluster.
    pub cluster: PaxosCluster,
    /// Its objects.
    pub cluster_objects: ClusterObjects,
    pub(crate) change_count: u64,
    pub(crate) at: Timestamp,
}

/// What the last reconcile observed. The next one is skipped while none of it changes.
pub(crate) struct LeaderPoll {
    pub(crate) desired: Desired,
    pub(crate) leader: Target,
    pub(crate) leader_id: MemberId,
    /// The leader and the members that were connected to it and caught up.
    pub(crate) healthy: BTreeSet<MemberId>,
    /// The voters that the budget counts, with the labels of their pods.
    pub(crate) counted: Vec<(MemberId, RoleLabel)>,
    /// The size of a quorum.
    pub(crate) quorum: usize,
    /// The number of changes that the watches had reported before the reads.
    pub(crate) changes: u64,
    /// The stamps of the objects whose changes are not in that number.
    pub(crate) stamps: Vec<(Kind, String, Option<String>)>,
    pub(crate) next_reconcile: Timestamp,
}
