//! The member's identity, the cluster that its disk belongs to, and whether it may vote (docs: design/protocol.md,
//! "Configurations", genesis; "Identity and amnesia").

pub(crate) mod forks;
pub(crate) mod incarnations;
pub(crate) mod wal_recovery;

use super::Node;
use super::shared::Shared;
use crate::io::{AdminOutcome, Notice, Output, Rejection};
use crate::log::{Genesis, SystemState};
use crate::messages::{Counters, Hello, Learned, Message, Retire, Welcome};
use crate::slot_record::SlotRecord;
use crate::status::MemberState;
use crate::storage::{Gated, Write};
use crate::types::{ClusterId, Digest, Instant, MemberId, RequestId, Slot, WriteCounter};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Ordering;
use incarnations::Successors;

/// Number of election timeouts that a start waits for peers that do not respond.
const HANDSHAKE_WAIT_TIMEOUTS: u32 = 2;

/// What this member has learnt from its peers since it started.
#[derive(Debug, Default)]
pub(crate) struct Handshake {
    nonce: u64,
    began: Instant,
    /// The write counter that the disk had at this start.
    written_at_start: WriteCounter,
    /// Whether the wait for peers that do not respond is over.
    has_waited: bool,
    /// Whether this process has become active.
    pub(crate) is_passed: bool,
    /// See [`crate::Input::ListedPeers`]; `None` while one of the addresses has not been reached.
    listed: Option<BTreeSet<MemberId>>,
    /// Peers that answered the nonce of this start.
    responders: BTreeSet<MemberId>,
    /// Peers that have the same genesis.
    agreed: BTreeSet<MemberId>,
    /// Peers that were asked over a connection, including members of configurations that this member does not
    /// know.
    joining_peers: BTreeSet<MemberId>,
    /// Peers that were told in this heartbeat interval that their messages are dropped.
    superseded: BTreeSet<MemberId>,
    successors: Successors,
}

/// The highest counters that were seen of each peer; durable with the next write.
#[derive(Debug)]
pub(crate) struct Peers(BTreeMap<MemberId, Counters>);

impl Peers {
    pub(crate) fn new(known: BTreeMap<MemberId, Counters>) -> Peers {
        Peers(known)
    }

    /// The counters of a peer; zeros if it was never heard from.
    pub(crate) fn of(&self, member: MemberId) -> Counters {
        self.0.get(&member).copied().unwrap_or_default()
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = MemberId> {
        self.0.keys().copied()
    }

    fn remember(&mut self, shared: &mut Shared, member: MemberId, counters: Counters) {
        let known = self.0.entry(member).or_default();
        let highest = Counters {
            incarnation: known.incarnation.max(counters.incarnation),
            written: known.written.max(counters.written),
        };
        if *known != highest {
            *known = highest;
            shared.disk.note_peer(member, highest);
        }
    }
}

impl Handshake {
    pub(crate) fn new(now: Instant, written_at_start: WriteCounter) -> Handshake {
        Handshake { began: now, written_at_start, ..Handshake::default() }
    }

    /// Starts the wait for peers that do not respond again.
    fn restart_wait(&mut self, now: Instant) {
        (self.began, self.has_waited) = (now, false);
    }
}

impl Node {
    /// Loads the stored records above the applied slot, and applies those that are durably known to be chosen.
    pub(crate) fn load_records(&mut self, records: BTreeMap<Slot, SlotRecord>, chosen_through: Slot) {
        let Some(cluster) = self.shared.cluster else { return };
        self.flag_missing_records(&records, chosen_through);
        for (slot, mut record) in records {
            if slot <= self.shared.chosen_through {
                continue;
            }
            if !record.is_intact(cluster) {
                self.shared.emit_notice(Notice::Damaged { slot, from: None });
                inject!(DamagedReadAsEmpty, continue);
                self.records.add_damaged(slot);
                continue;
            }
            record.chosen |= slot <= chosen_through;
            self.records.load(record);
        }
        self.advance();
    }

