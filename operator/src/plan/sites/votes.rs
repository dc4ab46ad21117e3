//! When a site may get a vote, and when it may give one up.

use crate::crd::OperationType;
use crate::model::names::{MemberId, site_of_pod};
use crate::model::report::Report;
use crate::model::sites::PodRef;
use crate::plan::{Blocker, BlockerKind, View, majority};

fn describe_missing_link(pod: &str, other: &str) -> String {
    format!("{pod} is not connected to {other}: check the network between them on port 7400")
}

impl View<'_> {
    /// Why a learner of this site must not vote yet. The leader sees neither a missing link between two other sites, nor a site
    /// that cannot reach the archive, and either would show only when the leader's site is lost.
    pub(in crate::plan) fn why_learner_cannot_vote(&self, ordinal: u32, learner: &Report) -> Option<String> {
        inject!(SiteVotesUnchecked, return None);
        if !self.desired.has_other_sites() {
            return None;
        }
        let pod = self.desired.name.pod(ordinal);
        // It has begun to stop as a learner, without the permit.
        if self.staying_pod(ordinal).is_none() && !mutant!(StoppingLearnerPromoted) {
            return Some(format!("{pod} is stopping"));
        }
        // A log that has lost a voter is better off with any replacement.
        if self.running_operation().is_some_and(|running| running.kind == OperationType::Replace) {
            return None;
        }
        if let Some(voter) = self.unlinked_voter(learner) {
            return Some(describe_missing_link(&pod, &voter));
        }
        let location = &self.desired.backup.as_ref()?.location;
        let state = self.observed.backups.get(&ordinal).and_then(|report| report.backup.as_ref());
        match state.map(|state| (&state.problem, &state.archive)) {
            Some((None, Some(_))) => None,
            Some((Some(problem), _)) => {
                Some(format!("{pod} cannot use {location}: {}", problem.describe("spec.backup")))
            }
            _ => Some(format!("{pod} has not read the archive in {location} yet")),
        }
    }

    /// The pod of a healthy voter to which a member is not connected.
    fn unlinked_voter(&self, member: &Report) -> Option<String> {
        let is_linked = |voter| member.peers.iter().any(|peer| peer.member == voter && peer.connected);
        let mut others = self.voters().into_iter().filter(|voter| *voter != member.member);
        self.pod_of(others.find(|voter| self.is_healthy(*voter) && !is_linked(*voter))?)
    }

    /// Describes two working voters that are not connected to each other. Each follows the leader, so the permit counts both,
    /// but they may be unable to elect another one.
    pub(crate) fn missing_link(&self) -> Option<String> {
        inject!(MissingLinkIgnored, return None);
        let works = |report: &Report| self.is_voter(report.member) && self.is_healthy(report.member);
        let mut working = self.observed.all_reports().filter(|(_, report)| works(report));
        let (pod, other) = working.find_map(|(pod, report)| Some((pod, self.unlinked_voter(report)?)))?;
        Some(describe_missing_link(&self.desired.pod_name(pod), &other))
    }

    /// Why no voter at `leaving` may lose its vote yet: another site must get its votes first.
    pub(crate) fn missing_voters_blocker(&self, leaving: &str) -> Option<Blocker> {
        inject!(VoteTakenBeforeOthersHaveTheirs, return None);
        if let Some(why) = self.missing_link() {
            return Some(Blocker::new(BlockerKind::VotersMissing, why));
        }
        let others = self.site_record()?.list.iter().filter(|site| site.name != leaving);
        let mut counts = others.map(|site| (site, self.count_healthy(&self.voters_at(&site.name))));
        let (site, working) = counts.find(|(site, working)| *working < site.voters as usize)?;
        let why = format!(
            "{leaving} keeps its votes while the site {} has {working} of {} working voters",
            site.name, site.voters
        );
        Some(Blocker::new(BlockerKind::VotersMissing, why))
    }

    /// Whether a quorum of the other voters is known to have all history files and checkpoints of a voter. Unlike within one
    /// site, a voter that does not answer may be a whole new site that has none of them.
    pub(in crate::plan) fn do_other_voters_have_files(&self, leaving: MemberId) -> bool {
        inject!(RemoteFilesAssumed, return true);
        let missing_files = |member| self.observed.volume_of(member).map(|volume| volume.missing_files);
        let missing_anyway = missing_files(leaving).unwrap_or(0);
        let mut rest = self.voters();
        rest.remove(&leaving);
        let is_complete =
            |voter: &&MemberId| missing_files(**voter).is_some_and(|count| count <= missing_anyway);
        rest.iter().filter(is_complete).count() >= majority(rest.len())
    }

    /// Whether the site of a pod has more voters than the list gives it.
    pub(in crate::plan) fn is_at_site_with_excess_votes(&self, pod: PodRef) -> bool {
        let Some(record) = self.site_record().filter(|_| self.desired.has_other_sites()) else {
            return false;
        };
        let name = self.desired.pod_name(pod);
        let site = site_of_pod(&name);
        self.voters_at(site).len() > record.voters_of(site) as usize
    }
}
