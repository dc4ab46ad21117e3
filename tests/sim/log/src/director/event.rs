//! The events of a simulation, in the order of their times.

use super::network::Link;
use super::swarm::InjectedFault;
use crate::action::Command;
use std::cmp::Ordering;
use synod_paxos::{Incoming, MemberId, RequestId};

/// A scheduled event.
#[derive(Debug)]
pub(crate) enum Event {
    Deliver(Box<Incoming>, u64),
    Wake(MemberId, u64),
    Synced(MemberId, u64),
    Read(MemberId, u64),
    Search(MemberId, u64),
    Connection {
        at: MemberId,
        peer: MemberId,
        is_up: bool,
    },
    /// `at` finds that `peer` refuses connections, as if its process in that incarnation had ended.
    ConnectionRefused {
        at: MemberId,
        peer: MemberId,
        incarnation: u64,
    },
    Client(usize),
    ClientTimeout {
        client: usize,
        request: RequestId,
    },
    Restart(MemberId),
    CopyVolume(MemberId),
    Crash(MemberId, u64, bool),
    NextFault,
    /// The actors of the workloads take their turns.
    Turns,
    HealLinks(Vec<Link>),
    ClearFaultRates,
    DiskRecovered(MemberId),
    Space(SpaceEvent),
    Operate,
    /// A fault for this member; chosen at random if `None`.
    InjectFault(MemberId, Option<InjectedFault>),
    /// The stalled streams on these links resume.
    Release(Vec<Link>),
    /// These links break or recover; this repeats as often as the number says.
    Flap(Vec<Link>, u32),
    /// An operator's call.
    Admin(MemberId, Command),
    /// The peers of this member suspect that it is dead.
    Suspect(MemberId),
    /// The next leader of a duel gets the change that the first one has.
    RivalChange,
    /// Both leaders of a duel have got their change, or had enough time for it.
    EndContest,
    /// A person has checked a halted member, and restarts it.
    RestartHalted(MemberId),
}

#[derive(Debug)]
pub(super) struct Scheduled {
    pub(super) at: u64,
    pub(super) number: u64,
    pub(super) event: Event,
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Scheduled {}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Scheduled {
    /// The earliest event is the greatest, so that it leaves the heap first.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.number).cmp(&(self.at, self.number))
    }
}

/// A scheduled event that concerns volumes.
#[derive(Debug)]
pub(crate) enum SpaceEvent {
    /// All members measure their free space.
    Measure,
    /// Another program deletes its file from this member's volume.
    Free(MemberId),
}
