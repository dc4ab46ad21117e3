//! `kubectl synod inject`: adds the proxy to the pods in a manifest.

use clap::Args;
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::{Value, json};

use super::kubectl::{CONVERT, to_yaml};
use super::{Format, Kubectl, PluginError};
use synod_operator::build::proxy::{Proxy, inject};
use synod_operator::model::names::{LABEL_LOG, LABEL_LOG_NAMESPACE, LABEL_LOOPBACK, LogRef, PORT_LOOPBACK};

/// Longest name of a PaxosCluster, and so of an alias.
const MAX_NAME_LENGTH: usize = 40;
/// Longest name of a namespace.
const MAX_NAMESPACE_LENGTH: usize = 63;

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  kubectl synod inject -f worker.yaml | kubectl apply -f -\n  \
    kubectl synod inject -f worker.yaml --log prod/shop --log prod/audit")]
pub(super) struct Inject {
    /// The manifest, as YAML or JSON: a file, a directory, or - for standard input
    #[arg(short = 'f', long = "filename", value_name = "FILE")]
    file: String,

    /// A PaxosCluster for every pod in the manifest [default: the one in each pod's labels synod.dev/log and
    /// synod.dev/log-namespace]
    ///
    /// The first log's socket is in SYNOD_SOCKET. That of each further one is in SYNOD_SOCKET_NAME, or in
    /// SYNOD_SOCKET_ALIAS if it has an alias. The namespace defaults to the pod's.
    #[arg(long = "log", value_name = "[ALIAS=][NAMESPACE/]NAME", value_parser = parse_log)]
    logs: Vec<LogArgument>,

    /// The image of the proxy [default: the operator's sidecar image]
    #[arg(long)]
    image: Option<String>,

    #[command(flatten)]
    kubectl: Kubectl,

    /// The output format; text is YAML
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
}

#[derive(Clone, Debug)]
struct LogArgument {
    alias: Option<String>,
    namespace: Option<String>,
    name: String,
}

fn parse_log(text: &str) -> Result<LogArgument, String> {
    let split = |text: &str, separator| match text.split_once(separator) {
        Some((first, rest)) => (Some(first.to_owned()), rest.to_owned()),
        None => (None, text.to_owned()),
    };
    let (alias, rest) = split(text, '=');
    let (namespace, name) = split(&rest, '/');
    for (part, max) in [
        (alias.as_ref(), MAX_NAME_LENGTH),
        (namespace.as_ref(), MAX_NAMESPACE_LENGTH),
        (Some(&name), MAX_NAME_LENGTH),
    ] {
        let Some(part) = part else { continue };
        let is_label = part.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
        if !is_label || part.trim_matches('-') != part || !(1..=max).contains(&part.len()) {
            return Err(format!(
                "'{part}' must have 1 to {max} characters of a-z, 0-9 and '-', with no '-' at its ends"
            ));
        }
    }
    Ok(LogArgument { alias, namespace, name })
}

/// The defaults that depend on the Kubernetes cluster.
trait Defaults {
    /// The namespace of a pod whose manifest names none.
    fn namespace(&self) -> Result<String, PluginError>;
    /// Whether the user chose that namespace with a flag.
    fn is_namespace_explicit(&self) -> bool;
    /// The image of the proxy for a log, in a pod of `namespace`.
    fn image(&self, namespace: &str, log: &LogRef) -> Result<String, PluginError>;
}

impl Inject {
    /// Runs the command. Nothing in the cluster is changed.
    pub(super) fn run(&self) -> Result<String, PluginError> {
        let local = Kubectl::default();
        let input = (self.file == "-").then(|| synod_input::text::read(std::io::stdin())).transpose()?;
        let parsed = local
            .run_with_input(&[&CONVERT[..], &["-f", &self.file, "-o", "json"]].concat(), input.as_deref())?;
        let mut objects: Vec<Value> =
            serde_json::Deserializer::from_str(&parsed).into_iter().collect::<Result<_, _>>()?;
        let mut is_changed = false;
        for object in &mut objects {
            is_changed |= inject_object(object, &self.logs, self)?;
        }
        if !is_changed {
            return Err(PluginError::Rejected(format!(
                "no pod in {} uses a log: add the label {LABEL_LOG} to a pod template (not to the workload itself), or pass --log",
                self.file
            )));
        }
        if self.output == Format::Json {
            return Ok(format!("{:#}\n", json!({ "apiVersion": "v1", "kind": "List", "items": objects })));
        }
        Ok(objects.iter().map(to_yaml).collect::<Result<Vec<_>, _>>()?.join("---\n"))
    }
}

