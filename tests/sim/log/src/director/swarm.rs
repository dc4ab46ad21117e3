//! The kind of run that a seed produces: which faults, how often, on what network and disks.
//!
//! A run with a little of everything finds less than many runs that are each extreme in some direction (swarm
//! testing). So each seed selects some of the faults, with random weights and rates.

use super::environment::{Conditions, MEGABYTE};
use crate::action::StreamSettings;
use crate::kinds::kinds;
use crate::mix::Mix;
use crate::random::Random;
use std::ops::RangeInclusive;
use std::time::Duration;

kinds! {
    /// A fault that the director causes.
    #[allow(missing_docs)]
    InjectedFault {
        Crash = "crash",
        PowerLoss = "power_loss",
        TornWrite = "torn_write",
        Isolate = "isolate",
        OneWay = "one_way",
        Split = "split",
        PartialCut = "partial_cut",
        Hub = "hub",
        Chain = "chain",
        LossyNetwork = "weather",
        SlowDisk = "slow_disk",
        StallDisk = "stall_disk",
        FailWrite = "fail_write",
        FullDisk = "full_disk",
        Flip = "flip",
        Misdirect = "misdirect",
        LoseSyncs = "lose_syncs",
        OldCopy = "old_copy",
        DamageWal = "damage_wal",
        StartCopy = "start_copy",
        Wipe = "wipe",
        Pause = "pause",
        Suspend = "suspend",
        Jump = "jump",
        Drain = "drain",
        Hold = "hold",
        Filter = "filter",
        Flap = "flap",
        Transfer = "transfer",
        Diverge = "diverge",
    }
}

/// How a run ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Faults for a while; then everything is repaired, and the members must converge (liveness).
    Bounded,
    /// Faults until the end; only safety is checked.
    Unbounded,
}

/// The parameters of a run.
#[derive(Clone, Debug)]
pub struct Swarm {
    /// How the run ends.
    pub mode: Mode,
    /// Number of bootstrap members.
    pub bootstrap_members: usize,
    /// The numbers of voters between which the operator scales.
    pub voters: RangeInclusive<usize>,
    /// Permille of starts on a disk with amnesia that are followed by another fault.
    pub recovery_faults: u64,
    /// Number of simulated applications.
    pub clients: usize,
    /// See [`synod_log::Genesis::alpha`].
    pub alpha: u32,
    /// Interval of the leader's heartbeats.
    pub heartbeat: Duration,
    /// The election timeout.
    pub timeout: Duration,
    /// Maximum transit time of a message without faults.
    pub near: Duration,
    /// Maximum additional delay of a late message.
    pub late: Duration,
    /// Maximum duration of a sync on a disk without faults.
    pub sync: Duration,
    /// Maximum number of records that a disk returns at once.
    pub records: usize,
    /// Minimum and maximum time between two faults.
    pub fault_interval: (Duration, Duration),
    /// Maximum duration of a network fault.
    pub lasting: Duration,
    /// Maximum pause of a client between operations.
    pub think: Duration,
    /// Minimum and maximum time that clients wait for a response.
    pub client_timeouts: (Duration, Duration),
    /// Permille of operations that read.
    pub reads: u64,
    /// Permille of appends with an expected last index.
    pub conditions: u64,
    /// Permille of appends with several entries.
    pub several: u64,
    /// Time between an operator's steps; `None` without an operator.
    pub operator: Option<Duration>,
    /// Whether leaders read locally under a lease. Clocks then do not jump, since a lease relies on their
    /// rate.
    pub leases: bool,
    /// Number of entries that the log retains; `None` for all.
    pub retention: Option<u64>,
    /// Number of slots between two comparisons of chains.
    pub chain_interval: u32,
    /// Maximum number of records in the session table.
    pub session_rows: u32,
    /// Log time after which an idle session expires.
    pub session_idle: Duration,
    /// Permille of clients whose appends have an identity, and which retry until they know the outcome.
    pub identities: u64,
    /// Number of additional applications that only read, each always at the same member.
    pub watchers: usize,
    /// Permille of the other applications that stay with a member as long as it runs.
    pub bound: u64,
    /// Permille of state transitions (a campaign, a leader, a configuration, a snapshot) that are followed by a
    /// fault at once.
    pub transition_faults: u64,
    /// Permille of state transitions at which stalled streams resume.
    pub releases: u64,
    /// Permille of calls that change the settings.
    pub settings: u64,
    /// Permille of calls that save a checkpoint.
    pub checkpoints: u64,
    /// Permille of an operator's steps at which a retired member's volume is deleted.
    pub deletes: u64,
    /// Number of bytes added to every entry. If it is not 0, the members' byte limits are reduced in the same
    /// proportion as the entries.
    pub padding: usize,
    /// Small volumes and what fills them; `None` if volumes never fill.
    pub space: Option<SpaceOptions>,
    /// How clients use streams and queues; `None` if they do not.
    pub streams: Option<StreamOptions>,
    /// The workloads; `None` in a run of the core alone.
    pub mix: Option<Mix>,
    /// Bytes of values that a link carries per second, until everything is repaired; `None` for no limit.
    pub rate: Option<u64>,
    /// Whether clients try to raise the format level to the test level, which a bootstrap member reads only after a restart.
    pub upgrades: bool,
    /// Whether clocks run at other rates than simulated time.
    pub drift: bool,
    /// Permille of faults during which a member's address refuses connections although the member lives.
    pub refusals: u64,
    /// Permille of faults that are a duel of two leaders. Not with leases, since the first leader's would
    /// have to expire.
    pub duels: u64,
    /// Permille of new leaders that get a fault during or right after their recovery, and of faults that are
    /// aimed at the serving leader. Not with leases, which would delay the next election.
    pub leader_faults: u64,
    /// Conditions during which progress is required; `None` in a run with faults.
    pub lasting_conditions: Option<Conditions>,
    /// The weight of each fault, by its number; 0 if it never occurs in this run.
    pub weights: [u64; InjectedFault::ALL.len()],
}

const fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// Returns how often each kind of fault is injected.
fn draw_weights(random: &mut Random) -> [u64; InjectedFault::ALL.len()] {
    let mut weights = [0; InjectedFault::ALL.len()];
    for weight in &mut weights {
        *weight = if random.chance(550) { 1 + random.below(6) } else { 0 };
    }
    // Without these faults, a run would show nothing.
    weights[InjectedFault::Crash as usize] += 1;
    weights[InjectedFault::LossyNetwork as usize] += 1;
    weights
}

impl Swarm {
    /// Returns random parameters.
    pub fn draw(random: &mut Random) -> Swarm {
        let heartbeat = ms(random.one_of(&[100, 100, 100, 20, 50]));
        let timeout = heartbeat * 10;
        let mut weights = draw_weights(random);
        let leases = random.chance(600);
        let retention = random.one_of(&[None, None, Some(8), Some(40)]);
        let chain_interval = random.one_of(&[4, 16, 1_024]);
        if leases {
            weights[InjectedFault::Jump as usize] = 0;
        }
        if retention.is_some() || chain_interval > 16 {
            // A snapshot would spread the state, and there would be no comparison soon.
            weights[InjectedFault::Diverge as usize] = 0;
        }
        // Entries of up to a megabyte and links of at least a megabyte per second, with a kilobyte for each
        // megabyte.
        let padding = if random.chance(150) { random.one_of(&[60, 400, 1_000]) } else { 0 };
        let rate =
            if padding > 0 { random.one_of(&[None, Some(1_000), Some(4_000), Some(16_000)]) } else { None };
        // Every burst of faults ends eventually, and none is shorter than about a heartbeat interval.
        let fault_interval = random.one_of(&[(1, 10), (1, 15), (5, 40)]);
        let upgrades = random.one_of(&[false, false, true]);
        let swarm = Swarm {
            mode: if random.chance(700) { Mode::Bounded } else { Mode::Unbounded },
            bootstrap_members: random.one_of(&[3, 3, 3, 3, 4, 5, 5, 7]),
            voters: 3..=7,
            recovery_faults: 0,
            clients: random.one_of(&[3, 4, 6]),
            alpha: random.one_of(&[1, 2, 3, 4, 8, 64]),
            heartbeat,
            timeout,
            near: random.one_of(&[ms(1), Duration::from_micros(1_500), ms(6)]),
            late: random.one_of(&[timeout / 4, timeout * 2, timeout * 2, timeout * 8]),
            sync: random.one_of(&[Duration::from_micros(300), Duration::from_micros(2_500), ms(12)]),
            records: random.one_of(&[1, 4, 1_000]),
            fault_interval: (timeout * fault_interval.0 / 10, timeout * fault_interval.1 / 10),
            lasting: random.one_of(&[timeout, timeout * 3, timeout * 6]),
            think: random.one_of(&[ms(8), ms(150), ms(300), ms(500)]),
            client_timeouts: (timeout / 3, timeout * 4),
            reads: random.one_of(&[100, 200, 500]),
            conditions: random.one_of(&[0, 100, 300]),
            several: random.one_of(&[0, 150, 400]),
            operator: random.one_of(&[None, Some(timeout / 2), Some(timeout), Some(timeout / 8)]),
            leases,
            retention,
            chain_interval,
            session_rows: random.one_of(&[16, 200, 100_000]),
            session_idle: random.one_of(&[ms(1_000), ms(5_000), ms(3_600_000)]),
            identities: random.one_of(&[0, 500, 1_000]),
            watchers: random.one_of(&[0, 1, 2]),
            bound: random.one_of(&[0, 500, 1_000]),
            transition_faults: random.one_of(&[0, 0, 20, 60]),
            releases: random.one_of(&[0, 300, 700]),
            settings: random.one_of(if upgrades { &[20, 40] } else { &[0, 0, 6, 20] }),
            checkpoints: random.one_of(&[0, 0, 20]),
            deletes: random.one_of(&[700, 700, 100]),
            padding,
            space: None,
            streams: None,
            mix: None,
            rate,
            upgrades,
            drift: random.chance(500),
            refusals: random.one_of(&[0, 0, 100, 400]),
            duels: if leases { 0 } else { random.one_of(&[0, 0, 200]) },
            leader_faults: 0,
            lasting_conditions: None,
            weights,
        };
        if !leases && random.chance(300) { swarm.with_leader_faults(random) } else { swarm }
    }