    /// Marks the unapplied slots up to the stored watermark as damaged if they have no record.
    fn flag_missing_records(&mut self, records: &BTreeMap<Slot, SlotRecord>, watermark: Slot) {
        inject!(MissingPromised, return);
        // When the watermark was written, every slot up to it had a record.
        let unapplied = self.shared.chosen_through.0 + 1..=watermark.0;
        for slot in unapplied.map(Slot) {
            if !records.contains_key(&slot) {
                self.records.add_damaged(slot);
                self.shared.emit_notice(Notice::Damaged { slot, from: None });
            }
        }
    }

    pub(crate) fn init_lifecycle(&mut self, removed: bool, quarantined: Option<String>) {
        self.handshake.nonce = self.shared.random.next();
        if self.halted {
            // The member halted while its records were loaded, at a value that it cannot read.
            return;
        }
        inject!(TombstoneIgnored, removed = false);
        self.lifecycle = match (&self.genesis, quarantined) {
            _ if removed => MemberState::Removed,
            (_, Some(why)) => MemberState::Quarantined(why),
            (None, None) if self.joined.is_some() => MemberState::Joining,
            (None, None) => MemberState::Uninitialized,
            (Some(_), None) if self.genesis_confirmed => MemberState::Recovering,
            (Some(_), None) => MemberState::Joining,
        };
        self.try_activate();
    }

    pub(crate) fn initialize(&mut self, request: RequestId, genesis: Genesis) {
        let outcome = self.try_initialize(genesis);
        self.reply_when_durable(request, outcome);
    }

    fn try_initialize(&mut self, genesis: Genesis) -> Result<AdminOutcome, Rejection> {
        // The request is idempotent, so that its sender can retry after a lost response.
        if let Some(held) = &self.genesis
            && held.is_same_cluster(&genesis)
        {
            return Ok(AdminOutcome::Initialized(held.digest()));
        }
        genesis.validate().map_err(Rejection::Genesis)?;
        if self.genesis.is_some() {
            return Err(Rejection::OtherGenesis);
        }
        if !genesis.members.contains_key(&self.shared.me) {
            return Err(Rejection::NotListed(self.shared.me));
        }
        let digest = genesis.digest();
        if self.joined.is_some_and(|joined| joined != (genesis.cluster, digest)) {
            return Err(Rejection::OtherGenesis);
        }
        // A member that has joined can be quarantined before it has the genesis. It must not begin to join again.
        if self.has_stopped() {
            return Err(Rejection::NotActive(self.lifecycle.clone()));
        }
        self.adopt_genesis(genesis);
        self.handshake.restart_wait(self.clock);
        self.begin_joining();
        self.try_activate();
        Ok(AdminOutcome::Initialized(digest))
    }

    /// Greets the peers that connected while this member had no cluster.
    fn begin_joining(&mut self) {
        self.lifecycle = MemberState::Joining;
        for peer in self.shared.connected.clone() {
            self.send_hello(peer);
        }
    }

    /// The cluster that this disk belongs to, with the digest of its genesis. A member that joins knows both before it has the genesis.
    pub(crate) fn cluster_identity(&self) -> Option<(ClusterId, Digest)> {
        match &self.genesis {
            Some(genesis) => Some((genesis.cluster, genesis.digest())),
            None => self.joined,
        }
    }

    pub(crate) fn join(&mut self, request: RequestId, cluster: ClusterId, digest: Digest) {
        let outcome = match self.cluster_identity() {
            Some(held) if held == (cluster, digest) => Ok(AdminOutcome::Joined),
            Some((actual, _)) if actual != cluster => Err(Rejection::OtherCluster { actual }),
            Some(_) => Err(Rejection::OtherGenesis),
            None => {
                self.joined = Some((cluster, digest));
                self.shared.cluster = Some(cluster);
                self.shared.disk.write(Write::Joined { cluster, digest });
                self.begin_joining();
                Ok(AdminOutcome::Joined)
            }
        };
        self.reply_when_durable(request, outcome);
    }

    fn reply_when_durable(&mut self, request: RequestId, outcome: Result<AdminOutcome, Rejection>) {
        match outcome {
            Ok(outcome) => self.shared.disk.defer_until_durable(Gated::Admin(request, outcome)),
            Err(_) => self.shared.output(Output::AdminReply { request, outcome }),
        }
    }

