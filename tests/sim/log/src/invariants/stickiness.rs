//! Leader stickiness: a member that hears from a leader grants no pre-vote to another candidate.

use crate::violation::{Violation, violation};
use std::collections::BTreeMap;
use std::time::Duration;
use synod_paxos::messages::{Accept, Heartbeat, HeartbeatReply, PreVote, PreVoteReply};
use synod_paxos::{Ballot, Instant, MemberId, Message};

/// The last leader that a member heard.
#[derive(Clone, Copy, Debug)]
struct LastHeartbeat {
    ballot: Ballot,
    /// When it was heard, by the member's own clock.
    at: Instant,
    /// Whether there was later evidence that its process is gone.
    gone: bool,
}

/// Which leaders the members hear, according to the heartbeats that they answer.
#[derive(Debug, Default)]
pub struct LeaderStickiness {
    /// The receiver and ballot of the heartbeat that is being processed, if its leader has a quorum.
    beat: Option<(MemberId, Ballot)>,
    heard: BTreeMap<MemberId, LastHeartbeat>,
    /// The highest ballot from whose leader each member has received a message.
    speakers: BTreeMap<MemberId, Ballot>,
}

impl LeaderStickiness {
    /// Records a message that is delivered to `to`.
    pub fn on_delivered(&mut self, to: MemberId, message: &Message) {
        self.beat = None;
        // A leader that hands over to itself has stepped down, and releases its followers.
        if let Message::PreVote(PreVote { ballot, leader_transfer: Some(former), .. }) = message
            && ballot.member == former.member
            && let Some(heard) = self.heard.get_mut(&to)
        {
            heard.gone |= heard.ballot == *former;
        }
        if let Message::Heartbeat(Heartbeat { ballot, has_quorum, .. })
        | Message::Accept(Accept { ballot, has_quorum, .. }) = message
        {
            let speaker = self.speakers.entry(to).or_insert(*ballot);
            *speaker = (*speaker).max(*ballot);
            if *has_quorum && matches!(message, Message::Heartbeat(_)) {
                self.beat = Some((to, *ballot));
            }
        }
    }

    /// Records evidence at member `at` that the process of `peer` is gone.
    pub fn connection_refused(&mut self, at: MemberId, peer: MemberId) {
        let speaks = self.speakers.get(&at).is_some_and(|ballot| ballot.member == peer);
        if let Some(heard) = self.heard.get_mut(&at) {
            heard.gone |= speaks || heard.ballot.member == peer;
        }
    }

    /// Forgets what a member had heard, because its process ended.
    pub fn on_crash(&mut self, member: MemberId) {
        self.heard.remove(&member);
        self.speakers.remove(&member);
    }

    /// Checks a message that `from` sends at `now` by its own clock; `timeout` is its election timeout.
    ///
    /// # Errors
    /// Returns a violation if it would promise to another candidate while it hears a leader.
    pub fn on_sent(
        &mut self,
        from: MemberId,
        now: Instant,
        timeout: Duration,
        message: &Message,
    ) -> Result<(), Violation> {
        match message {
            Message::HeartbeatReply(HeartbeatReply { ballot, .. }) if self.beat == Some((from, *ballot)) => {
                let newer = self.heard.get(&from).is_none_or(|heard| heard.ballot <= *ballot);
                if newer {
                    self.heard.insert(from, LastHeartbeat { ballot: *ballot, at: now, gone: false });
                }
            }
            Message::PreVoteReply(PreVoteReply { willing: true, .. }) => {
                let heard =
                    self.heard.get(&from).filter(|heard| !heard.gone && now.since(heard.at) < timeout);
                if let Some(heard) = heard {
                    let evidence = format!("{from:?} would promise to another, and has just heard {heard:?}");
                    return violation("a member that hears a leader grants no pre-vote", evidence);
                }
            }
            _ => {}
        }
        Ok(())
    }
}
