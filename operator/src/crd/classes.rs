//! What happens when each field of the spec is edited. docs: design/operator-rules.md, "Changes that wait".

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSON, JSONSchemaProps, JSONSchemaPropsOrArray,
};
use kube::CustomResourceExt;
use serde::Serialize;

use super::PaxosCluster;

/// The strongest protection that an edit of a field can get.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum FieldClass {
    /// An edit applies at once. It loses no entry, and repeats or skips no job.
    Reversible,
    /// As `Reversible`, but the value cannot be lowered again.
    RaiseOnly,
    /// An edit that could do harm waits for the grace period.
    Delayed,
    /// An edit that could do harm waits for a confirmation.
    Confirmed,
    /// An edit is rejected.
    Immutable,
}

use FieldClass::{Confirmed, Delayed, Immutable, RaiseOnly, Reversible};

/// Each row has a parent, fields of it, and their class. There are no wildcards, so a new field needs a decision.
const CLASSES: &[(&str, &str, FieldClass)] = &[
    (
        "",
        "replicas image template volumeClaimTemplates paused podSecurity progressDeadlineSeconds",
        Reversible,
    ),
    ("access", "caRotationDelay serviceAccountIssuer", Reversible),
    ("access.external", "annotations dnsNames sourceRanges type", Reversible),
    ("access.grants", "name allow allConsumers", Reversible),
    ("access.grants.categories", "append read", Reversible),
    ("access.grants.quota", "bytesPerSecond requestsPerSecond rowsPercent subscriptions", Reversible),
    ("access.grants.serviceAccounts", "name namespace", Reversible),
    ("access.grants.subjects", "issuer subject", Reversible),
    ("access.issuers", "name issuer audience jwksUrl caBundle", Reversible),
    ("backup", "url endpoint region virtualHosted kmsKeyId disableChecksums", Reversible),
    ("backup", "name interval whenBehind", Reversible),
    ("backup.ca", "secretName", Reversible),
    ("backup.credentials", "secretName", Reversible),
    ("backup.encryption", "secretName", Reversible),
    ("commonMetadata", "annotations labels", Reversible),
    ("disruption", "budget", Reversible),
    ("election", "heartbeat timeout", Reversible),
    ("history", "tiered localBytes", Reversible),
    ("leader", "preferredZones", Reversible),
    ("networkPolicy", "appEgress appIngress backupEgress issuerEgress", Reversible),
    ("queues", "maxInFlight maxDeadLetters maxPerGroup deadLetterType deadLetterTtl", Reversible),
    ("queues", "lease timeout backoff maxBackoff maxAttempts maxLeased rate onDeadLetter", Reversible),
    ("reads", "leases maxClockDrift", Reversible),
    ("resources", "limits requests", Reversible),
    ("restoreFrom", "url endpoint region virtualHosted kmsKeyId disableChecksums", Reversible),
    ("restoreFrom", "name namespace ifEmpty", Reversible),
    ("restoreFrom.ca", "secretName", Reversible),
    ("restoreFrom.credentials", "secretName", Reversible),
    ("restoreFrom.encryption", "secretName", Reversible),
    ("retention", "purgeWithin", Reversible),
    ("schedules", "name cron timeZone missed skipIfUnfinishedIn", Reversible),
    ("schedules.entry", "type tags headers payload", Reversible),
    ("service.ports", "name port targetPort protocol appProtocol", Reversible),
    ("sidecar", "diskReserve logLevel maxSubscriptions", Reversible),
    ("sidecar.scrub", "every rate", Reversible),
    ("socket", "allowedUids loopback mode", Reversible),
    ("storage", "size storageClassName whenDeleted whenScaled", Reversible),
    ("storage.autoGrow", "at max", Reversible),
    ("storage.metadata", "annotations labels", Reversible),
    ("storage.replaceLost", "after policy", Reversible),
    ("tls", "mode secretName operatorSecretName", Reversible),
    ("tracing", "endpoint", Reversible),
    ("", "maxVoters", RaiseOnly),
    ("access.grants.quota", "retentionHold", Delayed),
    ("backup", "keep", Delayed),
    ("retention", "maxAge maxBytes maxEntries gracePeriod deduplicationWindow", Delayed),
    ("retention.rules", "types category keep keepLast maxAge maxIdle truncate", Delayed),
    ("queues", "name types tags categories allEntries runRedacted", Confirmed),
    ("queues.start", "at queue", Confirmed),
    ("restoreFrom", "clusterId branch standby", Confirmed),
    ("restoreFrom.until", "index time", Confirmed),
    ("sites", "logId", Confirmed),
    ("sites.list", "name voters domain", Confirmed),
    ("queues", "orderBy", Immutable),
];

