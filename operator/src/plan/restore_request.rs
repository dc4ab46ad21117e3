//! What the restoring member is asked to do. The spec lasts, so a decision for one restore is an annotation that names it.
//! docs: design/operator-rules.md, "Backup and restore".

use super::View;
use crate::crd::{RestoreMode, RestoreStatus};
use crate::model::backup::{ArchiveLocation, ErasureOverride, RestoreRequest};
use crate::model::names::{ANNOTATION_IGNORE_ARCHIVE, ClusterId};
use crate::validate::RestoreSource;

impl<'a> View<'a> {
    /// The directory of `spec.backup`, unless it is the source or the user has chosen to ignore it.
    pub(super) fn competing_directory(&self) -> Option<&'a ArchiveLocation> {
        let own = &self.desired.backup.as_ref()?.location;
        let is_source =
            self.desired.restore.as_ref().is_some_and(|from| from.location.is_same_directory(own));
        (!self.observed.ignores_archive && !is_source).then_some(own)
    }

    /// The cluster's own directory, if it is restored instead of the source that the spec names.
    pub(crate) fn overriding_directory(&self, order: &RestoreStatus) -> Option<&'a ArchiveLocation> {
        self.competing_directory().filter(|own| order.own_archive && own.to_string() == order.source)
    }

    /// The request for a recorded restore; `None` if the spec no longer names its source.
    pub(crate) fn restore_request(&self, order: &RestoreStatus) -> Option<RestoreRequest> {
        let mut request = self.unannotated_request(order)?;
        if let Some(confirmation) = &self.observed.confirm_restore {
            // The value names this restore and its choice, so an annotation that stays in a manifest confirms no other.
            request.confirmed = *confirmation == request.confirmation();
            inject!(ConfirmationReused, request.confirmed = true);
        }
        if let Some(value) = &self.observed.erasure_override {
            request.erasures = ErasureOverride::parse(value, &request);
        }
        let Some(forced) = self.forced_source(order) else { return Some(request) };
        if request.source.is_some_and(|chosen| chosen != forced) {
            // The spec's target and branch refer to another log than the one that is replaced.
            (request.until, request.branch) = (None, None);
        }
        // A member does not question a forced request, and the target may be left over from an earlier restore.
        let is_target_intended = request.until.is_none() || request.confirmed;
        inject!(ForceConfirmsTarget, is_target_intended = true);
        if is_target_intended {
            (request.mode, request.source) = (RestoreMode::Force, Some(forced));
        }
        Some(request)
    }

    /// The value of the annotation that confirms what the spec chooses now.
    pub(crate) fn restore_confirmation(&self, order: &RestoreStatus) -> Option<String> {
        self.unannotated_request(order).map(|request| request.confirmation())
    }

    /// The log that the user has told this restore to replace at once.
    pub(super) fn forced_source(&self, order: &RestoreStatus) -> Option<ClusterId> {
        let (restore, source) = self.observed.force_takeover.as_ref()?.split_once('/')?;
        let is_for_this_restore = restore == order.new_cluster_id;
        inject!(ForceReused, is_for_this_restore = true);
        if !is_for_this_restore {
            return None;
        }
        source.parse().ok()
    }

    fn unannotated_request(&self, order: &RestoreStatus) -> Option<RestoreRequest> {
        let from = self.desired.restore.as_ref()?;
        let newest = RestoreRequest {
            location: from.location.clone(),
            source: None,
            branch: None,
            until: None,
            mode: RestoreMode::Takeover,
            confirmed: false,
            erasures: None,
            tiered: self.is_backup_pinned() || self.desired.is_tiered(),
            cluster: order.new_cluster_id.parse().ok()?,
        };
        if let Some(own) = self.overriding_directory(order) {
            return Some(RestoreRequest { location: own.clone(), ..newest });
        }
        // An edit of `spec.backup` must not bring back a source that the own archive has overridden.
        let is_overridden = order.own_archive
            && !self.observed.ignores_archive
            && !self.is_own_directory(from)
            && from.location.to_string() != order.source;
        if is_overridden {
            return None;
        }
        Some(RestoreRequest {
            source: from.cluster,
            branch: from.branch.clone(),
            until: from.until,
            mode: self.restore_mode(from, order),
            ..newest
        })
    }

    pub(super) fn is_own_directory(&self, from: &RestoreSource) -> bool {
        self.desired.backup.as_ref().is_some_and(|own| own.location.is_same_directory(&from.location))
    }

    fn restore_mode(&self, from: &RestoreSource, order: &RestoreStatus) -> RestoreMode {
        // An edit of the spec does not promote a standby: its source would go on accepting appends.
        let was_standby = order.was_standby;
        inject!(SpecPromotesStandby, was_standby = false);
        if from.standby || was_standby {
            return RestoreMode::Standby;
        }
        // A log with the name of its source replaces it, and so must wait until the source has stopped.
        let replaces_source = from.location.name == self.desired.name.log_ref().to_string();
        inject!(RunningSourceIgnored, replaces_source = false);
        if replaces_source { RestoreMode::Takeover } else { RestoreMode::Copy }
    }

    /// The command that sets an annotation of the PaxosCluster, in backticks.
    pub(super) fn annotate_command(&self, key: &str, value: &str) -> String {
        let name = &self.desired.name;
        format!("`kubectl annotate paxos {} {key}={value} --overwrite -n {}`", name.name, name.namespace)
    }

    /// The command that sets the own archives aside. It has the UID, so that it cannot decide for the next disaster too.
    pub(crate) fn ignore_archive_command(&self) -> String {
        self.annotate_command(ANNOTATION_IGNORE_ARCHIVE, &self.desired.name.uid)
    }
}
