//! Applies and deletes the Services, the ConfigMap, the NetworkPolicy and the disruption budget.

use kube::ResourceExt;
use kube::api::{DeleteParams, Patch, Preconditions};

use super::Applier;
use super::adoption::{check_not_deleted, check_owner_or_adopt};
use super::api::{api, apply_params, require_fresh_spec};
use crate::build::{self, Kind, Object};
use crate::context::watch_cache::{ABSENT, stamp};
use crate::context::{Context, key};
use crate::error::{Error, ignore_not_found};
use crate::observe::ownership::{Ownership, check_owner};
use crate::validate::Desired;

/// Applies Services, ConfigMap and NetworkPolicy, and deletes those that are no longer wanted.
pub(super) async fn apply_supporting_objects(applier: &mut Applier<'_>, size: u32) -> Result<(), Error> {
    let (ctx, desired) = (applier.ctx, applier.desired);
    for object in build::supporting_objects(desired, size) {
        let key = key(object.kind, &object.name);
        applier.attempt(&key, object.hash(), ensure(ctx, desired, &object)).await?;
    }
    let mut obsolete = build::obsolete_objects(desired);
    // Few clusters have ever had one, so it is read only if the watch reports it.
    let external = desired.name.external_service();
    let exists = ctx
        .watch_cache
        .stamp(Kind::Service, &desired.name.namespace, &external)
        .is_some_and(|stamp| stamp != ABSENT);
    if exists && desired.access.as_ref().is_none_or(|rules| rules.external.is_none()) {
        obsolete.push((Kind::Service, external));
    }
    for (kind, name) in obsolete {
        applier.attempt(&key(kind, &name), "absent", remove(ctx, desired, kind, &name)).await?;
    }
    Ok(())
}

/// Applies an object, unless exactly this content was applied and is still there.
async fn ensure(ctx: &Context, desired: &Desired, object: &Object) -> Result<(), Error> {
    let (uid, key) = (&desired.name.uid, key(object.kind, &object.name));
    let stamp = ctx.watch_cache.stamp(object.kind, &desired.name.namespace, &object.name);
    if ctx.is_applied(uid, &key, object.hash(), stamp.as_deref()) {
        return Ok(());
    }
    require_fresh_spec(desired)?;
    ensure_now(ctx, desired, object).await
}

/// Applies an object, unless its name belongs to someone else's object.
pub(super) async fn ensure_now(ctx: &Context, desired: &Desired, object: &Object) -> Result<(), Error> {
    let (uid, key) = (&desired.name.uid, key(object.kind, &object.name));
    let api = api(ctx, desired, object.kind);
    let operation = || format!("applying {:?} {}", object.kind, object.name);
    let seen = ctx.watch_cache.stamp(object.kind, &desired.name.namespace, &object.name);
    let live = api.get_metadata_opt(&object.name).await.map_err(Error::api(operation()))?;
    if let Some(live) = &live {
        check_owner_or_adopt(ctx, desired, object.kind, &live.metadata).await?;
    }
    let applied = api.patch(&object.name, &apply_params(), &Patch::Apply(&object.value)).await;
    let left = stamp(&applied.map_err(Error::api(operation()))?);
    // A no-op write causes no watch event, so a stale stamp from a repeated event must be corrected here.
    if let (Some(live), Some(seen)) = (live, seen)
        && stamp(&live) == left
    {
        ctx.watch_cache.replace_stale_stamp(object.kind, &desired.name.namespace, &object.name, &seen, &left);
    }
    ctx.record_applied(uid, &key, object.hash(), Some(left));
    Ok(())
}

/// Deletes an object that an earlier spec asked for, if it belongs to this cluster.
pub(super) async fn remove(ctx: &Context, desired: &Desired, kind: Kind, name: &str) -> Result<(), Error> {
    let (uid, key) = (&desired.name.uid, key(kind, name));
    let seen = ctx.watch_cache.stamp(kind, &desired.name.namespace, name);
    if ctx.is_applied(uid, &key, "absent", seen.as_deref()) {
        return Ok(());
    }
    require_fresh_spec(desired)?;
    let api = api(ctx, desired, kind);
    let operation = || format!("removing {kind:?} {name}");
    let live = api.get_metadata_opt(name).await.map_err(Error::api(operation()))?;
    let ownership = live.as_ref().and_then(|live| check_owner(&live.metadata, desired, kind).ok());
    if ownership == Some(Ownership::Orphaned) {
        check_not_deleted(ctx, desired).await?;
    }
    let left = match live {
        Some(live) if ownership.is_some() => {
            let with_uid = DeleteParams::default()
                .preconditions(Preconditions { uid: live.uid(), resource_version: None });
            ignore_not_found(api.delete(name, &with_uid).await).map_err(Error::api(operation()))?;
            None
        }
        // Someone else's object is not ours to delete.
        live => live.map(|l| stamp(&l)),
    };
    ctx.record_applied(uid, &key, "absent", Some(left.unwrap_or_else(|| "absent".into())));
    Ok(())
}
