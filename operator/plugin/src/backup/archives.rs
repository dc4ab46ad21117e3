//! `kubectl synod admin archives`: runs `synod admin backup list` where the store and its Secrets can be reached.

use std::time::Duration;

use clap::Args;
use k8s_openapi::api::core::v1::{
    Container, Pod, PodSpec, ResourceRequirements, SecretVolumeSource, SecurityContext, Volume,
};
use kube::api::ObjectMeta;
use serde::Deserialize;
use serde_json::{Value, json};

use super::spec::backup_of;
use super::{reject, text};
use crate::object::ClusterObject;
use crate::{ClusterArgs, Kubectl, PluginError, RESOURCE, poll_for};
use synod_operator::build::parts::{hardened, non_root_pod, quantities, read_only_mount, words};
use synod_operator::crd::StoreAccess;
use synod_operator::model::backup::{ArchiveLocation, SecretPurpose};
use synod_operator::model::names::CONTAINER;

/// Timeout for the pod to start and to list.
const POD_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Args)]
pub(crate) struct Archives {
    #[command(flatten)]
    args: ClusterArgs,

    /// The backup.url of the cluster, if it no longer exists
    #[arg(long)]
    url: Option<String>,

    /// The URL of an S3-compatible server
    #[arg(long, requires = "url", value_name = "URL")]
    endpoint: Option<String>,

    /// The region of the bucket
    #[arg(long, requires = "url")]
    region: Option<String>,

    /// Address the bucket as BUCKET.HOST
    #[arg(long, requires = "url")]
    virtual_hosted: bool,

    /// The Secret with the store's credentials
    #[arg(long, requires = "url", value_name = "SECRET")]
    credentials: Option<String>,

    /// The Secret with the encryption keys
    #[arg(long, requires = "url", value_name = "SECRET")]
    encryption: Option<String>,

    /// The Secret with the store's CA
    #[arg(long, requires = "url", value_name = "SECRET")]
    ca: Option<String>,

    /// The namespace that the cluster was in [default: as --namespace]
    #[arg(long, requires = "url", value_name = "NAMESPACE")]
    source_namespace: Option<String>,

    /// The ServiceAccount of the temporary pod, for a workload identity or image pull secrets
    #[arg(long, value_name = "NAME")]
    service_account: Option<String>,

    /// The image of the temporary pod [default: the operator's sidecar image]
    #[arg(long)]
    image: Option<String>,
}

impl Archives {
    /// Runs the command.
    pub(crate) fn run(&self) -> Result<String, PluginError> {
        let (cluster, kubectl) = (&self.args.cluster, &self.args.cluster.kubectl);
        let store = self.store()?;
        let namespace = self.source_namespace.clone().map_or_else(|| kubectl.current_namespace(), Ok)?;
        let location = ArchiveLocation {
            url: text(&store["url"]).trim_end_matches('/').to_owned(),
            name: format!("{namespace}/{}", store["name"].as_str().unwrap_or(&cluster.name)),
            access: StoreAccess::deserialize(&store)?,
        };
        let command = list_command(&location, self.args.format());
        if self.url.is_none() {
            match cluster.exec_streaming(&command.iter().map(String::as_str).collect::<Vec<_>>()) {
                Err(PluginError::Unreachable { .. }) => {}
                listed => return listed,
            }
        }
        let pod = json!(self.pod(&location, &command)?).to_string();
        let pod = kubectl.run_with_input(&["create", "-f", "-", "-o", "name"], Some(&pod))?;
        eprintln!("... listing {location} in the temporary {}", pod.trim());
        let output = read_output(kubectl, pod.trim());
        if let Err(error) = kubectl.run(&["delete", pod.trim(), "--wait=false"]) {
            eprintln!("warning: cannot delete {}: {error}", pod.trim());
        }
        output
    }

    /// The store as `spec.backup` describes one.
    fn store(&self) -> Result<Value, PluginError> {
        let cluster = &self.args.cluster;
        if self.url.is_none() {
            return match cluster.kubectl.find::<ClusterObject>(RESOURCE, &cluster.name)? {
                Some(object) => backup_of(&object).cloned(),
                None => reject(format!(
                    "there is no PaxosCluster {} here: name its store with --url, --endpoint, --credentials and --encryption",
                    cluster.name
                )),
            };
        }
        let secret = |name: &Option<String>| name.as_ref().map(|name| json!({ "secretName": name }));
        Ok(json!({
            "url": self.url, "endpoint": self.endpoint, "region": self.region, "virtualHosted": self.virtual_hosted,
            "ca": secret(&self.ca), "credentials": secret(&self.credentials), "encryption": secret(&self.encryption),
        }))
    }

