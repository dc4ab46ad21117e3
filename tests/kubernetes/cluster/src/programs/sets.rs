//! Which programs a cluster runs, in which versions, and where they come from.

use crate::layout::Kubernetes;

/// Programs that are installed together.
pub(crate) struct Set {
    /// Name of the set in messages and in the cache.
    pub(crate) name: &'static str,
    /// The version of its main module.
    pub(super) version: &'static str,
    /// The packages that contain the programs. Where they are not available, the programs are built from source.
    pub(super) prebuilt: Prebuilt,
    /// More arguments for `go build`.
    pub(super) build_flags: &'static [&'static str],
    /// The Go module's files: their paths and content.
    pub(super) files: &'static [(&'static str, &'static str)],
    /// Variables that the linker sets. Without them, programs report no version, and clients
    /// misjudge what they support.
    pub(super) version_variables: &'static [(&'static str, &'static str)],
    pub(super) packages: &'static [&'static str],
    /// The resulting programs, in the order of their packages.
    pub(super) programs: &'static [&'static str],
    /// Approximate number of compiled packages, used only to show progress.
    pub(super) size: usize,
}

/// Where compiled programs can be downloaded.
#[derive(Clone, Copy)]
pub(super) enum Prebuilt {
    /// Nowhere.
    None,
    /// Packages of conda-forge, as `NAME=VERSION`.
    Conda(&'static [&'static str]),
    /// Packages of this machine's Debian or Ubuntu, in the versions that it offers.
    Debian(&'static [&'static str]),
}

impl Prebuilt {
    pub(super) fn packages(self) -> &'static [&'static str] {
        match self {
            Prebuilt::None => &[],
            Prebuilt::Conda(packages) | Prebuilt::Debian(packages) => packages,
        }
    }
}

/// containerd and etcd for one version of Kubernetes. The default version starts sooner with the distribution's; the
/// others are compiled anyway, and run on current releases.
pub(super) fn runtime(version: Kubernetes) -> &'static Set {
    match version {
        Kubernetes::V1_34 => &PACKAGED_RUNTIME,
        Kubernetes::V1_33 | Kubernetes::V1_36 => &RUNTIME,
    }
}

/// The control plane, kubelet, kube-proxy and kubectl of one version.
pub(super) fn kubernetes(version: Kubernetes) -> &'static Set {
    match version {
        Kubernetes::V1_33 => &KUBERNETES_1_33,
        Kubernetes::V1_34 => &KUBERNETES_1_34,
        Kubernetes::V1_36 => &KUBERNETES_1_36,
    }
}

/// One module for several sets, so that Go compiles their common packages once.
const SHARED_MODULE: &[(&str, &str)] = &[
    ("go.mod", include_str!("../../programs/go.mod")),
    ("go.sum", include_str!("../../programs/go.sum")),
    ("coredns/main.go", include_str!("../../programs/coredns/main.go")),
];

/// For programs that are nearly idle, so that optimising them costs more than it saves. Go shares compiled packages only
/// between builds with the same flags.
const UNOPTIMISED: &[&str] = &["-gcflags=all=-N -l -dwarf=false"];

const KUBERNETES_1_36: Set = Set {
    name: "kubernetes",
    version: "v1.36.3",
    prebuilt: Prebuilt::None,
    build_flags: &[],
    files: SHARED_MODULE,
    version_variables: &[("k8s.io/component-base/version.gitVersion", "v1.36.3")],
    packages: &[
        "k8s.io/kubernetes/cmd/kube-apiserver",
        "k8s.io/kubernetes/cmd/kube-controller-manager",
        "k8s.io/kubernetes/cmd/kube-scheduler",
        "k8s.io/kubernetes/cmd/kubelet",
        "k8s.io/kubernetes/cmd/kube-proxy",
        "k8s.io/kubernetes/cmd/kubectl",
    ],
    programs: &[
        "kube-apiserver",
        "kube-controller-manager",
        "kube-scheduler",
        "kubelet",
        "kube-proxy",
        "kubectl",
    ],
    size: 2_400,
};

const KUBERNETES_1_34: Set = Set {
    version: "v1.34.3",
    prebuilt: Prebuilt::Conda(&[
        "kubernetes-server=1.34.3",
        "kubernetes-node=1.34.3",
        "kubernetes-client=1.34.3",
    ]),
    files: &[
        ("go.mod", include_str!("../../programs/kubernetes-1.34/go.mod")),
        ("go.sum", include_str!("../../programs/kubernetes-1.34/go.sum")),
    ],
    version_variables: &[("k8s.io/component-base/version.gitVersion", "v1.34.3")],
    ..KUBERNETES_1_36
};

const KUBERNETES_1_33: Set = Set {
    version: "v1.33.13",
    files: &[
        ("go.mod", include_str!("../../programs/kubernetes-1.33/go.mod")),
        ("go.sum", include_str!("../../programs/kubernetes-1.33/go.sum")),
    ],
    version_variables: &[("k8s.io/component-base/version.gitVersion", "v1.33.13")],
    ..KUBERNETES_1_36
};

const RUNTIME: Set = Set {
    name: "runtime",
    version: "v2.3.8",
    prebuilt: Prebuilt::None,
    build_flags: &[],
    files: SHARED_MODULE,
    version_variables: &[("github.com/containerd/containerd/v2/version.Version", "v2.3.8")],
    packages: &[
        "github.com/containerd/containerd/v2/cmd/containerd",
        "github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2",
        "github.com/containerd/containerd/v2/cmd/ctr",
        "go.etcd.io/etcd/server/v3",
        "go.etcd.io/etcd/etcdctl/v3",
    ],
    programs: &["containerd", "containerd-shim-runc-v2", "ctr", "etcd", "etcdctl"],
    size: 1_400,
};

const PACKAGED_RUNTIME: Set = Set {
    version: "packages",
    prebuilt: Prebuilt::Debian(&["containerd", "etcd-server", "etcd-client"]),
    ..RUNTIME
};

/// The storage provisioner and CoreDNS, of which neither Debian nor conda-forge has a current version.
pub(super) const ADD_ONS: Set = Set {
    name: "add-ons",
    version: "v1",
    prebuilt: Prebuilt::None,
    build_flags: UNOPTIMISED,
    files: SHARED_MODULE,
    version_variables: &[],
    packages: &["github.com/rancher/local-path-provisioner", "./coredns"],
    programs: &["local-path-provisioner", "coredns"],
    size: 950,
};

/// The prebuilt Helm and the one from source differ in their patch version.
pub(super) const HELM: Set = Set {
    name: "helm",
    version: "v4.2",
    prebuilt: Prebuilt::Conda(&["kubernetes-helm=4.2.0"]),
    build_flags: &[],
    files: SHARED_MODULE,
    version_variables: &[("helm.sh/helm/v4/internal/version.version", "v4.2.4")],
    packages: &["helm.sh/helm/v4/cmd/helm"],
    programs: &["helm"],
    size: 600,
};

/// The NetworkPolicy agent, which only their tests need. Its module has the versions of the shared one, so
/// little is compiled a second time.
pub(super) const POLICIES: Set = Set {
    name: "network-policies",
    version: "v0.7.0",
    prebuilt: Prebuilt::None,
    build_flags: UNOPTIMISED,
    files: &[
        ("go.mod", include_str!("../../programs/policies/go.mod")),
        ("go.sum", include_str!("../../programs/policies/go.sum")),
        ("main.go", include_str!("../../programs/policies/main.go")),
    ],
    version_variables: &[],
    packages: &["./"],
    programs: &["policies"],
    size: 900,
};
