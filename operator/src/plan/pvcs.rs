//! Makes PVCs follow `whenDeleted` and grow. This happens in every state of the cluster, before the step
//! and independently of it, with or without a quorum. docs: operator-rules.md, rules 11 and 14.

use crate::crd::WhenDeleted;
use crate::model::observed::{PvcFacts, Report};
use crate::validate::GrowAt;

use super::{PvcChange, PvcPatch, View};

/// Seconds after which a file system that has not grown is assumed to grow only when its pod restarts.
const GROWS_WHILE_MOUNTED_SECONDS: i64 = 180;

/// Whether the finalizer must be added or removed. With it, the spec at the moment of the deletion decides about the
/// volumes; only a PaxosCluster whose volumes would be deleted needs it.
pub(super) fn finalizer(view: &View<'_>) -> Option<bool> {
    let wanted = view.desired.spec.storage.when_deleted == WhenDeleted::Delete && !view.observed.deleting;
    (view.observed.held != wanted).then_some(wanted)
}

/// Patches for all PVCs that differ. While the cluster is paused or being deleted, or its spec is invalid,
/// only the ownership is patched, which decides whether data outlives the PaxosCluster: PVCs get an owner only
/// when it is being deleted, and the other objects go with it.
pub(super) fn patches(view: &View<'_>, only_ownership: bool) -> Vec<PvcPatch> {
    let goes = view.observed.deleting && !view.observed.orphans;
    let owned = goes && view.desired.spec.storage.when_deleted == WhenDeleted::Delete;
    let wanted = view.volume_bytes();
    let mut patches = Vec::new();
    for (ordinal, pvc) in view.observed.pvcs.iter().filter(|(o, c)| !c.deleting && view.is_own_pvc(**o, c)) {
        let mut patch = |change| {
            patches.push(PvcPatch { ordinal: *ordinal, uid: pvc.uid.clone(), change });
        };
        if pvc.owned != owned {
            patch(PvcChange::Own(owned));
        }
        if let Some(metadata) = pvc.metadata_patch.as_ref().filter(|_| !only_ownership) {
            patch(PvcChange::Metadata(metadata.clone()));
        }
        // A retired disk grows when it is used again.
        if pvc.requested < wanted && pvc.retired.is_none() && !only_ownership {
            patch(PvcChange::Resize(match wanted == view.desired.storage_bytes {
                true => view.desired.spec.storage.size.clone(),
                // What another one was given need not be a whole number of MiB.
                false if wanted.is_multiple_of(1 << 20) => format!("{}Mi", wanted >> 20),
                false => wanted.to_string(),
            }));
        }
    }
    patches
}

impl View<'_> {
    /// Whether a PVC belongs to this cluster. An unlabelled one does once a pod uses it: until then it may be left from
    /// another application of the same name.
    pub(super) fn is_own_pvc(&self, ordinal: u32, pvc: &PvcFacts) -> bool {
        !pvc.unlabelled
            || pvc.member.is_some()
            || ordinal < self.size()
            || self.observed.pods.contains_key(&ordinal)
    }

    /// Bytes that each volume shall have: `storage.size`, or more if volumes grow by themselves. The PVCs
    /// show how far they have grown already, so that it need not be remembered.
    pub(crate) fn volume_bytes(&self) -> u64 {
        let size = self.desired.storage_bytes;
        let Some(rule) = self.desired.auto_grow else { return size };
        let used =
            || self.observed.pvcs.iter().filter(|(_, c)| !c.deleting && c.retired.is_none() && !c.unlabelled);
        let grown = used().map(|(_, pvc)| pvc.requested).max().unwrap_or(0).min(rule.max);
        let now = size.max(grown);
        let is_full = used().any(|(ordinal, pvc)| {
            self.observed.reports.get(ordinal).is_some_and(|report| fills(pvc, report, now, rule))
        });
        if !is_full {
            return now;
        }
        let more = now.saturating_add(now / 2).min(rule.max);
        now.max(more >> 20 << 20)
    }

    /// Whether the file system of an ordinal's volume will grow only when its pod restarts. Kubelets grow most
    /// of them while the pod runs; the others can be recognised only by the time that has passed.
    pub(super) fn waits_for_restart(&self, ordinal: u32) -> bool {
        self.late_to_grow(ordinal).is_some_and(|restarted| !restarted)
    }

    /// Whether the file system of an ordinal's volume did not grow with a restart of its pod either. Another
    /// restart would not help.
    pub(crate) fn fails_to_grow(&self, ordinal: u32) -> bool {
        self.late_to_grow(ordinal).is_some_and(|restarted| restarted)
    }

    /// Whether the pod has been created since its file system should grow; `None` while there is still time.
    fn late_to_grow(&self, ordinal: u32) -> Option<bool> {
        let since = self.observed.pvcs.get(&ordinal)?.grows_since?;
        let pod = self.observed.pods.get(&ordinal)?;
        let late = self.observed.now.duration_since(since).as_secs() >= GROWS_WHILE_MOUNTED_SECONDS;
        late.then(|| pod.created.is_some_and(|created| created >= since))
    }
}

/// Whether a volume of `size` bytes is so full that it shall grow. One that has not come to this size yet
/// does not show whether the size is enough. A file system is a little smaller than its volume.
fn fills(pvc: &PvcFacts, report: &Report, size: u64, rule: GrowAt) -> bool {
    let Report { free_bytes, disk_bytes, .. } = *report;
    let used = u128::from(disk_bytes.saturating_sub(free_bytes));
    pvc.capacity >= size
        && disk_bytes >= size / 10 * 9
        && used * 100 >= u128::from(disk_bytes) * u128::from(rule.percent)
}
