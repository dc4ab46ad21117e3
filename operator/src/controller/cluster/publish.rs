//! Writes the status of a PaxosCluster and sends its Events.

use kube::api::PostParams;
use kube::runtime::events::{Event, EventType};
use kube::{Api, Resource, ResourceExt};
use tracing::{debug, info, warn};

use crate::apply::changes::Applied;
use crate::context::{Context, status_of};
use crate::crd::{PaxosCluster, PaxosClusterStatus, Reason};
use crate::error::Error;
use crate::observe::installation;
use crate::plan::{self, Step};
use crate::status;
use crate::validate::Desired;

/// Reports in the status that the cluster belongs to another operator. Nothing else is changed.
pub(crate) async fn report_other_operator(
    ctx: &Context,
    api: &Api<PaxosCluster>,
    cluster: &PaxosCluster,
    other: &str,
) -> Result<(), Error> {
    let message = format!(
        "the operator {} also watches this namespace, and leaves the cluster to {other}: uninstall one of them, or give \
         them different namespaces",
        ctx.settings.lease
    );
    let old = status_of(cluster);
    let new = status::contested_status(&old, cluster.metadata.generation.unwrap_or(0), ctx.now(), &message);
    if new != old {
        publish_condition_events(ctx, cluster, &new).await;
        write_status(ctx, api, cluster, new).await?;
    }
    Ok(())
}

/// Reports a resource that cannot be parsed (for example because a field has changed its format) in that
/// resource's own status, so that it does not affect others.
pub(crate) async fn report_unparsable(ctx: &Context, ns: &str, name: &str, why: &str) -> Result<(), Error> {
    let resource = kube::api::ApiResource::erase::<PaxosCluster>(&());
    let api: Api<kube::api::DynamicObject> = Api::namespaced_with(ctx.client.clone(), ns, &resource);
    let observation = api.get_opt(name).await.map_err(Error::api("reading the PaxosCluster"))?;
    let Some(object) = observation else { return Ok(()) };
    let message =
        format!("the PaxosCluster cannot be read ({why}): edit it; it is not reconciled until then");
    let generation = object.metadata.generation.unwrap_or(0);
    let old: PaxosClusterStatus = serde_json::from_value(object.data["status"].clone()).unwrap_or_default();
    if installation::other_operator(ctx, &old).await?.is_some() {
        return Ok(());
    }
    let new = status::invalid_spec_status(&old, generation, ctx.now(), Reason::InvalidSpec, &message);
    if old == new {
        return Ok(());
    }
    let patch =
        serde_json::json!({ "status": { "conditions": new.conditions, "observedGeneration": generation } });
    let params = kube::api::PatchParams::default();
    let patched = api.patch_status(name, &params, &kube::api::Patch::Merge(&patch)).await;
    patched.map_err(Error::api("writing the status"))?;
    warn!(object = format!("paxoscluster/{ns}/{name}"), "{message}");
    Ok(())
}

/// Reports that the operator is forbidden to read a cluster's objects, so that the status may be stale. Returns the error.
pub(crate) async fn report_read_error(
    ctx: &Context,
    api: &Api<PaxosCluster>,
    cluster: &PaxosCluster,
    error: Error,
) -> Error {
    let is_forbidden =
        matches!(&error, Error::Api { source: kube::Error::Api(status), .. } if status.code == 403);
    let Some(rejection) = error.rejection().filter(|_| is_forbidden) else { return error };
    let generation = cluster.metadata.generation.unwrap_or(0);
    let new = status::unreadable_status(&status_of(cluster), generation, ctx.now(), &rejection);
    publish_condition_events(ctx, cluster, &new).await;
    match write_status(ctx, api, cluster, new).await {
        Ok(_) => error,
        Err(unwritten) => unwritten,
    }
}

/// Writes the status if it has changed, on the condition that nobody else wrote in between.
/// Returns the updated PaxosCluster.
pub(crate) async fn write_status(
    ctx: &Context,
    api: &Api<PaxosCluster>,
    cluster: &PaxosCluster,
    new: PaxosClusterStatus,
) -> Result<Option<PaxosCluster>, Error> {
    ctx.metrics.cluster(cluster, &new);
    if !is_status_write_due(ctx, cluster, &new) {
        return Ok(None);
    }
    let mut object = cluster.clone();
    object.status = Some(new);
    if mutant!(StatusWrittenWithoutVersion) {
        object.metadata.resource_version = None;
    }
    let params = PostParams {
        field_manager: Some(crate::model::names::FIELD_MANAGER.into()),
        ..PostParams::default()
    };
    let written = api.replace_status(&cluster.name_any(), &params, &object).await;
    let mut written = written.map_err(Error::api("writing the status"))?;
    crate::plan::changes::retain_last_edit(&mut written.metadata);
    ctx.record_status_write(&cluster.uid().unwrap_or_default(), ctx.now());
    Ok(Some(written))
}

/// Whether a status is to be written now.
pub(crate) fn is_status_write_due(ctx: &Context, cluster: &PaxosCluster, new: &PaxosClusterStatus) -> bool {
    let written = ctx.last_status_write(&cluster.uid().unwrap_or_default());
    status::needs_write(&status_of(cluster), new, written, ctx.now())
}

