//! Reviews the changes of a spec that could lose entries, or repeat or skip jobs. docs: design/operator-rules.md, "Changes that wait".
//!
//! The spec is compared with the log, never with an earlier spec, so an edit, a re-creation, a restore and a promotion are all
//! the same case. The review is a pure function, which the reconcile and `kubectl synod plan` share.

mod edit_time;
mod gate;
mod jobs;
mod limits;
mod placeholders;
mod record;
mod retention;
mod selectors;
mod sites;

use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use synod_proto::admin::v1::{JobDeclarationResults, SpecRecord};

use crate::crd::{ChangesStatus, DeclarationState, PaxosCluster, describe_sites};
use crate::model::names::ANNOTATION_CONFIRM;
use crate::model::report::Report;
use crate::model::settings::RetentionSettings;
use crate::validate::{Desired, Part};
pub use edit_time::{declared_at, last_edit, retain_last_edit, uncertain_start};
use gate::{Gate, Relation};
pub use jobs::{JobReview, PartialUpdate, declaration, declared_start};
pub use limits::with_limits_in_force;
pub use placeholders::{NewPlaceholder, Origin, Placeholders};
use record::Record;
pub(crate) use sites::read_sites;
pub(super) use sites::with_primary;

/// What may be applied now, and what waits.
#[derive(Clone, Debug, PartialEq)]
pub struct Review {
    /// The new record, if it differs. The log must have it before anything else is applied.
    pub record: Option<SpecRecord>,
    /// The list of sites in that record, if it differs.
    pub new_sites: Option<String>,
    /// The retention to set, in this order.
    pub retention: Vec<RetentionSettings>,
    /// How that differs from the log's retention.
    pub retention_differences: Vec<String>,
    /// The queues and schedules.
    pub jobs: JobReview,
    /// What is at stake in each change that a confirmation or the end of its grace period permits now.
    pub permitted: Vec<String>,
    /// What waits.
    pub status: ChangesStatus,
}

/// Why a spec cannot be compared with a log. Nothing that the review guards is changed then.
#[derive(Debug, thiserror::Error)]
pub enum ReviewError {
    /// The member is of another version.
    #[error(
        "the leader reports no settings that this version understands: use the same version of the sidecar"
    )]
    Unsupported,
    /// Another site decides.
    #[error(
        "only the primary site {0} applies the list of sites, the settings, the retention, the queues and the schedules"
    )]
    NotPrimary(String),
    /// The record is not one of this operator.
    #[error("the operator's record in the log cannot be read: {0}")]
    Record(#[from] serde_json::Error),
}

/// Compares a PaxosCluster with the leader's status, and with its response `log` to `CheckJobs`.
///
/// # Errors
/// If those are of another version.
pub fn review(
    cluster: &PaxosCluster,
    desired: &Desired,
    leader: &Report,
    log: &JobDeclarationResults,
    now: Timestamp,
) -> Result<Review, ReviewError> {
    let (Some(id), Some(policy), Some(settings), Some(encoded)) =
        (leader.cluster, &leader.policy, leader.settings, &log.record)
    else {
        return Err(ReviewError::Unsupported);
    };
    let mut stored = Record::parse(&encoded.data)?;
    if let Some(sites) = stored.sites_of(id)
        && !sites.is_primary(&desired.name.uid)
        && !mutant!(EverySiteIsPrimary)
    {
        return Err(ReviewError::NotPrimary(sites.primary.clone()));
    }
    let relation = relation(cluster, &stored);
    inject!(
        FormerDeclarationsForgotten,
        if relation == Relation::Inherited {
            stored.schedules.clear();
        }
    );
    let live = RetentionSettings::new(policy, &settings.values);
    let is_valid = !desired.is_invalid(Part::Settings);
    let wanted =
        if is_valid { RetentionSettings::new(&desired.policy, &desired.settings) } else { live.clone() };
    let known = cluster.status.as_ref().and_then(|status| status.changes.as_ref());
    let mut gate = Gate {
        cluster: id,
        now,
        relation,
        grace_period: live.policy.grace_period.max(wanted.policy.grace_period),
        confirmations: cluster.annotations().get(ANNOTATION_CONFIRM).map_or("", String::as_str),
        announced: known.map_or(&[], |changes| &changes.pending),
        stored: &stored,
        // A change that this review does not find again was applied or reverted.
        record: Record { deadlines: Default::default(), permitted: Default::default(), ..stored.clone() },
        pending: Vec::new(),
        permitted: Vec::new(),
    };
    let retention = retention::review(&mut gate, &live, &wanted, leader.last_index == 0);
    limits::review(&mut gate, &cluster.spec);
    sites::review(&mut gate, desired, leader, encoded);
    let jobs = jobs::review(&mut gate, &cluster.spec, log, leader.format_level);

    let Gate { mut record, pending, permitted, .. } = gate;
    record.retire_ids(&stored);
    let is_applied = pending.is_empty() && retention.is_empty() && !jobs.has(DeclarationState::Pending);
    // An invalid part may hide a difference from an inherited log.
    let is_compared = is_valid && !jobs.has(DeclarationState::Rejected);
    if is_applied && (is_compared || relation != Relation::Inherited) {
        record.owner = cluster.uid();
    }
    let retention_differences = match retention.last() {
        Some(next) => retention::differences(&live, next),
        None => Vec::new(),
    };
    let new_list = record.sites.as_ref().map(|sites| describe_sites(&sites.list));
    let old_list = stored.sites_of(id).map(|sites| describe_sites(&sites.list));
    Ok(Review {
        record: (record != stored).then(|| record.encode_after(encoded)),
        new_sites: new_list.filter(|list| Some(list) != old_list.as_ref()),
        retention_differences,
        retention,
        jobs,
        permitted,
        status: ChangesStatus { pending, error: None, limits: record.limits },
    })
}

fn relation(cluster: &PaxosCluster, record: &Record) -> Relation {
    let has_created_log =
        record.owner.is_none() && cluster.status.as_ref().is_some_and(limits::has_created_log);
    // The application in the members' pods may append before the first spec is applied.
    if has_created_log && cluster.metadata.generation == Some(1) {
        return Relation::New;
    }
    inject!(InheritedLogOverwritten, return Relation::Owned);
    if has_created_log || record.owner == cluster.uid() { Relation::Owned } else { Relation::Inherited }
}
