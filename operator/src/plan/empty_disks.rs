//! The disks on which a new log can be created, and the loss of all that had one.

use super::View;
use super::view::unreachable_reason;
use crate::model::names::MemberId;
use crate::model::report::MemberState;

impl View<'_> {
    /// Whether the disk of an ordinal and its pod are about to be deleted, whatever the operator does.
    pub(super) fn is_being_deleted(&self, ordinal: u32) -> bool {
        let Some(pvc) = self.observed.pvcs.get(&ordinal) else { return false };
        // Kubernetes keeps a deleted PVC for as long as a pod uses it.
        pvc.inherited || (pvc.deleting && self.staying_pod(ordinal).is_none())
    }

    /// Whether the member at an ordinal reports that its disk belongs to no log.
    pub(super) fn has_empty_disk(&self, ordinal: u32) -> bool {
        self.observed.reports.get(&ordinal).is_some_and(|report| report.state == MemberState::Uninitialized)
    }

    /// Whether the log has existed, and every volume that could have it reports that it is empty.
    pub(crate) fn are_all_volumes_lost(&self) -> bool {
        let observed = self.observed;
        let has_existed = match &observed.status.bootstrap {
            Some(bootstrap) => bootstrap.done,
            None => observed.status.restore.is_some(),
        };
        if self.cluster.is_none()
            || !has_existed
            || observed.reports.is_empty()
            || self.desired.has_other_sites()
        {
            return false;
        }
        // A retained PVC without a pod reports nothing, and may still have the log.
        let mut ordinals = (0..self.size()).chain(observed.pvcs.keys().copied());
        ordinals.all(|ordinal| self.has_empty_disk(ordinal))
    }

    /// How to get the log back without its volumes; `None` if it has no backup.
    pub(crate) fn archive_advice(&self) -> Option<String> {
        let (at, name) = (&self.desired.backup.as_ref()?.location, &self.desired.name.name);
        Some(format!("restore the archive in {at} with `kubectl synod admin restore {name} --in-place`"))
    }

    /// The ordinals and ids of the members that would vote in a new log, if all of them report an empty disk.
    pub(super) fn empty_members(&self) -> Result<Vec<(u32, MemberId)>, String> {
        let voters = self.desired.voters().min(self.size());
        let mut members = Vec::new();
        let mut missing = Vec::new();
        for ordinal in 0..voters {
            match self.observed.reports.get(&ordinal) {
                Some(report) if report.state == MemberState::Uninitialized => {
                    members.push((ordinal, report.member))
                }
                _ if self.is_being_deleted(ordinal) => {
                    let (pod, pvc) = (self.desired.name.pod(ordinal), self.desired.name.pvc(ordinal));
                    missing.push(format!("{pod} waits until the old PVC {pvc} is deleted"));
                }
                Some(report) => {
                    missing.push(format!("{} is {:?}", self.desired.name.pod(ordinal), report.state))
                }
                None => missing.push(unreachable_reason(self, ordinal)),
            }
        }
        if missing.is_empty() && voters > 0 {
            Ok(members)
        } else {
            Err(format!("bootstrap pods: {}", missing.join("; ")))
        }
    }
}
