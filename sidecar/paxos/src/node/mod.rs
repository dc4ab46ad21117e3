//! [`Node`]: its state. `inputs` routes each input to the module that implements its rules.
//!
//! Most modules own their state: a struct with private fields, whose methods get [`shared::Shared`] and access
//! nothing else. Rules that concern several modules are methods of `Node`, in the file of their topic. The
//! promised ballot and the proposer are fields of `Node`, since `acceptor`, `election`, `proposer`
//! and `learner` decide on them together.
//!
//! | folder | rules of docs: design/protocol.md | modules inside |
//! |---|---|---|
//! | `identity` | genesis, handshake, quarantining, tombstones | a peer's incarnations; an unreadable end of the WAL; forks |
//! | `election` | leader contact, pre-vote, Prepare, stepping down | evidence of a dead leader |
//! | `acceptor` | promises and votes | slot records; views of the disk; leases; undecodable values |
//! | `proposer` | recovery, LeaderStart, the steady state | phase 1; batches; forwarded commands; flow control; heartbeats; read rounds; retention; stalls; slow leaders; divergence |
//! | `learner` | what is chosen, and applying it | catch-up, its window and its rate limit; repair of slot records; snapshots |
//! | `clients` | the requests of this member's clients | commands; reads |
//! | `membership` | changes, retirement, leadership transfer | |
//! | `pings` | round trips, and a leader that cannot be reached | |
//! | `shared` | what all modules use: identity, applied state, outputs | the persist-before-send gate; full disks; recent chains; measured timeouts |

mod acceptor;
mod clients;
mod election;
mod group;
mod identity;
mod inputs;
mod invariants;
mod learner;
mod membership;
mod pings;
mod proposer;
mod report;
mod shared;

use crate::bounds;
use crate::io::Output;
use crate::log::{DecodeError, Genesis, Settings, SystemState, TermKey, Value};
use crate::status::MemberState;
use crate::storage::DurableState;
use crate::types::{Ballot, ClusterId, Digest, Instant, Slot, Time};
use bytes::Bytes;

/// The protocol state of one member. The crate's documentation has the calling order.
///
/// Invariants: `trim_through <= system.applied == chosen_through`; every record in `records` is above
/// `chosen_through`; while this member proposes, its ballot equals `promised`.
#[derive(Debug)]
pub struct Node {
    /// What all modules use.
    shared: shared::Shared,

    lifecycle: MemberState,
    genesis: Option<Genesis>,
    joined: Option<(ClusterId, Digest)>,
    genesis_confirmed: bool,
    handshake: identity::Handshake,
    peers: identity::Peers,
    forks: identity::forks::Forks,
    /// Set while this disk may have forgotten its last votes.
    undecided: Option<identity::wal_recovery::Undecided>,

    /// The highest promised ballot; this member answers no lower one. It is durable before any response is sent.
    promised: Ballot,
    records: acceptor::records::SlotRecords,
    vote_pairs: learner::vote_pairs::VotePairs,
    decode_cache: acceptor::decode_cache::DecodeCache,
    /// Damaged records of applied slots, which are fetched again from other members.
    record_repair: learner::record_repair::RecordRepair,
    views: acceptor::views::Views,
    leases: acceptor::lease::Leases,
    snapshots: learner::snapshots::Snapshots,

    /// Time of the newest input.
    clock: Instant,
    /// A slot that the leader reported as chosen before it was applied here, and when.
    unapplied: Option<(crate::types::Slot, Instant)>,
    /// When the newest batch that advanced log time was applied. If this member becomes leader it measures
    /// log time from then, since the batch's proposer counted the time before.
    log_time_seen: Option<Instant>,
    /// When this incarnation started.
    started_at: Instant,
    /// The latest reading of the wall clock; 0 if there was none.
    wall: Time,
    /// Whether clients wait for new entries at this member.
    has_tail_readers: bool,
    /// The newest format level that this member can read.
    readable_level: u32,
    /// The key that the log gets if this member is its first leader.
    term_key: TermKey,
    /// The newest proposal that got no vote because this member could not apply it.
    unreadable: Option<(Ballot, Slot)>,
    /// Whether a chosen value could not be decoded; then this member is no longer active.
    halted: bool,

