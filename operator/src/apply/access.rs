//! Publishes the log's address and CA bundle to the namespaces of its clients.
//! docs: design/operator-rules.md, "Remote access".
//!
//! Nothing here fails a reconcile: a namespace that cannot be written must not delay the repair of the log.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, stream};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::{DeleteParams, ListParams, Patch, PostParams, Preconditions};
use kube::{Api, ResourceExt};
use serde_json::json;

use super::api::merge_params;
use crate::build::{self, client_hosts, connection_config_map};
use crate::context::Context;
use crate::crd::TlsMode;
use crate::error::{Error, http_status, ignore_not_found};
use crate::model::names::{
    FIELD_MANAGER, LABEL_LOG, LABEL_LOG_NAMESPACE, LABEL_MANAGED_BY, LogRef, MANAGED_BY,
};
use crate::model::observation::Observed;
use crate::observe::secret_field;
use crate::tls::{has_hosts, split_bundle};
use crate::validate::Desired;

/// Key of the last publication in the operator's memory.
pub(super) const PUBLICATION_KEY: &str = "Publication";
/// Seconds between two checks of the ConfigMaps, which are not watched.
const CHECK_INTERVAL_SECONDS: i64 = 60;
/// The same while a few namespaces cannot be written. They are often created just after the grant.
const RETRY_INTERVAL_SECONDS: i64 = 5;
/// Number of namespaces that are written concurrently, and the most that are retried at the shorter interval.
const CONCURRENCY: usize = 8;

/// Largest bundle that is published, in bytes: the owner of a log must not be able to fill the namespaces of others.
const MAX_BUNDLE_BYTES: usize = 64 << 10;

/// Why the ConfigMap in a namespace is not up to date.
struct Problem {
    message: String,
    /// Whether clients in that namespace may have an older bundle.
    delays_rotation: bool,
}

/// Creates, updates and deletes the connection ConfigMaps, and records the result in the context.
pub(super) async fn publish(ctx: &Context, desired: &Desired, observed: &Observed) {
    let uid = &desired.name.uid;
    if desired.access.is_none() && observed.status.access.is_none() {
        return;
    }
    let mut wanted: BTreeSet<String> =
        desired.access.iter().flat_map(|rules| rules.namespaces.clone()).collect();
    // Also without a client there, as the source of manual copies.
    wanted.extend(desired.access.as_ref().map(|_| desired.name.namespace.clone()));
    let hash = observed.generation.to_string();
    let failures = ctx.publication(uid).map_or(1, |publication| publication.problems.len());
    let interval =
        if (1..=CONCURRENCY).contains(&failures) { RETRY_INTERVAL_SECONDS } else { CHECK_INTERVAL_SECONDS };
    if ctx.was_applied_within(uid, PUBLICATION_KEY, &hash, interval) {
        return;
    }
    match synchronize(ctx, desired, &wanted).await {
        Ok(true) => ctx.record_applied(uid, PUBLICATION_KEY, &hash, None),
        Ok(false) => {}
        Err(error) => {
            let bundle = ctx.publication(uid).map(|publication| publication.bundle).unwrap_or_default();
            ctx.record_publication(uid, bundle, false, vec![error.to_string()]);
            ctx.record_applied(uid, PUBLICATION_KEY, &hash, None);
        }
    }
}