impl Defaults for Inject {
    fn namespace(&self) -> Result<String, PluginError> {
        self.kubectl.current_namespace()
    }

    fn is_namespace_explicit(&self) -> bool {
        self.kubectl.has_namespace_flag()
    }

    /// Only from places that no other tenant can write: the image runs with the pod's identity.
    fn image(&self, namespace: &str, log: &LogRef) -> Result<String, PluginError> {
        let published = || {
            let config_map: ConfigMap =
                self.kubectl.in_namespace(namespace).find("configmap", &log.config_map()).ok()??;
            config_map.data?.remove("image")
        };
        self.image
            .clone()
            .or_else(published)
            .or_else(|| self.kubectl.sidecar_image())
            .ok_or_else(|| {
                PluginError::Rejected(format!(
                    "cannot find the proxy's image: grant a ServiceAccount of namespace {namespace} in the PaxosCluster {log}, \
                     or pass --image with the sidecar image that the operator was installed with"
                ))
            })
    }
}

/// Adds proxies to the pod template of an object. Returns whether it has one that uses a log.
fn inject_object(
    object: &mut Value,
    logs: &[LogArgument],
    defaults: &dyn Defaults,
) -> Result<bool, PluginError> {
    let kind = object["kind"].as_str().unwrap_or_default().to_owned();
    let title = format!("{kind} {}", object["metadata"]["name"].as_str().unwrap_or_default());
    let namespace = object["metadata"]["namespace"].as_str().map(str::to_owned);
    let template = match kind.as_str() {
        // Its pods have a member's socket.
        "PaxosCluster" => None,
        "Pod" => Some(object),
        "CronJob" => object.pointer_mut("/spec/jobTemplate/spec/template"),
        _ => {
            object.pointer_mut("/spec/template").filter(|template| template["spec"]["containers"].is_array())
        }
    };
    let Some(template) = template.filter(|template| template.is_object()) else { return Ok(false) };
    let rejected = |why: String| PluginError::Rejected(format!("{title}: {why}"));
    let logs = if logs.is_empty() { log_in_labels(template).map_err(rejected)? } else { logs.to_vec() };
    if logs.is_empty() {
        return Ok(false);
    }
    let own_namespace = namespace.clone().map_or_else(|| defaults.namespace(), Ok)?;
    let mut proxies: Vec<Proxy> = Vec::new();
    let has_loopback = template["metadata"]["labels"][LABEL_LOOPBACK] == "true";
    for (LogArgument { alias, namespace: log_namespace, name }, port) in logs.into_iter().zip(PORT_LOOPBACK..)
    {
        if log_namespace.is_none() && namespace.is_none() && !defaults.is_namespace_explicit() {
            eprintln!(
                "note: {title} uses the log {own_namespace}/{name}; for another namespace, pass --namespace"
            );
        }
        let namespace = log_namespace.unwrap_or_else(|| own_namespace.clone());
        let alias = alias.or_else(|| (!proxies.is_empty()).then(|| name.clone()));
        if alias.is_some() && proxies.iter().any(|proxy| proxy.alias == alias) {
            return Err(rejected(format!(
                "two logs would have the same socket: write --log ALIAS={namespace}/{name}"
            )));
        }
        proxies.push(Proxy {
            log: LogRef { namespace, name },
            alias,
            loopback_port: has_loopback.then_some(port),
        });
    }
    let image = defaults.image(&own_namespace, &proxies[0].log)?;
    inject(&mut template["spec"], &proxies, &image).map_err(rejected)?;
    Ok(true)
}

