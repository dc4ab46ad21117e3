//! The kinds of faults, and how often each took effect. Seeds that never reach a fault say nothing about it.

use std::collections::BTreeMap;

use strum::{IntoStaticStr, VariantArray};

/// A kind of fault or user action. It is counted where it takes effect, not where the seed chooses it: an edit that
/// changes nothing, or a rejection that no request meets, does not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum Fault {
    /// An operator was killed before it sent a request.
    OperatorKilled,
    /// An operator was killed between a request and its response.
    OperatorKilledAfterRequest,
    /// An operator was paused in the middle of a reconcile.
    OperatorPaused,
    /// An operator began a reconcile while another one was in the middle of its own.
    ConcurrentReconciles,
    /// The response to a request was lost.
    ResponseLost,
    /// A read returned something other than the current state.
    StaleRead,
    /// A broken watch missed changes.
    WatchBroken,
    /// A watch held a change back.
    WatchDelayed,
    /// A watch delivered an old event again.
    WatchEventRepeated,
    /// A request was rejected during a temporary failure of the API server.
    RequestRejected,
    /// A write of the Service that is never accepted was denied.
    ServiceDenied,
    /// An admission policy denied a label of a pod.
    LabelDenied,
    /// An admission policy denied an eviction.
    EvictionDenied,
    /// An admission policy denied the deletion of a PVC.
    PvcDeletionDenied,
    /// The process of a member crashed.
    MemberCrashed,
    /// A serving member was cut off from its peers.
    MemberPartitioned,
    /// A request of the operator did not reach a running member.
    MemberUnreachable,
    /// A user deleted the pod of a running member.
    PodDeleted,
    /// The disk of a serving member hung.
    DiskHung,
    /// The disk of a serving member filled up.
    DiskFull,
    /// The disk of a running member was emptied.
    DiskEmptied,
    /// The disk of a running member was rolled back.
    DiskRolledBack,
    /// The disks of two running members were swapped.
    DisksSwapped,
    /// A user deleted the PVC of a running member.
    PvcDeleted,
    /// A user declared a configured member lost.
    MemberDeclaredLost,
    /// The faults destroyed a quorum of disks.
    QuorumDestroyed,
    /// A node that ran a member stopped for a while.
    NodeStopped,
    /// A node that ran a member stopped and lost its Node object for a while.
    NodeObjectDeleted,
    /// A node that ran a member was lost permanently.
    NodeDestroyed,
    /// A drain evicted a pod.
    DrainEvicted,
    /// The disruption budget blocked a drain.
    DrainBlocked,
    /// A user changed `replicas` to a number above 0.
    Scaled,
    /// A user changed `replicas` to 0.
    Hibernated,
    /// A user changed the image of the sidecar.
    ImageChanged,
    /// A user named an image that cannot be pulled.
    ImageMissing,
    /// A user changed the image of the application.
    TemplateChanged,
    /// A user wrote an invalid template.
    TemplateInvalid,
    /// A user named an application that crashes.
    TemplateCrashing,
    /// A pod was deleted during the rollout of a template that cannot work.
    PodLostDuringBadRelease,
    /// A user changed `whenScaled`.
    WhenScaledChanged,
    /// A user changed `whenDeleted`.
    WhenDeletedChanged,
    /// A user raised the size of the volumes.
    VolumesResized,
    /// A user named another storage class.
    StorageClassChanged,
    /// A user paused or resumed the cluster.
    PauseToggled,
    /// A user turned leases on or off.
    LeasesToggled,
    /// A user raised `maxVoters`.
    MaxVotersRaised,
    /// A user changed the ports of the Service.
    ServiceChanged,
    /// A user deleted the PaxosCluster.
    ClusterDeleted,
    /// A user deleted the PaxosCluster and left its objects without an owner.
    ObjectsOrphaned,
    /// A pod got a PVC that a user had created without labels.
    UnlabelledPvcUsed,
    /// A node that ran a member was cordoned without a drain.
    NodeCordoned,
    /// A roll met a pod whose volume is on a cordoned node.
    RollOnCordonedNode,
    /// A pod was deleted whose volume is on a cordoned node.
    PodDeletedOnCordonedNode,
    /// A node that ran a member was lost, and its Node object stayed.
    NodeNotReady,
    /// The volume of a member could not be mounted.
    VolumeUnmountable,
    /// A quota denied the PVC for a lost voter's successor, beside a learner.
    QuotaExceeded,
    /// A user scaled the StatefulSet.
    StatefulSetScaled,
    /// A user edited the template of the StatefulSet.
    StatefulSetEdited,
    /// A user ran `kubectl rollout restart`.
    RolloutRestarted,
    /// A user deleted the StatefulSet.
    StatefulSetDeleted,
    /// A user deleted the disruption budget.
    BudgetDeleted,
    /// A user deleted the ConfigMap.
    ConfigMapDeleted,
    /// A user deleted the Service of the peers.
    ServiceDeleted,
}

/// How often each kind of fault took effect.
#[derive(Clone, Debug, Default)]
pub struct FaultCounts(BTreeMap<Fault, u64>);

impl FaultCounts {
    /// Counts one occurrence.
    pub fn count(&mut self, fault: Fault) {
        *self.0.entry(fault).or_default() += 1;
    }

    /// Counts one occurrence if the fault took effect.
    pub fn count_if(&mut self, took_effect: bool, fault: Fault) {
        if took_effect {
            self.count(fault);
        }
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &FaultCounts) {
        for (fault, count) in &other.0 {
            *self.0.entry(*fault).or_default() += count;
        }
    }

    /// The name and the count of every kind.
    pub fn counts_by_name(&self) -> impl Iterator<Item = (&'static str, u64)> {
        Fault::VARIANTS.iter().map(|fault| (fault.into(), self.0.get(fault).copied().unwrap_or(0)))
    }

    /// The names of the kinds that never took effect.
    pub fn unreached_kinds(&self) -> Vec<&'static str> {
        self.counts_by_name().filter(|(_, count)| *count == 0).map(|(name, _)| name).collect()
    }
}
