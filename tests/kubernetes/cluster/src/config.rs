//! The configuration of every component, derived from the layout. Pure.
//!
//! If a format allows it, the text is JSON, which YAML parsers accept, so that no
//! path needs special escaping.

use std::path::Path;

use serde_json::{Value, json};

use crate::layout::{Layout, Node};

/// Number of the netfilter queue. Queues belong to a network namespace, so every node can use the same number.
pub(crate) const NETFILTER_QUEUE: u16 = 100;

/// The image of pod sandboxes.
const PAUSE_IMAGE: &str = "localhost/pause:1";

/// For the helper pods of the storage provisioner, and for tests that need a shell.
pub const BUSYBOX_IMAGE: &str = "localhost/busybox:1";

/// The directory in which Debian installs the CNI plugins.
pub(crate) const CNI_PLUGINS: &str = "/usr/lib/cni";

/// etcd's arguments.
pub(crate) fn etcd(layout: &Layout) -> Vec<String> {
    vec![
        flag("data-dir", layout.state.join("etcd").display()),
        flag("listen-client-urls", "http://127.0.0.1:2379"),
        flag("advertise-client-urls", "http://127.0.0.1:2379"),
        flag("listen-peer-urls", "http://127.0.0.1:2380"),
        flag("initial-advertise-peer-urls", "http://127.0.0.1:2380"),
        flag("initial-cluster", "default=http://127.0.0.1:2380"),
        // The cluster does not survive a reboot anyway, so its writes need no sync, and Synod's own members
        // on the same disk should not wait for them.
        "--unsafe-no-fsync".into(),
    ]
}

/// The API server's arguments.
pub(crate) fn api_server(layout: &Layout) -> Vec<String> {
    let pki = |file: &str| layout.pki().join(file).display().to_string();
    let addresses = layout.addresses();
    let mut args = vec![
        flag("etcd-servers", "http://127.0.0.1:2379"),
        flag("secure-port", 6443),
        // This machine uses IPv4 on its link with every cluster; `::` accepts both families.
        flag("bind-address", if layout.config.ipv6 { "::" } else { "0.0.0.0" }),
        flag("advertise-address", addresses.api),
        flag("service-cluster-ip-range", addresses.services),
        flag("client-ca-file", pki("ca.crt")),
        flag("tls-cert-file", pki("apiserver.crt")),
        flag("tls-private-key-file", pki("apiserver.key")),
        flag("kubelet-client-certificate", pki("admin.crt")),
        flag("kubelet-client-key", pki("admin.key")),
        flag("kubelet-certificate-authority", pki("ca.crt")),
        flag("kubelet-preferred-address-types", "InternalIP"),
        flag("service-account-issuer", format!("https://kubernetes.default.svc.{}", layout.config.domain)),
        flag("service-account-key-file", pki("accounts.pub")),
        flag("service-account-signing-key-file", pki("accounts.key")),
        flag("authorization-mode", "Node,RBAC"),
        // Pod Security is enabled by default. OpenShift enforces the permissions for owner references.
        flag("enable-admission-plugins", "NodeRestriction,OwnerReferencesPermissionEnforcement"),
        // The storage provisioner and Kubernetes' own tests need it; Synod's namespaces do not allow it.
        flag("allow-privileged", true),
    ];
    let version = layout.config.kubernetes.mutating_policy_version();
    if version != "v1" {
        // Tests imitate platforms with such policies, which are generally available in 1.36.
        args.push(flag("feature-gates", "MutatingAdmissionPolicy=true"));
        args.push(flag("runtime-config", format!("admissionregistration.k8s.io/{version}=true")));
    }
    args
}

/// The controller manager's arguments.
pub(crate) fn controller_manager(layout: &Layout) -> Vec<String> {
    let pki = |file: &str| layout.pki().join(file).display().to_string();
    let mut args = client_flags(layout, "controller-manager");
    args.extend([
        flag("bind-address", "127.0.0.1"),
        flag("use-service-account-credentials", true),
        flag("service-account-private-key-file", pki("accounts.key")),
        flag("root-ca-file", pki("ca.crt")),
        flag("cluster-signing-cert-file", pki("ca.crt")),
        flag("cluster-signing-key-file", pki("ca.key")),
        flag("allocate-node-cidrs", false),
        flag("leader-elect", false),
        // A node that is cut off for 30 s is NotReady for about 10 s; pods tolerate that for 300 s.
        flag("node-monitor-grace-period", "20s"),
    ]);
    args
}

/// The scheduler's arguments.
pub(crate) fn scheduler(layout: &Layout) -> Vec<String> {
    let mut args = client_flags(layout, "scheduler");
    args.extend([flag("bind-address", "127.0.0.1"), flag("leader-elect", false)]);
    args
}

/// kube-proxy's arguments.
pub(crate) fn proxy(layout: &Layout, node: &Node) -> Vec<String> {
    vec![
        flag("kubeconfig", layout.pki().join("proxy.kubeconfig").display()),
        flag("hostname-override", &node.name),
        flag("proxy-mode", "iptables"),
        flag("cluster-cidr", layout.addresses().pods),
        // The size of this table is a setting of the whole machine, and must not change.
        flag("conntrack-max-per-core", 0),
    ]
}

