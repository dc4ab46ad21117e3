//! Conditions that last for a whole run: slow disks, distance, narrow links, a slow CPU and half-broken links.
//!
//! Unlike a fault, none of them is repaired before progress is required ([`crate::availability`]). Connections behave as
//! TCP does: they deliver in order, and lose nothing unless they are broken.

use crate::random::{Random, nanos};
use std::collections::BTreeMap;
use std::time::Duration;
use synod_paxos::messages::Lane;
use synod_paxos::{Incoming, MemberId};

/// One seed in this many has lasting conditions.
const ONE_IN: u64 = 16;
/// Their remainder. It is odd, so that none of them has the real storage engine, which would be slow.
const REMAINDER: u64 = 11;
/// Divisor of the members' byte limits, of entries and of the rates of links.
pub const SCALE: usize = 64;
/// A megabyte at that scale.
pub(crate) const MEGABYTE: u64 = 1_000_000 / SCALE as u64;
/// A link that drops large messages passes those with at most this many bytes of values.
const LARGEST_SMALL_MESSAGE: usize = 300;
/// The transport drops a message if this many bytes wait on its link.
const MAX_QUEUE_BYTES: u64 = 32 * MEGABYTE;
/// Number of syncs of the slowest writes, such as those that also commit to the database.
const MAX_SYNCS_PER_WRITE: u32 = 3;
/// A throttled process runs for this long at a time.
const TIME_SLICE: Duration = Duration::from_millis(10);

/// The sender and the receiver of a message.
type Link = (MemberId, MemberId);

/// The members that a condition affects. A link is affected if one of its ends is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Every member, also those that join later.
    All,
    /// The first leader.
    Leader,
    /// One of its followers.
    Follower,
    /// Every member but the first leader.
    Followers,
}

/// A link that carries some messages and not others. Its connections stay open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GrayLink {
    /// One connection from the first leader to a follower delivers nothing.
    StalledToFollower(Lane),
    /// The same in the other direction.
    StalledToLeader(Lane),
    /// Large messages vanish on all links of one member.
    DropsLarge(Scope),
    /// Messages with several entries vanish on their way to the first leader, as when its interface has a smaller MTU.
    DropsLargeToLeader,
}

/// The lasting conditions of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Conditions {
    /// Duration of a sync.
    pub sync: Option<(Scope, Duration)>,
    /// Round-trip time of links.
    pub round_trip: Option<(Scope, Duration)>,
    /// Bytes of values that links carry per second in each direction.
    pub rate: Option<(Scope, u64)>,
    /// Time for which a process is stopped after each time slice, as under a CPU limit.
    pub throttle: Option<(Scope, Duration)>,
    /// A half-broken link.
    pub gray: Option<GrayLink>,
}

impl Conditions {
    /// Whether a seed has lasting conditions instead of faults.
    pub fn are_selected_by(seed: u64) -> bool {
        seed % ONE_IN == REMAINDER
    }

    pub(super) fn draw(random: &mut Random) -> Conditions {
        let ms = Duration::from_millis;
        let scope = |random: &mut Random| {
            random.one_of(&[Scope::All, Scope::All, Scope::Leader, Scope::Follower, Scope::Followers])
        };
        let sync = (scope(random), ms(random.one_of(&[50, 300, 400, 1_000, 2_000])));
        let round_trip = (scope(random), ms(random.one_of(&[20, 80, 80, 200, 300, 600])));
        let rate = (scope(random), random.one_of(&[1, 2, 10]) * MEGABYTE);
        let throttle = (scope(random), ms(random.one_of(&[40, 90, 190])));
        let lane = random.one_of(&[Lane::Control, Lane::Data, Lane::Data, Lane::Bulk]);
        let gray = random.one_of(&[
            GrayLink::StalledToFollower(lane),
            GrayLink::StalledToLeader(lane),
            GrayLink::DropsLarge(Scope::Leader),
            GrayLink::DropsLarge(Scope::Leader),
            GrayLink::DropsLarge(Scope::Follower),
            GrayLink::DropsLargeToLeader,
        ]);
        Conditions {
            sync: random.chance(400).then_some(sync),
            round_trip: random.chance(600).then_some(round_trip),
            rate: random.chance(400).then_some(rate),
            throttle: random.chance(200).then_some(throttle),
            gray: random.chance(350).then_some(gray),
        }
    }

    /// The longest write.
    pub fn write_time(&self) -> Duration {
        self.sync.map_or(Duration::ZERO, |(_, sync)| sync * MAX_SYNCS_PER_WRITE)
    }

    /// The longest round trip, with the time for which the processes at its ends may be stopped.
    pub fn round_trip_time(&self) -> Duration {
        let stopped = self.throttle.map_or(Duration::ZERO, |(_, stopped)| stopped);
        self.round_trip.map_or(Duration::ZERO, |(_, round_trip)| round_trip) + 2 * stopped
    }

    /// The time that `bytes` take on the narrowest link.
    pub fn transfer_time(&self, bytes: u64) -> Duration {
        self.rate.map_or(Duration::ZERO, |(_, rate)| Duration::from_micros(bytes * 1_000_000 / rate))
    }
}

