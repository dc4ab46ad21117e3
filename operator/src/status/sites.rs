//! `status.sites`, `status.remoteMembers`, and the conditions `SiteReady` and `SiteRedundant`. docs: design/sites.md.

use super::condition_value::{ConditionValue, condition_value};
use crate::crd::{Backup, MemberRole, MemberStatus, PaxosClusterStatus, Reason, SiteRecord, describe_sites};
use crate::model::report::ConfigMember;
use crate::model::settings::{RetentionSettings, Settings};
use crate::plan::{Standing, View, majority};
use crate::validate::Part;

/// What was not observed stays, since the addresses of the other members are needed most when there is no quorum.
pub(super) fn update(status: &mut PaxosClusterStatus, view: &View<'_>) {
    if let Some(record) = &view.observed.sites.record {
        status.sites.clone_from(&record.sites);
    }
    if status.sites.is_none() {
        status.remote_members.clear();
    } else if view.config.is_some() {
        status.remote_members = view.remote_members().map(|member| remote_member(view, member)).collect();
        status.remote_members.sort_by(|a, b| a.pod.cmp(&b.pod));
    }
}

fn remote_member(view: &View<'_>, member: &ConfigMember) -> MemberStatus {
    // Without a quorum a survivor may not be healthy, so this field is what shows it to `kubectl synod admin recover`.
    let mut reports = view.observed.all_reports().map(|(_, report)| report);
    let survivor = reports.find(|report| report.member == member.member && report.is_active_or_recovering());
    MemberStatus {
        pod: member.name.clone(),
        incarnation: survivor.and_then(|report| i64::try_from(report.incarnation).ok()),
        member_id: Some(member.member.to_string()),
        role: if member.voter { MemberRole::Voter } else { MemberRole::Learner },
        leader: view.leader.is_some_and(|(_, leader)| leader.member == member.member),
        healthy: view.is_active(member.member) && (view.leader.is_none() || view.is_caught_up(member.member)),
        ..MemberStatus::default()
    }
}

/// Why the log has no use for this site; `None` if it has.
pub(super) fn not_listed(view: &View<'_>) -> Option<String> {
    (view.standing() == Standing::Unlisted && view.cluster.is_some()).then(|| {
        "the log's list of sites lacks this one, so its members lose their votes and are removed when they stop: delete this \
         PaxosCluster, or add it to spec.sites of the primary site"
            .to_owned()
    })
}

/// Why the list in the spec is not the one in force; `None` if it is, or if the log has no sites.
pub(super) fn other_list_in_force(view: &View<'_>) -> Option<String> {
    let wanted = view.desired.sites.as_ref()?.wanted.as_deref().map(describe_sites);
    let Some(record) = view.site_record() else {
        return Some("the log does not record its sites yet".to_owned());
    };
    let in_force = describe_sites(&record.list);
    if wanted.as_ref() == Some(&in_force) {
        return None;
    }
    let name = &view.desired.name.name;
    if !record.is_primary(&view.desired.name.uid) {
        return Some(format!(
            "spec.sites differs from the list in force, which is {in_force}: edit it at the primary site {}, or run `kubectl synod \
             admin site promote {name}`",
            record.primary
        ));
    }
    // The record also stays for as long as it has another backup than the spec.
    let obstacle = other_backup_in_force(view, record).filter(|_| wanted.is_none());
    obstacle.or_else(|| Some(format!("spec.sites is not applied yet, and the list in force is {in_force}")))
}

/// Why the backup in the spec is not the one that all sites use.
fn other_backup_in_force(view: &View<'_>, record: &SiteRecord) -> Option<String> {
    let site = &view.desired.name.name;
    let wanted = view.desired.sites.as_ref()?.wanted_backup.as_ref();
    let Some(shared) = &record.backup else {
        return wanted.map(|_| "spec.backup is not used, because the primary site has none".to_owned());
    };
    if wanted.is_some_and(|wanted| wanted.is_same_archive(shared, site)) {
        return None;
    }
    let name = shared.name.as_deref().unwrap_or(site);
    let renamed = wanted.map(|wanted| Backup { name: shared.name.clone(), ..wanted.clone() });
    if renamed.is_some_and(|renamed| renamed.is_same_archive(shared, site)) {
        return Some(format!("to continue the log's archive, set spec.backup.name to {name}"));
    }
    Some(format!(
        "spec.backup differs from the one in force, which has the url {} and the name {name}",
        shared.url
    ))
}

/// Why a member of this site cannot use the archive. Until that is corrected, the site gets no vote.
fn own_backup_problem(view: &View<'_>) -> Option<String> {
    let mut reports = view.observed.backups.iter();
    let (ordinal, problem) =
        reports.find_map(|(ordinal, report)| Some((ordinal, report.backup.as_ref()?.problem.as_ref()?)))?;
    let pod = view.desired.name.pod(*ordinal);
    let is_about_secrets = ["credentials", "encryption"].iter().any(|field| problem.field.starts_with(field));
    let advice = if is_about_secrets { "; each site needs its own Secrets" } else { "" };
    Some(format!("{pod} cannot use the archive: {}{advice}", problem.describe("spec.backup")))
}

