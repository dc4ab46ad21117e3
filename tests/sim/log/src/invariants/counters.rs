//! What each member must remember of the others' write counters, by which an old copy of a volume is quarantined
//! (docs: design/recovery.md, "Identity and amnesia").
//!
//! This follows the messages that were delivered and not what members have stored: whatever a leader had heard
//! when it sent a heartbeat is on the receiver's disk with its next write.

use crate::violation::{Violation, violation};
use std::collections::{BTreeMap, BTreeSet};
use synod_paxos::messages::Heartbeat;
use synod_paxos::{Ballot, Incoming, MemberId, Message, Node, WriteCounter};

type Table = BTreeMap<MemberId, WriteCounter>;

/// The counters on their way through one member.
#[derive(Debug, Default)]
struct Stages {
    /// From votes and heartbeat responses that it has received.
    heard: Table,
    /// Its newest heartbeat, and what it had heard by then.
    announced: Option<((Ballot, u64), Table)>,
    /// From heartbeats that it has received: not written yet, being written, and durable.
    received: Table,
    writing: Table,
    durable: Table,
}

/// The counters that members must remember.
#[derive(Debug, Default)]
pub struct Counters {
    members: BTreeMap<MemberId, Stages>,
    /// Members whose disks were rolled back, which may therefore be quarantined.
    forgetful: BTreeSet<MemberId>,
}

fn raise(table: &mut Table, other: impl IntoIterator<Item = (MemberId, WriteCounter)>) {
    for (member, written) in other {
        let known = table.entry(member).or_default();
        *known = written.max(*known);
    }
}

impl Counters {
    /// Records a message that a member sends.
    pub fn on_sent(&mut self, from: MemberId, node: &Node, message: &Message) {
        let (Message::Heartbeat(Heartbeat { ballot, sequence, .. }), Some(system)) = (message, node.system())
        else {
            return;
        };
        let stages = self.members.entry(from).or_default();
        if stages.announced.as_ref().is_none_or(|(id, _)| *id != (*ballot, *sequence)) {
            let mut heard = stages.heard.clone();
            heard.retain(|member, _| system.configurations().latest().members.contains_key(member));
            stages.announced = Some(((*ballot, *sequence), heard));
        }
    }

    /// Records a message that an active member receives and does not drop.
    pub fn on_delivered(&mut self, Incoming { from, to, counters, message, .. }: &Incoming) {
        match message {
            Message::Accepted(_) | Message::HeartbeatReply(_) => {
                raise(&mut self.members.entry(*to).or_default().heard, [(*from, counters.written)]);
            }
            Message::Heartbeat(Heartbeat { ballot, sequence, .. }) => {
                let announced = self.members.get(from).and_then(|stages| stages.announced.clone());
                if let Some((_, heard)) = announced.filter(|(id, _)| *id == (*ballot, *sequence)) {
                    raise(&mut self.members.entry(*to).or_default().received, heard);
                }
            }
            _ => {}
        }
    }

    /// Records that a member has issued a write.
    pub fn on_write(&mut self, member: MemberId) {
        let stages = self.members.entry(member).or_default();
        raise(&mut stages.writing, std::mem::take(&mut stages.received));
    }

    /// Records that every write of a member is durable.
    pub fn on_synced(&mut self, member: MemberId) {
        let stages = self.members.entry(member).or_default();
        raise(&mut stages.durable, std::mem::take(&mut stages.writing));
    }

    /// Forgets what a member had in memory.
    pub fn on_crash(&mut self, member: MemberId) {
        let stages = self.members.entry(member).or_default();
        *stages = Stages { durable: std::mem::take(&mut stages.durable), ..Stages::default() };
    }

    /// Records that a member has lost the end of its WAL, which is no reason to quarantine it.
    pub fn on_lost_tail(&mut self, member: MemberId) {
        self.members.remove(&member);
    }

    /// Records that a member's disk was rolled back.
    pub fn on_data_loss(&mut self, member: MemberId) {
        self.members.remove(&member);
        self.forgetful.insert(member);
    }

    /// The write counter of `of` that must be on the disk of `member`.
    pub fn required_write_counter(&self, member: MemberId, of: MemberId) -> WriteCounter {
        self.members.get(&member).and_then(|stages| stages.durable.get(&of).copied()).unwrap_or_default()
    }

    /// Checks a member that is quarantined because of its counters.
    ///
    /// # Errors
    /// Returns a violation if its disk was not rolled back.
    pub fn check_quarantined(&self, member: MemberId, why: &str) -> Result<(), Violation> {
        match self.forgetful.contains(&member) {
            true => Ok(()),
            false => violation("an intact disk is never quarantined", format!("{member:?}: {why}")),
        }
    }
}
