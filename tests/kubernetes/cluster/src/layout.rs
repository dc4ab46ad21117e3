//! The files, namespaces and addresses of a cluster. Pure: they are derived from the checkout's path and the
//! cluster's name, so that several clusters and checkouts can be used at the same time.
//!
//! ```text
//!  this machine          namespace synod-ID                    namespace synod-ID-n1
//!  syID 172.30.x.1/30 --- uplink 172.30.x.2/30
//!                         br0 10.250.0.1/24 ---- n1 === eth0 10.250.0.11/24
//!                         etcd, API server, ...          containerd, kubelet, kube-proxy
//!                                                        cni0 10.244.1.1/24: pods
//! ```
//! Only the first column exists on the machine itself: one link with one address.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};

use clap::ValueEnum;
use clap::builder::PossibleValue;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::error::{Error, Result};

/// Largest number of nodes in a cluster: a limit of this tool's address plan, not of Kubernetes.
pub const MAX_NODES: u8 = 20;

/// The minor versions of Kubernetes that a cluster can run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
pub enum Kubernetes {
    /// The newest that conda-forge has prebuilt
    #[default]
    #[value(name = "1.34")]
    V1_34,
    /// The newest that Synod is tested on; built from source
    #[value(name = "1.36")]
    V1_36,
    /// The oldest that Synod's chart allows; built from source
    #[value(name = "1.33")]
    V1_33,
}

impl Kubernetes {
    /// The API version of MutatingAdmissionPolicy.
    pub fn mutating_policy_version(self) -> &'static str {
        match self {
            Kubernetes::V1_33 => "v1alpha1",
            Kubernetes::V1_34 => "v1beta1",
            Kubernetes::V1_36 => "v1",
        }
    }
}

impl fmt::Display for Kubernetes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value();
        f.write_str(value.as_ref().map_or("", PossibleValue::get_name))
    }
}

/// A cluster's Kubernetes version, cluster domain and IP family.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterConfig {
    /// The version of Kubernetes.
    pub kubernetes: Kubernetes,
    /// The cluster domain.
    pub domain: String,
    /// Whether nodes, pods and Services have IPv6 addresses and no others.
    pub ipv6: bool,
}

impl Default for ClusterConfig {
    fn default() -> Self {
        ClusterConfig { kubernetes: Kubernetes::default(), domain: "cluster.local".into(), ipv6: false }
    }
}

/// The addresses inside a cluster, which are the same in every cluster of a family.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Addresses {
    /// The API server's.
    pub api: IpAddr,
    /// The range of Services.
    pub services: &'static str,
    /// The first address of that range: the Service `kubernetes`.
    pub api_service: IpAddr,
    /// The DNS service's.
    pub dns: IpAddr,
    /// The range of all pods.
    pub pods: &'static str,
    /// Length of the prefix of the nodes' network.
    pub prefix: u8,
}

const V4: Addresses = Addresses {
    api: IpAddr::V4(Ipv4Addr::new(10, 250, 0, 1)),
    services: "10.96.0.0/16",
    api_service: IpAddr::V4(Ipv4Addr::new(10, 96, 0, 1)),
    dns: IpAddr::V4(Ipv4Addr::new(10, 96, 0, 10)),
    pods: "10.244.0.0/16",
    prefix: 24,
};

const V6: Addresses = Addresses {
    api: IpAddr::V6(Ipv6Addr::new(0xfd00, 0x10, 0x250, 0, 0, 0, 0, 1)),
    services: "fd00:10:96::/112",
    api_service: IpAddr::V6(Ipv6Addr::new(0xfd00, 0x10, 0x96, 0, 0, 0, 0, 1)),
    dns: IpAddr::V6(Ipv6Addr::new(0xfd00, 0x10, 0x96, 0, 0, 0, 0, 10)),
    pods: "fd00:10:244::/48",
    prefix: 64,
};

/// The names and paths of one cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    /// The cluster's name.
    pub name: String,
    /// The checkout it belongs to.
    pub root: PathBuf,
    /// Eight hexadecimal digits from the checkout's path and the name.
    pub id: String,
    /// Data, logs, volumes, certificates: `target/cluster/NAME` of the checkout.
    pub state: PathBuf,
    /// Sockets and pins. The path is short, because a socket's path has at most 107 bytes.
    pub run: PathBuf,
    /// The link between this machine and the cluster.
    pub link: Link,
    /// Its domain and addresses.
    pub config: ClusterConfig,
}