/// Whether this site is listed, agrees with the log, and reaches the other sites. `ready` is the condition `Ready`.
pub(super) fn ready_condition(view: &View<'_>, ready: &ConditionValue) -> Option<ConditionValue> {
    let desired = view.desired;
    let fails = |reason, message: String| Some(condition_value(false, reason, message));
    if let Some(error) = desired.errors.iter().find(|error| error.part == Part::Sites) {
        return fails(Reason::InvalidSpec, error.why.to_string());
    }
    desired.sites.as_ref()?;
    if view.cluster.is_none() {
        return fails(ready.reason, ready.message.clone());
    }
    if let Some(message) = not_listed(view) {
        return fails(Reason::NotListed, message);
    }
    let Some(record) = view.site_record() else {
        return fails(Reason::SpecDiffers, other_list_in_force(view)?);
    };
    let is_configured = |pod: &str| view.remote_members().any(|member| member.name == pod);
    if let Some(why) = view.unreachable_sites(is_configured) {
        return fails(Reason::SiteUnreachable, why);
    }
    if view.standing() == Standing::Unknown {
        return Some(condition_value(None, Reason::NoLeader, "the log's list of sites cannot be read"));
    }
    let differences = differences(view, record);
    if !differences.is_empty() {
        return fails(Reason::SpecDiffers, differences.join("; "));
    }
    if let Some(why) = own_backup_problem(view) {
        return fails(Reason::BackupFailing, why);
    }
    let message =
        format!("the primary site is {}, and the sites are {}", record.primary, describe_sites(&record.list));
    Some(condition_value(true, Reason::AsDesired, message))
}

/// The parts of the spec that are not in force.
fn differences(view: &View<'_>, record: &SiteRecord) -> Vec<String> {
    let (desired, name) = (view.desired, &view.desired.name);
    let mut found = Vec::new();
    if desired.spec.replicas.unsigned_abs() < desired.permanent_replicas() {
        found.push(format!(
            "spec.replicas is {}, but the site needs {} members for its votes: raise it, or give the votes to another site",
            desired.spec.replicas,
            desired.permanent_replicas()
        ));
    }
    if record.primary == name.name && !record.is_primary(&name.uid) {
        found.push(format!(
            "the primary site was an earlier PaxosCluster: run `kubectl synod admin site promote {}`",
            name.name
        ));
    }
    found.extend(other_list_in_force(view));
    found.extend(other_backup_in_force(view, record));
    found.dedup();
    let fields = differing_log_fields(view);
    if !view.is_primary() && !fields.is_empty() {
        found.push(format!(
            "the log has other values of {}, which only the primary site {} applies",
            fields.join(", "),
            record.primary
        ));
    }
    found
}

/// The fields of the spec whose values are stored in the log, and differ from it.
fn differing_log_fields(view: &View<'_>) -> Vec<String> {
    let (Some((_, leader)), Some(record)) = (view.leader, &view.observed.sites.record) else {
        return Vec::new();
    };
    let (Some(settings), Some(policy)) = (leader.settings, &leader.policy) else { return Vec::new() };
    let (desired, live) = (view.desired, settings.values);
    let Settings { retention, deduplication_window_ms, .. } = live;
    let comparisons = [
        (
            "spec.election or spec.reads",
            live != Settings { retention, deduplication_window_ms, ..desired.settings },
        ),
        (
            "spec.retention",
            RetentionSettings::new(policy, &live)
                != RetentionSettings::new(&desired.policy, &desired.settings),
        ),
        ("spec.history", leader.tiering != desired.tiering),
    ];
    let mut fields: Vec<String> =
        comparisons.into_iter().filter(|(_, differs)| *differs).map(|(field, _)| field.to_owned()).collect();
    fields.extend(record.differing_queues.iter().map(|name| format!("the queue {name}")));
    fields.extend(record.differing_schedules.iter().map(|name| format!("the schedule {name}")));
    fields
}

/// Whether a quorum would remain after the loss of any one site; `None` without other sites.
pub(super) fn redundancy_condition(view: &View<'_>) -> Option<ConditionValue> {
    let record = view.site_record().filter(|_| view.desired.has_other_sites() && view.cluster.is_some())?;
    if view.leader.is_none() {
        return Some(condition_value(None, Reason::NoLeader, "no leader reports on the voters"));
    }
    let fails = |reason, message: String| Some(condition_value(false, reason, message));
    let voters = view.voters();
    let (total, quorum) = (voters.len(), majority(voters.len()));
    let sites: Vec<_> = record.all().map(|site| (&site.name, view.voters_at(&site.name))).collect();
    if let Some((site, own)) = sites.iter().find(|(_, own)| total - own.len() < quorum) {
        let stake = if own.len() >= quorum { "may lose the last entries" } else { "would stop the log" };
        let why = format!("the loss of {site} {stake}, since it has {} of {total} voters", own.len());
        return fails(Reason::VotersShareSite, why);
    }
    if let Some((site, _)) = sites.iter().find(|(_, own)| view.count_healthy(&(&voters - own)) < quorum) {
        return fails(
            Reason::VoterDown,
            format!("the loss of {site} would stop the log while voters elsewhere are down"),
        );
    }
    if let Some(why) = view.missing_link() {
        return fails(Reason::LinkMissing, why);
    }
    for (pod, _) in view.observed.all_reports().filter(|(_, report)| voters.contains(&report.member)) {
        let pod_name = view.desired.pod_name(pod);
        let backup = view.observed.backup_at(pod).and_then(|report| report.backup.as_ref());
        if let Some(problem) = backup.and_then(|state| state.problem.as_ref()) {
            return fails(
                Reason::BackupFailing,
                format!("{pod_name} cannot use the archive ({})", problem.reason),
            );
        }
    }
    Some(condition_value(true, Reason::Healthy, "the log survives the loss of any one site"))
}
