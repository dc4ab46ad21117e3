//! Writes the status of a PaxosCluster and sends its Events.

use kube::api::PostParams;
use kube::runtime::events::{Event, EventType};
use kube::{Api, Resource, ResourceExt};
use tracing::{debug, info, warn};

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
    fresh: &PaxosCluster,
    other: &str,
) -> Result<(), Error> {
    let message = format!(
        "the operator {} watches this namespace, too, and leaves the cluster to {other}: uninstall one of them, or give \
         them different namespaces",
        ctx.settings.lease
    );
    let old = status_of(fresh);
    let new = status::contested(&old, fresh.metadata.generation.unwrap_or(0), ctx.now(), &message);
    if new != old {
        announce_changes(ctx, fresh, &new).await;
        write_status(ctx, api, fresh, new).await?;
    }
    Ok(())
}

/// Reports a resource that cannot be parsed (for example because a field has changed its format) in that
/// resource's own status, so that it does not affect others.
pub(crate) async fn unreadable(ctx: &Context, ns: &str, name: &str, why: &str) -> Result<(), Error> {
    let resource = kube::api::ApiResource::erase::<PaxosCluster>(&());
    let api: Api<kube::api::DynamicObject> = Api::namespaced_with(ctx.client.clone(), ns, &resource);
    let read = api.get_opt(name).await.map_err(Error::api("reading the PaxosCluster"))?;
    let Some(object) = read else { return Ok(()) };
    let message =
        format!("the PaxosCluster cannot be read ({why}): edit it; nothing is done for it meanwhile");
    let generation = object.metadata.generation.unwrap_or(0);
    let old: PaxosClusterStatus = serde_json::from_value(object.data["status"].clone()).unwrap_or_default();
    if installation::other(ctx, &old).await?.is_some() {
        return Ok(());
    }
    let new = status::invalid(&old, generation, ctx.now(), Reason::InvalidSpec, &message);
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

/// Reports that the operator may not read a cluster's objects: what the status says of them may be long past. Returns the
/// error.
pub(crate) async fn report_read_error(
    ctx: &Context,
    api: &Api<PaxosCluster>,
    fresh: &PaxosCluster,
    error: Error,
) -> Error {
    let is_forbidden =
        matches!(&error, Error::Api { source: kube::Error::Api(status), .. } if status.code == 403);
    let Some(rejection) = error.rejection().filter(|_| is_forbidden) else { return error };
    let generation = fresh.metadata.generation.unwrap_or(0);
    let new = status::unseen(&status_of(fresh), generation, ctx.now(), &rejection);
    announce_changes(ctx, fresh, &new).await;
    match write_status(ctx, api, fresh, new).await {
        Ok(_) => error,
        Err(unwritten) => unwritten,
    }
}

/// Writes the status if it has changed, on the condition that nobody else wrote in between.
/// Returns the updated PaxosCluster.
pub(crate) async fn write_status(
    ctx: &Context,
    api: &Api<PaxosCluster>,
    fresh: &PaxosCluster,
    new: PaxosClusterStatus,
) -> Result<Option<PaxosCluster>, Error> {
    ctx.metrics.cluster(fresh, &new);
    if !is_due(ctx, fresh, &new) {
        return Ok(None);
    }
    let mut object = fresh.clone();
    object.status = Some(new);
    if mutant!(StatusUnconditional) {
        object.metadata.resource_version = None;
    }
    let params = PostParams {
        field_manager: Some(crate::model::names::FIELD_MANAGER.into()),
        ..PostParams::default()
    };
    let written = api.replace_status(&fresh.name_any(), &params, &object).await;
    let mut written = written.map_err(Error::api("writing the status"))?;
    written.metadata.managed_fields = None;
    ctx.wrote_status(&fresh.uid().unwrap_or_default(), ctx.now());
    Ok(Some(written))
}

/// Whether a status is to be written now.
pub(crate) fn is_due(ctx: &Context, fresh: &PaxosCluster, new: &PaxosClusterStatus) -> bool {
    let written = ctx.status_written(&fresh.uid().unwrap_or_default());
    status::worth_writing(&status_of(fresh), new, written, ctx.now())
}

/// Sends an Event for each condition that became better or worse, and for each new reason of a bad one. Ready
/// turning false during a requested change is no warning, because the steps have their own Events.
pub(crate) async fn announce_changes(ctx: &Context, fresh: &PaxosCluster, new: &PaxosClusterStatus) {
    let old = status_of(fresh);
    for kind in ["Ready", "Available", "Stalled", "Degraded", "Contested"] {
        let find = |s: &PaxosClusterStatus| s.conditions.iter().find(|c| c.type_ == kind).cloned();
        let (Some(now), before) = (find(new), find(&old)) else { continue };
        let bad = ["Stalled", "Degraded", "Contested"].contains(&kind) == (now.status == "True");
        let other_reason = before.as_ref().is_some_and(|c| c.reason != now.reason);
        let turned = before.as_ref().map(|c| c.status.as_str()) != Some(now.status.as_str())
            || (bad && other_reason && kind != "Ready");
        // At the start, the cluster is not ready, stalled or degraded yet, which is not worth an Event.
        if !turned || (before.is_none() && (bad == (kind == "Ready" || kind == "Available"))) {
            continue;
        }
        let level = if bad && kind != "Ready" { EventType::Warning } else { EventType::Normal };
        let reason = if now.status == "True" { kind.to_owned() } else { format!("Not{kind}") };
        let note = format!("{}: {}", now.reason, now.message);
        announce(ctx, fresh, level, &reason, &now.reason, &note).await;
    }
}

pub(crate) async fn announce<K: Resource<DynamicType = ()>>(
    ctx: &Context,
    object: &K,
    type_: EventType,
    reason: &str,
    action: &str,
    note: &str,
) {
    // The API limits the note to 1 kB and the action to 128 characters.
    let (note, action) = (cut(note, 1000), cut(action, 120));
    let event = Event { type_, reason: reason.into(), note: Some(note), action, secondary: None };
    // Events are optional: a rejected one must not stop the work.
    if let Err(error) = ctx.recorder.publish(&event, &object.object_ref(&())).await {
        debug!(%error, "an Event was not taken");
    }
}

/// The first `most` bytes of a text, or slightly less, so that no character is split.
fn cut(text: &str, most: usize) -> String {
    let end = (0..=most.min(text.len())).rev().find(|i| text.is_char_boundary(*i)).unwrap_or(0);
    text[..end].to_owned()
}

/// Counts a step that was taken, and reports it in an Event.
pub(crate) async fn announce_step(ctx: &Context, fresh: &PaxosCluster, desired: &Desired, step: &Step) {
    ctx.metrics.step(step.as_str());
    let message = plan::describe(desired, step);
    info!(step = step.as_str(), "{message}");
    if !matches!(step, Step::Tighten { .. }) {
        // The action distinguishes steps of the same kind: Events with equal reason and action are merged into a
        // series.
        announce(ctx, fresh, EventType::Normal, step.as_str(), &message, &message).await;
    }
}