/// The lasting conditions while they are in force.
#[derive(Debug)]
pub(crate) struct Environment {
    conditions: Conditions,
    leader: MemberId,
    follower: MemberId,
    /// The size of the clients' entries.
    entry_bytes: usize,
    /// Until when each link is busy with values, in simulated nanoseconds. Its connections share it.
    busy_until: BTreeMap<Link, u64>,
    /// When the last message on each connection arrives.
    last_arrival: BTreeMap<(Link, Lane), u64>,
}

impl Environment {
    pub(crate) fn new(
        conditions: Conditions,
        leader: MemberId,
        follower: MemberId,
        entry_bytes: usize,
    ) -> Environment {
        Environment {
            conditions,
            leader,
            follower,
            entry_bytes,
            busy_until: BTreeMap::new(),
            last_arrival: BTreeMap::new(),
        }
    }

    /// The follower that conditions single out.
    pub(crate) fn follower(&self) -> MemberId {
        self.follower
    }

    fn affects(&self, scope: Scope, member: MemberId) -> bool {
        match scope {
            Scope::All => true,
            Scope::Leader => member == self.leader,
            Scope::Follower => member == self.follower,
            Scope::Followers => member != self.leader,
        }
    }

    fn of_member<T>(&self, condition: Option<(Scope, T)>, member: MemberId) -> Option<T> {
        condition.filter(|(scope, _)| self.affects(*scope, member)).map(|(_, value)| value)
    }

    fn of_link<T: Copy>(&self, condition: Option<(Scope, T)>, (from, to): Link) -> Option<T> {
        self.of_member(condition, from).or(self.of_member(condition, to))
    }

    /// Whether two members can exchange messages of every size and kind.
    pub(crate) fn is_intact(&self, a: MemberId, b: MemberId) -> bool {
        match self.conditions.gray {
            _ if a == b => true,
            None => true,
            Some(GrayLink::DropsLarge(scope)) => !self.affects(scope, a) && !self.affects(scope, b),
            Some(GrayLink::DropsLargeToLeader) => a != self.leader && b != self.leader,
            Some(GrayLink::StalledToFollower(_) | GrayLink::StalledToLeader(_)) => {
                (a, b) != (self.leader, self.follower) && (b, a) != (self.leader, self.follower)
            }
        }
    }

    fn drops(&self, incoming: &Incoming) -> bool {
        let (link, lane) = ((incoming.from, incoming.to), incoming.message.lane());
        match self.conditions.gray {
            None => false,
            Some(GrayLink::StalledToFollower(stalled)) => {
                link == (self.leader, self.follower) && lane == stalled
            }
            Some(GrayLink::StalledToLeader(stalled)) => {
                link == (self.follower, self.leader) && lane == stalled
            }
            Some(GrayLink::DropsLargeToLeader) => {
                link.1 == self.leader
                    && incoming.message.value_bytes() > self.entry_bytes + LARGEST_SMALL_MESSAGE
            }
            Some(GrayLink::DropsLarge(_)) => {
                !self.is_intact(link.0, link.1) && incoming.message.value_bytes() > LARGEST_SMALL_MESSAGE
            }
        }
    }

    /// The time until a message arrives that is sent now; `None` if it never does. `near` is its delay without any condition.
    pub(crate) fn transit_time(&mut self, now: u64, incoming: &Incoming, near: Duration) -> Option<Duration> {
        if self.drops(incoming) {
            return None;
        }
        let (link, bytes) = ((incoming.from, incoming.to), incoming.message.value_bytes() as u64);
        let mut sent = now;
        if let Some(rate) = self.of_link(self.conditions.rate, link).filter(|_| bytes > 0) {
            let busy_until = self.busy_until.entry(link).or_default();
            let begins = (*busy_until).max(now);
            if (begins - now) * rate / 1_000_000_000 > MAX_QUEUE_BYTES {
                return None;
            }
            sent = begins + bytes * 1_000_000_000 / rate;
            *busy_until = sent;
        }
        let one_way = self.of_link(self.conditions.round_trip, link).unwrap_or_default() / 2;
        let arrival = self.last_arrival.entry((link, incoming.message.lane())).or_default();
        *arrival = (sent + nanos(one_way + near)).max(*arrival);
        Some(Duration::from_nanos(*arrival - now))
    }

    /// The duration of a member's next write.
    pub(crate) fn draw_write_time(&self, member: MemberId, random: &mut Random) -> Duration {
        let sync = self.of_member(self.conditions.sync, member).unwrap_or_default();
        if random.chance(200) { sync * MAX_SYNCS_PER_WRITE } else { sync }
    }

    /// When a throttled process runs again; `None` if it runs now.
    pub(crate) fn stopped_until(&self, now: u64, member: MemberId) -> Option<u64> {
        let stopped = nanos(self.of_member(self.conditions.throttle, member)?);
        // The processes do not run at the same time.
        let phase = (now + member.0 * nanos(TIME_SLICE) * 3) % (stopped + nanos(TIME_SLICE));
        (phase < stopped).then(|| now + stopped - phase)
    }
}
