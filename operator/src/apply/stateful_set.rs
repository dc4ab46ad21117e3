//! Writes the StatefulSet.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, ObjectMeta};
use kube::api::{DynamicObject, Patch, PostParams};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use super::api::{api, applying, merging, owns_template};
use super::{Applier, SetWrite};
use crate::build::{self, Object};
use crate::context::{Context, key, set_key};
use crate::crd::{ConditionType, Reason};
use crate::error::{Error, code};
use crate::model::names::{
    ANNOTATION_GENERATION, ANNOTATION_SIZE, ANNOTATION_TEMPLATE, ANNOTATION_TURN, FIELD_MANAGER,
};
use crate::model::observed::{Observed, SetFacts, Write};
use crate::observe::Dereferenced;
use crate::observe::ownership::check_owner;
use crate::validate::{Desired, Part};

/// Applies the StatefulSet. A dry run comes first, so that a template that the server rejects leaves the
/// old one in place; the write then requires that nobody has changed the set since. If the template is
/// invalid or rejected, only the size is written, so that members can still be added, removed or replaced
/// with the last valid template.
pub(super) async fn write(
    applier: &mut Applier<'_>,
    read: &Dereferenced,
    size: u32,
) -> Result<SetWrite, Error> {
    let (ctx, desired) = (applier.ctx, applier.desired);
    let set = read.observed.set.as_ref();
    if set.is_some_and(|s| s.deleting) {
        return Ok(SetWrite::Unchanged);
    }
    let mut object = build::stateful_set(desired, size, set.and_then(|s| s.pvc_template.as_ref()));
    let (uid, key) = (&desired.name.uid, key(object.kind, &object.name));
    let hash = object.hash().to_owned();
    let unchanged = read.set_hash.as_deref() == Some(hash.as_str());
    // The generation counts every change of the spec, whoever makes it.
    let generation = set.map(|s| s.generation.to_string());
    let asked = format!("{hash}/{}", read.observed.generation);
    let marked = set.is_some_and(|s| s.has_turn);
    if marked {
        ctx.rollout_slots.found(uid);
    }
    let as_asked = unchanged && marked == ctx.rollout_slots.holds(uid);
    if as_asked && generation.is_some() && ctx.is_applied(uid, &key, &asked, generation.as_deref()) {
        // The set is as desired. A write that was rejected since then had other content, perhaps from a stale
        // read.
        ctx.note_success(uid, &key);
        return Ok(SetWrite::Unchanged);
    }
    object.value["metadata"]["annotations"][ANNOTATION_GENERATION] =
        Value::String(read.observed.generation.to_string());
    let template = build::content_hash(&object.value["spec"]["template"]);
    object.value["metadata"]["annotations"][ANNOTATION_TEMPLATE] = Value::String(template.clone());
    let waiting = set.filter(|set| waits_for_its_turn(applier, read, set, &template));
    ctx.set_awaits_rollout_slot(uid, waiting.is_some());
    if let Some(set) = waiting {
        return resize(applier, &read.observed, set, size).await;
    }
    if ctx.rollout_slots.holds(uid) {
        object.value["metadata"]["annotations"][ANNOTATION_TURN] = "true".into();
    }
    if let Some(set) = set.filter(|_| !mutant!(SetWithoutVersion)) {
        object.value["metadata"]["resourceVersion"] = Value::String(set.resource_version.clone());
    }
    let mut after = None;
    let taken = if desired.is_at_fault(Part::Template) {
        false
    } else {
        let work = async {
            after = Some(match set {
                None if !mutant!(SetMadeByApply) => create(ctx, desired, &object).await?,
                _ => put(ctx, desired, &mut object, unchanged, set.is_some_and(|s| s.contradicts)).await?,
            });
            Ok(())
        };
        // The hash of the template, not of the set: the size may change while the template is rejected.
        applier.attempt(&key, &template, work).await?
    };
    match (taken, after, set) {
        (true, Some(after), _) => {
            let after = after.map(|g| g.to_string());
            ctx.applied(uid, &key, &asked, after.clone());
            Ok(if after == generation { SetWrite::Unchanged } else { SetWrite::Changed })
        }
        (_, _, None) => Ok(SetWrite::Missing),
        (_, _, Some(set)) => resize(applier, &read.observed, set, size).await,
    }
}

