//! Reviews the changes of the list of sites and of their backup, which only the primary site applies.

use std::collections::BTreeMap;

use synod_proto::admin::v1::SpecRecord;
use synod_types::Settings;

use super::gate::{Change, Gate, Relation};
use super::record::Record;
use crate::crd::{Backup, Site, SiteRecord, describe_sites};
use crate::model::names::{ClusterId, ClusterName, site_of_pod};
use crate::model::report::Report;
use crate::validate::{Desired, Part, SiteLayout};

impl Record {
    /// The sites of the log `id`. A restore and a recovery keep the record, but not the members that it speaks of.
    pub(super) fn sites_of(&self, id: ClusterId) -> Option<&SiteRecord> {
        self.sites.as_ref().filter(|sites| sites.log_id == id.to_string())
    }
}

/// The sites and the limits in the record of the log `id`.
pub(crate) fn read_sites(
    encoded: &SpecRecord,
    id: ClusterId,
) -> Result<(Option<SiteRecord>, BTreeMap<String, String>), serde_json::Error> {
    let record = Record::parse(&encoded.data)?;
    Ok((record.sites_of(id).cloned(), record.limits))
}

/// The record that makes `site` the primary one.
pub(in crate::plan) fn with_primary(
    encoded: &SpecRecord,
    site: &ClusterName,
) -> Result<SpecRecord, serde_json::Error> {
    let mut record = Record::parse(&encoded.data)?;
    if let Some(sites) = &mut record.sites {
        // The new primary's spec may be out of date, so it meets the log as that of a restored one does.
        record.owner = Some(std::mem::replace(&mut sites.primary_uid, site.uid.clone()));
        (sites.primary, sites.term) = (site.name.clone(), next_term(encoded));
    }
    Ok(record.encode_after(encoded))
}

/// A term is the version of the record that begins it, so no term of a log is ever repeated.
fn next_term(encoded: &SpecRecord) -> i64 {
    i64::try_from(encoded.version + 1).unwrap_or(i64::MAX)
}

/// Updates the sites in the record.
pub(super) fn review(gate: &mut Gate<'_>, desired: &Desired, leader: &Report, encoded: &SpecRecord) {
    let stored = gate.stored.sites_of(gate.cluster);
    gate.record.sites = stored.cloned();
    let Some(layout) = desired.sites.as_ref().filter(|_| !desired.is_invalid(Part::Sites)) else { return };
    let name = &desired.name;
    if let Some(wanted) = &layout.wanted
        && let Some(why) = why_not_applicable(wanted, name, leader)
    {
        return gate.block("sites".to_owned(), why);
    }
    gate.record.sites = match stored {
        Some(stored) => next_record(gate, stored, desired, layout, leader),
        None => layout.wanted.clone().map(|list| SiteRecord {
            log_id: gate.cluster.to_string(),
            primary: name.name.clone(),
            primary_uid: name.uid.clone(),
            term: next_term(encoded),
            list,
            dropped: Vec::new(),
            backup: layout.wanted_backup.clone(),
        }),
    };
}

fn why_not_applicable(wanted: &[Site], own: &ClusterName, leader: &Report) -> Option<String> {
    if leader.format_level < Settings::DEMOTE_VOTER_LEVEL {
        let level = Settings::DEMOTE_VOTER_LEVEL;
        return Some(format!(
            "sites need format level {level}: raise it as docs/operate/upgrade.md describes"
        ));
    }
    let is_listed = wanted.iter().any(|site| site.name == own.name);
    (!is_listed).then(|| format!("the list lacks the primary site {}: promote another site first", own.name))
}

/// `None` once a spec without sites has become true.
fn next_record(
    gate: &mut Gate<'_>,
    stored: &SiteRecord,
    desired: &Desired,
    layout: &SiteLayout,
    leader: &Report,
) -> Option<SiteRecord> {
    let name = &desired.name.name;
    let alone = || {
        let replicas = desired.spec.replicas.min(desired.spec.max_voters).unsigned_abs();
        let domain = stored.listed(name).and_then(|site| site.domain.clone());
        vec![Site { name: name.clone(), voters: replicas.max(1), domain }]
    };
    let wanted = layout.wanted.clone().unwrap_or_else(alone);
    let members = leader.config.iter().flat_map(|config| &config.members);
    let has_members = |site: &Site| members.clone().any(|member| site_of_pod(&member.name) == site.name);
    let is_list_permitted = permit_list(gate, &stored.list, &wanted, has_members);
    let is_backup_permitted =
        permit_backup(gate, stored.backup.as_ref(), layout.wanted_backup.as_ref(), name);
    let mut next = stored.clone();
    if is_list_permitted {
        next.list = wanted;
    }
    if is_backup_permitted {
        next.backup.clone_from(&layout.wanted_backup);
    }
    // The addresses of a dropped site are needed until its last member has left.
    let dropped = stored.all().filter(|site| next.listed(&site.name).is_none() && has_members(site));
    next.dropped = dropped.cloned().collect();
    let is_ordinary =
        layout.wanted.is_none() && is_list_permitted && is_backup_permitted && next.dropped.is_empty();
    (!is_ordinary).then_some(next)
}

/// Dropping a site without members, as after a recovery, removes nothing, and so needs no confirmation.
fn permit_list(
    gate: &mut Gate<'_>,
    stored: &[Site],
    wanted: &[Site],
    has_members: impl Fn(&Site) -> bool,
) -> bool {
    inject!(SiteDroppedUnconfirmed, return true);
    let is_wanted = |site: &&Site| wanted.iter().any(|other| other.name == site.name);
    let dropped: Vec<&str> = stored
        .iter()
        .filter(|site| !is_wanted(site) && has_members(site))
        .map(|site| site.name.as_str())
        .collect();
    let (from, to) = (describe_sites(stored), describe_sites(wanted));
    let values = format!("from {from} to {to}");
    let message = if !dropped.is_empty() {
        format!("drops {}, whose members are removed from the log", dropped.join(" and "))
    } else if from != to && gate.relation == Relation::Inherited {
        format!("changes the list {values}")
    } else {
        return true;
    };
    gate.confirm(Change { field: "sites".to_owned(), values, message })
}

/// A site that never had the right backup in its spec may have been promoted since.
fn permit_backup(gate: &mut Gate<'_>, stored: Option<&Backup>, wanted: Option<&Backup>, own: &str) -> bool {
    let Some(stored) =
        stored.filter(|stored| wanted.is_none_or(|wanted| !wanted.is_same_archive(stored, own)))
    else {
        return true;
    };
    let describe =
        |backup: &Backup| format!("{} with the name {}", backup.url, backup.name.as_deref().unwrap_or(own));
    let values = format!("from {} to {}", describe(stored), wanted.map_or("none".to_owned(), describe));
    let name = stored.name.as_deref().unwrap_or(own);
    let message = format!(
        "changes the backup of all sites {values}, which ends the present archive; to keep that, spec.backup needs its url and the \
         name {name}"
    );
    gate.confirm(Change { field: "backup".to_owned(), values, message })
}
