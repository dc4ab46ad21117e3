//! The operator's own Deployment.

use k8s_openapi::api::apps::v1::{Deployment, DeploymentSpec};
use k8s_openapi::api::core::v1::{
    Container, ContainerPort, EnvVar, EnvVarSource, HTTPGetAction, ObjectFieldSelector, PodSpec,
    PodTemplateSpec, Probe, ResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::{NAME, OPERATOR_IMAGE, SIDECAR_IMAGE, labels, namespaced_metadata};
use crate::build::parts::{hardened, non_root_pod, quantities, variable, words};

pub(super) fn deployment() -> Deployment {
    let pod = PodSpec {
        service_account_name: Some(NAME.into()),
        security_context: Some(non_root_pod()),
        termination_grace_period_seconds: Some(30),
        containers: vec![container()],
        ..PodSpec::default()
    };
    let metadata = ObjectMeta { labels: Some(labels()), ..ObjectMeta::default() };
    let spec = DeploymentSpec {
        replicas: Some(1),
        selector: LabelSelector { match_labels: Some(labels()), match_expressions: None },
        template: PodTemplateSpec { metadata: Some(metadata), spec: Some(pod) },
        ..DeploymentSpec::default()
    };
    Deployment { metadata: namespaced_metadata(NAME), spec: Some(spec), status: None }
}

fn container() -> Container {
    let env = vec![
        pod_field("POD_NAME", "metadata.name"),
        pod_field("POD_NAMESPACE", "metadata.namespace"),
        variable("SYNOD_SIDECAR_IMAGE", SIDECAR_IMAGE),
        variable("SYNOD_CLUSTER_DOMAIN", "cluster.local"),
        variable("SYNOD_MAX_ROLLOUTS", "1"),
        variable("SYNOD_LOG", "info"),
    ];
    let port = ContainerPort {
        name: Some("http".into()),
        container_port: 8080,
        protocol: Some("TCP".into()),
        ..Default::default()
    };
    Container {
        name: "operator".into(),
        image: Some(OPERATOR_IMAGE.into()),
        image_pull_policy: Some("IfNotPresent".into()),
        command: words(&["synod-operator"]),
        env: Some(env),
        ports: Some(vec![port]),
        liveness_probe: Some(probe("/healthz")),
        readiness_probe: Some(probe("/readyz")),
        resources: Some(ResourceRequirements {
            requests: quantities(&[("cpu", "50m"), ("memory", "64Mi")]),
            limits: quantities(&[("memory", "256Mi")]),
            claims: None,
        }),
        security_context: Some(hardened()),
        ..Container::default()
    }
}

/// Unlike a member's variables, this names no `apiVersion`, so that it equals the chart's.
fn pod_field(name: &str, path: &str) -> EnvVar {
    let field_ref = Some(ObjectFieldSelector { api_version: None, field_path: path.into() });
    EnvVar {
        name: name.into(),
        value: None,
        value_from: Some(EnvVarSource { field_ref, ..Default::default() }),
    }
}

fn probe(path: &str) -> Probe {
    let request = HTTPGetAction {
        path: Some(path.into()),
        port: IntOrString::String("http".into()),
        ..Default::default()
    };
    Probe { http_get: Some(request), period_seconds: Some(10), timeout_seconds: Some(3), ..Probe::default() }
}
