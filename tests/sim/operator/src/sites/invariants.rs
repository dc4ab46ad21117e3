//! What a user expects of a log with several sites, checked against the true state after each request and each second.

use std::collections::BTreeMap;

use synod_operator::crd::SiteRecord;
use synod_operator::members::MemberRequest;
use synod_operator::model::names::{MemberId, site_of_pod};

use super::Sites;
use crate::members::{Log, majority};
use crate::world::{MAX_REPORTING_LAG, has_application};

/// Time after an accident in which a stop that was permitted before it may still cost the quorum, in milliseconds.
const ACCIDENT_WINDOW: i64 = 15_000;

/// The history that the invariants need.
#[derive(Default)]
pub(super) struct Checker {
    /// The time of the last crash, partition or loss.
    pub(super) last_accident: i64,
    /// All confirmations that the user has given.
    pub(super) confirmations: String,
    /// The sites for which the user has requested a promotion that has not happened.
    pub(super) promotions: Vec<&'static str>,
    /// Each record of the sites, with the time from which it was in force.
    records: Vec<(i64, Option<SiteRecord>)>,
    /// The version of the last of them.
    record_version: u64,
    /// Since when each member has followed the leader without a break.
    following_since: BTreeMap<MemberId, i64>,
    had_quorum: bool,
}

impl Checker {
    /// Whether `holds` was true of the record at some time since `since`. An operator cannot know of a later one.
    fn was_true_since(&self, since: i64, holds: impl Fn(Option<&SiteRecord>) -> bool) -> bool {
        let first = self.records.iter().rposition(|(from, _)| *from < since).unwrap_or(0);
        self.records.is_empty() || self.records[first..].iter().any(|(_, record)| holds(record.as_ref()))
    }

    fn record(&self) -> Option<&SiteRecord> {
        self.records.last()?.1.as_ref()
    }
}

impl Sites {
    /// Checks what must hold at all times. `cause` is what has just happened.
    pub(super) fn check_state(&mut self, cause: &str) {
        if let Some(why) = self.world.members.violations.first() {
            self.fail("chosen entries are never lost", why.clone());
        }
        if self.world.members.logs.len() > 1 + self.recoveries {
            self.fail("the sites have one log", format!("{:?}", self.world.members.logs.keys()));
        }
        let (Some(log), now) = (self.world.members.logs.get(&self.log), self.world.now) else { return };
        let (members, checker) = (&self.world.members, &mut self.checker);
        let following = log.config().members.iter().filter(|m| members.follows_leader(self.log, m.member));
        let since = |member| checker.following_since.get(&member).copied().unwrap_or(now);
        checker.following_since = following.map(|m| (m.member, since(m.member))).collect();
        let has_quorum = members.can_elect(log);
        let is_excused = now - checker.last_accident.max(self.world.permit_timed_out_at) < ACCIDENT_WINDOW
            || log.voters().len() <= 2;
        let has_record_changed = std::mem::replace(&mut checker.record_version, log.jobs.record.version)
            != log.jobs.record.version;
        if std::mem::replace(&mut checker.had_quorum, has_quorum) && !has_quorum && !is_excused {
            self.fail("no voluntary stop costs the quorum", cause.to_owned());
        }
        if has_record_changed {
            self.check_new_record();
        }
        self.check_archive();
    }

    fn check_new_record(&mut self) {
        let new = self.record();
        if let Some(old) = self.checker.record().cloned() {
            let stays =
                |site: &str| new.as_ref().map_or(site == old.primary, |new| new.listed(site).is_some());
            if let Some(dropped) =
                old.list.iter().find(|site| !stays(&site.name) && self.members_at(&site.name) != (0, 0))
                && !self.checker.confirmations.contains("sites-")
            {
                self.fail("a site with members is dropped only with a confirmation", dropped.name.clone());
            }
            if let Some(new) = new.as_ref().filter(|new| new.primary_uid != old.primary_uid) {
                match self.checker.promotions.iter().position(|site| *site == new.primary) {
                    Some(request) => drop(self.checker.promotions.remove(request)),
                    None => self.fail("only a user makes a site primary", new.primary.clone()),
                }
            }
        }
        self.checker.records.push((self.world.now, new));
    }