fn log_in_labels(template: &Value) -> Result<Vec<LogArgument>, String> {
    let label = |key: &str| template["metadata"]["labels"][key].as_str();
    let Some(name) = label(LABEL_LOG) else { return Ok(Vec::new()) };
    let text =
        label(LABEL_LOG_NAMESPACE).map_or_else(|| name.to_owned(), |namespace| format!("{namespace}/{name}"));
    Ok(vec![
        parse_log(&text)
            .map_err(|why| format!("in the labels {LABEL_LOG} and {LABEL_LOG_NAMESPACE}, {why}"))?,
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEMPLATE: &str = "{metadata: {labels: {synod.dev/log: shop}}, spec: {containers: [{name: web}]}}";

    struct Offline;

    impl Defaults for Offline {
        fn namespace(&self) -> Result<String, PluginError> {
            Ok("context".into())
        }

        fn is_namespace_explicit(&self) -> bool {
            false
        }

        fn image(&self, _: &str, _: &LogRef) -> Result<String, PluginError> {
            Ok("sidecar".into())
        }
    }

    /// The logs of the proxies in a manifest, in their order.
    fn injected_logs(manifest: &str, logs: &[&str]) -> Result<Vec<String>, PluginError> {
        let logs: Vec<_> = logs.iter().map(|log| parse_log(log).unwrap()).collect();
        let mut documents: Vec<Value> =
            manifest.split("---").map(|one| serde_yaml::from_str(one).unwrap()).collect();
        for document in &mut documents {
            inject_object(document, &logs, &Offline)?;
        }
        let text = json!(documents).to_string();
        let logs = text.split(r#""SYNOD_PAXOS_CLUSTER","value":""#).skip(1);
        Ok(logs.map(|rest| rest.split('"').next().unwrap().to_owned()).collect())
    }

    #[test]
    fn pod_templates_of_all_workloads_are_found() {
        let manifest = format!(
            "{{kind: Deployment, metadata: {{namespace: own}}, spec: {{template: {TEMPLATE}}}}}\n---\n\
             {{kind: CronJob, spec: {{jobTemplate: {{spec: {{template: {TEMPLATE}}}}}}}}}\n---\n\
             {{kind: Pod, metadata: {{labels: {{synod.dev/log: a, synod.dev/log-namespace: b}}}}, spec: {{containers: []}}}}\n---\n\
             {{kind: Job, spec: {{template: {{spec: {{containers: []}}}}}}}}\n---\n\
             {{kind: PaxosCluster, spec: {{template: {TEMPLATE}}}}}\n---\n{{kind: Service, spec: {{}}}}"
        );
        assert_eq!(injected_logs(&manifest, &[]).unwrap(), ["own/shop", "context/shop", "b/a"]);
        assert_eq!(injected_logs(&manifest, &["x/y"]).unwrap(), ["x/y"; 4]);
    }

    #[test]
    fn label_gives_each_log_a_loopback_port_except_on_the_host_network() {
        let mut pod: Value = serde_yaml::from_str(TEMPLATE).unwrap();
        pod["kind"] = "Pod".into();
        let logs = ["shop", "audit"].map(|log| parse_log(log).unwrap());
        inject_object(&mut pod, &logs, &Offline).unwrap();
        assert!(!pod.to_string().contains("LOOPBACK"));

        pod["metadata"]["labels"][LABEL_LOOPBACK] = "true".into();
        inject_object(&mut pod, &logs, &Offline).unwrap();
        for (container, name, value) in [
            ("containers/0", "SYNOD_LOOPBACK_ADDRESS", "127.0.0.1:7404"),
            ("containers/0", "SYNOD_LOOPBACK_TOKEN_FILE_AUDIT", "/run/synod/synod-audit.sock.token"),
            ("initContainers/1", "SYNOD_LOOPBACK_PORT", "7405"),
        ] {
            let env = pod.pointer(&format!("/spec/{container}/env")).unwrap().as_array().unwrap();
            assert!(env.contains(&json!({ "name": name, "value": value })), "{name}: {env:?}");
        }
        pod["spec"]["hostNetwork"] = true.into();
        assert!(inject_object(&mut pod, &logs, &Offline).unwrap_err().to_string().contains("hostNetwork"));
    }

    #[test]
    fn logs_of_the_same_name_need_an_alias() {
        let manifest = format!("{{kind: Job, spec: {{template: {TEMPLATE}}}}}");
        let error = injected_logs(&manifest, &["shop", "a/audit", "b/audit"]).unwrap_err().to_string();
        assert!(error.contains("ALIAS=b/audit"), "{error}");
        assert_eq!(injected_logs(&manifest, &["shop", "a/audit", "eu=b/audit"]).unwrap().len(), 3);
        for invalid in ["", "Shop", "a/b/c", "a.b", "=a", "a/", "-a"] {
            assert!(parse_log(invalid).is_err(), "{invalid}");
        }
    }
}
