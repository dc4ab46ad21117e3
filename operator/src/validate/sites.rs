//! Validates `spec.sites`, and combines it with the sites that the log records. docs: design/sites.md.
//!
//! Each site has its own copy of the spec, and any of them may be out of date. So the list and the backup that are in force come
//! from the log's record, of which the status has a copy. The spec only says what this site would like them to be.

use std::collections::BTreeSet;

use super::Invalid;
use crate::crd::{
    Backup, MemberRole, PaxosClusterSpec, PaxosClusterStatus, Site, SiteRecord, Sites, StoreAccess,
};
use crate::model::names::{ClusterId, ClusterName, MAX_MEMBERS};
use crate::model::sites::RemotePod;

/// Another site of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtherSite {
    /// Its names.
    pub name: ClusterName,
    /// The domains of its pods. The first is in force; a second one is the spec's, by which a user can correct the record.
    pub domains: Vec<String>,
    /// The ordinals of its configured members, and of the pods that it starts first.
    pub ordinals: BTreeSet<u32>,
}

/// The sites of a log, as one of them knows them.
#[derive(Clone, Debug, PartialEq)]
pub struct SiteLayout {
    /// The log's id.
    pub log: ClusterId,
    /// The list in the spec; `None` if the spec has no valid one.
    pub wanted: Option<Vec<Site>>,
    /// The backup in the spec, with its name filled in.
    pub wanted_backup: Option<Backup>,
    /// The record, as of the last status.
    pub recorded: Option<SiteRecord>,
    /// The other sites of the record and of the spec.
    pub others: Vec<OtherSite>,
    /// The domain in which the other sites find the pods of this one, if it is not the default.
    pub own_domain: Option<String>,
    /// The number of members that this site keeps even if `replicas` asks for fewer, because the others need its votes.
    pub min_replicas: u32,
}

impl SiteLayout {
    /// The pod of this name at another site.
    pub fn remote_pod(&self, pod: &str) -> Option<RemotePod> {
        let mut sites = self.others.iter().enumerate();
        sites.find_map(|(site, other)| Some(RemotePod { site, ordinal: other.name.ordinal_of_pod(pod)? }))
    }

    /// The pods at the other sites that are expected to run.
    pub(crate) fn expected_pods(&self) -> impl Iterator<Item = RemotePod> {
        let sites = self.others.iter().enumerate();
        sites.flat_map(|(site, other)| other.ordinals.iter().map(move |&ordinal| RemotePod { site, ordinal }))
    }

    /// The number of voters that the list in force gives this site.
    pub(super) fn own_voters(&self, name: &ClusterName) -> Option<u32> {
        Some(self.recorded.as_ref()?.voters_of(&name.name))
    }
}

fn min_replicas(
    spec: &PaxosClusterSpec,
    record: &SiteRecord,
    name: &ClusterName,
    status: &PaxosClusterStatus,
) -> u32 {
    inject!(SiteScaledBelowItsVoters, return 0);
    // A scale-down takes each vote away in turn, but hibernation would stop the remaining voters at once.
    let voters =
        status.members.iter().filter(|member| member.role == MemberRole::Voter && spec.replicas == 0);
    let highest_voter = voters.filter_map(|member| name.ordinal_of_pod(&member.pod)).max();
    record.voters_of(&name.name).max(highest_voter.map_or(0, |ordinal| ordinal + 1))
}

