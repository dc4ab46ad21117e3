//! Faults of the links between members.

use super::network::{FaultRates, Link};
use super::swarm::InjectedFault;
use super::{Event, FaultScheduler};
use crate::action::Action;
use crate::faults::Fault;
use crate::violation::Violation;
use std::collections::BTreeSet;
use std::time::Duration;
use synod_paxos::MemberId;
use synod_paxos::messages::Lane;

impl FaultScheduler {
    pub(super) fn partition(&mut self, trouble: InjectedFault, victim: MemberId, running: &[MemberId]) {
        let (fault, permille) = match trouble {
            InjectedFault::Isolate => (Fault::Isolation, 1_000),
            InjectedFault::OneWay => (Fault::OneWayCut, 600),
            InjectedFault::Split => (Fault::Partition, 1_000),
            InjectedFault::Hub => (Fault::HubTopology, 1_000),
            InjectedFault::Chain => (Fault::ChainTopology, 1_000),
            _ => (Fault::PartialPartition, 350),
        };
        self.world.count_fault(fault);
        let side: BTreeSet<MemberId> = running.iter().copied().filter(|_| self.random.chance(500)).collect();
        let mut record: Vec<(u64, MemberId)> = running.iter().map(|m| (self.random.bits(), *m)).collect();
        record.sort_unstable();
        let place = |id: MemberId| record.iter().position(|(_, member)| *member == id).unwrap_or(0);
        let mut links: Vec<Link> = Vec::new();
        for &a in running {
            for &b in running.iter().filter(|b| **b != a) {
                let concerned = match trouble {
                    InjectedFault::Isolate => a == victim || b == victim,
                    InjectedFault::OneWay => a == victim,
                    InjectedFault::Split => side.contains(&a) != side.contains(&b),
                    InjectedFault::Hub => a != victim && b != victim,
                    InjectedFault::Chain => place(a).abs_diff(place(b)) > 1,
                    _ => true,
                };
                if concerned && self.random.chance(permille) {
                    links.push((a, b));
                }
            }
        }
        let breaks = self.random.chance(500);
        for &link in &links {
            self.network.cut(link);
            if breaks {
                let delay = self.random.between(Duration::from_micros(100), self.swarm.timeout);
                self.schedule(delay, Event::Connection { at: link.0, peer: link.1, is_up: false });
            }
        }
        self.note(victim, || format!("{}: cut {}", fault.name(), format_links(&links)));
        let lasting = self.random.between(self.swarm.timeout / 5, self.swarm.lasting);
        self.schedule(lasting, Event::HealLinks(links));
    }

    /// Schedules when `at` finds that the address of `peer` refuses connections, shortly after one broke.
    pub(super) fn schedule_refusal(&mut self, broken: Duration, at: MemberId, peer: MemberId) {
        let incarnation = self.world.members.get(&peer).map_or(0, |m| m.disk.state().incarnation.0);
        let delay = self.random.between(Duration::from_micros(50), Duration::from_millis(3));
        self.schedule(broken + delay, Event::ConnectionRefused { at, peer, incarnation });
    }

    /// Handles a refused connection. A dead process cannot refuse through a cut link. For a live one,
    /// something in front of the link refuses.
    pub(super) fn connection_refused(
        &mut self,
        at: MemberId,
        peer: MemberId,
        incarnation: u64,
    ) -> Result<(), Violation> {
        let lives = self.world.is_running(peer)
            && self.world.members.get(&peer).is_some_and(|m| m.disk.state().incarnation.0 == incarnation);
        let is_open = self.network.is_open(at, peer) && self.network.is_open(peer, at);
        if !(is_open || lives) || !self.world.is_running(at) {
            return Ok(());
        }
        self.record(|| Action::ConnectionRefused { member: at.0, peer: peer.0, incarnation });
        self.world.connection_refused(at, peer, incarnation).map(drop)
    }

    /// Makes a proxy in front of a member refuse some of its peers, while the member is alive and heard.
    pub(super) fn inject_proxy_refusals(&mut self, victim: MemberId) {
        let permille = if self.random.chance(500) { 1_000 } else { 400 };
        for peer in self.world.running() {
            if peer != victim && self.random.chance(permille) {
                let delay = self.random.between(Duration::from_micros(100), self.swarm.near);
                self.schedule(delay, Event::Connection { at: peer, peer: victim, is_up: false });
                self.schedule_refusal(delay, peer, victim);
            }
        }
    }

