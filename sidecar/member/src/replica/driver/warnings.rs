//! Logs one warning for each problem of replication that lasts.

use super::StatusReport;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_paxos::{Instant, MemberId};

/// Time between two checks. A status is too expensive for each iteration of the driver.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long a problem lasts before it is logged, so that a failover or a restart usually logs nothing. It is constant, because
/// only the log depends on it.
const MIN_DURATION: Duration = Duration::from_secs(10);
/// Twice the lag of a healthy voter when every sync takes 2 s.
const MAX_LAG: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Problem {
    Behind,
    LeaderUnreachable(MemberId),
    VoterLagging(MemberId),
}

struct Occurrence {
    since: Instant,
    is_logged: bool,
}

/// The problems that the last check has found.
pub(super) struct Warnings {
    last_check: Instant,
    problems: BTreeMap<Problem, Occurrence>,
}

impl Warnings {
    pub(super) fn new(now: Instant) -> Warnings {
        Warnings { last_check: now, problems: BTreeMap::new() }
    }

    pub(super) fn is_check_due(&self, now: Instant) -> bool {
        now.since(self.last_check) >= CHECK_INTERVAL
    }

    pub(super) fn check(&mut self, now: Instant, report: &StatusReport, is_behind: bool) {
        let mut found = lagging_voters(report);
        found.extend(report.status.unreachable_leader.map(Problem::LeaderUnreachable));
        found.extend(is_behind.then_some(Problem::Behind));
        for problem in self.record(now, &found) {
            log(problem, report);
        }
    }

    /// Records the current problems, and returns those that are due to be logged.
    fn record(&mut self, now: Instant, found: &[Problem]) -> Vec<Problem> {
        self.last_check = now;
        self.problems.retain(|problem, _| found.contains(problem));
        let mut due = Vec::new();
        for &problem in found {
            let occurrence =
                self.problems.entry(problem).or_insert(Occurrence { since: now, is_logged: false });
            if !occurrence.is_logged && now.since(occurrence.since) >= MIN_DURATION {
                occurrence.is_logged = true;
                due.push(problem);
            }
        }
        due
    }
}

/// A voter that is not connected is left out: the loss of its connection is the cause.
fn lagging_voters(report: &StatusReport) -> Vec<Problem> {
    let Some((configuration, _)) = &report.configuration else { return Vec::new() };
    let is_voter = |member| configuration.members.get(&member).is_some_and(|configured| configured.voter);
    let peers = report.status.peers.iter();
    peers
        .filter(|peer| peer.connected && is_voter(peer.member) && peer.lag.is_some_and(|lag| lag > MAX_LAG))
        .map(|peer| Problem::VoterLagging(peer.member))
        .collect()
}

fn log(problem: Problem, report: &StatusReport) {
    match problem {
        Problem::Behind => tracing::warn!(
            "this member is behind the log, and rejects writes until it has caught up: check its disk, its CPU and its \
             link to the leader"
        ),
        Problem::LeaderUnreachable(leader) => tracing::warn!(
            "{} cannot reach the leader {}, so appends and linearizable reads fail here: check the network between them",
            report.name_of(report.status.member),
            report.name_of(leader)
        ),
        Problem::VoterLagging(voter) => {
            let peer = report.status.peers.iter().find(|peer| peer.member == voter);
            tracing::warn!(
                lag_seconds = peer.and_then(|peer| peer.lag).map(|lag| lag.as_secs()),
                lag_entries = peer.and_then(|peer| peer.lag_entries),
                round_trip = peer.and_then(|peer| peer.round_trip).map(tracing::field::debug),
                "the voter {} lags, so the loss of another voter may stop the log until it has caught up: check its disk, \
                 its CPU and the bandwidth of its link",
                report.name_of(voter)
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_is_logged_once_when_it_has_lasted() {
        let start = Instant(0);
        let mut warnings = Warnings::new(start);
        let mut is_logged = |seconds, found: &[Problem]| {
            !warnings.record(start.after(Duration::from_secs(seconds)), found).is_empty()
        };
        let behind = [Problem::Behind];
        assert!(!is_logged(0, &behind));
        assert!(!is_logged(8, &[]));
        assert!(!is_logged(10, &behind), "it was interrupted");
        assert!(is_logged(20, &behind));
        assert!(!is_logged(60, &behind));
        assert!(!is_logged(62, &[]));
        assert!(!is_logged(64, &behind));
        assert!(is_logged(74, &behind), "it has returned");
    }
}
