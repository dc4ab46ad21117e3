//! The disks on which a new log can be created, and the loss of all that had one.

use super::View;
use super::view::unreachable_reason;
use crate::model::names::MemberId;
use crate::model::observation::MemberState;

impl View<'_> {
    /// Whether the disk of an ordinal and its pod are about to be deleted, whatever the operator does.
    pub(super) fn is_being_deleted(&self, ordinal: u32) -> bool {
        let stops = || self.observed.pods.get(&ordinal).is_none_or(|pod| pod.deleting);
        self.observed.pvcs.get(&ordinal).is_some_and(|c| c.inherited || (c.deleting && stops()))
    }

    /// Whether the log has existed, and every volume that could have it reports that it is empty.
    pub(crate) fn are_all_volumes_lost(&self) -> bool {
        let o = self.observed;
        let has_existed = o.status.bootstrap.as_ref().map_or(o.status.restore.is_some(), |b| b.done);
        let is_empty =
            |ordinal| o.reports.get(&ordinal).is_some_and(|r| r.state == MemberState::Uninitialized);
        self.cluster.is_some()
            && has_existed
            && !o.reports.is_empty()
            && (0..self.size()).chain(o.pvcs.keys().copied()).all(is_empty)
    }

    /// How to get the log back without its volumes; `None` if it has no backup.
    pub(crate) fn archive_advice(&self) -> Option<String> {
        let (at, name) = (&self.desired.backup.as_ref()?.location, &self.desired.name.name);
        Some(format!("restore the archive in {at} with `kubectl synod restore {name} --in-place`"))
    }

    /// The ordinals and ids of the members that would vote in a new log, if all of them report an empty disk.
    pub(super) fn empty_members(&self) -> Result<Vec<(u32, MemberId)>, String> {
        let n = self.desired.voters().min(self.size());
        let mut members = Vec::new();
        let mut missing = Vec::new();
        for ordinal in 0..n {
            match self.observed.reports.get(&ordinal) {
                Some(r) if r.state == MemberState::Uninitialized => members.push((ordinal, r.member)),
                _ if self.is_being_deleted(ordinal) => {
                    let (pod, pvc) = (self.desired.name.pod(ordinal), self.desired.name.pvc(ordinal));
                    missing.push(format!("{pod} waits until the old PVC {pvc} is deleted"));
                }
                Some(r) => missing.push(format!("{} is {:?}", self.desired.name.pod(ordinal), r.state)),
                None => missing.push(unreachable_reason(self, ordinal)),
            }
        }
        if missing.is_empty() && n > 0 {
            Ok(members)
        } else {
            Err(format!("bootstrap pods: {}", missing.join("; ")))
        }
    }
}