    election: election::Election,
    proposer: Option<proposer::Proposer>,
    catch_up: learner::catch_up::CatchUp,
    rate_limiter: learner::catch_up_rate::RateLimiter,
    appends: clients::appends::Appends,
    reads: clients::reads::Reads,
    membership: membership::Membership,

    next_beat: Instant,
}

impl Node {
    /// Starts a member from the contents of its disk, whose incarnation must have been raised durably before.
    /// `seed` must differ from start to start: the random timeouts and the handshake's nonce depend on it.
    /// `term_key` must be random and secret: the log hashes names with it if this member is its first leader.
    ///
    /// # Errors
    /// Returns an error if the stored system state cannot be decoded.
    pub fn new(disk: DurableState, now: Instant, seed: u64, term_key: TermKey) -> Result<Node, DecodeError> {
        let mut node = Node {
            shared: shared::Shared::new(&disk, seed)?,
            lifecycle: MemberState::Uninitialized,
            joined: disk.joined,
            genesis_confirmed: disk.genesis_confirmed,
            handshake: identity::Handshake::new(now, disk.written),
            peers: identity::Peers::new(disk.peers),
            forks: identity::forks::Forks::default(),
            undecided: None,
            promised: disk.promised,
            records: acceptor::records::SlotRecords::default(),
            vote_pairs: learner::vote_pairs::VotePairs::default(),
            decode_cache: acceptor::decode_cache::DecodeCache::default(),
            record_repair: learner::record_repair::RecordRepair::default(),
            views: acceptor::views::Views::default(),
            leases: acceptor::lease::Leases::new(now, disk.lease),
            snapshots: learner::snapshots::Snapshots::new(disk.snapshots, disk.fetched),
            clock: now,
            unapplied: None,
            log_time_seen: None,
            started_at: now,
            wall: Time(0),
            has_tail_readers: false,
            readable_level: Settings::MAX_FORMAT_LEVEL,
            term_key,
            unreadable: None,
            halted: false,
            election: election::Election::new(now, disk.incarnation),
            proposer: None,
            catch_up: learner::catch_up::CatchUp::default(),
            rate_limiter: learner::catch_up_rate::RateLimiter::default(),
            appends: clients::appends::Appends::default(),
            reads: clients::reads::Reads::new(disk.incarnation),
            membership: membership::Membership::default(),
            next_beat: now,
            genesis: disk.genesis,
        };
        inject!(PromiseForgotten, node.promised = Ballot::ZERO);
        node.shared.record_chain();
        node.load_records(disk.records, disk.chosen_through);
        node.shared.disk.note_loaded(node.shared.chosen_through);
        if disk.undecided {
            node.begin_wal_recovery();
        }
        node.init_lifecycle(disk.tombstone.is_some(), disk.quarantined);
        node.reset_election_timer(now);
        Ok(node)
    }

    /// Replaces the default bounds, for simulations: see [`bounds::Bounds::scaled_down`].
    pub fn set_bounds(&mut self, bounds: bounds::Bounds) {
        self.shared.bounds = bounds;
    }

    /// Halts a member before its first input: it sends nothing, writes nothing more, and rejects requests with `why`. A
    /// member that is already quarantined, halted or removed keeps that state.
    pub fn halt(&mut self, why: alloc::string::String) {
        if matches!(self.lifecycle, MemberState::Joining | MemberState::Recovering | MemberState::Active) {
            self.lifecycle = MemberState::Halted(why);
            self.halted = true;
        }
    }

    /// Sets the wall-clock time. A leader derives the times of entries and timers from those of a majority of the voters.
    pub fn set_wall_clock(&mut self, wall: Time) {
        self.wall = wall;
    }

    /// Says whether clients wait for new entries at this member. If so, its leader tells it at once when a slot is chosen,
    /// instead of with the next Accept or heartbeat.
    pub fn set_tail_readers(&mut self, has_tail_readers: bool) {
        self.has_tail_readers = has_tail_readers;
    }

    /// Makes this member read nothing above `level`, as an older version would. The default is
    /// [`Settings::MAX_FORMAT_LEVEL`].
    pub fn set_readable_level(&mut self, level: u32) {
        self.readable_level = level.min(Settings::MAX_FORMAT_LEVEL);
    }

