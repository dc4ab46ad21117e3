//! Names of a cluster's objects, and the keys of their labels and annotations.

pub use synod_types::{ClusterId, MemberId};

/// Finalizer of a PaxosCluster whose volumes are deleted with it. It keeps the deletion from completing before the
/// operator has read what the spec says at that moment.
pub const FINALIZER: &str = "synod.dev/volumes";
/// The field manager of every server-side apply.
pub const FIELD_MANAGER: &str = "synod-operator";
/// Value of `app.kubernetes.io/managed-by` on every object that the operator creates.
pub const MANAGED_BY: &str = "synod-operator";
/// Label that names the cluster.
pub const LABEL_CLUSTER: &str = "synod.dev/cluster";
/// Label of a remote client's pod, and of a connection ConfigMap: the name of the PaxosCluster.
pub const LABEL_LOG: &str = "synod.dev/log";
/// Label beside [`LABEL_LOG`]: the namespace of the PaxosCluster.
pub const LABEL_LOG_NAMESPACE: &str = "synod.dev/log-namespace";
/// Label beside [`LABEL_LOG`]: if it is `true`, the proxy also listens on [`PORT_LOOPBACK`].
pub const LABEL_LOOPBACK: &str = "synod.dev/loopback";
/// Label that names the tool that manages an object.
pub const LABEL_MANAGED_BY: &str = "app.kubernetes.io/managed-by";
/// Label with a pod's role in the configuration: `voter`, `learner` or `none`.
pub const LABEL_ROLE: &str = "synod.dev/role";
/// Kubernetes' label with the zone of a node, and of the pods on it.
pub const LABEL_ZONE: &str = "topology.kubernetes.io/zone";
/// Label with the value `false` on voters' pods that the disruption budget does not count, because the leader does not
/// report them as connected and caught up.
pub const LABEL_COUNTED: &str = "synod.dev/counted";
/// Label that says whether the member in a pod is ready, whatever the state of the application beside it.
pub const LABEL_SERVING: &str = "synod.dev/serving";
/// Label of a PVC that is kept although its member was removed.
pub const LABEL_RETIRED: &str = "synod.dev/retired";
/// Annotation of a PVC: the id of the member on its disk.
pub const ANNOTATION_MEMBER: &str = "synod.dev/member-id";
/// Annotation of a PVC: the id of the cluster on its disk.
pub const ANNOTATION_CLUSTER: &str = "synod.dev/cluster-id";
/// Annotation of a PVC: the volume on which that member was found. The PVC's identity annotations are valid only for this
/// volume.
pub const ANNOTATION_VOLUME: &str = "synod.dev/volume";
/// Annotation of a PVC, as `SIZE/CLASS`: the `spec.storage` that it last agreed with.
pub const ANNOTATION_STORAGE: &str = "synod.dev/storage";
/// Annotation of a PaxosCluster: the members that a user declares lost, separated by commas.
pub const ANNOTATION_REPLACE: &str = "synod.dev/replace";
/// Annotation of a PaxosCluster: the number of members, 1 or 2, to which an autoscaler may shrink it.
pub const ANNOTATION_MIN_REPLICAS: &str = "synod.dev/min-replicas";
/// Annotation of a PaxosCluster: a request to transfer leadership away from a ballot, as `BALLOT` or `BALLOT/POD`.
pub const ANNOTATION_TRANSFER: &str = "synod.dev/transfer-leader";
/// Annotation of a PaxosCluster: a new value requests a new CA. On the CA's Secret: the last value that was acted on.
pub const ANNOTATION_ROTATE: &str = "synod.dev/rotate-ca";
/// Annotation of the Secret with the members' certificates: the CA that issued all of them.
pub const ANNOTATION_ISSUER: &str = "synod.dev/issuer";
/// Annotation of an applied object: the hash of the applied content.
pub const ANNOTATION_APPLIED: &str = "synod.dev/applied";
/// Annotation of every object and pod that the operator builds: the namespace for which it was built. In any other namespace
/// the object is a restored copy.
pub const ANNOTATION_NAMESPACE: &str = "synod.dev/namespace";
/// Annotation of an object with labels or annotations from the spec: their keys, so that they can be removed again.
pub const ANNOTATION_CUSTOM_KEYS: &str = "synod.dev/custom-keys";
/// Annotation of the StatefulSet: [`ClusterName::tls_id`], in case both Secrets are lost.
pub const ANNOTATION_TLS_ID: &str = "synod.dev/tls-id";
/// Annotation of the disruption budget: the pods that it counts.
pub const ANNOTATION_COUNTED: &str = "synod.dev/counted";
/// Annotation of the disruption budget: when [`ANNOTATION_COUNTED`] was written, so that writing the same pods again is a change.
pub const ANNOTATION_COUNTED_AT: &str = "synod.dev/counted-at";
/// Annotation of the StatefulSet: the replicas that the operator wrote last.
pub const ANNOTATION_SIZE: &str = "synod.dev/size";
/// Annotation of the StatefulSet: the generation of the PaxosCluster from which its pods were built.
pub const ANNOTATION_GENERATION: &str = "synod.dev/generation";
/// Annotation of the StatefulSet: the hash of its pod template as the operator built it.
pub const ANNOTATION_TEMPLATE: &str = "synod.dev/template";
/// Annotation of the StatefulSet: the cluster holds a rollout slot, because an operator upgrade is rolling its pods.
pub const ANNOTATION_ROLLOUT_SLOT: &str = "synod.dev/upgrading";
/// Annotation of a member's pod, which changes with the grants so that the kubelet refreshes the pod's volumes.
pub const ANNOTATION_ACCESS_VERSION: &str = "synod.dev/access-version";
/// Annotation of a member's pod, which changes with `spec.backup` for the same purpose.
pub const ANNOTATION_BACKUP_VERSION: &str = "synod.dev/backup-version";
/// Annotation of a PaxosCluster, whose value must be its UID: create the log although an earlier one of this name may have an
/// archive.
pub const ANNOTATION_IGNORE_ARCHIVE: &str = "synod.dev/ignore-archive";
/// Annotation of a PaxosCluster, whose value must be `status.restore.confirmation`: restore what the spec chooses, although
/// the archives have something newer.
pub const ANNOTATION_CONFIRM_RESTORE: &str = "synod.dev/confirm-restore";
/// Annotation of a PaxosCluster: confirmations from `status.changes.pending`, separated by commas.
pub const ANNOTATION_CONFIRM: &str = "synod.dev/confirm";
/// Annotation of a PaxosCluster, as `LOG/SUCCESSOR/INDEX`: another log has taken over by force, so this one is to be demoted.
pub const ANNOTATION_SUCCESSOR: &str = "synod.dev/successor";
/// Annotation of a PaxosCluster, whose value must be `status.restore.newClusterId`, a slash and the id of the source's log:
/// replace that log at once.
pub const ANNOTATION_FORCE_TAKEOVER: &str = "synod.dev/force-takeover";
/// On a PaxosCluster: `NEW-CLUSTER-ID/undo` or `NEW-CLUSTER-ID/skip-unreadable` lets that restore bring erased streams back.
pub const ANNOTATION_ERASURES: &str = "synod.dev/erasures";
/// Annotation of a PaxosCluster, whose value must be `status.sites.term`: make this site the primary one.
pub const ANNOTATION_PROMOTE_SITE: &str = "synod.dev/promote-site";
/// On the StatefulSet: the first version that can read the volumes. It stays the same across rolling upgrades.
pub const ANNOTATION_DATA_VERSION: &str = "synod.dev/data-version";
/// Its value for the members of this version.
pub const DATA_VERSION: &str = "0.4";
/// Name of the sidecar's container.
pub const CONTAINER: &str = "synod";
/// Name of the pod's volume for the ConfigMap.
pub const CONFIG_VOLUME: &str = "synod-config";
/// Name of the volumeClaimTemplate.
pub const PVC: &str = "data";
/// Port for the traffic between members.
pub const PORT_PEER: u16 = 7400;
/// Port of the admin service.
pub const PORT_ADMIN: u16 = 7401;
/// Port of health and metrics.
pub const PORT_HEALTH: u16 = 7402;
/// Port for remote clients.
pub const PORT_CLIENT: u16 = 7403;
/// Port on 127.0.0.1 for the pod's own containers, if they cannot use the socket.
pub const PORT_LOOPBACK: u16 = 7404;
/// Maximum number of members of a cluster, which is the upper bound of `spec.replicas`.
pub const MAX_MEMBERS: u32 = 15;
/// The fewest voters with which a log survives the loss of one.
pub const MIN_REDUNDANT_VOTERS: u32 = 3;
/// The partition of a rolling update that is above every ordinal, so that Kubernetes updates no pod.
pub const FALLBACK_PARTITION: i32 = 10_000;