    fn adopt_genesis(&mut self, genesis: Genesis) {
        debug_assert!(self.genesis.is_none(), "a disk never changes its genesis");
        self.shared.cluster = Some(genesis.cluster);
        self.shared.system = Some(SystemState::new(&genesis));
        self.shared.record_chain();
        self.shared.disk.write(Write::Genesis(genesis.clone()));
        self.genesis = Some(genesis);
    }

    /// Whether a message is dropped because its sender has restarted since, or may have.
    pub fn is_from_stale_incarnation(&self, from: MemberId, counters: Counters, message: &Message) -> bool {
        inject!(IncarnationUnchecked, return false);
        // Answer a Hello whatever its counters are: it may be from a disk that was restored from an old copy.
        if matches!(message, Message::Hello(_)) {
            return false;
        }
        if counters.incarnation < self.peers.of(from).incarnation {
            return true;
        }
        // A newer process has greeted this member, and its disk may lack what this message vouches for.
        message.vouches_for_write()
            && self.handshake.successors.pending_nonce(from, counters.incarnation).is_some()
    }

    /// Records the sender's counters, if it has passed its handshake: until then it may be a copy of a member that
    /// is still running. Returns false if the message is from an earlier incarnation and must be dropped.
    pub(crate) fn note_counters(&mut self, from: MemberId, counters: Counters, message: &Message) -> bool {
        if self.is_from_stale_incarnation(from, counters, message) {
            let is_superseded = counters.incarnation < self.peers.of(from).incarnation;
            let challenge = self.handshake.successors.pending_nonce(from, counters.incarnation);
            self.notify_message_dropped(from, challenge.filter(|_| !is_superseded));
            return false;
        }
        let successors = &mut self.handshake.successors;
        match message {
            Message::Hello(hello) => successors.note_hello(from, counters.incarnation, hello.nonce),
            Message::Welcome(welcome) => successors.note_welcome(from, counters.incarnation, welcome.nonce),
            _ => {}
        }
        let is_confirmed = message.implies_completed_handshake();
        inject!(UnconfirmedPeerRemembered, is_confirmed = true);
        if is_confirmed {
            self.peers.remember(&mut self.shared, from, counters);
        }
        true
    }

    /// Tells a peer that its message is dropped, at most once per heartbeat interval: with the incarnation that
    /// has superseded it, or with a challenge to prove that it is running. If the message was only late, the newer
    /// incarnation gets this, and nothing follows.
    fn notify_message_dropped(&mut self, to: MemberId, challenge: Option<u64>) {
        if let Some(genesis) = &self.genesis
            && self.handshake.superseded.insert(to)
        {
            let genesis = genesis.digest();
            match challenge {
                Some(nonce) => self.send_after_genesis(to, self.build_hello(nonce, genesis)),
                None => self.send_after_genesis(to, self.build_welcome(to, 0, genesis)),
            }
        }
    }

    /// The counters that heartbeats carry, so that followers can recognize an old copy of each other's disks.
    pub(crate) fn member_counters(&self) -> Vec<(MemberId, Counters)> {
        let members = self.shared.state().configurations().latest().members.keys();
        members.filter_map(|member| Some((*member, *self.peers.0.get(member)?))).collect()
    }

    /// Records the counters that peer `from` has seen.
    pub(crate) fn record_gossiped_counters(&mut self, from: MemberId, gossip: &[(MemberId, Counters)]) {
        for &(member, counters) in gossip {
            if member == self.shared.me {
                self.quarantine_if_behind(from, counters);
            } else {
                self.peers.remember(&mut self.shared, member, counters);
            }
        }
    }

    fn needs_handshake(&self) -> bool {
        matches!(self.lifecycle, MemberState::Recovering | MemberState::Joining)
    }

    pub(crate) fn note_listed_peers(&mut self, members: BTreeSet<MemberId>) {
        self.handshake.listed = Some(members);
        self.try_activate();
    }

    /// Asks a peer which counters it remembers. An active member asks too, on each new connection: the peer that knows of a
    /// rollback may have been away at the start.
    pub(crate) fn send_hello(&mut self, to: MemberId) {
        if !self.needs_handshake() && !self.is_active() {
            return;
        }
        let Some((_, genesis)) = self.cluster_identity() else { return };
        self.handshake.joining_peers.insert(to);
        self.send_after_genesis(to, self.build_hello(self.handshake.nonce, genesis));
    }