/// kubelet's arguments.
pub(crate) fn kubelet(layout: &Layout, node: &Node) -> Vec<String> {
    vec![
        flag("config", node.state.join("kubelet.json").display()),
        flag("kubeconfig", layout.pki().join(format!("{}.kubeconfig", node.name)).display()),
        flag("hostname-override", &node.name),
        flag("node-ip", node.address),
        flag("cert-dir", node.state.join("kubelet-pki").display()),
        flag("v", 1),
    ]
}

/// kubelet's configuration file.
pub(crate) fn kubelet_file(layout: &Layout, node: &Node) -> Value {
    let pki = |file: String| layout.pki().join(file).display().to_string();
    json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "address": node.address,
        "authentication": {
            "anonymous": {"enabled": false},
            "webhook": {"enabled": true},
            "x509": {"clientCAFile": pki("ca.crt".into())},
        },
        "authorization": {"mode": "Webhook"},
        "tlsCertFile": pki(format!("{}.crt", node.name)),
        "tlsPrivateKeyFile": pki(format!("{}.key", node.name)),
        "containerRuntimeEndpoint": format!("unix://{}", node.socket().display()),
        "cgroupDriver": "cgroupfs",
        "cgroupRoot": node.cgroup,
        "failCgroupV1": false,
        "failSwapOn": false,
        "clusterDNS": [layout.addresses().dns],
        "clusterDomain": layout.config.domain,
        // Otherwise, pods that use the node's resolver would ask this machine's, which they cannot reach.
        "resolvConf": "/dev/null",
        "podLogsDir": node.state.join("pods").display().to_string(),
        "volumePluginDir": node.state.join("volume-plugins").display().to_string(),
        "nodeStatusUpdateFrequency": "5s",
        // Time until a running pod sees a changed Secret: the default of one minute would delay tests.
        "syncFrequency": "10s",
        "nodeLeaseDurationSeconds": 20,
        "serializeImagePulls": false,
        // All nodes share one disk with everything else on this machine. Data written by others must not
        // cause evictions or the removal of images.
        "imageGCHighThresholdPercent": 100,
        "evictionHard": {"memory.available": "100Mi", "nodefs.available": "1%", "imagefs.available": "1%"},
    })
}

/// The network of the pods on one node: a bridge with the node as gateway. Without masquerading, peers see
/// each other's own addresses.
pub(crate) fn cni(node: &Node) -> Value {
    let everywhere = if node.address.is_ipv6() { "::/0" } else { "0.0.0.0/0" };
    json!({
        "cniVersion": "1.0.0",
        "name": "pods",
        "plugins": [
            {
                "type": "bridge",
                "bridge": "cni0",
                "isGateway": true,
                "ipMasq": false,
                "hairpinMode": true,
                "ipam": {
                    "type": "host-local",
                    "dataDir": node.state.join("ipam").display().to_string(),
                    "ranges": [[{"subnet": node.pods}]],
                    "routes": [{"dst": everywhere}],
                },
            },
            {"type": "portmap", "capabilities": {"portMappings": true}},
        ],
    })
}

