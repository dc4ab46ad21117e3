//! Writes the StatefulSet.

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::api::{DeleteParams, DynamicObject, Patch, PostParams, Preconditions};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use super::api::{api, apply_params, merge_params, require_fresh_spec};
use super::{Applier, SetWrite, field_ownership};
use crate::build::{self, Kind, Object};
use crate::context::{Context, key, stateful_set_key};
use crate::crd::{ConditionType, Reason};
use crate::error::{Error, http_status, ignore_not_found};
use crate::model::names::{
    ANNOTATION_GENERATION, ANNOTATION_ROLLOUT_SLOT, ANNOTATION_SIZE, ANNOTATION_TEMPLATE, FIELD_MANAGER,
};
use crate::model::observation::{Observed, ObservedSet, Write};
use crate::observe::Observation;
use crate::observe::ownership::check_owner;
use crate::validate::{Desired, Part};

/// Applies the StatefulSet. A dry run comes first, so that a template that the server rejects leaves the old one in place;
/// the write then requires that nobody has changed the StatefulSet since. If the template is invalid or rejected, only the
/// size is written, so that members can still be added, removed or replaced with the last valid template.
pub(super) async fn write(
    applier: &mut Applier<'_>,
    observation: &Observation,
    size: u32,
) -> Result<SetWrite, Error> {
    let (ctx, desired) = (applier.ctx, applier.desired);
    let set = observation.observed.set.as_ref();
    if set.is_some_and(|s| s.deleting) {
        return Ok(SetWrite::Unchanged);
    }
    let mut object = build::stateful_set(desired, size, set.and_then(|s| s.pvc_template.as_ref()));
    let (uid, key) = (&desired.name.uid, key(object.kind, &object.name));
    let hash = object.hash().to_owned();
    let unchanged = observation.set_hash.as_deref() == Some(hash.as_str());
    // The generation counts every change of the spec, whoever makes it.
    let generation = set.map(|s| s.generation.to_string());
    let spec_generation = observation.observed.generation.to_string();
    let requested = format!("{hash}/{spec_generation}");
    let has_slot = set.is_some_and(|s| s.has_rollout_slot);
    if has_slot {
        ctx.rollout_slots.restore(uid);
    }
    let is_current = unchanged && has_slot == ctx.rollout_slots.has_slot(uid);
    if is_current && generation.is_some() && ctx.is_applied(uid, &key, &requested, generation.as_deref()) {
        // The StatefulSet is as desired. A write that was rejected since then had other content, perhaps from a stale read.
        ctx.clear_rejection(uid, &key);
        return Ok(SetWrite::Unchanged);
    }
    object.value["metadata"]["annotations"][ANNOTATION_GENERATION] = json!(spec_generation);
    // Only `set_fallback` changes the strategy.
    object.value["spec"]["updateStrategy"] =
        json!(build::update_strategy(set.is_some_and(|s| s.has_fallback)));
    let template = build::content_hash(&object.value["spec"]["template"]);
    object.value["metadata"]["annotations"][ANNOTATION_TEMPLATE] = Value::String(template.clone());
    let waiting = set.filter(|set| awaits_rollout_slot(applier, observation, set, &template));
    ctx.set_awaits_rollout_slot(uid, waiting.is_some());
    if let Some(set) = waiting {
        return resize(applier, &observation.observed, set, size).await;
    }
    if ctx.rollout_slots.has_slot(uid) {
        object.value["metadata"]["annotations"][ANNOTATION_ROLLOUT_SLOT] = "true".into();
    }
    if let Some(set) = set.filter(|_| !mutant!(SetWrittenWithoutVersion)) {
        object.value["metadata"]["resourceVersion"] = Value::String(set.resource_version.clone());
    }
    let mut after = None;
    let taken = if desired.is_invalid(Part::Template) || desired.awaits_claims {
        false
    } else {
        let work = async {
            require_fresh_spec(desired)?;
            after = Some(match set {
                None if !mutant!(SetCreatedByApply) => create(ctx, desired, &object, false).await?,
                _ => {
                    let has_conflicts = set.is_some_and(|s| s.has_conflicting_fields);
                    update(ctx, desired, &mut object, unchanged, has_conflicts).await?
                }
            });
            Ok(())
        };
        // The hash of the template, not of the StatefulSet: the size may change while the template is rejected.
        applier.attempt(&key, &template, work).await?
    };
    match (taken, after, set) {
        (true, Some(after), _) => {
            let after = after.map(|g| g.to_string());
            ctx.record_applied(uid, &key, &requested, after.clone());
            Ok(if after == generation { SetWrite::Unchanged } else { SetWrite::Changed })
        }
        (_, _, None) => Ok(SetWrite::Missing),
        (_, _, Some(set)) => resize(applier, &observation.observed, set, size).await,
    }
}