    /// Makes this a run of overlapping leaderships. Most have five or seven members: only then can a stale
    /// leader keep a follower while a quorum elects another.
    fn with_leader_faults(self, random: &mut Random) -> Swarm {
        Swarm {
            leader_faults: random.one_of(&[600, 800, 900]),
            bootstrap_members: random.one_of(&[3, 5, 5, 5, 7, 7]),
            // With more heartbeats per election timeout, a stale leader does more before it steps down.
            heartbeat: self.heartbeat.min(self.timeout / random.one_of(&[10, 25])).max(ms(20)),
            duels: 0,
            ..self
        }
    }

    /// Returns parameters without faults, for scenarios that cause their own.
    pub fn without_faults(bootstrap_members: usize, clients: usize) -> Swarm {
        Swarm {
            mode: Mode::Bounded,
            bootstrap_members,
            voters: 3..=7,
            recovery_faults: 0,
            clients,
            alpha: 64,
            heartbeat: ms(100),
            timeout: ms(1_000),
            near: Duration::from_micros(1_500),
            late: ms(1_000),
            sync: Duration::from_micros(2_500),
            records: 1_000,
            fault_interval: (ms(1_000), ms(1_000)),
            lasting: ms(1_000),
            think: ms(25),
            // Clients at members that reach no leader soon try elsewhere.
            client_timeouts: (ms(50), ms(150)),
            reads: 200,
            conditions: 100,
            several: 150,
            operator: None,
            leases: false,
            retention: None,
            chain_interval: 1_024,
            session_rows: 100_000,
            session_idle: ms(3_600_000),
            identities: 0,
            watchers: 0,
            bound: 0,
            transition_faults: 0,
            releases: 0,
            settings: 0,
            checkpoints: 0,
            deletes: 700,
            padding: 0,
            space: None,
            streams: None,
            mix: None,
            rate: None,
            upgrades: false,
            drift: false,
            refusals: 0,
            duels: 0,
            leader_faults: 0,
            lasting_conditions: None,
            weights: [0; InjectedFault::ALL.len()],
        }
    }

    /// Returns a run with lasting conditions, the default timing, and no faults. The clients append at up to 2 MB/s, and
    /// use at most about half of the narrowest link.
    pub fn with_lasting_conditions(random: &mut Random) -> Swarm {
        let conditions = Conditions::draw(random);
        let clients = 4;
        let entry_bytes = random.one_of(&[MEGABYTE / 32, MEGABYTE / 32, MEGABYTE / 8, MEGABYTE]);
        let load = conditions.rate.map_or(u64::MAX, |(_, rate)| rate * 2 / 5).min(2 * MEGABYTE);
        let mean_pause = Duration::from_micros(clients as u64 * entry_bytes * 1_000_000 / load);
        Swarm {
            padding: entry_bytes as usize,
            think: 2 * mean_pause,
            several: 0,
            conditions: 0,
            reads: 100,
            client_timeouts: (Duration::from_secs(20), Duration::from_secs(30)),
            leases: random.chance(300),
            drift: random.chance(500),
            retention: random.one_of(&[None, None, Some(400)]),
            lasting_conditions: Some(conditions),
            ..Swarm::without_faults(random.one_of(&[3, 3, 5]), clients)
        }
    }

    /// Returns a random fault according to the weights; `None` if all are 0.
    pub fn draw_fault(&self, random: &mut Random) -> Option<InjectedFault> {
        let mut left = random.below(self.weights.iter().sum());
        InjectedFault::ALL.iter().copied().zip(self.weights).find_map(|(trouble, weight)| {
            let hit = left < weight;
            left = left.saturating_sub(weight);
            hit.then_some(trouble)
        })
    }
}

/// The swarm options of a run whose volumes can fill.
#[derive(Clone, Copy, Debug)]
pub struct SpaceOptions {
    /// Size of each volume, in bytes.
    pub size: u64,
    /// Whether a consumer is registered and never advanced.
    pub forgotten_consumer: bool,
    /// Permille of other programs' files that stay until the end of the run.
    pub lasting_files: u64,
}

/// The swarm options of a run with streams.
#[derive(Clone, Copy, Debug)]
pub struct StreamOptions {
    /// The settings of the conflict window and of deduplication.
    pub settings: StreamSettings,
    /// Permille of operations that go to a queue.
    pub queue_requests: u64,
}