/// containerd's configuration file. `snapshotter` is `overlayfs`, or `native` if the state directory is
/// itself on an overlay. Version 2 of the format is the one that both containerd 1 and 2 read.
pub(crate) fn containerd(node: &Node, snapshotter: &str) -> String {
    let state = |part: &str| toml_string(&node.state.join(part));
    let run = |part: &str| toml_string(&node.run.join(part));
    format!(
        r#"version = 2
root = {root}
state = {state}
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.nri.v1.nri"]

[grpc]
address = {socket}

[ttrpc]
address = {ttrpc}

[plugins.'io.containerd.grpc.v1.cri']
sandbox_image = "{PAUSE_IMAGE}"
# Pods' namespaces are mounted in this node's own mount namespace and end with it.
netns_mounts_under_state_dir = true
restrict_oom_score_adj = true

[plugins.'io.containerd.grpc.v1.cri'.registry]
config_path = {registries}

[plugins.'io.containerd.grpc.v1.cri'.containerd]
snapshotter = "{snapshotter}"

[plugins.'io.containerd.grpc.v1.cri'.cni]
bin_dir = "{CNI_PLUGINS}"
conf_dir = {cni}

[plugins.'io.containerd.grpc.v1.cri'.containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"

[plugins.'io.containerd.grpc.v1.cri'.containerd.runtimes.runc.options]
SystemdCgroup = false
Root = {runc}
"#,
        root = state("containerd"),
        state = run("state"),
        socket = run("containerd.sock"),
        ttrpc = run("containerd.sock.ttrpc"),
        registries = state("registries"),
        cni = state("cni"),
        runc = run("runc"),
    )
}

/// The manifest of the cluster's DNS.
pub(crate) fn coredns(layout: &Layout) -> String {
    include_str!("../manifests/coredns.yaml")
        .replace("DOMAIN", &layout.config.domain)
        .replace("ADDRESS", &layout.addresses().dns.to_string())
}

/// The storage provisioner's configuration, with one directory of volumes for each node.
pub(crate) fn local_path(nodes: &[Node]) -> Value {
    let map: Vec<Value> = nodes
        .iter()
        .map(|node| json!({"node": node.name, "paths": [node.state.join("volumes").display().to_string()]}))
        .collect();
    json!({ "nodePathMap": map })
}

/// The storage provisioner's arguments.
pub(crate) fn local_path_provisioner(layout: &Layout) -> Vec<String> {
    vec![
        "start".into(),
        "--kubeconfig".into(),
        layout.pki().join("admin.kubeconfig").display().to_string(),
        "--config".into(),
        layout.state.join("local-path.json").display().to_string(),
        "--namespace".into(),
        "local-path-storage".into(),
        "--service-account-name".into(),
        "default".into(),
        "--helper-image".into(),
        BUSYBOX_IMAGE.into(),
    ]
}

/// The arguments of the NetworkPolicy agent.
pub(crate) fn policies(layout: &Layout, node: &Node) -> Vec<String> {
    vec![
        flag("kubeconfig", layout.pki().join("admin.kubeconfig").display()),
        flag("node", &node.name),
        flag("queue", NETFILTER_QUEUE),
    ]
}

fn client_flags(layout: &Layout, file: &str) -> Vec<String> {
    let config = layout.pki().join(format!("{file}.kubeconfig"));
    ["kubeconfig", "authentication-kubeconfig", "authorization-kubeconfig"]
        .map(|name| flag(name, config.display()))
        .to_vec()
}

fn flag(name: &str, value: impl std::fmt::Display) -> String {
    format!("--{name}={value}")
}

/// Formats a TOML basic string.
fn toml_string(path: &Path) -> String {
    let mut text = String::from("\"");
    for c in path.display().to_string().chars() {
        match c {
            '"' | '\\' => text.extend(['\\', c]),
            c if c.is_control() => text.push_str(&format!("\\u{:04X}", u32::from(c))),
            c => text.push(c),
        }
    }
    text.push('"');
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::ClusterConfig;

    fn layout() -> Layout {
        Layout::new(Path::new("/home/a \"b\""), "demo", None).unwrap()
    }

    #[test]
    fn containerd_uses_only_its_node_directories() {
        let node = layout().node(2);
        let text = containerd(&node, "overlayfs");
        for line in text.lines().filter(|line| line.contains("= \"/") && !line.contains(CNI_PLUGINS)) {
            let path = line.split_once("= ").unwrap().1;
            let own = path.starts_with(&format!("\"{}/", node.run.display()))
                || path.starts_with(&format!("{}/", toml_string(&node.state).trim_end_matches('"')));
            assert!(own, "{line}");
        }
        assert!(text.contains(r#"\"b\""#), "a quote in a path must be escaped");
    }

    #[test]
    fn each_node_has_its_own_pods_and_cgroup() {
        let layout = layout();
        let (one, two) = (layout.node(1), layout.node(2));
        assert_ne!(cni(&one)["plugins"][0]["ipam"], cni(&two)["plugins"][0]["ipam"]);
        assert_ne!(kubelet_file(&layout, &one)["cgroupRoot"], kubelet_file(&layout, &two)["cgroupRoot"]);
    }

    #[test]
    fn each_node_has_its_own_volume_directory() {
        let layout = layout();
        let config = local_path(&layout.nodes(3));
        let map = config["nodePathMap"].as_array().unwrap();
        assert_eq!(map.len(), 3);
        assert_ne!(map[0]["paths"], map[1]["paths"]);
    }

    #[test]
    fn the_api_server_listens_where_the_kubeconfigs_say() {
        let args = api_server(&layout());
        assert!(args.contains(&"--advertise-address=10.250.0.1".to_owned()));
        assert!(args.contains(&"--secure-port=6443".to_owned()));
    }

    /// With IPv6 and a custom domain, no component is configured with the default domain or ranges.
    #[test]
    fn every_component_has_the_clusters_own_domain_and_addresses() {
        let config =
            ClusterConfig { domain: "example.internal".into(), ipv6: true, ..ClusterConfig::default() };
        let layout = layout().with_config(&config).unwrap();
        let node = layout.node(1);
        let configs = [
            api_server(&layout).join(" "),
            controller_manager(&layout).join(" "),
            proxy(&layout, &node).join(" "),
            kubelet(&layout, &node).join(" "),
            kubelet_file(&layout, &node).to_string(),
            cni(&node).to_string(),
            coredns(&layout),
        ];
        for text in configs {
            assert!(
                !text.contains("cluster.local") && !text.contains("10.2") && !text.contains("10.96."),
                "{text}"
            );
            assert!(!text.contains("DOMAIN") && !text.contains("ADDRESS"), "{text}");
        }
    }
}
