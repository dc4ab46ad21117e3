//! The network between members: it drops, duplicates, delays and reorders messages, and cuts links in one
//! direction.

use crate::coverage::Coverage;
use crate::director::swarm::Swarm;
use crate::faults::Fault;
use crate::random::Random;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_paxos::messages::Lane;
use synod_paxos::{Incoming, MemberId};

/// A directed link.
pub type Link = (MemberId, MemberId);

/// Current rates of faults, in permille of messages.
#[derive(Clone, Copy, Debug, Default)]
pub struct FaultRates {
    /// Lost messages.
    pub drop: u64,
    /// Messages that are delivered twice.
    pub duplicate: u64,
    /// Messages that are delayed and overtaken by others.
    pub delay: u64,
}

/// Maximum number of bytes that wait on a lane of a link with a limited rate, like the transport's queue; a
/// kilobyte represents a megabyte.
const MAX_LANE_BYTES: u64 = 16 << 10;

/// A message in transit, with its number in the record.
pub type Packet = (Box<Incoming>, u64);

/// The state of all links.
#[derive(Debug, Default)]
pub struct Network {
    /// Directed links that are cut, with the number of cuts on each.
    cuts: BTreeMap<Link, u32>,
    /// Stalled streams, with their waiting messages, oldest first.
    holds: BTreeMap<(Link, Lane), Vec<Packet>>,
    /// Fault rates, which apply to every link.
    pub fault_rates: FaultRates,
    /// Bytes of values that a link carries per second in each direction; `None` for no limit.
    pub rate: Option<u64>,
    /// Until when each lane of a link is busy with values, in simulated nanoseconds.
    busy: BTreeMap<(Link, Lane), u64>,
}

impl Network {
    /// Returns a network without faults, whose links carry this many bytes per second.
    pub fn new(rate: Option<u64>) -> Network {
        Network { rate, ..Network::default() }
    }

    /// Cuts a link in one direction.
    pub fn cut(&mut self, link: Link) {
        *self.cuts.entry(link).or_default() += 1;
    }

    /// Removes one cut from a link. Returns whether it carries messages again.
    pub fn heal_link(&mut self, link: Link) -> bool {
        match self.cuts.get_mut(&link) {
            Some(cuts) if *cuts > 1 => {
                *cuts -= 1;
                false
            }
            Some(_) => self.cuts.remove(&link).is_some(),
            None => false,
        }
    }

    /// Stalls a stream.
    pub fn hold(&mut self, link: Link, lane: Lane) {
        self.holds.entry((link, lane)).or_default();
    }

    /// Returns the message, or keeps it if its stream is stalled.
    pub fn pass_or_hold(&mut self, packet: Packet) -> Option<Packet> {
        if self.holds.is_empty() {
            return Some(packet);
        }
        match self.holds.get_mut(&((packet.0.from, packet.0.to), packet.0.message.lane())) {
            Some(waiting) => {
                waiting.push(packet);
                None
            }
            None => Some(packet),
        }
    }

    /// Resumes the streams for which `which` is true, and returns their waiting messages, oldest first.
    pub fn release(&mut self, matches: impl Fn(Link) -> bool) -> Vec<Packet> {
        let streams: Vec<(Link, Lane)> =
            self.holds.keys().filter(|(link, _)| matches(*link)).copied().collect();
        streams.iter().flat_map(|stream| self.holds.remove(stream).unwrap_or_default()).collect()
    }

    /// Whether any stream is stalled.
    pub fn has_stalled_streams(&self) -> bool {
        !self.holds.is_empty()
    }

    /// How long a message waits for earlier ones on its lane, and for its own transfer. `None` if the queue
    /// is full: then it is lost, as in the transport.
    pub fn queue(&mut self, now: u64, incoming: &Incoming, coverage: &mut Coverage) -> Option<Duration> {
        let (Some(rate), lane) = (self.rate, incoming.message.lane()) else { return Some(Duration::ZERO) };
        if lane == Lane::Control {
            return Some(Duration::ZERO);
        }
        let bytes = incoming.message.value_bytes() as u64;
        let busy = self.busy.entry(((incoming.from, incoming.to), lane)).or_default();
        let begins = (*busy).max(now);
        if (begins - now) * rate / 1_000_000_000 > MAX_LANE_BYTES {
            coverage.count_fault(Fault::FullQueue);
            return None;
        }
        if begins > now {
            coverage.count_fault(Fault::NarrowLink);
        }
        *busy = begins + bytes * 1_000_000_000 / rate;
        Some(Duration::from_nanos(*busy - now))
    }

    /// Repairs all links, and resets the fault rates.
    pub fn heal(&mut self) {
        self.cuts.clear();
        self.busy.clear();
        self.rate = None;
        self.fault_rates = FaultRates::default();
    }

    /// Whether a link carries messages.
    pub fn is_open(&self, from: MemberId, to: MemberId) -> bool {
        self.cuts.is_empty() || !self.cuts.contains_key(&(from, to))
    }

    /// Returns the delays after which a message that is sent now arrives: none, one, or two.
    pub fn draw_delivery_delays(
        &self,
        link: Link,
        swarm: &Swarm,
        random: &mut Random,
        coverage: &mut Coverage,
    ) -> [Option<Duration>; 2] {
        if !self.is_open(link.0, link.1) {
            return [None, None];
        }
        let near = random.between(Duration::from_micros(50), swarm.near);
        let FaultRates { drop, duplicate, delay } = self.fault_rates;
        if drop + duplicate + delay == 0 {
            return [Some(near), None];
        }
        if random.chance(drop) {
            coverage.count_fault(Fault::Drop);
            return [None, None];
        }
        let mut delays = [Some(near), None];
        if random.chance(duplicate) {
            coverage.count_fault(Fault::Duplicate);
            delays[1] = Some(random.between(Duration::from_micros(50), swarm.late));
        }
        if random.chance(delay) {
            // Long enough to be overtaken by later messages.
            coverage.count_fault(Fault::Delay);
            coverage.count_fault(Fault::Reorder);
            let late = random.between(swarm.near, swarm.late);
            if late > swarm.timeout {
                coverage.count_fault(Fault::Stale);
            }
            delays[0] = Some(near + late);
        }
        delays
    }
}