    fn build_hello(&self, nonce: u64, genesis: Digest) -> Hello {
        let lineage = self.shared.lineage(self.shared.chosen_through).map(Box::new);
        Hello { nonce, genesis, needs_genesis: self.genesis.is_none(), lineage }
    }

    /// Sends a message that tells a peer that this member holds the genesis. Before that is on disk, the message waits
    /// for it: a crash would make it false, and the peer may vote because of it.
    fn send_after_genesis(&mut self, to: MemberId, message: impl Into<Message>) {
        if self.lifecycle == MemberState::Joining
            && self.genesis.is_some()
            && !self.shared.disk.is_fully_durable()
        {
            self.shared.disk.defer_until_durable(Gated::Send(to, message.into()));
        } else {
            self.shared.send(to, message);
        }
    }

    pub(crate) fn resend_hello(&mut self, now: Instant) {
        self.handshake.superseded.clear();
        let waited = now.since(self.handshake.began);
        self.handshake.has_waited |= waited >= self.shared.settings().timeout * HANDSHAKE_WAIT_TIMEOUTS;
        // The members whose responses are needed may have changed: a recovering member learns newer
        // configurations.
        self.try_activate();
        let mut peers = self.shared.connected.clone();
        if self.needs_handshake() {
            peers.extend(&self.handshake.joining_peers);
            if let Some(system) = &self.shared.system {
                peers.extend(system.configurations().latest().members.keys());
                peers.extend(self.phase_one_voters());
            }
        }
        peers.remove(&self.shared.me);
        for peer in peers {
            let done = match self.lifecycle {
                MemberState::Joining => self.handshake.agreed.contains(&peer),
                _ => self.handshake.responders.contains(&peer),
            };
            if !done {
                self.send_hello(peer);
            }
        }
    }

    /// Answers a handshake. This needs no vote, so recovering members can answer each other.
    pub(crate) fn handle_hello(&mut self, from: MemberId, hello: Hello) {
        let Hello { nonce, genesis, needs_genesis, lineage } = hello;
        let Some(held) = &self.genesis else { return };
        let (digest, encoded) = (held.digest(), held.encode());
        if digest != genesis {
            return;
        }
        let full_genesis = needs_genesis.then_some(encoded);
        let lineage = lineage.map(|lineage| *lineage);
        let is_same_log = self.check_peer_lineage(from, lineage);
        if matches!(self.lifecycle, MemberState::Quarantined(_)) {
            return self.handle_hello_while_inactive(from);
        }
        if !needs_genesis && is_same_log {
            self.handshake.agreed.insert(from);
            self.try_activate();
        }
        // Two lineages can be compared only at a slot that both logs have.
        let lineage = lineage.and_then(|lineage| self.shared.lineage(lineage.slot)).map(Box::new);
        let welcome = Welcome { full_genesis, lineage, ..self.build_welcome(from, nonce, digest) };
        self.send_after_genesis(from, welcome);
    }

    /// Responds to a `Hello` as a member that is quarantined or removed. What it remembers may prove a rollback. But
    /// it has stopped listening, so the response lacks the nonce and counts towards no quorum; nor does it offer any slot.
    pub(crate) fn handle_hello_while_inactive(&mut self, from: MemberId) {
        let Some(genesis) = self.genesis.as_ref().map(Genesis::digest) else { return };
        let welcome = Welcome { chosen_through: Slot(0), ..self.build_welcome(from, 0, genesis) };
        self.shared.send(from, welcome);
    }

    fn build_welcome(&self, to: MemberId, nonce: u64, genesis: Digest) -> Welcome {
        Welcome {
            nonce,
            remembered: self.peers.of(to),
            gossip: self.peers.0.iter().map(|(&member, &counters)| (member, counters)).collect(),
            genesis,
            full_genesis: None,
            chosen_through: self.shared.chosen_through,
            lineage: None,
        }
    }