/// A log as its remote clients name it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogRef {
    /// Namespace of the PaxosCluster.
    pub namespace: String,
    /// Name of the PaxosCluster.
    pub name: String,
}

impl LogRef {
    /// The audience of its ServiceAccount tokens, whose signature already ties them to this Kubernetes cluster.
    pub fn audience(&self) -> String {
        format!("synod.dev/{self}")
    }

    /// Its connection ConfigMap. Neither part can contain a dot, so no two logs have the same one.
    pub fn config_map(&self) -> String {
        format!("synod.{}.{}", self.namespace, self.name)
    }
}

impl std::fmt::Display for LogRef {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// Location of a cluster, from which the names of its objects are derived.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClusterName {
    /// Namespace of the PaxosCluster.
    pub namespace: String,
    /// Name of the PaxosCluster; also of its StatefulSet.
    pub name: String,
    /// UID of the PaxosCluster.
    pub uid: String,
    /// The id in its certificates: the UID of the PaxosCluster for which the first ones were issued. It survives an
    /// adoption, because a running member rejects certificates with another id.
    pub tls_id: String,
    /// DNS domain of the Kubernetes cluster, such as `cluster.local`.
    pub domain: String,
}

impl ClusterName {
    /// The default audience for other issuers, which may also serve a log of this name in another Kubernetes cluster.
    pub fn issuer_audience(&self) -> String {
        format!("{}/{}", self.log_ref().audience(), self.uid)
    }

