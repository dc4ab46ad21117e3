//! Leases: members that granted one promise to no other candidate for a while, so the leader may answer reads
//! locally (docs: design/protocol.md, "Leases and reads"; Chandra, Griesemer, Redstone: *Paxos Made Live*, section
//! 5.2).

use crate::node::Node;
use crate::node::shared::Shared;
use crate::storage::{Gated, Write};
use crate::types::{Ballot, Instant, MemberId};
use alloc::collections::BTreeMap;
use core::time::Duration;

/// The leases that this member has granted, and those that it gave up as a leader.
#[derive(Debug, Clone)]
pub(crate) struct Leases {
    /// Grants that may still be valid: their ballots, and when they expire by this member's clock.
    grants: BTreeMap<Ballot, Instant>,
    /// Until then, a grant from before this member's restart may still be valid, for any leader.
    restart: Instant,
    /// The longest lease that may be granted. It is on disk, because a restart has to wait that long.
    durable: Duration,
    issued: Duration,
    /// The ballot for which this leader gave up its leases.
    given_up: Option<Ballot>,
}

impl Leases {
    pub(crate) fn new(now: Instant, longest: Duration) -> Leases {
        let restart = now.after(longest);
        inject!(RestartWaitSkipped, restart = now);
        Leases { grants: BTreeMap::new(), restart, durable: longest, issued: longest, given_up: None }
    }

    /// Grants the leader of `ballot` a lease from now on, if it asks for one. Returns false if none is
    /// granted: when the disk makes no progress, or when the lease is longer than a restart of this member
    /// would wait.
    pub(crate) fn grant(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        ballot: Ballot,
        span: Duration,
    ) -> bool {
        if span.is_zero() || shared.disk.is_stalled(now, shared.settings().timeout / 2) {
            return false;
        }
        if span > self.durable {
            // After a restart this member waits for the length that is on disk. So store the new length first, and grant the lease
            // with a later heartbeat.
            if span > self.issued {
                self.issued = span;
                shared.disk.write(Write::Lease(span));
                shared.disk.defer_until_durable(Gated::Lease(span));
            }
            return false;
        }
        debug_assert!(self.durable <= self.issued, "a length is issued before it is durable");
        self.grants.retain(|_, until| *until > now);
        let until = self.grants.entry(ballot).or_insert(now);
        *until = now.after(span).max(*until);
        true
    }

    pub(crate) fn note_durable(&mut self, span: Duration) {
        self.durable = self.durable.max(span);
    }

    fn remaining_wait(
        &self,
        now: Instant,
        candidate: MemberId,
        leader_transfer: Option<Ballot>,
    ) -> Option<Duration> {
        inject!(LeaseForgotten, return None);
        let mut until = self.restart;
        for (ballot, expires) in &self.grants {
            // A lease protects its holder from other candidates, unless the holder has asked one of them to take over.
            let is_waived = ballot.member == candidate || Some(*ballot) == leader_transfer;
            if !is_waived {
                until = until.max(*expires);
            }
        }
        (until > now).then(|| until.since(now))
    }

    /// The length of the lease that the leader of `ballot` asks for with a heartbeat; zero for none.
    pub(crate) fn requested_duration(&self, shared: &Shared, ballot: Ballot) -> Duration {
        let given_up = self.given_up == Some(ballot);
        inject!(LeaseAfterLeaderTransfer, given_up = false);
        let wanted = shared.state().settings().leases && !given_up;
        if wanted { shared.settings().timeout } else { Duration::ZERO }
    }

    /// Gives up leases for the rest of this leader's ballot.
    pub(crate) fn relinquish(&mut self, ballot: Ballot) {
        self.given_up = Some(ballot);
    }
}

/// Returns how long a lease of `span` lasts for its holder if clock rates differ by at most `drift` percent.
pub(crate) fn effective_duration(span: Duration, drift: u32) -> Duration {
    span.saturating_sub(span * drift / 100)
}

impl Node {
    /// How long `candidate` must wait before it can get a promise. A leadership transfer lifts only the grants of the
    /// ballot whose leader asked for it.
    pub(crate) fn remaining_lease_wait(
        &self,
        now: Instant,
        candidate: MemberId,
        leader_transfer: Option<Ballot>,
    ) -> Option<Duration> {
        // Evidence that the leader is dead shortens no lease: the evidence may be wrong, and the leader may still serve reads.
        inject!(
            EvidenceOverLease,
            if self.election.evidence.is_leader_suspected() {
                return None;
            }
        );
        self.leases.remaining_wait(now, candidate, leader_transfer)
    }

    /// Whether a quorum of conf(chosen_through + 1) promises to no other member now. Each grant counts from
    /// when the answered heartbeat was *sent*, and is shortened by the drift between two clocks.
    pub(crate) fn has_lease(&self, now: Instant) -> bool {
        let Some(proposer) = self.serving_proposer() else { return false };
        if self.leases.requested_duration(&self.shared, proposer.ballot).is_zero() {
            return false;
        }
        let me = self.shared.me;
        let configuration = self.shared.current_configuration();
        if !configuration.is_voter(me) {
            return false;
        }
        // This member needs no grant from itself: it steps down when it promises a higher ballot.
        let has_granted = |voter: &MemberId| {
            *voter == me || proposer.progress.get(voter).is_some_and(|peer| peer.lease_until > now)
        };
        let grants = configuration.voters().filter(has_granted).count();
        grants >= configuration.quorum()
    }
}