/// Returns `false` if there is no CA to publish yet.
async fn synchronize(ctx: &Context, desired: &Desired, wanted: &BTreeSet<String>) -> Result<bool, Error> {
    let LogRef { namespace, name } = desired.name.log_ref();
    let selector = format!("{LABEL_LOG}={name},{LABEL_LOG_NAMESPACE}={namespace}");
    let existing = list_connection_config_maps(ctx, &selector).await?;
    let mut existing: BTreeMap<String, ConfigMap> =
        existing.into_iter().map(|map| (map.namespace().unwrap_or_default(), map)).collect();
    // The members of a paused cluster keep their grants.
    for (_, obsolete) in existing.iter().filter(|(at, _)| !wanted.contains(*at) && !desired.spec.paused) {
        if let Err(error) = delete_connection_config_map(ctx, obsolete).await {
            tracing::warn!(%error, "cannot delete an obsolete connection ConfigMap");
        }
    }
    if desired.access.is_none() {
        ctx.record_publication(&desired.name.uid, Vec::new(), true, Vec::new());
        return Ok(true);
    }
    let Some(secret) = read_certificates(ctx, desired).await? else { return Ok(false) };
    // Only certificates: a provided file may contain anything.
    let bundle = split_bundle(&secret_field(&secret, "ca.crt"));
    let text = bundle.concat();
    if text.is_empty() || text.len() > MAX_BUNDLE_BYTES {
        let (why, hint) =
            ("has an unusable ca.crt".into(), "it must contain certificates, and at most 64 KiB of them");
        return Err(Error::Secret { secret: secret.name_any(), why, hint });
    }
    let writes: Vec<_> =
        wanted.iter().map(|at| write(ctx, desired, at, &text, existing.remove(at))).collect();
    let results: Vec<_> = stream::iter(writes).buffered(CONCURRENCY).collect().await;
    let problems: Vec<Problem> = results.into_iter().filter_map(Result::err).collect();
    let is_complete = !problems.iter().any(|problem| problem.delays_rotation);
    let messages = problems.into_iter().map(|problem| problem.message).chain(missing_hosts(desired, &secret));
    ctx.record_publication(&desired.name.uid, bundle, is_complete, messages.collect());
    Ok(true)
}

/// The Secret that the members mount.
async fn read_certificates(ctx: &Context, desired: &Desired) -> Result<Option<Secret>, Error> {
    if desired.spec.tls.mode == TlsMode::Managed {
        return crate::observe::read_secret(ctx, desired, &desired.name.tls_secret()).await;
    }
    let name = desired.spec.tls.secret_name.clone().unwrap_or_default();
    let secrets: Api<Secret> = Api::namespaced(ctx.client.clone(), &desired.name.namespace);
    secrets.get_opt(&name).await.map_err(Error::api(format!("reading the Secret {name}")))
}

/// Reports provided certificates that clients would reject.
fn missing_hosts(desired: &Desired, secret: &Secret) -> Option<String> {
    let hosts = client_hosts(desired);
    let own_keys = (0..desired.replicas).map(|ordinal| format!("{}.crt", desired.name.pod(ordinal)));
    let mut keys =
        own_keys.map(|key| if secret_field(secret, &key).is_empty() { "tls.crt".to_owned() } else { key });
    let key = keys.find(|key| !has_hosts(&secret_field(secret, key), &hosts))?;
    (desired.spec.tls.mode == TlsMode::Provided).then(|| {
        format!(
            "{key} in the Secret {} needs the DNS names {}: reissue it",
            secret.name_any(),
            hosts.join(", ")
        )
    })
}

/// Brings the ConfigMap in one namespace up to date. `listed` is its state, if a list has returned it.
async fn write(
    ctx: &Context,
    desired: &Desired,
    namespace: &str,
    bundle: &str,
    listed: Option<ConfigMap>,
) -> Result<(), Problem> {
    let log = desired.name.log_ref();
    let name = log.config_map();
    let api: Api<ConfigMap> = Api::namespaced(ctx.client.clone(), namespace);
    let failed = |error: kube::Error| describe_failure(&log, namespace, &error);
    let live = match listed {
        Some(live) => Some(live),
        None => api.get_opt(&name).await.map_err(failed)?,
    };
    let wanted = connection_config_map(desired, namespace, bundle, &ctx.settings.sidecar_image);
    let Some(live) = live else { return create(&api, wanted).await.map_err(failed) };
    if log_of(&live) != Some(log.clone()) {
        let message =
            format!("the ConfigMap {name} in namespace {namespace} is not labelled for this log: delete it");
        return Err(Problem { message, delays_rotation: true });
    }
    let metadata = build::metadata_patch(&wanted.metadata, &live.metadata);
    let is_current = wanted
        .data
        .iter()
        .flatten()
        .all(|(key, value)| live.data.as_ref().and_then(|data| data.get(key)) == Some(value));
    if is_current && metadata.is_none() {
        return Ok(());
    }
    if live.immutable == Some(true) {
        api.delete(&name, &if_unchanged(&live)).await.map_err(failed)?;
        return create(&api, wanted).await.map_err(failed);
    }
    let mut patch = json!({ "metadata": metadata, "data": wanted.data });
    patch["metadata"]["resourceVersion"] = live.resource_version().into();
    api.patch(&name, &merge_params(), &Patch::Merge(&patch)).await.map(drop).map_err(failed)
}