/// Whether a roll that only an operator upgrade causes must wait for a rollout slot. Takes a slot if one is free.
/// docs: design/operator-rules.md, "Objects it owns".
fn awaits_rollout_slot(
    applier: &Applier<'_>,
    observation: &Observation,
    set: &ObservedSet,
    template: &str,
) -> bool {
    let by_the_user = set.source_generation.is_some_and(|from| from != observation.observed.generation);
    // A slot is released when the cluster is stable, so a stalled cluster would hold it forever and rolls without one. A
    // rejected write does not count as stalled: it says nothing about the pods, and this version may be its cause.
    let rejections = [Reason::Rejected, Reason::InvalidTemplate, Reason::InvalidSpec, Reason::NameConflict];
    let stalled = observation.observed.status.conditions.iter().any(|c| {
        let rejected = rejections.iter().any(|reason| c.reason == reason.as_str());
        c.type_ == ConditionType::Stalled.as_str() && c.status == "True" && !rejected
    });
    let other = set.template.as_deref() != Some(template);
    let runs = !observation.observed.pods.is_empty();
    other
        && !by_the_user
        && runs
        && !stalled
        && !applier.ctx.rollout_slots.try_acquire(&applier.desired.name.uid)
}

/// Creates the StatefulSet and returns its generation. An apply would overwrite one, maybe of another size, that was created
/// since the read; a create fails in that case. docs: design/operator-rules.md, "Writing the StatefulSet".
async fn create(
    ctx: &Context,
    desired: &Desired,
    object: &Object,
    dry_run: bool,
) -> Result<Option<i64>, Error> {
    let api = api(ctx, desired, object.kind);
    // A create drops a misspelt field, and every later apply would then fail. The create reports all other errors itself.
    let checked = api.patch(&object.name, &apply_params().dry_run(), &Patch::Apply(&object.value)).await;
    if let Some(error) = checked.as_ref().err().and_then(schema_error) {
        return Err(error);
    }
    let new = serde_json::from_value(object.value.clone()).map_err(kube::Error::SerdeError);
    let new: DynamicObject = new.map_err(Error::api("serializing the StatefulSet"))?;
    let params = PostParams { field_manager: Some(FIELD_MANAGER.into()), dry_run };
    match api.create(&params, &new).await {
        Ok(created_set) => Ok(created_set.metadata.generation),
        Err(kube::Error::Api(status)) if status.code == 422 => Err(Error::Template(status.message.clone())),
        Err(error) if http_status(&error) == Some(409) => {
            let operation = "reading the existing StatefulSet";
            if let Some(live) = api.get_metadata_opt(&object.name).await.map_err(Error::api(operation))? {
                check_owner(&live.metadata, desired, object.kind)?;
            }
            Err(Error::Changed { object: format!("StatefulSet {}", object.name) })
        }
        Err(error) => Err(Error::api("creating the StatefulSet")(error)),
    }
}

/// Writes an existing set, on the condition of its version, and returns its new generation.
async fn update(
    ctx: &Context,
    desired: &Desired,
    object: &mut Object,
    unchanged: bool,
    has_conflicting_fields: bool,
) -> Result<Option<i64>, Error> {
    let api: Api<StatefulSet> = Api::namespaced(ctx.client.clone(), &desired.name.namespace);
    take_over_fields(&api, object).await?;
    if has_conflicting_fields {
        remove_conflicting_fields(&api, object).await?;
    }
    if !unchanged {
        dry_run(&api, object).await?;
    }
    let operation = format!("applying StatefulSet {}", object.name);
    let applied = api.patch(&object.name, &apply_params(), &Patch::Apply(&object.value)).await;
    Ok(applied.map_err(Error::api(operation))?.metadata.generation)
}

/// Makes the operator's apply the owner of the whole template, because an apply removes only fields that no other
/// write owns. docs: design/operator-rules.md, "Writing the StatefulSet".
async fn take_over_fields(api: &Api<StatefulSet>, object: &mut Object) -> Result<(), Error> {
    let operation = format!("taking over the fields of StatefulSet {}", object.name);
    let live = api.get_metadata_opt(&object.name).await.map_err(Error::api(operation.as_str()))?;
    let Some(fields) = live.and_then(|live| field_ownership::take_over(live.metadata)) else { return Ok(()) };
    patch_versioned(api, object, json!({ "metadata": { "managedFields": fields } }), operation).await
}

/// Removes fields that someone else has set and that an apply leaves in place: the server rejects a rolling update beside
/// our strategy, and other ordinals give the pods other names.
async fn remove_conflicting_fields(api: &Api<StatefulSet>, object: &mut Object) -> Result<(), Error> {
    let strategy = json!({ "type": "OnDelete", "rollingUpdate": null });
    let patch = json!({ "spec": { "updateStrategy": strategy, "ordinals": null } });
    patch_versioned(
        api,
        object,
        patch,
        format!("removing the update strategy of StatefulSet {}", object.name),
    )
    .await
}