    /// The newest format level that this member reads.
    pub fn readable_level(&self) -> u32 {
        self.readable_level
    }

    /// Decodes a value, unless this member's format level is too low for it.
    fn read_value(&self, bytes: &Bytes) -> Result<Value, DecodeError> {
        let value = Value::decode(bytes.clone())?;
        if self.readable_level < Settings::MAX_FORMAT_LEVEL
            && value.required_read_level() > self.readable_level
        {
            let found = u64::from(value.required_read_level());
            return Err(DecodeError::Unknown { what: "format level", found });
        }
        Ok(value)
    }

    /// Prepares a clean stop: the next outputs include a write that records what is chosen, so that tools can
    /// read every entry that this member knows to be acknowledged from its disk.
    pub fn close(&mut self) {
        self.shared.disk.close();
    }

    /// Returns the next output. Call it until it returns `None`.
    pub fn poll_output(&mut self, now: Instant) -> Option<Output> {
        self.clock = self.clock.max(now);
        // Proposals and writes are made as late as possible, so that all inputs so far share them (group commit).
        if !self.shared.has_output() && !self.halted {
            self.try_clear_undecided();
            self.drive_proposer(now);
            self.flush_disk(now);
        }
        self.shared.next_output()
    }

    /// When the next [`crate::Input::Timeout`] is due.
    pub fn next_deadline(&self) -> Option<Instant> {
        if self.halted || self.has_stopped() || self.lifecycle == MemberState::Uninitialized {
            return None;
        }
        let periodic = self.next_beat.min(self.election.deadline);
        let occasional =
            [self.rate_limiter.deadline(), self.election.evidence.pre_vote_deadline(), self.reads.deadline];
        Some(occasional.into_iter().flatten().fold(periodic, Instant::min))
    }

    /// The replicated state; `None` before a genesis is known.
    pub fn system(&self) -> Option<&SystemState> {
        self.shared.system.as_ref()
    }

    fn handle_timeout(&mut self, now: Instant) {
        if self.next_deadline().is_none() {
            return;
        }
        if now >= self.next_beat {
            self.next_beat = now.after(self.shared.settings().heartbeat);
            self.run_periodic_tasks(now);
        }
        if now >= self.election.deadline {
            self.handle_election_timeout(now);
        } else if self.election.evidence.pre_vote_deadline().is_some_and(|due| now >= due) {
            self.pre_vote_on_evidence(now);
        }
        self.serve_due_requests(now);
    }

    /// Runs periodic work once per heartbeat interval; nothing here is on a hot path.
    fn run_periodic_tasks(&mut self, now: Instant) {
        self.resend_hello(now);
        self.send_pings(now);
        self.estimate_commit_latency();
        self.views.expire(&mut self.shared, now);
        self.handle_proposer_timeout(now);
        self.handle_membership_timeout(now);
        self.handle_retention_timeout(now);
        self.handle_catch_up_timeout(now);
        self.snapshots.handle_timeout(&mut self.shared, now);
        self.appends.resend_overdue(&mut self.shared, now, self.election.leader);
        self.shared.disk.note_heartbeat_interval();
        self.rate_limiter.end_heartbeat_interval(self.shared.take_sent_bytes());
    }

    /// Whether this member may vote: its genesis is confirmed and its handshake answered.
    fn is_active(&self) -> bool {
        self.lifecycle == MemberState::Active && !self.halted
    }

    /// Whether this process has left the protocol for good. A read or write that was in flight may still cause a message, which is
    /// harmless: a peer cannot tell it from one that the network has delayed.
    fn has_stopped(&self) -> bool {
        matches!(self.lifecycle, MemberState::Quarantined(_) | MemberState::Halted(_) | MemberState::Removed)
    }

    /// Issues the pending writes.
    fn flush_disk(&mut self, now: Instant) {
        let counts = self.handshake.is_passed;
        let shared::Shared { disk, system, chosen_through, .. } = &mut self.shared;
        if let Some(batch) = disk.flush(now, *chosen_through, system.as_ref(), counts) {
            self.shared.output(Output::Persist(batch));
        }
    }
}