/// Sends an Event for each condition that became better or worse, and for each new reason of a bad one. Ready
/// turning false during a requested change is no warning, because the steps have their own Events.
pub(crate) async fn publish_condition_events(
    ctx: &Context,
    cluster: &PaxosCluster,
    new: &PaxosClusterStatus,
) {
    let old = status_of(cluster);
    let good = ["Ready", "Available", "AccessReady", "BackupReady", "JobsReady", "SiteReady"];
    for kind in good.into_iter().chain(["Stalled", "Degraded", "Contested"]) {
        let find = |s: &PaxosClusterStatus| s.conditions.iter().find(|c| c.type_ == kind).cloned();
        let (Some(now), before) = (find(new), find(&old)) else { continue };
        let bad = ["Stalled", "Degraded", "Contested"].contains(&kind) == (now.status == "True");
        let other_reason = before.as_ref().is_some_and(|c| c.reason != now.reason);
        let has_flipped = before.as_ref().map(|c| c.status.as_str()) != Some(now.status.as_str())
            || (bad && other_reason && kind != "Ready");
        // At the start, the cluster is not ready, stalled or degraded yet, which is not worth an Event.
        if !has_flipped || (before.is_none() && bad == good.contains(&kind)) {
            continue;
        }
        let is_first_election = now.reason == Reason::NoLeader.as_str()
            && before
                .as_ref()
                .is_some_and(|c| [Reason::Adopted, Reason::Waking].iter().any(|r| r.as_str() == c.reason));
        let is_expected = (kind == "Ready" && now.reason != Reason::StandbyStale.as_str())
            || is_first_election
            || [Reason::GrantsPending, Reason::BackupPending, Reason::Adopted, Reason::Waking]
                .iter()
                .any(|r| r.as_str() == now.reason);
        let level = if bad && !is_expected { EventType::Warning } else { EventType::Normal };
        let reason = if now.status == "True" { kind.to_owned() } else { format!("Not{kind}") };
        let note = format!("{}: {}", now.reason, now.message);
        publish_event(ctx, cluster, level, &reason, &note, &note).await;
    }
}

/// Reports each change of the retention, a queue or a schedule.
pub(crate) async fn publish_changes(ctx: &Context, cluster: &PaxosCluster, applied: &Applied) {
    if let Some(note) = &applied.uncertain_start {
        publish_event(ctx, cluster, EventType::Warning, "QueueStartUncertain", note, note).await;
    }
    for message in &applied.changes {
        info!("{message}");
        publish_event(ctx, cluster, EventType::Normal, "ChangeApplied", message, message).await;
    }
}

/// Sends an Event for each change that begins to wait, and for each new warning of the restore.
pub(crate) async fn publish_warnings(ctx: &Context, cluster: &PaxosCluster, new: &PaxosClusterStatus) {
    let waiting = status::pending_changes(&status_of(cluster));
    for change in status::pending_changes(new).iter().filter(|change| !waiting.contains(change)) {
        let note = status::describe_change(change);
        let action = change.confirmation.as_ref().unwrap_or(&note);
        publish_event(ctx, cluster, EventType::Warning, "ChangePending", action, &note).await;
    }
    let Some(restore) = &new.restore else { return };
    let known = status_of(cluster).restore.map(|old| old.warnings).unwrap_or_default();
    for warning in restore.warnings.iter().filter(|warning| !known.contains(warning)) {
        publish_event(ctx, cluster, EventType::Warning, "RestoreWarning", warning, warning).await;
    }
}

/// Reports, once for each generation, how the pods differ from the user's template, and a scale-down that ends the redundancy.
pub(crate) async fn publish_spec_notes(ctx: &Context, cluster: &PaxosCluster, desired: &Desired) {
    if status_of(cluster).observed_generation == cluster.metadata.generation {
        return;
    }
    if let Some(note) = plan::redundancy_warning(status_of(cluster).voters.unsigned_abs(), desired) {
        publish_event(ctx, cluster, EventType::Warning, "RedundancyRemoved", &note, &note).await;
    }
    for note in crate::build::template_adjustments(desired) {
        publish_event(ctx, cluster, EventType::Normal, "TemplateAdjusted", &note, &note).await;
    }
}

pub(crate) async fn publish_event<K: Resource<DynamicType = ()>>(
    ctx: &Context,
    object: &K,
    type_: EventType,
    reason: &str,
    action: &str,
    note: &str,
) {
    // The recorder counts an Event with a known reason and action as a repetition, and keeps the first note. So the action must
    // tell different notes apart.
    // The API limits the note to 1 kB and the action to 128 characters.
    let (note, action) = (truncate(note, 1000), truncate(action, 120));
    let event = Event { type_, reason: reason.into(), note: Some(note), action, secondary: None };
    // Events are optional: a rejected one must not stop the work.
    if let Err(error) = ctx.recorder.publish(&event, &object.object_ref(&())).await {
        debug!(%error, "cannot publish an Event");
    }
}

/// The first `most` bytes of a text, or slightly less, so that no character is split.
fn truncate(text: &str, max: usize) -> String {
    text[..text.floor_char_boundary(max)].to_owned()
}

/// Counts a step that was taken, and reports it in an Event.
pub(crate) async fn publish_step(ctx: &Context, cluster: &PaxosCluster, desired: &Desired, step: &Step) {
    ctx.metrics.count_step(step.as_str());
    let message = plan::describe(desired, step);
    info!(step = step.as_str(), "{message}");
    if !step.is_preparation() {
        // The action distinguishes steps of the same kind: Events with equal reason and action are merged into a
        // series.
        publish_event(ctx, cluster, EventType::Normal, step.as_str(), &message, &message).await;
    }
}
