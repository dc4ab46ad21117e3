//! Patches of PVCs: ownership by `whenDeleted`, metadata, and expansion. They are planned in every state of the cluster,
//! independently of the step, with or without a quorum. docs: design/operator-rules.md, rules 11 and 14.

use crate::crd::WhenDeleted;
use crate::model::observation::{ObservedPvc, StorageChange};
use crate::model::report::Report;
use crate::validate::AutoGrowRule;

use super::{PvcChange, PvcPatch, View};

/// Seconds after which a pending file system resize is assumed to need a restart of the pod.
const ONLINE_RESIZE_SECONDS: i64 = 180;

/// Whether the finalizer must be added or removed. With it, the spec at the moment of the deletion decides about the
/// volumes; only a PaxosCluster whose volumes would be deleted needs it.
pub(super) fn finalizer_change(view: &View<'_>) -> Option<bool> {
    let wanted = view.desired.spec.storage.when_deleted == WhenDeleted::Delete && !view.observed.deleting;
    (view.observed.has_finalizer != wanted).then_some(wanted)
}

/// Patches for all PVCs that differ. While the cluster is paused or being deleted, only ownership is patched, which decides
/// whether data outlives the PaxosCluster. PVCs get an owner only during a deletion that does not orphan the other objects.
pub(super) fn patches(view: &View<'_>, only_ownership: bool) -> Vec<PvcPatch> {
    let is_obsolete =
        view.observed.deleting && !view.observed.orphans && !view.may_other_sites_need_volumes();
    let owned = is_obsolete && view.desired.spec.storage.when_deleted == WhenDeleted::Delete;
    let wanted = view.volume_bytes();
    let mut patches = Vec::new();
    for (ordinal, pvc) in &view.observed.pvcs {
        if pvc.deleting || !view.is_own_pvc(*ordinal, pvc) {
            continue;
        }
        let mut patch = |change| {
            patches.push(PvcPatch { ordinal: *ordinal, uid: pvc.uid.clone(), change });
        };
        if pvc.owned != owned {
            patch(PvcChange::Own(owned));
        }
        if only_ownership {
            continue;
        }
        if let Some(metadata) = &pvc.metadata_patch {
            patch(PvcChange::Metadata(metadata.clone()));
        }
        // A retired disk grows when it is used again. One that is about to be replaced may be unable to.
        if pvc.requested < wanted && pvc.retired.is_none() && pvc.storage_change.is_none() {
            patch(PvcChange::Resize(match wanted == view.desired.storage_bytes {
                true => view.desired.spec.storage.size.clone(),
                false => format_size(wanted),
            }));
        }
    }
    patches
}

/// Whether a PVC is labelled as this cluster's, and neither retired nor being deleted.
fn is_in_use(pvc: &ObservedPvc) -> bool {
    !pvc.deleting && pvc.retired.is_none() && !pvc.unlabelled
}

/// The size of a PVC need not be a whole number of MiB.
fn format_size(bytes: u64) -> String {
    if bytes.is_multiple_of(1 << 20) { format!("{}Mi", bytes >> 20) } else { bytes.to_string() }
}

impl View<'_> {
    /// The smallest size that a member's PVC requests, as a quantity.
    pub(crate) fn smallest_volume_size(&self) -> Option<String> {
        let used = self.observed.pvcs.values().filter(|pvc| is_in_use(pvc));
        let smallest = used.map(|pvc| pvc.requested).min()?;
        Some(format_size(smallest))
    }

    /// Whether a PVC belongs to this cluster. An unlabelled one does once a pod uses it: until then it may be left from
    /// another application of the same name.
    pub(super) fn is_own_pvc(&self, ordinal: u32, pvc: &ObservedPvc) -> bool {
        !pvc.unlabelled
            || pvc.member.is_some()
            || ordinal < self.size()
            || self.observed.pods.contains_key(&ordinal)
    }

    /// The desired size of each volume in bytes: `storage.size`, or more with `autoGrow`. The PVCs show how far they have
    /// grown, so it need not be stored.
    pub(crate) fn volume_bytes(&self) -> u64 {
        let size = self.desired.storage_bytes;
        let Some(rule) = self.desired.auto_grow else { return size };
        // A volume that is being replaced by a smaller one must not make its successor grow.
        let stays =
            |pvc: &ObservedPvc| is_in_use(pvc) && pvc.storage_change != Some(StorageChange::SmallerSize);
        let staying = || self.observed.pvcs.iter().filter(|(_, pvc)| stays(pvc));
        // Every member stores the same log, so all volumes follow the largest.
        let largest = staying().map(|(_, pvc)| pvc.requested).max().unwrap_or(0);
        let current = size.max(largest.min(rule.max));
        let is_full = staying().any(|(ordinal, pvc)| {
            self.observed
                .reports
                .get(ordinal)
                .is_some_and(|report| needs_expansion(pvc, report, current, rule))
        });
        if !is_full {
            return current;
        }
        let expanded = current.saturating_add(current / 2).min(rule.max);
        let in_whole_mib = expanded >> 20 << 20;
        current.max(in_whole_mib)
    }

    /// Whether an ordinal's file system needs a restart of its pod to grow. Most are expanded online; the others can be
    /// recognised only by a timeout.
    pub(super) fn resize_needs_restart(&self, ordinal: u32) -> bool {
        self.restarted_since_resize(ordinal) == Some(false)
    }

    /// Whether the file system of an ordinal's volume did not grow with a restart of its pod either. Another
    /// restart would not help.
    pub(crate) fn has_resize_failed(&self, ordinal: u32) -> bool {
        self.restarted_since_resize(ordinal) == Some(true)
    }

    /// Whether the pod has been created since its file system should grow; `None` while there is still time.
    fn restarted_since_resize(&self, ordinal: u32) -> Option<bool> {
        let since = self.observed.pvcs.get(&ordinal)?.resize_pending_since?;
        let pod = self.observed.pods.get(&ordinal)?;
        if self.observed.now.duration_since(since).as_secs() < ONLINE_RESIZE_SECONDS {
            return None;
        }
        Some(pod.created.is_some_and(|created| created >= since))
    }
}

/// Whether a volume of `size` bytes is full enough to be expanded. One that has not reached this size yet does not show
/// whether the size is enough. A file system is a little smaller than its volume.
fn needs_expansion(pvc: &ObservedPvc, report: &Report, size: u64, rule: AutoGrowRule) -> bool {
    let Report { free_bytes, disk_bytes, .. } = *report;
    let used = u128::from(disk_bytes.saturating_sub(free_bytes));
    pvc.capacity >= size
        && disk_bytes >= size / 10 * 9
        && used * 100 >= u128::from(disk_bytes) * u128::from(rule.percent)
}
