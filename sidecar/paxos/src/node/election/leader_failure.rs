//! Evidence that the leader's process is gone: a reason to pre-vote at once instead of after an election
//! timeout (docs: design/protocol.md, "Evidence of a dead leader").
//!
//! It only moves a pre-vote forward. Leases, promises and the election timer work as without it.

use crate::node::Node;
use crate::node::shared::Shared;
use crate::types::{Ballot, Incarnation, Instant, MemberId};
use core::time::Duration;

/// Evidence that the process of the last heard leader is gone.
#[derive(Debug)]
pub(crate) struct FailureEvidence {
    /// The highest ballot whose leader has sent a message.
    last_leader: Ballot,
    suspicion: Option<Suspicion>,
}

#[derive(Clone, Copy, Debug)]
struct Suspicion {
    /// The leader's ballot.
    ballot: Ballot,
    /// When this member pre-votes next because of the evidence; `None` leaves that to the election timer.
    due: Option<Instant>,
    /// The pause after that pre-vote.
    pause: Duration,
}

/// Divisor of the heartbeat interval that gives the longest random delay of a first pre-vote. All peers of a
/// killed process notice within milliseconds, and with the delay the first usually pre-votes before the
/// others begin.
const PRE_VOTE_JITTER_DIVISOR: u32 = 8;
/// Divisor of the heartbeat interval that gives the pause after a first pre-vote without a quorum. The pause
/// doubles each time, up to an election timeout.
const FIRST_RETRY_DIVISOR: u32 = 4;

impl FailureEvidence {
    pub(crate) fn none() -> FailureEvidence {
        FailureEvidence { last_leader: Ballot::ZERO, suspicion: None }
    }

    /// Records a message from the leader of `ballot`, which withdraws evidence against it and earlier
    /// leaders. A leader with a quorum withdraws any evidence: a later one may have failed before this member
    /// promised it anything.
    pub(crate) fn note_leader_message(&mut self, ballot: Ballot, has_quorum: bool) {
        self.last_leader = self.last_leader.max(ballot);
        inject!(EvidenceOutlives, return);
        self.suspicion.take_if(|suspicion| ballot >= suspicion.ballot || has_quorum);
    }

    /// Withdraws the evidence against `member`, which can be reached again.
    pub(crate) fn withdraw(&mut self, member: MemberId) {
        self.suspicion.take_if(|suspicion| suspicion.ballot.member == member);
    }

    /// Whether the last heard leader appears to be gone.
    pub(crate) fn is_leader_suspected(&self) -> bool {
        self.suspicion.is_some()
    }

    /// When a pre-vote is due because of evidence.
    pub(crate) fn pre_vote_deadline(&self) -> Option<Instant> {
        self.suspicion.and_then(|suspicion| suspicion.due)
    }

    /// Records that the process of `member` is gone, if that is the last heard leader.
    fn add(&mut self, shared: &mut Shared, now: Instant, member: MemberId, promised: Ballot) {
        let (leader, heartbeat) = (self.last_leader, shared.settings().heartbeat);
        let is_leader = leader.member == member;
        inject!(EvidenceOfAnother, is_leader = true);
        if !is_leader || self.suspicion.is_some_and(|suspicion| suspicion.ballot == leader) {
            return;
        }
        // Give a candidate that was promised since then a chance.
        let due = if promised > leader {
            None
        } else {
            let jitter = shared.random.duration_up_to(heartbeat / PRE_VOTE_JITTER_DIVISOR);
            Some(now.after(jitter))
        };
        self.suspicion = Some(Suspicion { ballot: leader, due, pause: heartbeat / FIRST_RETRY_DIVISOR });
    }

    /// Schedules the pre-vote after one that is due now. If the dead leader has a lease, it is repeated once
    /// that has expired.
    fn schedule_retry(&mut self, shared: &mut Shared, now: Instant, lease: Option<Duration>) {
        let Some(suspicion) = &mut self.suspicion else { return };
        if let Some(wait) = lease {
            let stagger = shared.settings().heartbeat / PRE_VOTE_JITTER_DIVISOR;
            suspicion.due = Some(now.after(wait + shared.random.duration_up_to(stagger)));
        } else {
            // Exponential backoff, until the election timer is as fast.
            let again = now.after(suspicion.pause + shared.random.duration_up_to(suspicion.pause));
            suspicion.due = (suspicion.pause < shared.settings().timeout).then_some(again);
            suspicion.pause *= 2;
        }
    }

    /// Postpones this member's pre-vote by a heartbeat interval, because it is willing to promise to another
    /// candidate.
    pub(crate) fn postpone_pre_vote(&mut self, shared: &mut Shared, now: Instant) {
        let heartbeat = shared.settings().heartbeat;
        if let Some(Suspicion { due: Some(due), .. }) = &mut self.suspicion {
            *due = now.after(heartbeat + shared.random.duration_up_to(heartbeat)).max(*due);
        }
    }

    /// Leaves the next pre-vote to the election timer, because this member has promised a candidate.
    pub(crate) fn defer_to_timer(&mut self) {
        if let Some(suspicion) = &mut self.suspicion {
            suspicion.due = None;
        }
    }
}

impl Node {
    /// A connection to `member` broke, and its address refuses new ones. This counts only against the last
    /// heard leader, in its latest known incarnation, and only until the leader sends a message.
    pub(crate) fn handle_peer_gone(&mut self, now: Instant, member: MemberId, incarnation: Incarnation) {
        let known = self.peers.of(member).incarnation;
        if incarnation >= known && !self.shared.connected.contains(&member) {
            self.election.evidence.add(&mut self.shared, now, member, self.promised);
        }
    }

    /// Starts a pre-vote because of failure evidence, if this member may campaign now.
    pub(crate) fn pre_vote_on_evidence(&mut self, now: Instant) {
        let lease = self.remaining_lease_wait(now, self.shared.me, None);
        self.election.evidence.schedule_retry(&mut self.shared, now, lease);
        if self.proposer.is_none() && self.may_campaign(now, None) {
            self.start_pre_vote(now, None);
        }
    }
}
