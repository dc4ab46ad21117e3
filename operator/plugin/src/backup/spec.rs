//! The parts of a spec that one PaxosCluster takes from another. They stay raw JSON, so that they keep what the user wrote.

use serde::Deserialize;
use serde_json::{Value, json};

use super::reject;
use crate::PluginError;
use crate::object::ClusterObject;
use synod_operator::crd::StoreAccess;

/// The backup that the members of a PaxosCluster use, which must have one.
pub(super) fn backup_of(object: &ClusterObject) -> Result<&Value, PluginError> {
    let own = object.raw_spec("backup");
    // A site whose spec names another archive than the log's uses the log's.
    let is_other =
        |shared: &&Value| ["url", "endpoint", "name"].iter().any(|field| shared[field] != own[field]);
    let shared = object.raw_status("sites").get("backup").filter(is_other);
    match object.raw_status("history").get("pinnedBackup").or(shared).unwrap_or(own) {
        backup @ Value::Object(_) => Ok(backup),
        _ => reject(format!(
            "{} has no backup: set spec.backup.url, such as s3://BUCKET/synod; see `kubectl explain paxos.spec.backup`",
            object.name()
        )),
    }
}

/// A `spec.restoreFrom` that names the archives of `source`.
pub(super) fn restore_from(source: &ClusterObject) -> Result<Value, PluginError> {
    let backup = backup_of(source)?;
    let mut from = json!(StoreAccess::deserialize(backup)?);
    from["url"] = backup["url"].clone();
    (from["name"], from["namespace"]) =
        (backup["name"].as_str().unwrap_or(source.name()).into(), source.namespace().into());
    Ok(from)
}

/// The `spec.restoreFrom` that makes `target` a standby of `source`. For a store that both use, it keeps its own credentials.
pub(super) fn standby_of(source: &ClusterObject, target: &ClusterObject) -> Result<Value, PluginError> {
    let (mut from, own) = (restore_from(source)?, target.raw_spec("backup"));
    from["standby"] = true.into();
    if own["url"] == from["url"] && own["endpoint"] == from["endpoint"] {
        for field in ["credentials", "ca"].into_iter().filter(|field| own[field].is_object()) {
            from[field] = own[field].clone();
        }
    }
    Ok(from)
}

/// The `spec.access` with which `target` admits the clients of `source`; `None` if it has that already. The grants are
/// replaced, not merged, so that a revoked one does not return with a switchover.
pub(super) fn moved_access(source: &ClusterObject, target: &ClusterObject) -> Option<Value> {
    let (theirs, own) = (source.raw_spec("access"), target.raw_spec("access"));
    let mut access = own.as_object().or(theirs.as_object())?.clone();
    for field in ["grants", "issuers"] {
        access.remove(field);
        access.extend(theirs.get(field).map(|list| (field.to_owned(), list.clone())));
    }
    let [from, to] = [source.namespace(), target.namespace()];
    // A ServiceAccount without a namespace is in that of its PaxosCluster.
    let grants = access.get_mut("grants").and_then(Value::as_array_mut).filter(|_| from != to);
    let accounts =
        grants.into_iter().flatten().filter_map(|grant| grant.get_mut("serviceAccounts")?.as_array_mut());
    for account in accounts.flatten().filter_map(Value::as_object_mut) {
        if *account.entry("namespace").or_insert_with(|| from.into()) == to {
            account.remove("namespace");
        }
    }
    Some(Value::Object(access)).filter(|access| access != own)
}

/// A JSON merge patch (RFC 7386) that turns `old` into exactly `new`.
pub(super) fn replacement(old: &Value, new: &Value) -> Value {
    let mut patch = new.clone();
    for (field, value) in old.as_object().filter(|_| new.is_object()).into_iter().flatten() {
        patch[field] = replacement(value, &new[field]);
    }
    patch
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(namespace: &str, spec: Value) -> ClusterObject {
        crate::object::example(
            json!({ "metadata": { "name": "shop", "namespace": namespace }, "spec": spec }),
        )
    }

    #[test]
    fn moved_grants_name_the_same_clients_there_and_back() {
        let access = |account: Value| json!({ "grants": [{ "name": "web", "serviceAccounts": [account] }] });
        let east = cluster("east", json!({ "access": access(json!({ "name": "web" })) }));
        let moved = moved_access(&east, &cluster("west", json!({}))).unwrap();
        assert_eq!(moved, access(json!({ "name": "web", "namespace": "east" })));
        assert_eq!(moved_access(&cluster("west", json!({ "access": moved })), &east), None);
    }

    #[test]
    fn revoked_grant_does_not_return_and_the_own_address_stays() {
        let old = cluster("a", json!({ "access": { "grants": [{ "name": "revoked" }], "external": "old" } }));
        for spec in [json!({ "access": { "external": "new" } }), json!({})] {
            assert_eq!(moved_access(&cluster("a", spec), &old), Some(json!({ "external": "old" })));
        }
    }

    #[test]
    fn standby_has_its_own_credentials_and_the_keys_of_its_source() {
        let [east, west] = ["east", "west"].map(|site| {
            let secret = json!({ "secretName": site });
            cluster(
                site,
                json!({ "backup": { "url": "s3://b", "credentials": secret, "encryption": secret } }),
            )
        });
        let from = standby_of(&east, &west).unwrap();
        assert_eq!([&from["credentials"]["secretName"], &from["encryption"]["secretName"]], ["west", "east"]);
    }

    #[test]
    fn replacement_leaves_no_earlier_choice() {
        let old = json!({ "clusterId": "6f1c", "until": { "time": "noon" } });
        let patch = json!({ "clusterId": null, "until": { "time": null, "index": 7 } });
        assert_eq!(replacement(&old, &json!({ "until": { "index": 7 } })), patch);
        assert_eq!(replacement(&old, &Value::Null), Value::Null);
    }
}