    pub(crate) fn handle_welcome(&mut self, from: MemberId, mut welcome: Welcome) {
        let Welcome { nonce, remembered, genesis, chosen_through, .. } = welcome;
        // Peers remember only durable counters, so any response can prove a rollback. Only one to this start disproves it.
        self.quarantine_if_behind(from, remembered);
        if !self.check_peer_lineage(from, welcome.lineage.as_deref().copied()) {
            return;
        }
        if self.needs_handshake() {
            // An active member learns this from its leader, which also compares the members' chains.
            self.catch_up.note_chosen(from, chosen_through);
        }
        if nonce != self.handshake.nonce {
            return;
        }
        let full_genesis = welcome.full_genesis.take();
        if self.genesis.is_none()
            && let Some((_, expected)) = self.joined
            && let Some(bytes) = full_genesis
        {
            // A member that joins was given only the digest, which authenticates the genesis of any peer.
            match Genesis::decode(bytes) {
                Ok(full) if full.digest() == expected => self.adopt_genesis_of_peer(full),
                _ => return,
            }
        }
        if self.genesis.as_ref().map(Genesis::digest) != Some(genesis) {
            return;
        }
        self.record_gossiped_counters(from, &welcome.gossip);
        self.handshake.agreed.insert(from);
        self.handshake.responders.insert(from);
        self.try_activate();
    }

    fn adopt_genesis_of_peer(&mut self, genesis: Genesis) {
        let is_bootstrap_member = genesis.members.contains_key(&self.shared.me);
        self.adopt_genesis(genesis);
        // A bootstrap member that was told to join still has to know that every other bootstrap member
        // holds the genesis: others conclude that from its vote.
        if !is_bootstrap_member {
            self.finish_joining();
        }
    }

    /// Quarantines this member if a live peer remembers higher counters than this disk shows. The disk was then
    /// restored from an old copy and has forgotten promises, so it must never vote again.
    fn quarantine_if_behind(&mut self, by: MemberId, remembered: Counters) {
        inject!(IncarnationUnchecked, return);
        let mut own = self.shared.counters();
        let is_behind = match remembered.incarnation.cmp(&own.incarnation) {
            Ordering::Less => {
                // Those are the writes of an earlier process. The writes of this one do not make up for them.
                own.written = self.handshake.written_at_start;
                remembered.written > own.written
            }
            // Peers remember an incarnation only once it is active. If this process is not, another one had its number.
            Ordering::Equal => !self.handshake.is_passed || remembered.written > own.written,
            Ordering::Greater => true,
        };
        if !is_behind || self.has_stopped() {
            return;
        }
        let cause = match self.lifecycle == MemberState::Active && remembered.incarnation > own.incarnation {
            true => "it has a duplicate identity, was superseded by a running copy of its volume,",
            false => "it was restored from an older copy",
        };
        let why = format!(
            "this disk shows boot {} and write {}, but {by} remembers boot {} and write {}: {cause} and is \
             quarantined; replace this member",
            own.incarnation, own.written, remembered.incarnation, remembered.written
        );
        self.shared.disk.write(Write::Quarantined(why.clone()));
        self.shared.emit_notice(Notice::Quarantined(why.clone()));
        self.lifecycle = MemberState::Quarantined(why);
        self.deactivate("quarantined");
    }

    /// Ends the wait of a bootstrap member that has waited for a while and hears a candidate or a leader. That member
    /// knows that every bootstrap member has this genesis, and a bootstrap member that has not answered yet may be lost
    /// permanently. This disk may be an old copy, so the member continues as after a restart.
    pub(crate) fn note_voter_contact(&mut self, from: MemberId) {
        let waits = self.lifecycle == MemberState::Joining && self.genesis.is_some();
        if waits && self.handshake.has_waited && self.handshake.agreed.contains(&from) {
            self.confirm_genesis();
            self.begin_recovering();
        }
    }

    /// Ends the state `Joining`. A disk that this process has created cannot have forgotten anything. Any other may be a
    /// copy from the time when its member joined, so it continues as after a restart.
    fn finish_joining(&mut self) {
        self.confirm_genesis();
        let is_new_disk = self.shared.incarnation.0 == 1;
        inject!(JoinSkipsHandshake, is_new_disk = true);
        if is_new_disk {
            self.activate();
        } else {
            self.begin_recovering();
        }
    }