    /// The names of a new cluster.
    pub fn new(namespace: &str, name: &str, uid: &str, domain: &str) -> ClusterName {
        ClusterName {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            uid: uid.to_owned(),
            tls_id: uid.to_owned(),
            domain: domain.to_owned(),
        }
    }

    /// Name of the pod at an ordinal.
    pub fn pod(&self, ordinal: u32) -> String {
        format!("{}-{ordinal}", self.name)
    }

    /// The ordinal in a pod's name; `None` if the pod does not belong to this cluster.
    pub fn ordinal_of_pod(&self, pod: &str) -> Option<u32> {
        parse_ordinal(pod.strip_prefix(&self.name)?.strip_prefix('-')?)
    }

    /// Name of the PVC at an ordinal.
    pub fn pvc(&self, ordinal: u32) -> String {
        format!("{PVC}-{}-{ordinal}", self.name)
    }

    /// The ordinal in a PVC's name; `None` if the PVC does not belong to this cluster.
    pub fn ordinal_of_pvc(&self, pvc: &str) -> Option<u32> {
        let pod = pvc.strip_prefix(PVC)?.strip_prefix('-')?;
        self.ordinal_of_pod(pod)
    }

    /// The headless Service that gives every pod a DNS name, ready or not.
    pub fn peer_service(&self) -> String {
        format!("{}-peers", self.name)
    }