    pub(crate) fn heal_links(&mut self, links: &[Link]) {
        for &(a, b) in links {
            if self.network.heal_link((a, b)) {
                let delay = self.random.between(Duration::from_millis(1), Duration::from_millis(50));
                self.schedule(delay, Event::Connection { at: a, peer: b, is_up: true });
                self.schedule(delay, Event::Connection { at: b, peer: a, is_up: true });
            }
        }
        self.note(MemberId::NONE, || format!("{} links are healed", links.len()));
    }

    pub(super) fn degrade_network(&mut self) {
        let fault_rates = FaultRates {
            drop: self.random.below(200),
            duplicate: self.random.below(200),
            delay: self.random.below(250),
        };
        self.network.fault_rates = fault_rates;
        self.note(MemberId::NONE, || {
            let FaultRates { drop, duplicate, delay } = fault_rates;
            format!("network: of 1000 messages {drop} lost, {duplicate} duplicated, {delay} delayed")
        });
        let lasting = self.random.between(self.swarm.timeout / 2, self.swarm.lasting);
        self.schedule(lasting, Event::ClearFaultRates);
    }

    /// Stalls streams between a member and some others: everything sent there arrives later.
    pub(super) fn hold(&mut self, victim: MemberId, running: &[MemberId]) {
        let lanes: &[Lane] = match self.random.below(5) {
            0 => &[Lane::Control],
            1 => &[Lane::Data],
            2 => &[Lane::Bulk],
            _ => &[Lane::Control, Lane::Data, Lane::Bulk],
        };
        let permille = if self.random.chance(500) { 1_000 } else { 400 };
        let ways = self.random.below(3);
        let mut links: Vec<Link> = Vec::new();
        for &peer in running.iter().filter(|peer| **peer != victim) {
            for (way, link) in [(1, (victim, peer)), (2, (peer, victim))] {
                if (ways == 0 || ways == way) && self.random.chance(permille) {
                    lanes.iter().for_each(|lane| self.network.hold(link, *lane));
                    links.push(link);
                }
            }
        }
        self.note(victim, || format!("{lanes:?} stand still: {}", format_links(&links)));
        let lasting = self.random.between(self.swarm.timeout / 5, self.swarm.lasting * 2);
        self.schedule(lasting, Event::Release(links));
    }

    /// Resumes streams: the waiting messages arrive soon, in any order.
    pub(super) fn release(&mut self, matches: impl Fn(Link) -> bool) {
        for (incoming, number) in self.network.release(matches) {
            let soon = self.random.between(Duration::from_micros(50), self.swarm.near);
            self.schedule(soon, Event::Deliver(incoming, number));
        }
    }

    /// Makes links of a member, or any links, break and recover repeatedly.
    pub(super) fn begin_flapping(&mut self, victim: MemberId, running: &[MemberId]) {
        self.world.count_fault(Fault::Flapping);
        let own = self.random.chance(600);
        let permille = if self.random.chance(500) { 1_000 } else { 400 };
        let mut links: Vec<Link> = Vec::new();
        for &a in running {
            for &b in running.iter().filter(|b| **b != a) {
                if (!own || a == victim || b == victim) && self.random.chance(permille) {
                    links.push((a, b));
                }
            }
        }
        let times = 2 * (1 + u32::try_from(self.random.below(6)).unwrap_or(0));
        self.note(victim, || format!("flapping: {}", format_links(&links)));
        self.toggle_links(links, times);
    }

    /// Cuts the links if an even number of turns is left, and repairs them otherwise.
    pub(super) fn toggle_links(&mut self, links: Vec<Link>, left: u32) {
        let longest = match left.is_multiple_of(2) {
            true if left == 0 || self.settling => return,
            true => {
                links.iter().for_each(|link| self.network.cut(*link));
                self.swarm.timeout
            }
            // Often only long enough for one or two messages.
            false => {
                self.heal_links(&links);
                if self.random.chance(500) { self.swarm.heartbeat * 2 } else { self.swarm.timeout }
            }
        };
        let pause = self.random.between(self.swarm.heartbeat / 2, longest);
        self.schedule(pause, Event::Flap(links, left - 1));
    }
}

/// Formats links by the members at their ends.
fn format_links(links: &[Link]) -> String {
    links.iter().map(|(a, b)| format!("{}>{}", a.0, b.0)).collect::<Vec<_>>().join(" ")
}
