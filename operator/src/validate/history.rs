//! Validates `spec.history`, and keeps the backup that a tiered log depends on. docs: design/operator-rules.md, "Tiering".

use super::Invalid;
use super::quantity::parse_quantity;
use crate::crd::{History, PaxosClusterSpec, PaxosClusterStatus, WhenBehind};
use crate::model::settings::Tiering;

/// The tiering settings, unless they are invalid. Puts the pinned backup into `spec` if that has none, or another store.
pub(super) fn resolve(
    spec: &mut PaxosClusterSpec,
    name: &str,
    status: Option<&PaxosClusterStatus>,
    mut report: impl FnMut(Invalid),
) -> Option<Tiering> {
    if let Some(status) = status
        && let Some(pinned) = status.history.as_ref().and_then(|history| history.pinned_backup.as_ref())
        && spec.backup.as_ref().is_none_or(|backup| !backup.is_same_archive(pinned, name))
        && !mutant!(PinnedBackupIgnored)
    {
        let advice = match (&status.cluster_id, spec.history.as_ref().is_some_and(|history| history.tiered)) {
            (None, _) => "revert the change; or delete the PaxosCluster and its PVC, and restore again",
            (_, true) => {
                "revert the change; or set spec.history.tiered to false, if the whole log fits a volume"
            }
            (_, false) => {
                "the change applies once the members have downloaded them, for which their volumes need space"
            }
        };
        report(Invalid::BackupPinned { url: pinned.url.clone(), advice });
        spec.backup = Some(pinned.clone());
    }
    tiering(spec).map_err(report).ok()
}

fn tiering(spec: &PaxosClusterSpec) -> Result<Tiering, Invalid> {
    let Some(History { tiered: true, local_bytes }) = &spec.history else { return Ok(Tiering::default()) };
    if spec.backup.as_ref().is_none_or(|backup| backup.when_behind != WhenBehind::Hold) {
        return Err(Invalid::TieredWithoutBackup);
    }
    let local_bytes = local_bytes.as_ref().map(|text| {
        parse_quantity(text).ok_or_else(|| Invalid::Malformed {
            field: "history.localBytes",
            value: text.clone(),
            hint: "it must be a quantity, such as 5Gi",
        })
    });
    Ok(Tiering { is_enabled: true, local_bytes: local_bytes.transpose()? })
}
