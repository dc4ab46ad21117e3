//! The operator's credentials for the members of a cluster.

use super::{Credentials, Target};
use crate::model::names::ClusterName;
use crate::model::observation::ObservedPod;
use crate::model::report::Trust;
use crate::model::sites::RemotePod;
use crate::tls::CertifiedKey;
use crate::validate::Desired;

/// How the operator connects to members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
    /// Over TLS, with one of these sets of credentials, newest first.
    Tls(Vec<MemberAccess>),
    /// `tls.mode: Disabled`.
    Plain,
    /// There is no CA yet, so no pod can have started.
    NotYet,
}

/// One set of credentials for the members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberAccess {
    /// How far a member that accepts them is in a CA rotation.
    pub trust: Trust,
    /// The operator's certificate and the CA that it trusts.
    pub credentials: Credentials,
}

impl MemberAccess {
    pub(crate) fn new(trust: Trust, ca: String, key_pair: CertifiedKey) -> MemberAccess {
        MemberAccess { trust, credentials: Credentials { ca, key_pair } }
    }
}

/// How to reach the member in a pod, with the credentials that correspond to `trust` or with the only ones;
/// `None` while the pod has no address.
pub fn target(
    desired: &Desired,
    ordinal: u32,
    pod: &ObservedPod,
    access: &Access,
    trust: Trust,
) -> Option<Target> {
    target_at(&desired.name, ordinal, pod.ip.clone()?, access, trust)
}

/// As [`target`], for a pod at another site.
pub(crate) fn remote_target(
    desired: &Desired,
    pod: RemotePod,
    access: &Access,
    trust: Trust,
) -> Option<Target> {
    let site = desired.sites.as_ref()?.others.get(pod.site)?;
    let address = format!("{}.{}", site.name.pod(pod.ordinal), site.domains.first()?);
    target_at(&site.name, pod.ordinal, address, access, trust)
}

fn target_at(name: &ClusterName, ordinal: u32, ip: String, access: &Access, trust: Trust) -> Option<Target> {
    let credentials = match access {
        Access::Tls(candidates) => {
            let candidate = candidates.iter().find(|w| w.trust == trust).or(candidates.first())?;
            Some(candidate.credentials.clone())
        }
        Access::Plain => None,
        Access::NotYet => return None,
    };
    Some(Target { pod: name.pod(ordinal), ip, host: name.verified_host(ordinal), credentials })
}