    fn begin_recovering(&mut self) {
        self.lifecycle = MemberState::Recovering;
        self.handshake.restart_wait(self.clock);
        self.try_activate();
    }

    fn activate(&mut self) {
        debug_assert!(self.genesis_confirmed, "a member votes only under a confirmed genesis");
        self.lifecycle = MemberState::Active;
        self.handshake.is_passed = true;
    }

    fn confirm_genesis(&mut self) {
        if !self.genesis_confirmed {
            self.genesis_confirmed = true;
            self.shared.disk.write(Write::GenesisConfirmed);
        }
    }

    /// Ends `Joining` when every bootstrap member has this genesis, and `Recovering` when the handshake is complete.
    fn try_activate(&mut self) {
        let Some(genesis) = &self.genesis else { return };
        let has_genesis =
            |member: &MemberId| *member == self.shared.me || self.handshake.agreed.contains(member);
        match self.lifecycle {
            MemberState::Joining if genesis.members.keys().all(has_genesis) => self.finish_joining(),
            MemberState::Recovering if self.is_handshake_complete() => self.activate(),
            _ => {}
        }
    }

    /// Whether enough peers have responded without finding this disk behind (docs: design/recovery.md, "Write counters").
    ///
    /// Until the timeout that takes all of them, since the one that remembers the most may be the slowest. They include the
    /// listed and the connected peers, because the disk under suspicion must not choose its own witnesses: a copy from the
    /// time when its member was the only voter would name none. After the timeout, a quorum is enough.
    fn is_handshake_complete(&self) -> bool {
        let mut responders = self.handshake.responders.clone();
        responders.insert(self.shared.me);
        let has_waited = self.handshake.has_waited;
        inject!(StartDoesNotWait, has_waited = true);
        if has_waited {
            return self.shared.has_all_quorums(&responders);
        }
        let Some(listed) = &self.handshake.listed else { return false };
        let has_voters = self.phase_one_voters().iter().all(|voter| responders.contains(voter));
        let has_peers = listed.is_subset(&responders) && self.shared.connected.is_subset(&responders);
        inject!(ListedPeersNotAwaited, has_peers = true);
        has_voters && has_peers
    }

    /// Whether to ignore a message because its sender was removed. Removed members may not campaign once the
    /// configuration without them is in force. As acceptors they are heard until they retire.
    pub(crate) fn is_rejected_sender(&self, from: MemberId, message: &Message) -> bool {
        if !matches!(message, Message::PreVote(_) | Message::Prepare(_)) {
            return false;
        }
        let is_removed = self.shared.state().configurations().removal_slot(from).is_some();
        is_removed && !self.shared.is_current_or_future_voter(from)
    }

    /// Tells a lagging member how far the log goes, so that it asks for what it lacks, such as the entry that removed it.
    pub(crate) fn send_chosen_position(&mut self, to: MemberId) {
        let (trim_through, chosen_through) = (self.shared.trim_through, self.shared.chosen_through);
        self.shared.send(
            to,
            Learned {
                from: chosen_through.next(),
                trim_through,
                chosen_through,
                records: Vec::new(),
                lineage: None,
            },
        );
    }

    /// Retires this member: the prefix in which it voted is safe without it. Only an applied entry that
    /// removes this very id creates a tombstone.
    pub(crate) fn handle_retire(&mut self, Retire { version, slot }: Retire) {
        if self.shared.state().configurations().removal_slot(self.shared.me) != Some(slot) {
            return;
        }
        self.shared.disk.write(Write::Tombstone { version, slot });
        self.lifecycle = MemberState::Removed;
        self.shared.emit_notice(Notice::Removed);
        self.deactivate("removed");
    }

    /// Ends every role of this member and answers all waiting requests.
    pub(crate) fn deactivate(&mut self, why: &'static str) {
        debug_assert!(self.has_stopped(), "the rejections name the new state, which is {:?}", self.lifecycle);
        self.step_down(why);
        self.forget_leader();
        self.appends.reject_all(&mut self.shared, &self.lifecycle);
        self.reads.reject_all(&mut self.shared, &self.lifecycle);
        self.membership.reject_all(&mut self.shared, &self.lifecycle);
    }
}