/// Four addresses: those of the network, this machine and the cluster, and the broadcast address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Link {
    base: Ipv4Addr,
}

impl Link {
    /// Parses `A.B.C.D/30`.
    ///
    /// # Errors
    /// [`Error::Invalid`] if it is not a range of four addresses, or one that the cluster uses internally.
    pub fn parse(text: &str) -> Result<Self> {
        let wrong = || {
            Error::Invalid(format!(
                "`{text}` is not a range of four addresses such as 10.255.255.0/30 outside \
                 10.96.0.0/16, 10.244.0.0/16 and 10.250.0.0/24, which the cluster uses inside"
            ))
        };
        let (address, prefix) = text.split_once('/').ok_or_else(wrong)?;
        let base: Ipv4Addr = address.parse().map_err(|_| wrong())?;
        let [a, b, c, d] = base.octets();
        let reserved = a == 10 && (b == 96 || b == 244 || (b == 250 && c == 0));
        if prefix != "30" || d % 4 != 0 || reserved || base.is_loopback() {
            return Err(wrong());
        }
        Ok(Link { base })
    }

    /// This machine's address on the link.
    pub fn host(&self) -> Ipv4Addr {
        self.address_at(1)
    }

    /// The cluster's address on the link, at which the user's kubectl reaches the API server.
    pub fn cluster(&self) -> Ipv4Addr {
        self.address_at(2)
    }

    /// The range in CIDR notation.
    pub fn cidr(&self) -> String {
        format!("{}/30", self.base)
    }

    /// Whether the range `address/prefix` overlaps with this link.
    pub fn overlaps(&self, address: Ipv4Addr, prefix: u8) -> bool {
        let prefix = prefix.min(30);
        let mask = if prefix == 0 { 0 } else { u32::MAX << (32 - u32::from(prefix)) };
        u32::from(address) & mask == u32::from(self.base) & mask
    }

    fn address_at(&self, n: u32) -> Ipv4Addr {
        Ipv4Addr::from(u32::from(self.base) + n)
    }
}

/// The names and addresses of one node, numbered from 1.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// 1 for the first node.
    pub number: u8,
    /// The node's name in Kubernetes, such as `node1`.
    pub name: String,
    /// Its network namespace.
    pub netns: String,
    /// The file that pins its mount namespace.
    pub mountns: PathBuf,
    /// Its end of the link, in the outer namespace.
    pub port: String,
    /// Its address in the cluster.
    pub address: IpAddr,
    /// The address range of its pods.
    pub pods: String,
    /// The first address of that range: the pods' gateway, which is the node itself.
    pub gateway: IpAddr,
    /// Its data directory.
    pub state: PathBuf,
    /// The directory of its sockets.
    pub run: PathBuf,
    /// The cgroup of its pods, from the root of each hierarchy.
    pub cgroup: String,
}

impl Node {
    /// containerd's socket.
    pub fn socket(&self) -> PathBuf {
        self.run.join("containerd.sock")
    }
}

impl Layout {
    /// The layout of the cluster `name` in the checkout `root`. `link` overrides the derived range.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a name that cannot be part of a file name or a link name.
    pub fn new(root: &Path, name: &str, link: Option<Link>) -> Result<Self> {
        check_name(name)?;
        let state = root.join("target").join("cluster").join(name);
        let digest = Sha256::digest(state.as_os_str().as_encoded_bytes());
        let id = hex::encode(&digest[..4]);
        let derived = Link { base: Ipv4Addr::new(172, 30, digest[4], digest[5] & 0xfc) };
        Ok(Layout {
            name: name.to_owned(),
            root: root.to_path_buf(),
            run: PathBuf::from(format!("/run/synod-{id}")),
            id,
            state,
            link: link.unwrap_or(derived),
            config: ClusterConfig::default(),
        })
    }

    /// The same cluster with another domain or other addresses inside.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an invalid domain.
    pub fn with_config(self, config: &ClusterConfig) -> Result<Self> {
        check_domain(&config.domain)?;
        Ok(Layout { config: config.clone(), ..self })
    }