async fn create(api: &Api<ConfigMap>, map: ConfigMap) -> Result<(), kube::Error> {
    let params = PostParams { field_manager: Some(FIELD_MANAGER.into()), ..PostParams::default() };
    api.create(&params, &map).await.map(drop)
}

fn describe_failure(log: &LogRef, namespace: &str, error: &kube::Error) -> Problem {
    if http_status(error) == Some(404) {
        let message =
            format!("the namespace {namespace} does not exist: create it, or remove it from the grants");
        return Problem { message, delays_rotation: false };
    }
    let name = log.config_map();
    let cause = match error {
        kube::Error::Api(status) => status.message.clone(),
        other => other.to_string(),
    };
    let message = format!(
        "cannot write the ConfigMap {name} in namespace {namespace} ({cause}): allow the operator to get, create and patch \
         it, or copy it from namespace {}, now and whenever its ca.crt changes",
        log.namespace
    );
    Problem { message, delays_rotation: true }
}

/// The log whose connection ConfigMap this is, by its labels and its name.
pub(crate) fn log_of(map: &ConfigMap) -> Option<LogRef> {
    let label = |key: &str| map.labels().get(key).cloned();
    let log = LogRef { namespace: label(LABEL_LOG_NAMESPACE)?, name: label(LABEL_LOG)? };
    (map.name_any() == log.config_map()).then_some(log)
}

/// The connection ConfigMaps that an operator has written and that match a label selector, in the watched namespaces.
pub(crate) async fn list_connection_config_maps(
    ctx: &Context,
    selector: &str,
) -> Result<Vec<ConfigMap>, Error> {
    let params = ListParams::default().labels(&format!("{selector},{LABEL_MANAGED_BY}={MANAGED_BY}"));
    let scopes: Vec<Api<ConfigMap>> = match ctx.settings.namespaces.as_slice() {
        [] => vec![Api::all(ctx.client.clone())],
        watched => watched.iter().map(|namespace| Api::namespaced(ctx.client.clone(), namespace)).collect(),
    };
    let mut found = Vec::new();
    for api in scopes {
        found.extend(api.list(&params).await.map_err(Error::api("listing the connection ConfigMaps"))?);
    }
    found.retain(|map| log_of(map).is_some());
    Ok(found)
}

fn if_unchanged(map: &ConfigMap) -> DeleteParams {
    DeleteParams::default()
        .preconditions(Preconditions { uid: map.uid(), resource_version: map.resource_version() })
}

/// Deletes a ConfigMap, unless it has changed since it was read.
pub(crate) async fn delete_connection_config_map(ctx: &Context, map: &ConfigMap) -> Result<(), Error> {
    let (namespace, name) = (map.namespace().unwrap_or_default(), map.name_any());
    let api: Api<ConfigMap> = Api::namespaced(ctx.client.clone(), &namespace);
    let deleted = api.delete(&name, &if_unchanged(map)).await;
    ignore_not_found(deleted)
        .map(drop)
        .map_err(Error::api(format!("deleting the ConfigMap {namespace}/{name}")))
}