/// Whether the pods would be rolled because of another version of the operator, not because of
/// their own spec, while other clusters are being rolled for the same reason. docs:
/// operator-rules.md, "Objects it owns".
fn waits_for_its_turn(applier: &Applier<'_>, read: &Dereferenced, set: &SetFacts, template: &str) -> bool {
    let by_the_user = set.made_from.is_some_and(|from| from != read.observed.generation);
    // A slot is freed when the cluster is stable. One whose pods cannot run would keep it from all others. A rejection says
    // nothing of the pods, and may be due to this version of the operator.
    let rejections = [Reason::Refused, Reason::InvalidTemplate, Reason::InvalidSpec, Reason::NameConflict];
    let stalled = read.observed.status.conditions.iter().any(|c| {
        let rejected = rejections.iter().any(|reason| c.reason == reason.as_str());
        c.type_ == ConditionType::Stalled.as_str() && c.status == "True" && !rejected
    });
    let other = set.template.as_deref() != Some(template);
    let runs = !read.observed.pods.is_empty();
    other && !by_the_user && runs && !stalled && !applier.ctx.rollout_slots.take(&applier.desired.name.uid)
}

/// Creates the set and returns its generation. An apply would overwrite a set, maybe of another size, that
/// someone created since it was looked for; a create is rejected in that case. docs: decisions/0060.
async fn create(ctx: &Context, desired: &Desired, object: &Object) -> Result<Option<i64>, Error> {
    let api = api(ctx, desired, object.kind);
    let new = serde_json::from_value(object.value.clone()).map_err(kube::Error::SerdeError);
    let new: DynamicObject = new.map_err(Error::api("writing the StatefulSet out"))?;
    let params = PostParams { field_manager: Some(FIELD_MANAGER.into()), ..PostParams::default() };
    match api.create(&params, &new).await {
        Ok(made) => Ok(made.metadata.generation),
        Err(kube::Error::Api(status)) if status.code == 422 => Err(Error::Template(status.message.clone())),
        Err(error) if code(&error) == Some(409) => {
            let doing = "looking for the StatefulSet";
            if let Some(live) = api.get_metadata_opt(&object.name).await.map_err(Error::api(doing))? {
                check_owner(&live.metadata, desired, object.kind)?;
            }
            Err(Error::Moved { object: format!("StatefulSet {}", object.name) })
        }
        Err(error) => Err(Error::api("creating the StatefulSet")(error)),
    }
}

/// Writes an existing set, on the condition of its version, and returns its new generation.
async fn put(
    ctx: &Context,
    desired: &Desired,
    object: &mut Object,
    unchanged: bool,
    contradicts: bool,
) -> Result<Option<i64>, Error> {
    let api: Api<StatefulSet> = Api::namespaced(ctx.client.clone(), &desired.name.namespace);
    take_over(&api, object).await?;
    if contradicts {
        clear(&api, object).await?;
    }
    if !unchanged {
        dry_run(&api, object).await?;
    }
    let doing = format!("applying StatefulSet {}", object.name);
    let applied = api.patch(&object.name, &applying(), &Patch::Apply(&object.value)).await;
    Ok(applied.map_err(Error::api(doing))?.metadata.generation)
}

/// Records the creation of the set as an apply before it is first applied: a field that an apply leaves out
/// is removed only if an apply had set it. docs: decisions/0060.
async fn take_over(api: &Api<StatefulSet>, object: &mut Object) -> Result<(), Error> {
    let doing = format!("taking the fields of StatefulSet {} over", object.name);
    let live = api.get_metadata_opt(&object.name).await.map_err(Error::api(doing.as_str()))?;
    let Some(fields) = live.and_then(|live| created(live.metadata)) else { return Ok(()) };
    amend(api, object, json!({ "metadata": { "managedFields": fields } }), doing).await
}

/// Removes fields that somebody else has set and that an apply leaves in place: the server rejects a rolling update beside
/// our strategy, and other ordinals give the pods other names.
async fn clear(api: &Api<StatefulSet>, object: &mut Object) -> Result<(), Error> {
    let strategy = json!({ "type": "OnDelete", "rollingUpdate": null });
    let patch = json!({ "spec": { "updateStrategy": strategy, "ordinals": null } });
    amend(api, object, patch, format!("removing the update strategy of StatefulSet {}", object.name)).await
}