    /// The addresses inside the cluster.
    pub(crate) fn addresses(&self) -> &'static Addresses {
        if self.config.ipv6 { &V6 } else { &V4 }
    }

    /// The network namespace of the control plane and the bridge.
    pub fn netns(&self) -> String {
        format!("synod-{}", self.id)
    }

    /// Name of the link on this machine; the kernel allows at most 15 characters.
    pub fn host_link(&self) -> String {
        format!("sy{}", self.id)
    }

    /// The cgroup above those of all nodes, from the root of each hierarchy.
    pub fn cgroup(&self) -> String {
        format!("/synod-{}", self.id)
    }

    /// The node with this number, from 1.
    pub fn node(&self, number: u8) -> Node {
        let name = format!("node{number}");
        let (address, pods, gateway) = if self.config.ipv6 {
            let n = u16::from(number);
            (
                Ipv6Addr::new(0xfd00, 0x10, 0x250, 0, 0, 0, 0, 10 + n).into(),
                format!("fd00:10:244:{n:x}::/64"),
                Ipv6Addr::new(0xfd00, 0x10, 0x244, n, 0, 0, 0, 1).into(),
            )
        } else {
            (
                Ipv4Addr::new(10, 250, 0, 10 + number).into(),
                format!("10.244.{number}.0/24"),
                Ipv4Addr::new(10, 244, number, 1).into(),
            )
        };
        Node {
            number,
            netns: format!("synod-{}-n{number}", self.id),
            mountns: self.run.join("mnt").join(&name),
            port: format!("n{number}"),
            address,
            pods,
            gateway,
            state: self.state.join(&name),
            run: self.run.join(format!("n{number}")),
            cgroup: format!("/synod-{}/n{number}", self.id),
            name,
        }
    }

    /// Nodes 1 to `count`.
    pub fn nodes(&self, count: u8) -> Vec<Node> {
        (1..=count).map(|number| self.node(number)).collect()
    }

    /// The user's kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.state.join("kubeconfig")
    }

    /// The directory of certificates.
    pub fn pki(&self) -> PathBuf {
        self.state.join("pki")
    }

    /// The log of one process.
    pub fn log(&self, process: &str) -> PathBuf {
        self.state.join("log").join(format!("{process}.log"))
    }
}

/// The checkout around `start`: the nearest directory that contains this crate.
///
/// # Errors
/// [`Error::Invalid`] if `start` is not in a checkout.
pub fn find_root(start: &Path) -> Result<PathBuf> {
    start
        .ancestors()
        .find(|folder| {
            folder.join("Cargo.lock").is_file() && folder.join("tests/kubernetes/cluster/programs").is_dir()
        })
        .map(Path::to_path_buf)
        .ok_or_else(|| {
            Error::Invalid(format!(
                "{} is not in a checkout of Synod; change into one, or name it with --root",
                start.display()
            ))
        })
}

fn check_name(name: &str) -> Result<()> {
    let ok = (1..=32).contains(&name.len())
        && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
        && name.as_bytes()[0].is_ascii_lowercase()
        && !name.ends_with('-');
    if ok {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "`{name}` cannot name a cluster: use at most 32 lower-case letters, digits and `-`, \
         starting with a letter"
    )))
}