    /// The application's own Service.
    pub fn client_service(&self) -> String {
        self.name.clone()
    }

    /// The Service for clients outside Kubernetes.
    pub fn external_service(&self) -> String {
        format!("{}-external", self.name)
    }

    /// The log as its remote clients name it.
    pub fn log_ref(&self) -> LogRef {
        LogRef { namespace: self.namespace.clone(), name: self.name.clone() }
    }

    /// The DNS name that resolves to all members, which remote clients in the Kubernetes cluster dial.
    pub fn client_host(&self) -> String {
        format!("{}.{}.svc.{}", self.peer_service(), self.namespace, self.domain)
    }

    /// The URL of the client port at [`ClusterName::client_host`].
    pub fn client_endpoint(&self) -> String {
        format!("https://{}:{PORT_CLIENT}", self.client_host())
    }

    /// The ConfigMap with the peers' addresses.
    pub fn config_map(&self) -> String {
        format!("{}-synod-config", self.name)
    }

    /// The Secret that the pods mount.
    pub fn tls_secret(&self) -> String {
        format!("{}-synod-tls", self.name)
    }

    /// The Secret that holds the CA's key; no pod mounts it.
    pub fn ca_secret(&self) -> String {
        format!("{}-synod-ca", self.name)
    }

    /// DNS name of the pod at an ordinal.
    pub fn host(&self, ordinal: u32) -> String {
        format!("{}.{}.{}.svc.{}", self.pod(ordinal), self.peer_service(), self.namespace, self.domain)
    }

    /// The names of another site of the same log, as far as they are known outside its Kubernetes cluster.
    pub fn of_site(&self, site: &str) -> ClusterName {
        ClusterName { name: site.to_owned(), uid: String::new(), ..self.clone() }
    }

    /// The name that the operator expects in a pod's certificate. It does not include the domain
    /// of the Kubernetes cluster.
    pub fn verified_host(&self, ordinal: u32) -> String {
        format!("{}.{}.{}.svc", self.pod(ordinal), self.peer_service(), self.namespace)
    }

    /// The URI in the certificate of a member's pod. docs: reference/remote-access.md, "Who is trusted".
    pub fn member_uri(&self, ordinal: u32) -> String {
        format!(
            "spiffe://synod.dev/ns/{}/cluster/{}/member/{}",
            self.namespace,
            self.tls_id,
            self.pod(ordinal)
        )
    }

    /// The URI in the operator's own client certificate for this cluster.
    pub fn operator_uri(&self) -> String {
        format!("spiffe://synod.dev/ns/{}/cluster/{}/operator", self.namespace, self.tls_id)
    }

    /// Label selector of the pods, in the form that `/scale` publishes.
    pub fn selector(&self) -> String {
        format!("{LABEL_CLUSTER}={}", self.name)
    }
}

/// The name of the PaxosCluster that a pod belongs to.
pub fn site_of_pod(pod: &str) -> &str {
    pod.rsplit_once('-').map_or(pod, |(site, _)| site)
}

/// Parses `0` to `9999` without leading zeros.
fn parse_ordinal(text: &str) -> Option<u32> {
    let canonical = text == "0" || (!text.starts_with('0') && !text.starts_with('+'));
    if canonical && text.len() <= 4 { text.parse().ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name() -> ClusterName {
        ClusterName::new("ns", "demo", "u", "cluster.local")
    }

    #[test]
    fn ordinals_are_parsed_from_names() {
        let n = name();
        assert_eq!(n.ordinal_of_pod("demo-11"), Some(11));
        assert_eq!(n.ordinal_of_pod("demo-011"), None);
        assert_eq!(n.ordinal_of_pod("demo-x"), None);
        assert_eq!(n.ordinal_of_pod("demo2-1"), None);
        assert_eq!(n.ordinal_of_pvc(&n.pvc(3)), Some(3));
        assert_eq!(n.ordinal_of_pvc("demo-3"), None);
    }
}