/// The sites of the log, if it has any. Puts the backup that all of them use into `spec`.
pub(super) fn resolve(
    spec: &mut PaxosClusterSpec,
    name: &ClusterName,
    status: Option<&PaxosClusterStatus>,
    report: impl FnOnce(Invalid),
) -> Option<SiteLayout> {
    let no_status = PaxosClusterStatus::default();
    let status = status.unwrap_or(&no_status);
    let checked = spec.sites.as_ref().and_then(|sites| check(sites, status).map_err(report).ok());
    let recorded = status.sites.clone().filter(|record| status.cluster_id.as_ref() == Some(&record.log_id));
    let (log, wanted) = match checked {
        Some((log, list)) => (log, Some(list)),
        None => (recorded.as_ref()?.log_id.parse().ok()?, None),
    };
    let mut wanted_backup = spec.backup.clone();
    if let Some(backup) = &mut wanted_backup {
        backup.name.get_or_insert_with(|| name.name.clone());
    }
    if let Some(record) = &recorded
        && !mutant!(SiteUsesItsOwnBackup)
    {
        spec.backup = backup_in_force(wanted_backup.clone(), record, name);
    }
    let known: Vec<&Site> =
        recorded.iter().flat_map(SiteRecord::all).chain(wanted.iter().flatten()).collect();
    let own_domain = known.iter().find(|site| site.name == name.name).and_then(|site| site.domain.clone());
    let others = other_sites(&known, name, status);
    let shared = recorded.as_ref().filter(|_| !others.is_empty());
    let min_replicas = shared.map_or(0, |record| min_replicas(spec, record, name, status));
    Some(SiteLayout { log, wanted, wanted_backup, recorded, others, own_domain, min_replicas })
}

/// The log's id and the list, if they are valid.
fn check(sites: &Sites, status: &PaxosClusterStatus) -> Result<(ClusterId, Vec<Site>), Invalid> {
    let Sites { log_id, list } = sites;
    let parse = |id: &String| id.parse::<ClusterId>().ok();
    let named = parse(log_id).ok_or_else(|| Invalid::Malformed {
        field: "sites.logId",
        value: log_id.clone(),
        hint: "it must be the log's UUID, which is status.clusterId at its other sites",
    })?;
    let own = status.cluster_id.as_ref().and_then(parse);
    // The site at which the log was recovered keeps its spec.
    let is_former = status.former_cluster_ids.iter().any(|id| parse(id) == Some(named));
    if let Some(own) = own.filter(|own| *own != named && !is_former) {
        return Err(Invalid::Sites(format!("logId is {named}, but this site has the log {own}")));
    }
    let voters: u32 = list.iter().map(|site| site.voters).sum();
    if !(1..=MAX_MEMBERS).contains(&voters) {
        return Err(Invalid::Sites(format!("the list has {voters} voters, and needs 1 to {MAX_MEMBERS}")));
    }
    Ok((own.unwrap_or(named), list.clone()))
}

/// `known` may name a site twice; then the first entry is in force.
fn other_sites(known: &[&Site], own: &ClusterName, status: &PaxosClusterStatus) -> Vec<OtherSite> {
    let mut others: Vec<OtherSite> = Vec::new();
    for site in known.iter().filter(|site| site.name != own.name) {
        let name = own.of_site(&site.name);
        let domain = site.domain.clone().unwrap_or_else(|| name.client_host());
        match others.iter_mut().find(|other| other.name == name) {
            Some(other) if other.domains.contains(&domain) => {}
            Some(other) => other.domains.push(domain),
            None => {
                let configured =
                    status.remote_members.iter().filter_map(|member| name.ordinal_of_pod(&member.pod));
                let ordinals = configured.chain(0..site.voters.max(1)).collect();
                others.push(OtherSite { name, domains: vec![domain], ordinals });
            }
        }
    }
    others
}

/// Any site may come to lead. A leader with another archive, or with none, would let the log trim what the archive still lacks.
fn backup_in_force(wanted: Option<Backup>, record: &SiteRecord, own: &ClusterName) -> Option<Backup> {
    let is_primary = record.is_primary(&own.uid);
    let Some(recorded) = &record.backup else { return wanted.filter(|_| is_primary) };
    let Some(wanted) = wanted.filter(|wanted| wanted.is_same_archive(recorded, &own.name)) else {
        return Some(recorded.clone());
    };
    if is_primary {
        return Some(wanted);
    }
    // A site has its own way to the store, but must not upload in the clear what the primary encrypts.
    let encryption =
        recorded.access.encryption.clone().map(|keys| wanted.access.encryption.clone().unwrap_or(keys));
    let access = StoreAccess { encryption, kms_key_id: recorded.access.kms_key_id.clone(), ..wanted.access };
    Some(Backup { access, ..recorded.clone() })
}