    /// A pod that runs `command`, and meets the Pod Security Standard `restricted`.
    fn pod(&self, location: &ArchiveLocation, command: &[String]) -> Result<Pod, PluginError> {
        let cluster = &self.args.cluster;
        let Some(image) = self.image.clone().or_else(|| cluster.kubectl.sidecar_image()) else {
            return reject(
                "cannot find the sidecar image that the operator was installed with: pass --image".into(),
            );
        };
        let (mut volumes, mut mounts) = (Vec::new(), Vec::new());
        for (purpose, secret) in location.secrets() {
            let name = <&str>::from(purpose);
            // Optional, so that a missing Secret is an error of the command, and not a pod that never starts.
            let source = SecretVolumeSource {
                secret_name: Some(secret.into()),
                optional: Some(true),
                ..Default::default()
            };
            volumes.push(Volume { name: name.into(), secret: Some(source), ..Volume::default() });
            mounts.push(read_only_mount(name, &purpose.mount_path(secret)));
        }
        let requests = quantities(&[("cpu", "50m"), ("memory", "64Mi")]);
        let container = Container {
            name: CONTAINER.into(),
            image: Some(image),
            command: words(&["synod"]),
            args: Some(command.to_vec()),
            volume_mounts: Some(mounts),
            resources: Some(ResourceRequirements { requests, ..ResourceRequirements::default() }),
            security_context: Some(SecurityContext { read_only_root_filesystem: None, ..hardened() }),
            ..Container::default()
        };
        let spec = PodSpec {
            restart_policy: Some("Never".into()),
            active_deadline_seconds: Some(POD_TIMEOUT.as_secs().cast_signed()),
            volumes: Some(volumes),
            service_account_name: self.service_account.clone(),
            automount_service_account_token: Some(false),
            enable_service_links: Some(false),
            security_context: Some(non_root_pod()),
            containers: vec![container],
            ..PodSpec::default()
        };
        let metadata = ObjectMeta {
            generate_name: Some(format!("{}-archives-", cluster.name)),
            ..ObjectMeta::default()
        };
        Ok(Pod { metadata, spec: Some(spec), status: None })
    }
}

fn list_command(location: &ArchiveLocation, format: &str) -> Vec<String> {
    let options = [
        ("endpoint", location.access.endpoint.clone()),
        ("region", location.access.region.clone()),
        ("ca-file", location.path(SecretPurpose::Ca)),
        ("credentials-dir", location.path(SecretPurpose::Credentials)),
        ("keys-dir", location.path(SecretPurpose::Keys)),
    ];
    let mut command =
        ["admin", "backup", "list", &location.to_string(), "-o", format].map(str::to_owned).to_vec();
    command
        .extend(options.into_iter().filter_map(|(name, value)| Some(format!("--backup-{name}={}", value?))));
    command
        .extend((location.access.virtual_hosted == Some(true)).then(|| "--backup-virtual-hosted".to_owned()));
    command
}

/// Waits until a pod has ended, and returns what it has printed.
fn read_output(kubectl: &Kubectl, pod: &str) -> Result<String, PluginError> {
    let exit_code = poll_for(POD_TIMEOUT, || {
        let containers =
            kubectl.json::<Pod>(&["get", pod])?.status.and_then(|status| status.container_statuses);
        Ok(containers
            .and_then(|containers| Some(containers.first()?.state.as_ref()?.terminated.as_ref()?.exit_code)))
    })?;
    let Some(exit_code) = exit_code else {
        return reject(format!(
            "{pod} has not ended within {} s: see `kubectl events --for {pod}`",
            POD_TIMEOUT.as_secs()
        ));
    };
    // A container's log merges both streams.
    let log = kubectl.run(&["logs", pod, "-c", CONTAINER])?;
    let (warnings, lines): (Vec<&str>, Vec<&str>) =
        log.split_inclusive('\n').partition(|line| line.contains(" WARN "));
    eprint!("{}", warnings.concat());
    let output = lines.concat();
    if exit_code == 0 { Ok(output) } else { reject(output.trim().trim_start_matches("synod: ").to_owned()) }
}