/// Patches the live set on the condition of the version in `object`, which then names the new version.
async fn amend(
    api: &Api<StatefulSet>,
    object: &mut Object,
    mut patch: Value,
    doing: String,
) -> Result<(), Error> {
    let version = &mut object.value["metadata"]["resourceVersion"];
    patch["metadata"]["resourceVersion"] = version.clone();
    let patched = api.patch(&object.name, &merging(), &Patch::Merge(&patch)).await;
    let patched = patched.map_err(Error::api(doing))?;
    if version.is_string() {
        *version = patched.resource_version().into();
    }
    Ok(())
}

/// The managed fields of a set that was created but never applied, with the creation recorded as an apply;
/// `None` for any other set. A change of the size alone counts as an update and stays one.
fn created(meta: ObjectMeta) -> Option<Vec<ManagedFieldsEntry>> {
    let own = |entry: &ManagedFieldsEntry, operation| {
        entry.manager.as_deref() == Some(FIELD_MANAGER)
            && entry.operation.as_deref() == Some(operation)
            && entry.subresource.as_deref().unwrap_or_default().is_empty()
    };
    let mut fields = meta.managed_fields?;
    if fields.iter().any(|entry| own(entry, "Apply")) {
        return None;
    }
    fields.iter_mut().find(|entry| own(entry, "Update") && owns_template(entry))?.operation =
        Some("Apply".into());
    Some(fields)
}

/// Writes only the size.
async fn resize(
    applier: &mut Applier<'_>,
    observed: &Observed,
    set: &SetFacts,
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
    let doing = format!("changing the size of StatefulSet {}", desired.name.name);
    let work = async {
        let patched = api.patch(&desired.name.name, &merging(), &Patch::Merge(&patch)).await;
        patched.map(drop).map_err(Error::api(doing))
    };
    let (key, uid) = Write::Size.key(observed);
    if applier.attempt(&key, uid, work).await? {
        return Ok(SetWrite::Changed);
    }
    if observed.rejected.contains_key(&Write::Size) {
        return Ok(SetWrite::Unchanged);
    }
    // The whole set may have been rejected for its size alone: its template is tried again with the old one.
    ctx.note_success(&desired.name.uid, &set_key(desired));
    Ok(SetWrite::SizeRejected)
}

/// Asks the server whether it would accept the set. 422 means that the template is invalid; any other rejection
/// (admission, quota, a namespace that is being deleted) is reported as it is.
async fn dry_run(api: &Api<StatefulSet>, object: &Object) -> Result<(), Error> {
    match api.patch(&object.name, &applying().dry_run(), &Patch::Apply(&object.value)).await {
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) if status.code == 422 => Err(Error::Template(status.message.clone())),
        Err(e) if code(&e) == Some(404) => Ok(()),
        Err(e) => Err(Error::Api { doing: "trying the StatefulSet".into(), source: e }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(manager: &str, operation: &str, fields: Value) -> Value {
        json!({ "manager": manager, "operation": operation, "apiVersion": "apps/v1", "time": "2026-01-02T03:04:05Z",
            "fieldsType": "FieldsV1", "fieldsV1": fields })
    }

    fn taken(entries: &[Value]) -> Option<Value> {
        let meta = serde_json::from_value(json!({ "managedFields": entries })).unwrap();
        created(meta).map(|fields| serde_json::to_value(fields).unwrap())
    }

    /// The API server accepts an entry only as a whole: only the operation may change, and
    /// entries of others stay.
    #[test]
    fn the_creation_of_a_set_becomes_an_apply_once() {
        let whole = json!({ "f:spec": { "f:replicas": {}, "f:template": { "f:spec": {} } } });
        let mut status = entry("kube-controller-manager", "Update", json!({ "f:status": {} }));
        status["subresource"] = "status".into();
        let made = entry(FIELD_MANAGER, "Update", whole.clone());
        let applied = entry(FIELD_MANAGER, "Apply", whole.clone());
        assert_eq!(taken(&[status.clone(), made]), Some(json!([status, applied])));
        let resized = entry(FIELD_MANAGER, "Update", json!({ "f:spec": { "f:replicas": {} } }));
        assert_eq!(taken(&[applied, resized.clone()]), None);
        assert_eq!(taken(&[resized, entry("kubectl", "Update", whole)]), None);
        assert_eq!(taken(&[]), None);
    }
}
