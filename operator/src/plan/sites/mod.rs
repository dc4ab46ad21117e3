//! The rules for a log with several sites. docs: design/sites.md.
//!
//! A site is a PaxosCluster that runs some members of a log. Its operator manages only its own pods, and counts quorums over
//! all members. Operators never talk to each other. What they must agree on is in the log: the configuration, the record with the
//! list of sites and the primary one, and the permit to stop a voter.

mod join;
mod removal;
mod stops;
mod votes;

use std::collections::BTreeSet;

use super::{BlockerKind, Decision, Step, View, changes};
use crate::crd::{OperationType, SiteRecord};
use crate::model::names::{MemberId, site_of_pod};
use crate::model::report::ConfigMember;
use crate::model::sites::{LogRecord, PodRef};

pub(super) use join::join;
pub(super) use removal::remove_dropped;
pub(super) use stops::{min_available, permit_for, wait_for_other_sites};

/// What a site may do to its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// It applies its spec to the log, as the PaxosCluster of a log without sites does.
    Primary,
    /// It adds and removes its own members.
    Listed,
    /// It only removes its own members.
    Unlisted,
    /// The record could not be read.
    Unknown,
}

/// Makes sure that the later phases plan with the list that is in force, and promotes this site on request.
pub(super) fn follow_record(view: &View<'_>) -> Decision {
    let (kind, observed) = (OperationType::Configure, view.observed);
    let Some(record) = &observed.sites.record else {
        if view.desired.sites.is_none() || view.quorum_blocker().is_some() {
            return Decision::Idle;
        }
        return Decision::wait(
            BlockerKind::SiteUnreachable,
            "the log's list of sites cannot be read",
            kind,
            None,
        );
    };
    if record.sites != observed.status.sites {
        return Decision::step(Step::RecordSites, kind, None);
    }
    // The request names the term that it ends, so an annotation that stays in Git never promotes again.
    let is_requested = record.sites.as_ref().is_some_and(|sites| {
        inject!(PromotionRepeated, return observed.sites.promotion.is_some());
        observed.sites.promotion == Some(sites.term)
    });
    if is_requested
        && view.standing() == Standing::Listed
        && let (Some((via, _)), Some(cluster)) = (view.leader, view.cluster)
        && let Ok(record) = changes::with_primary(&record.encoded, &view.desired.name)
    {
        return Decision::step(Step::PromoteSite { via, cluster, record }, kind, None);
    }
    Decision::Idle
}

impl<'a> View<'a> {
    pub(crate) fn standing(&self) -> Standing {
        let name = &self.desired.name;
        match (&self.observed.sites.record, self.leader) {
            (Some(LogRecord { sites: Some(sites), .. }), _) => {
                if sites.is_primary(&name.uid) || mutant!(EverySiteIsPrimary) {
                    Standing::Primary
                } else if sites.listed(&name.name).is_some() {
                    Standing::Listed
                } else {
                    Standing::Unlisted
                }
            }
            _ if self.desired.sites.is_none() => Standing::Primary,
            // Until the log records its sites, it has only one.
            (Some(_), Some((PodRef::Own(_), _))) => Standing::Primary,
            (Some(_), Some((PodRef::Remote(_), _))) => Standing::Unlisted,
            (None, _) | (_, None) => Standing::Unknown,
        }
    }

    /// Whether this site applies the log's settings.
    pub(crate) fn is_primary(&self) -> bool {
        self.standing() == Standing::Primary
    }

    /// The log's sites, as they were read in this reconcile or else in an earlier one.
    pub(crate) fn site_record(&self) -> Option<&'a SiteRecord> {
        match &self.observed.sites.record {
            Some(record) => record.sites.as_ref(),
            None => self.desired.sites.as_ref()?.recorded.as_ref(),
        }
    }

    /// The configured members that are not in a pod or on a volume of this site, and were not added for one.
    pub(crate) fn remote_members(&self) -> impl Iterator<Item = &'a ConfigMember> {
        let members = self.config.map_or(&[][..], |config| &config.members);
        members.iter().filter(|member| !self.member_ordinals.contains_key(&member.member))
    }

    /// Ids of the voters at this site.
    pub(crate) fn own_voters(&self) -> BTreeSet<MemberId> {
        let mut voters = self.voters();
        if self.desired.has_other_sites() {
            voters.retain(|voter| self.member_ordinals.contains_key(voter));
        }
        voters
    }

    /// Ids of the voters at the site of this name.
    pub(crate) fn voters_at(&self, site: &str) -> BTreeSet<MemberId> {
        if site == self.desired.name.name {
            return self.own_voters();
        }
        let at_site =
            self.remote_members().filter(|member| member.voter && site_of_pod(&member.name) == site);
        at_site.map(|member| member.member).collect()
    }

    /// The name of the pod of a member at any site.
    pub(crate) fn pod_of(&self, member: MemberId) -> Option<String> {
        match self.member_ordinals.get(&member) {
            Some(ordinal) => Some(self.desired.name.pod(*ordinal)),
            None => Some(self.config?.get(member)?.name.clone()),
        }
    }

    pub(super) fn is_at_primary(&self, pod: PodRef) -> bool {
        self.site_record().is_some_and(|record| record.primary == site_of_pod(&self.desired.pod_name(pod)))
    }
}
