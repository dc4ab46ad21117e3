//! Explains why a cluster has no quorum or no leader.

use std::collections::BTreeSet;

use crate::model::names::MemberId;
use crate::model::report::{MemberState, Report};

use super::view::{View, majority, unreachable_reason};
use super::{Blocker, BlockerKind};

/// What to do if a pod at another site has another log. A second recovery would leave two logs that both take appends.
pub(crate) fn recovered_elsewhere(pod: &str) -> String {
    format!(
        "{pod} has another log: if this log was recovered there, delete this site with its volumes and add it again, and otherwise \
         stop that pod before a recovery"
    )
}

impl View<'_> {
    /// Why the membership cannot be changed now: too few voters respond, or there is no leader.
    pub fn quorum_blocker(&self) -> Option<Blocker> {
        if self.are_all_unreachable() {
            return Some(Blocker::new(BlockerKind::Unreachable, self.explain_all_unreachable()));
        }
        let voters = self.voters();
        if voters.is_empty() {
            return Some(Blocker::new(BlockerKind::QuorumLost, self.explain_unknown_configuration()));
        }
        let connected = voters.intersection(&self.connected).count();
        if connected < majority(voters.len()) {
            return Some(self.minority_blocker(&voters, connected));
        }
        if self.leader.is_none() {
            return Some(Blocker::new(BlockerKind::NoLeader, self.explain_no_leader()));
        }
        None
    }

    /// Whether the operator reaches no member, although the kubelets report enough of them as ready. The problem is then the
    /// network, not the log.
    fn are_all_unreachable(&self) -> bool {
        let sidecar_ready =
            self.observed.pods.values().filter(|pod| pod.sidecar_ready && !pod.deleting).count();
        self.observed.all_reports().next().is_none() && sidecar_ready >= majority(self.max_possible_voters())
    }

    fn explain_all_unreachable(&self) -> String {
        // A member's TLS alert may be lost when it closes the connection, so the error of another member may say more.
        let is_about_tls = |why: &str| why.contains("alert") || why.contains("certificate");
        let telling = self.observed.unreachable.iter().min_by_key(|(_, why)| !is_about_tls(why));
        let cause = match telling {
            Some((_, why)) if is_about_tls(why) => " because a certificate is rejected",
            _ => "",
        };
        let example = match telling {
            Some((ordinal, why)) => format!(" ({}: {why})", self.desired.name.pod(*ordinal)),
            None => String::new(),
        };
        format!(
            "the operator reaches no member{cause}, but their kubelets report them as ready: appends probably continue{example}"
        )
    }

    fn explain_unknown_configuration(&self) -> String {
        let mut why = "no member that knows the configuration is reachable".to_owned();
        if let Some(ordinal) = (0..self.size()).find(|ordinal| self.cause(*ordinal).is_some()) {
            why += &format!(" ({})", unreachable_reason(self, ordinal));
        }
        if let Some(remote) = self.unreachable_sites(|_| true) {
            return format!("{why} ({remote})");
        }
        if let Some(advice) = self.archive_advice() {
            why += &format!("; if all volumes are lost, {advice}");
        }
        why
    }

    /// The blocker while only a minority of the voters is connected.
    fn minority_blocker(&self, voters: &BTreeSet<MemberId>, connected: usize) -> Blocker {
        let needed = majority(voters.len());
        let is_active_voter =
            |report: &&Report| report.state == MemberState::Active && voters.contains(&report.member);
        let active = self.observed.all_reports().map(|(_, report)| report).filter(is_active_voter).count();
        // A partitioned leader takes the others for lost, but they can elect another one.
        if active >= needed
            && let Some((leader, _)) = self.leader
        {
            let pod = self.desired.pod_name(leader);
            let why = format!("a quorum is reachable, but {pod} leads and is not connected to it");
            return Blocker::new(BlockerKind::NoLeader, why);
        }
        let mut why = format!("{connected} of {} voters are reachable, {needed} are needed", voters.len());
        let unreachable = (0..self.size()).filter(|ordinal| !self.observed.reports.contains_key(ordinal));
        let mut reasons: Vec<String> = unreachable.map(|ordinal| unreachable_reason(self, ordinal)).collect();
        reasons.extend(self.unreachable_sites(|_| true));
        if !reasons.is_empty() {
            why += &format!(" ({})", reasons.join("; "));
        }
        let mut remote = self.observed.all_reports().filter(|(pod, _)| pod.own().is_none());
        if let Some((pod, _)) = remote.find(|(_, report)| report.has_other_log(self.cluster)) {
            why += &format!("; {}", recovered_elsewhere(&self.desired.pod_name(pod)));
        }
        Blocker::new(BlockerKind::QuorumLost, why)
    }

    fn explain_no_leader(&self) -> String {
        let Some(leader) = self.unreachable_leader else {
            return "a quorum is reachable and is electing a leader".to_owned();
        };
        let pod = self.pod_of(leader);
        let why = self.unreachable_sites(|name| pod.as_deref() == Some(name)).map(|why| format!(" ({why})"));
        let pod = pod.map(|pod| format!(" of {pod}"));
        format!(
            "member {leader}{} leads, but the operator cannot reach it{}",
            pod.unwrap_or_default(),
            why.unwrap_or_default()
        )
    }
}