/// Patches the live StatefulSet on the condition of the version in `object`, which then names the new version.
async fn patch_versioned(
    api: &Api<StatefulSet>,
    object: &mut Object,
    mut patch: Value,
    operation: String,
) -> Result<(), Error> {
    let version = &mut object.value["metadata"]["resourceVersion"];
    patch["metadata"]["resourceVersion"] = version.clone();
    let patched = api.patch(&object.name, &merge_params(), &Patch::Merge(&patch)).await;
    let patched = patched.map_err(Error::api(operation))?;
    if version.is_string() {
        *version = patched.resource_version().into();
    }
    Ok(())
}

/// Deletes the StatefulSet without its pods, if the API server would accept its successor. A later reconcile creates that.
pub(super) async fn delete_for_recreation(
    ctx: &Context,
    desired: &Desired,
    set: &ObservedSet,
) -> Result<(), Error> {
    // The conflict with the existing name is found only after validation and admission have passed.
    match create(ctx, desired, &build::stateful_set(desired, set.replicas, None), true).await {
        Ok(_) | Err(Error::Changed { .. }) => {}
        Err(error) => return Err(error),
    }
    let name = &desired.name.name;
    let params = DeleteParams::orphan()
        .preconditions(Preconditions { uid: Some(set.uid.clone()), resource_version: None });
    let deleted = api(ctx, desired, Kind::StatefulSet).delete(name, &params).await;
    ignore_not_found(deleted).map_err(Error::api(format!("deleting StatefulSet {name} without its pods")))?;
    // The pod template may have been rejected only because it mounts a claim that the old StatefulSet lacks.
    ctx.clear_rejection(&desired.name.uid, &stateful_set_key(desired));
    Ok(())
}

/// Writes only the update strategy, which must work while the template is invalid.
pub(super) async fn set_fallback(
    ctx: &Context,
    desired: &Desired,
    set: &ObservedSet,
    enabled: bool,
) -> Result<(), Error> {
    let strategy = build::update_strategy(enabled);
    let patch = json!({
        "metadata": { "resourceVersion": set.resource_version },
        "spec": { "updateStrategy": { "type": strategy.type_, "rollingUpdate": strategy.rolling_update } },
    });
    let name = &desired.name.name;
    let patched =
        api(ctx, desired, Kind::StatefulSet).patch(name, &merge_params(), &Patch::Merge(&patch)).await;
    patched.map(drop).map_err(Error::api(format!("changing the update strategy of StatefulSet {name}")))
}

/// Writes only the size.
async fn resize(
    applier: &mut Applier<'_>,
    observed: &Observed,
    set: &ObservedSet,
    size: u32,
) -> Result<SetWrite, Error> {
    let (ctx, desired) = (applier.ctx, applier.desired);
    if set.replicas == size && set.applied_size == Some(size) {
        return Ok(SetWrite::Unchanged);
    }
    let api: Api<StatefulSet> = Api::namespaced(ctx.client.clone(), &desired.name.namespace);
    let annotations = json!({ ANNOTATION_SIZE: size.to_string() });
    let patch = json!({
        "metadata": { "resourceVersion": set.resource_version, "annotations": annotations },
        "spec": { "replicas": size },
    });
    let operation = format!("changing the size of StatefulSet {}", desired.name.name);
    let work = async {
        require_fresh_spec(desired)?;
        let patched = api.patch(&desired.name.name, &merge_params(), &Patch::Merge(&patch)).await;
        patched.map(drop).map_err(Error::api(operation))
    };
    let (key, uid) = Write::Size.key(observed);
    if applier.attempt(&key, uid, work).await? {
        return Ok(SetWrite::Changed);
    }
    if observed.rejected.contains_key(&Write::Size) {
        return Ok(SetWrite::Unchanged);
    }
    // The whole StatefulSet may have been rejected only for its size, so retry its template with the old size.
    ctx.clear_rejection(&desired.name.uid, &stateful_set_key(desired));
    Ok(SetWrite::SizeRejected)
}

/// Asks the server whether it would accept the StatefulSet. 422 means that the template is invalid; any other rejection
/// (admission, quota, a namespace that is being deleted) is reported as it is.
async fn dry_run(api: &Api<StatefulSet>, object: &Object) -> Result<(), Error> {
    match api.patch(&object.name, &apply_params().dry_run(), &Patch::Apply(&object.value)).await {
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) if status.code == 422 => Err(Error::Template(status.message.clone())),
        Err(e) if http_status(&e) == Some(404) => Ok(()),
        Err(e) => {
            Err(schema_error(&e).unwrap_or_else(|| Error::api("validating the StatefulSet in a dry run")(e)))
        }
    }
}

/// The error of an apply with an unknown field or a value of the wrong type, which the API server reports with the status 500.
fn schema_error(error: &kube::Error) -> Option<Error> {
    let kube::Error::Api(status) = error else { return None };
    let (_, detail) = status.message.split_once("failed to create typed patch object")?;
    let fields = detail.split_once("): ").map_or(detail, |(_, fields)| fields);
    Some(Error::Template(fields.to_owned()))
}