impl FieldClass {
    /// The class of a field below `spec`, such as `queues.orderBy`; `None` for one that has fields of its own.
    pub fn of(path: &str) -> Option<FieldClass> {
        let (parent, name) = path.rsplit_once('.').unwrap_or(("", path));
        let row =
            CLASSES.iter().find(|(own, names, _)| *own == parent && names.split(' ').any(|own| own == name));
        row.map(|(_, _, class)| *class)
    }

    /// The class in words, for the reference and for plans.
    pub fn describe(self) -> &'static str {
        match self {
            Reversible => "reversible",
            RaiseOnly => "can only be raised",
            Delayed => "delayed by the grace period",
            Confirmed => "may need a confirmation",
            Immutable => "immutable",
        }
    }
}

/// The CRD of PaxosCluster, with the class of each field in its description.
pub fn classified_definition() -> CustomResourceDefinition {
    let mut definition = PaxosCluster::crd();
    visit_spec(&mut definition, &mut |path, schema| {
        if let Some(class) = FieldClass::of(path) {
            let text =
                format!("{} Edit: {}.", schema.description.take().unwrap_or_default(), class.describe());
            schema.description = Some(text.trim_start().to_owned());
        }
    });
    // Tools that follow kstatus, such as `helm --wait`, take an object without a status for ready.
    for status in top_level_schemas(&mut definition, "status") {
        status.default = Some(JSON(serde_json::json!({ "observedGeneration": -1 })));
    }
    definition
}

type Visitor<'a> = dyn FnMut(&str, &mut JSONSchemaProps) + 'a;

/// The schemas of `spec` or `status`, one for each version.
fn top_level_schemas<'a>(
    definition: &'a mut CustomResourceDefinition,
    field: &'a str,
) -> impl Iterator<Item = &'a mut JSONSchemaProps> {
    definition.spec.versions.iter_mut().filter_map(move |version| {
        version.schema.as_mut()?.open_api_v3_schema.as_mut()?.properties.as_mut()?.get_mut(field)
    })
}

fn visit_spec(definition: &mut CustomResourceDefinition, visit: &mut Visitor<'_>) {
    for spec in top_level_schemas(definition, "spec") {
        visit_leaves("", spec, visit);
    }
}

/// Visits the fields that have no fields of their own, also in lists. The pod template and the claim templates count as one each.
fn visit_leaves(path: &str, schema: &mut JSONSchemaProps, visit: &mut Visitor<'_>) {
    let fields = match &mut schema.items {
        Some(JSONSchemaPropsOrArray::Schema(item)) => &mut item.properties,
        _ => &mut schema.properties,
    };
    let Some(fields) = fields.as_mut().filter(|_| !matches!(path, "template" | "volumeClaimTemplates"))
    else {
        return visit(path, schema);
    };
    for (name, field) in fields {
        visit_leaves(format!("{path}.{name}").trim_start_matches('.'), field, visit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_field_of_the_schema_has_exactly_one_class() {
        let mut fields = 0;
        visit_spec(&mut PaxosCluster::crd(), &mut |path, _| {
            assert!(
                FieldClass::of(path).is_some(),
                "spec.{path} has no class: decide what a mistake in it can do"
            );
            fields += 1;
        });
        let listed = CLASSES.iter().flat_map(|(_, names, _)| names.split(' ')).count();
        assert_eq!(listed, fields, "a field is listed twice, or no longer exists");
    }
}