/// Validates a DNS domain name.
fn check_domain(domain: &str) -> Result<()> {
    let label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    if domain.len() <= 200 && domain.split('.').all(label) {
        return Ok(());
    }
    Err(Error::Invalid(format!("`{domain}` is not a lower-case domain such as example.internal")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout(root: &str, name: &str) -> Layout {
        Layout::new(Path::new(root), name, None).unwrap()
    }

    #[test]
    fn two_names_and_two_checkouts_share_nothing() {
        let all = [layout("/a", "demo"), layout("/a", "test"), layout("/b", "demo")];
        for (i, one) in all.iter().enumerate() {
            for other in &all[i + 1..] {
                assert_ne!(one.id, other.id);
                assert_ne!(one.link, other.link);
                assert_ne!(one.state, other.state);
                assert_ne!(one.run, other.run);
                assert_ne!(one.netns(), other.netns());
                assert_ne!(one.host_link(), other.host_link());
            }
        }
    }

    #[test]
    fn layout_is_deterministic() {
        assert_eq!(layout("/a", "demo"), layout("/a", "demo"));
    }

    #[test]
    fn names_fit_the_kernels_limits() {
        let layout = layout("/a/very/long/path/to/some/checkout/of/synod", "demo");
        assert!(layout.host_link().len() <= 15);
        for node in layout.nodes(MAX_NODES) {
            assert!(node.port.len() <= 15);
            assert!(node.socket().as_os_str().len() + ".ttrpc".len() <= 107);
            // containerd rejects a longer path for its shims' sockets.
            assert!(node.run.join("s").as_os_str().len() <= 38);
        }
    }

    #[test]
    fn nodes_share_no_address() {
        let nodes = layout("/a", "demo").nodes(MAX_NODES);
        for (i, one) in nodes.iter().enumerate() {
            assert_ne!(one.address, V4.api);
            assert!(
                nodes[i + 1..].iter().all(|other| other.address != one.address && other.pods != one.pods)
            );
        }
    }

    #[test]
    fn an_ipv6_cluster_has_no_other_addresses() {
        let config =
            ClusterConfig { domain: "example.internal".into(), ipv6: true, ..ClusterConfig::default() };
        let layout = layout("/a", "demo").with_config(&config).unwrap();
        let (addresses, nodes) = (layout.addresses(), layout.nodes(MAX_NODES));
        let all = nodes.iter().flat_map(|node| [node.address, node.gateway]);
        let fixed = [addresses.api, addresses.api_service, addresses.dns];
        let all: std::collections::BTreeSet<IpAddr> = all.chain(fixed).collect();
        assert_eq!(all.len(), 2 * usize::from(MAX_NODES) + 3, "each is another one");
        assert!(all.iter().all(IpAddr::is_ipv6));
        assert_eq!(nodes[18].pods, "fd00:10:244:13::/64");
    }

    #[test]
    fn invalid_domain_is_rejected() {
        for domain in ["", "Example.internal", "a..b", "a.", "-a.b", "a b"] {
            let config = ClusterConfig { domain: domain.into(), ..ClusterConfig::default() };
            assert!(layout("/a", "demo").with_config(&config).is_err(), "{domain}");
        }
    }

    #[test]
    fn link_has_host_and_cluster_addresses() {
        let link = Link::parse("10.255.255.4/30").unwrap();
        assert_eq!(link.host().to_string(), "10.255.255.5");
        assert_eq!(link.cluster().to_string(), "10.255.255.6");
        assert_eq!(link.cidr(), "10.255.255.4/30");
    }

    #[test]
    fn invalid_link_is_rejected() {
        for text in ["10.0.0.0/24", "10.0.0.1/30", "10.244.3.0/30", "10.96.0.0/30", "127.0.0.0/30", "x", ""] {
            assert!(Link::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn overlapping_ranges_are_detected() {
        let link = Link::parse("172.30.8.4/30").unwrap();
        for (address, prefix, overlaps) in [
            ([172, 30, 8, 6], 32, true),
            ([172, 30, 8, 8], 30, false),
            ([172, 30, 0, 0], 16, true),
            ([172, 31, 0, 0], 16, false),
            ([0, 0, 0, 0], 0, true),
        ] {
            assert_eq!(link.overlaps(Ipv4Addr::from(address), prefix), overlaps, "{address:?}/{prefix}");
        }
    }

    #[test]
    fn invalid_name_is_rejected() {
        for name in ["", "-a", "a-", "A", "a/b", "1a", &"a".repeat(33)] {
            assert!(Layout::new(Path::new("/a"), name, None).is_err(), "{name}");
        }
        for name in ["a", "demo", "test-2"] {
            assert!(Layout::new(Path::new("/a"), name, None).is_ok(), "{name}");
        }
    }

    #[test]
    fn the_checkout_is_found_from_inside_it() {
        let here = Path::new(env!("CARGO_MANIFEST_DIR"));
        assert_eq!(find_root(here).unwrap(), here.ancestors().nth(3).unwrap());
        assert!(find_root(Path::new("/")).is_err());
    }
}