    /// A leader without the backup would let the log trim what the archive lacks, and any voter may come to lead.
    fn check_archive(&mut self) {
        if self.base_spec["backup"].is_null() || self.checker.confirmations.contains("backup-") {
            return;
        }
        let has_other_archive = |site: &&&str| {
            let file = self.world.backup_file(site).unwrap_or_default();
            self.members_at(site).0 > 0
                && self.cluster(site).is_object()
                && self.cluster(site)["status"]["sites"].is_object()
                && file["backup"]["location"]["name"] != "ns/demo"
        };
        let Some(site) = self.world.sites.iter().find(has_other_archive).copied() else { return };
        if self.pods(site).iter().any(|(_, pod)| self.world.members.processes.contains_key(pod)) {
            self.fail("every voter archives to the same place", site.to_owned());
        }
    }

    /// Checks a request that the operator of `site` has made in a reconcile that `began` then. `before` is the log before it.
    pub(super) fn check_request(&mut self, site: &str, began: i64, request: &MemberRequest, before: &Log) {
        let has_changed_members = self.log().is_some_and(|log| log.config() != before.config());
        let was_primary =
            self.checker.was_true_since(began, |record| record.is_none_or(|r| r.primary == site));
        match request {
            MemberRequest::AddLearner(..) | MemberRequest::Promote(_) if has_changed_members => {
                if !self
                    .checker
                    .was_true_since(began, |record| record.is_none_or(|r| r.listed(site).is_some()))
                {
                    self.fail("only a listed site adds members", site.to_owned());
                }
            }
            MemberRequest::Remove(change) | MemberRequest::DemoteVoter(change) if has_changed_members => {
                self.check_departure(site, began, change.member, before);
            }
            MemberRequest::ChangeSettings { .. }
            | MemberRequest::SetRetention(..)
            | MemberRequest::SetTiering(..)
            | MemberRequest::ApplyJobs(_)
                if !was_primary =>
            {
                self.fail("only the primary site applies its spec", site.to_owned())
            }
            _ => {}
        }
    }

    /// Checks that a member had to lose its vote or its place, and that nothing was lost with it.
    fn check_departure(&mut self, site: &str, began: i64, member: MemberId, before: &Log) {
        let (Some(old), Some(log)) = (before.config().get(member), self.log().cloned()) else { return };
        let home = site_of_pod(&old.name);
        let is_dropped =
            |record: Option<&SiteRecord>| record.is_some_and(|record| record.listed(home).is_none());
        if home != site && !self.checker.was_true_since(began, is_dropped) {
            self.fail("a member of another site stays unless that is dropped", old.name.clone());
        }
        let since = self.checker.following_since.get(&member);
        if since.is_none_or(|since| *since >= began - MAX_REPORTING_LAG) {
            return;
        }
        let serves = self.world.pod_of(member).is_some_and(|(_, pod)| has_application(pod));
        if serves
            && log.config().get(member).is_none()
            && self.checker.last_accident < began - MAX_REPORTING_LAG
        {
            self.fail("the socket works until the application exits", old.name.clone());
        }
        let lacking = &self.world.members.lacking_checkpoint;
        let holders = log.config().voters().filter(|voter| !lacking.contains(&voter.name)).count();
        if old.voter && !lacking.contains(&old.name) && holders < majority(log.voters().len()) {
            self.fail("a quorum keeps every checkpoint", format!("{} has lost its vote", old.name));
        }
        let is_complete = |record: Option<&SiteRecord>| {
            let mut others = record.iter().flat_map(|record| &record.list).filter(|other| other.name != home);
            others.all(|other| self.members_at(&other.name).0 >= other.voters as usize)
        };
        if old.voter && !self.checker.was_true_since(began, is_complete) {
            self.fail("a working voter stays while another site lacks voters", old.name.clone());
        }
    }
}
