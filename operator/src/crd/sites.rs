//! `spec.sites` and `status.sites`: one log in several Kubernetes clusters.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::Backup;

/// The sites of a log. A site is a PaxosCluster that runs some of its members.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Sites {
    /// The id of the log: `status.clusterId` of the PaxosCluster that has created it.
    #[schemars(length(max = 36))]
    pub log_id: String,

    /// All sites, including this one. The list of the primary site is in force, and the others should have the same.
    #[schemars(length(min = 1, max = 7), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub list: Vec<Site>,
}

/// One site of a log.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Site {
    /// The name of its PaxosCluster, which has the same namespace as this one.
    #[schemars(length(max = 40), extend("pattern" = "^[a-z]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,

    /// The number of its members that vote, in place of `maxVoters`. Its further members only receive the log.
    #[schemars(with = "i32", range(min = 0, max = 15))]
    pub voters: u32,

    /// The DNS domain in which the other sites find its pods, as POD.DOMAIN with the ports 7400 and 7401. By default it is that of
    /// the site's headless Service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 200), extend("pattern" = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*\.?$"))]
    pub domain: Option<String>,
}

/// The sites as the log records them. The status has a copy, so that a site knows the others while the log has no quorum.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteRecord {
    /// The log for which it was written. A log that is restored or recovered from that one has no sites at first.
    pub log_id: String,

    /// The site that applies the list, the settings, the retention, the queues and the schedules.
    pub primary: String,

    /// The UID of its PaxosCluster.
    #[serde(rename = "primaryUID")]
    pub primary_uid: String,

    /// A number that rises with each promotion. A site becomes primary if its annotation synod.dev/promote-site has this value.
    pub term: i64,

    /// The list in force.
    #[schemars(length(max = 7))]
    pub list: Vec<Site>,

    /// The sites that were dropped from the list, and still have members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dropped: Vec<Site>,

    /// The backup that all sites use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Backup>,
}

impl SiteRecord {
    /// Whether the PaxosCluster with this UID is the primary site. A later one of the same name is not.
    pub fn is_primary(&self, uid: &str) -> bool {
        self.primary_uid == uid
    }

    /// The site of this name, if it is in the list.
    pub fn listed(&self, name: &str) -> Option<&Site> {
        self.list.iter().find(|site| site.name == name)
    }

    /// The number of voters that a site should have.
    pub fn voters_of(&self, name: &str) -> u32 {
        self.listed(name).map_or(0, |site| site.voters)
    }

    /// The listed sites and the dropped ones.
    pub fn all(&self) -> impl Iterator<Item = &Site> {
        self.list.iter().chain(&self.dropped)
    }
}

/// A list in one line, such as `east (2 voters), west (1 voter)`. Its order has no meaning, so it is sorted.
pub fn describe_sites(list: &[Site]) -> String {
    let describe = |Site { name, voters, domain }: &Site| {
        let plural = if *voters == 1 { "" } else { "s" };
        let domain = domain.as_ref().map(|domain| format!(", {domain}")).unwrap_or_default();
        format!("{name} ({voters} voter{plural}{domain})")
    };
    let mut sites: Vec<String> = list.iter().map(describe).collect();
    sites.sort();
    sites.join(", ")
}
