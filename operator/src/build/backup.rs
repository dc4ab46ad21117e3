//! What members need to reach an archive: the backup file, the Secrets and the network rules.
//! docs: design/operator-rules.md, "Backup and restore".

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{SecretVolumeSource, Volume, VolumeMount};
use k8s_openapi::api::networking::v1::{IPBlock, NetworkPolicyEgressRule, NetworkPolicyPeer};
use serde_json::{Value, json};

use super::content_hash;
use super::parts::{only_ca_certificate, read_only_mount, tcp_ports, volume};
use crate::model::backup::{ArchiveLocation, SecretPurpose};
use crate::validate::{BackupPolicy, Desired};

/// Key of the backup file in the members' ConfigMap.
pub(super) const BACKUP_FILE: &str = "backup.json";
/// Ports of the clouds' metadata servers, which give out the credentials of a workload identity. GKE's own is 988.
const METADATA_PORTS: [u16; 2] = [80, 988];

/// The members' backup file. Its `version` is a hash of the rest.
pub(super) fn backup_file(policy: &BackupPolicy) -> Value {
    let BackupPolicy { location, interval_ms, keep_hours, when_behind } = policy;
    let mut backup = json!({
        "location": { "url": location.url, "name": location.name },
        "interval": format!("{interval_ms}ms"),
        "whenBehind": when_behind,
    });
    let optional = [
        ("endpoint", location.access.endpoint.clone()),
        ("region", location.access.region.clone()),
        ("kmsKeyId", location.access.kms_key_id.clone()),
        ("caFile", location.path(SecretPurpose::Ca)),
        ("credentialsDir", location.path(SecretPurpose::Credentials)),
        ("keysDir", location.path(SecretPurpose::Keys)),
    ];
    for (key, value) in optional.into_iter().filter_map(|(key, value)| Some((key, value?))) {
        backup["location"][key] = value.into();
    }
    let switches = [
        ("virtualHosted", location.access.virtual_hosted),
        ("disableChecksums", location.access.disable_checksums),
    ];
    for (key, _) in switches.into_iter().filter(|(_, value)| *value == Some(true)) {
        backup["location"][key] = true.into();
    }
    if let Some(hours) = keep_hours {
        backup["keep"] = format!("{hours}h").into();
    }
    json!({ "version": content_hash(&backup), "backup": backup })
}

/// The version of the backup file that the members should have loaded.
pub fn backup_version(policy: &BackupPolicy) -> String {
    backup_file(policy)["version"].as_str().unwrap_or_default().to_owned()
}

/// The volume and the sidecar's mount for each Secret of the stores.
pub(super) fn secret_volumes(desired: &Desired) -> Vec<(Volume, VolumeMount)> {
    let secrets: BTreeSet<_> = desired.archive_locations().flat_map(ArchiveLocation::secrets).collect();
    let volume_and_mount = |(purpose, secret): (SecretPurpose, &str)| {
        // The name of a Secret may be too long for a volume.
        let name = format!("synod-{}-{}", <&str>::from(purpose), content_hash(&secret.into()));
        let source = SecretVolumeSource {
            secret_name: Some(secret.into()),
            default_mode: Some(0o440),
            // A missing Secret stops the backup, but must not keep a voter from starting.
            optional: Some(true),
            // The Secret of a CA often has the server's key too.
            items: only_ca_certificate().filter(|_| purpose == SecretPurpose::Ca),
        };
        (
            Volume { secret: Some(source), ..volume(&name) },
            read_only_mount(&name, &purpose.mount_path(secret)),
        )
    };
    secrets.into_iter().map(volume_and_mount).collect()
}

/// The default NetworkPolicy rules by which members reach the stores.
pub(super) fn egress_rules(desired: &Desired) -> Vec<NetworkPolicyEgressRule> {
    let mut ports: BTreeSet<u16> = desired.archive_locations().map(store_port).collect();
    let mut rules = Vec::new();
    // On Azure, the Secret may name only the account.
    let may_use_identity = |location: &ArchiveLocation| {
        location.access.credentials.is_none() || location.url.starts_with("az://")
    };
    if desired.archive_locations().any(may_use_identity) {
        // The token services of AWS and Azure.
        ports.insert(443);
        // The second range has the IPv6 addresses of EC2's metadata service and of the agent of EKS Pod Identity.
        let link_local = ["169.254.0.0/16", "fd00:ec2::/64"].map(|cidr| NetworkPolicyPeer {
            ip_block: Some(IPBlock { cidr: cidr.into(), except: None }),
            ..NetworkPolicyPeer::default()
        });
        rules.push(NetworkPolicyEgressRule { to: Some(link_local.into()), ports: tcp_ports(METADATA_PORTS) });
    }
    rules.extend((!ports.is_empty()).then(|| NetworkPolicyEgressRule { to: None, ports: tcp_ports(ports) }));
    rules
}

fn store_port(location: &ArchiveLocation) -> u16 {
    match location.access.endpoint.as_ref().and_then(|url| url.parse::<tonic::transport::Uri>().ok()) {
        Some(uri) => uri.port_u16().unwrap_or(if uri.scheme_str() == Some("http") { 80 } else { 443 }),
        None => 443,
    }
}
