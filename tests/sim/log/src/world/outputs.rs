//! Handles the outputs of the core (sends, writes, reads, responses), and checks and counts each of them.

use crate::coverage::Rule;
use crate::faults::Fault;
use crate::invariants::{early_failures, epochs, leases, memory, outgoing, stream, votes};
use crate::member::PendingRead;
use crate::oracle::Outcome;
use crate::violation::{Violation, violation};
use crate::world::{Effect, World};
use synod_log::value::Value;
use synod_paxos::messages::{Learned, Message, Promise, SnapshotRequest, Welcome};
use synod_paxos::space::SpaceEvent;
use synod_paxos::status::MemberState;
use synod_paxos::{Applied, Index, MemberId, Node, Notice, Output, Slot, Write, WriteBatch};

impl World {
    /// Processes a member's outputs, then checks the invariants.
    pub(crate) fn drain_outputs(&mut self, id: MemberId) -> Result<(), Violation> {
        self.check_amnesia(id)?;
        let mut applied = false;
        let exact_wall = self.exact_wall_time(id);
        loop {
            let Some(member) = self.members.get_mut(&id) else { return Ok(()) };
            let local = member.clock.local_time(self.now);
            let wall = exact_wall.unwrap_or_else(|| member.clock.wall_time(self.now));
            let output = member.node.as_mut().and_then(|node| {
                node.set_wall_clock(wall);
                node.poll_output(local)
            });
            let Some(output) = output else { break };
            applied |= matches!(output, Output::Applied(_));
            self.handle_output(id, output)?;
        }
        self.failure_cause = early_failures::Cause::None;
        self.schedule_wake(id);
        self.start_searches(id);
        self.check(id, applied)?;
        if applied { self.advance_reference() } else { Ok(()) }
    }

    fn check(&mut self, id: MemberId, applied: bool) -> Result<(), Violation> {
        let Some(member) = self.members.get(&id) else { return Ok(()) };
        let (local, removed_at_start) = (member.clock.local_time(self.now), member.removed_at_start);
        let Some(node) = &member.node else { return Ok(()) };
        node.check_invariants();
        if let Some(system) = node.system() {
            self.lost_tails.on_state(system);
        }
        memory::check(id, node, &self.bounds, self.clients.len(), self.padding, self.largest_value)?;
        if applied {
            if !self.diverged.contains(&id) {
                self.agreement.check(id, node)?;
            }
            epochs::check(node)?;
            if let Some(system) = node.system() {
                self.chosen.check(node, system.applied())?;
                self.oracle.check_dense(system.applied())?;
            }

            self.oracle.check_acknowledged()?;
            let rests = node.next_deadline().is_none() && !removed_at_start;
            if rests && node.status(local).state == MemberState::Removed {
                self.check_retired(id)?;
            }
        }
        self.proposals.check(&self.chosen, node)
    }

    fn schedule_wake(&mut self, id: MemberId) {
        let now = self.now;
        let Some(member) = self.members.get_mut(&id) else { return };
        let Some(deadline) = member.node.as_ref().and_then(Node::next_deadline) else { return };
        let at = member.clock.simulated_time_at(deadline).max(now);
        if member.wake_at.is_none_or(|scheduled| at < scheduled) {
            member.wake_at = Some(at);
            self.effects.push(Effect::Wake(id, at));
        }
    }

    fn handle_output(&mut self, id: MemberId, output: Output) -> Result<(), Violation> {
        match output {
            Output::Send(outgoing) => {
                self.check_outgoing(id, outgoing.message())?;
                self.effects.push(Effect::Sent(Box::new(outgoing.to_incoming())));
            }
            Output::Persist(batch) => self.handle_persist(id, batch)?,
            Output::OpenView { view } => {
                if let Some(member) = self.members.get_mut(&id) {
                    member.disk.open(view);
                }
            }
            Output::ReadView { view, from, bytes } => {
                if let Some(member) = self.members.get_mut(&id) {
                    member.reads.push_back(PendingRead { view, from, bytes });
                    self.effects.push(Effect::Reading(id));
                }
            }
            Output::CloseView(view) => {
                if let Some(member) = self.members.get_mut(&id) {
                    member.disk.close(view);
                }
            }
            Output::ReadSnapshot { slot } => {
                if let Some(member) = self.members.get_mut(&id) {
                    let state = member.disk.snapshot(slot)?;
                    let local = member.clock.local_time(self.now);
                    if let Some(node) = member.node.as_mut() {
                        node.handle(local, synod_paxos::Input::SnapshotRead { slot, state });
                    }
                }
            }
            Output::Applied(applied) => self.handle_applied(id, &applied)?,
            Output::Installed { slot, index } => self.handle_installed(id, slot, index)?,
            Output::Trimmed { slot, index } => self.handle_trimmed(id, slot, index)?,
            Output::CommandReply { request, outcome } => {
                self.failure_cause.check((id, request), &outcome, || self.member_state(id))?;
                self.complete(id, request, outcome)?;
            }
            Output::ReadReady { request, outcome } => {
                let outcome = outcome.map_or_else(Outcome::Rejected, Outcome::Read);
                self.respond(id, request, &outcome)?;
            }
            Output::AdminReply { request, outcome } => {
                self.check_admin(request, &outcome)?;
                self.trace.line(self.now, || format!("{id:?} answers {request:?}: {outcome:?}"));
            }
            Output::LeaderChanged { leader } => {
                self.trace.line(self.now, || format!("{id:?} follows {leader:?}"));
            }
            Output::Notice(notice) => {
                self.check_notice(id, &notice)?;
                self.handle_notice(id, &notice);
            }
        }
        Ok(())
    }

    fn member_state(&self, id: MemberId) -> Option<MemberState> {
        let member = self.members.get(&id)?;
        Some(member.node.as_ref()?.status(member.clock.local_time(self.now)).state)
    }

    fn handle_persist(&mut self, id: MemberId, batch: WriteBatch) -> Result<(), Violation> {
        let diverged = self.diverged.contains(&id);
        for write in batch.writes().iter().filter(|_| !diverged) {
            self.snapshots.check_write(id, write)?;
            if let Write::Record(record) = write {
                self.trims.check_proposal(id, &self.members, &self.rolled_back, record)?;
            }
        }
        if !batch.writes().is_empty() {
            self.counters.on_write(id);
        }
        if let Some(member) = self.members.get_mut(&id) {
            for write in batch.writes() {
                if let Write::Record(record) = write {
                    self.largest_value = self.largest_value.max(record.value.len());
                    self.recovery.check_proposal(id, &member.disk, record)?;
                }
            }
            member.disk.pending.push_back(batch);
        }
        self.start_sync(id);
        Ok(())
    }

    fn handle_installed(&mut self, id: MemberId, slot: Slot, index: Index) -> Result<(), Violation> {
        self.trace.line(self.now, || format!("{id:?} installs a snapshot at {slot:?}, {index:?}"));
        self.coverage.count_rule(Rule::Installed);
        self.failure_cause = early_failures::Cause::Snapshot;
        if let Some(member) = self.members.get_mut(&id) {
            if let Some(node) = &member.node {
                self.snapshots.check_installed(id, slot, node)?;
                votes::check_retained(id, self.genesis.cluster, &member.disk, node)?;
            }
            // A subscriber that was behind is told that the log now begins later.
            member.streamed = member.streamed.max(index);
        }
        Ok(())
    }

    fn handle_trimmed(&mut self, id: MemberId, slot: Slot, index: Index) -> Result<(), Violation> {
        self.trace.line(self.now, || format!("{id:?} trims to {slot:?}, {index:?}"));
        self.coverage.count_rule(Rule::Trimmed);
        if self.workloads.is_some() {
            // Readers do not hold the slots of sealed entries. `models::holds` checks that they hold the entries.
            return self.check_trim_source(id, slot).map(drop);
        }
        let newest = self.node(id).and_then(|n| {
            n.system()?.checkpoints().by_name().filter_map(|(_, listed)| listed.last()).min().copied()
        });
        if self.check_trim_source(id, slot)? && newest.is_some_and(|saved| saved.index < index) {
            let evidence = format!("trimmed to {index:?}, saved is {newest:?}");
            return violation("checkpoints block the trim", evidence);
        }
        let passed = self.clients.iter().filter_map(|c| c.consumer).find(|consumer| *consumer < index);
        if let Some(consumer) = passed {
            return violation("consumers block the trim", format!("{consumer:?}, trimmed to {index:?}"));
        }
        Ok(())
    }

    fn check_outgoing(&mut self, id: MemberId, message: &Message) -> Result<(), Violation> {
        let Some(member) = self.members.get(&id) else { return Ok(()) };
        outgoing::check(&member.disk, self.genesis.cluster, &self.chosen, message)?;
        if self.rolled_back.contains(&id) {
            outgoing::check_rolled_back(id, message)?;
            self.rollbacks.on_sent(id, message);
        }
        outgoing::check_blocked(member, message)?;
        self.chosen.check_reported(id, message)?;
        if !self.rolled_back.contains(&id) {
            self.names.on_sent(id, member.disk.state().incarnation, message)?;
        }
        self.complete_promises.check(id, &member.disk, message)?;
        self.proposals.on_sent(id, message)?;
        if let Some(node) = &member.node {
            self.counters.on_sent(id, node, message);
        }
        if let Some(system) = member.node.as_ref().and_then(Node::system) {
            let timeout = system.settings().election.timeout;
            self.stickiness.on_sent(id, member.clock.local_time(self.now), timeout, message)?;
        }
        match message {
            Message::Promise(Promise { chunk, records, .. }) => {
                if *chunk > 0 {
                    self.coverage.count_rule(Rule::PromiseInChunks);
                }
                if records.iter().any(|record| !record.chosen) {
                    self.coverage.count_rule(Rule::PromiseWithRecords);
                }
            }
            Message::SnapshotRequest(SnapshotRequest { offset, .. }) if *offset > 0 => {
                let resumes = member.fetched_at_start == Some(*offset);
                self.coverage.count_rule(if resumes { Rule::FetchResumed } else { Rule::FetchedInParts });
            }
            Message::Learned(Learned { records, .. }) if !records.is_empty() => {
                self.coverage.count_rule(Rule::ChosenSent)
            }
            Message::Welcome(Welcome { full_genesis: Some(_), .. }) => {
                self.coverage.count_rule(Rule::GenesisSent)
            }
            _ => {}
        }
        Ok(())
    }

    fn handle_applied(&mut self, id: MemberId, applied: &Applied) -> Result<(), Violation> {
        self.trace.step(self.now, 3, id.0, applied.slot.0);
        self.trace.line(self.now, || format!("{id:?} applies {:?}", applied.slot));
        if let Some(member) = self.members.get_mut(&id) {
            member.disk.record_applied(applied);
            let behind = member.streamed;
            stream::check(member, applied)?;
            if member.boot > 2 && behind.0 > 0 && behind < member.streamed && !member.was_active {
                self.coverage.count_rule(Rule::StreamResumed);
            }
            let state = member.node.as_ref().filter(|_| !member.was_active);
            if state.is_some_and(|node| *node.member_state() == MemberState::Active) {
                member.was_active = true;
                if member.boot > 2 {
                    self.coverage.count_rule(Rule::RecoveredMember);
                }
            }
        }
        if !applied.entries.is_empty() {
            self.volumes.note_entries(applied.slot);
        }
        self.oracle.check_applied(id, applied)?;
        if self.chosen.value(applied.slot).is_none() {
            self.count_value(id, applied)?;
        }
        Ok(())
    }

    /// Counts the kind of value in a slot, when the first member applies it.
    fn count_value(&mut self, id: MemberId, applied: &Applied) -> Result<(), Violation> {
        let Some(node) = self.node(id) else { return Ok(()) };
        // The member's own disk may not have the record yet, or may have lost it.
        let mut records = self.members.values().filter_map(|m| m.disk.records().get(&applied.slot));
        let record = records
            .find(|record| record.slot == applied.slot && self.chosen.has_quorum_of_votes(node, record));
        let Some(value) = record.and_then(|record| Value::decode(record.value.clone()).ok()) else {
            return Ok(());
        };
        let ballot = record.map(|record| record.ballot);
        match value {
            Value::NoOp => self.coverage.count_rule(Rule::NoOpChosen),
            Value::LeaderStart { .. }
            | Value::SnapshotPoint
            | Value::Trim { .. }
            | Value::Recovered { .. } => {}
            Value::Batch { ballot: taken, .. } => {
                if ballot.is_some_and(|under| taken < under) {
                    self.coverage.count_rule(Rule::ValueAdopted);
                }
                if let (Some(system), Some(under)) = (self.node(id).and_then(Node::system), ballot) {
                    epochs::check_batch(system, applied, taken, under)?;
                }
                let void = applied.entries.is_empty() && self.is_void(id, applied.slot, taken);
                self.coverage.count_rule(if void { Rule::VoidBatchChosen } else { Rule::BatchChosen });
            }
            Value::Configuration(entry) => {
                let made = self.node(id).and_then(|n| n.system()).is_some_and(|s| {
                    s.configurations()
                        .find_by_operation(&entry.operation)
                        .is_some_and(|c| c.slot == applied.slot)
                });
                let rule = if made { Rule::ConfigurationChosen } else { Rule::ConfigurationVoid };
                self.coverage.count_rule(rule);
            }
        }
        Ok(())
    }

    fn is_void(&self, id: MemberId, slot: Slot, taken: synod_paxos::Ballot) -> bool {
        let system = self.node(id).and_then(|n| n.system());
        system
            .is_some_and(|s| s.leaders().as_slice().iter().any(|(at, ballot)| *at < slot && taken < *ballot))
    }

    fn check_notice(&mut self, id: MemberId, notice: &Notice) -> Result<(), Violation> {
        match notice {
            Notice::Leading { ballot, .. } => leases::check(&self.members, self.now, *ballot),
            Notice::Removed => self.check_retired(id),
            Notice::Quarantined(why) => self.counters.check_quarantined(id, why),
            // All members run the same version here, so each can read what the others propose.
            Notice::Undecodable { .. }
            | Notice::Unreadable { .. }
            | Notice::NotProposed { .. }
            | Notice::Withheld { .. } => {
                violation("whatever is proposed can be read", format!("{id:?}: {notice:?}"))
            }
            _ => Ok(()),
        }
    }

    /// Checks that member `id` may stop answering.
    fn check_retired(&self, id: MemberId) -> Result<(), Violation> {
        let systems = self.members.values().filter_map(|m| m.node.as_ref()?.system());
        match systems.max_by_key(|system| system.applied()) {
            Some(system) => self.retirement.check(id, system.configurations()),
            None => Ok(()),
        }
    }

    fn handle_notice(&mut self, id: MemberId, notice: &Notice) {
        self.trace.line(self.now, || format!("{id:?}: {notice:?}"));
        match notice {
            Notice::Campaigning(_)
            | Notice::Leading { .. }
            | Notice::SteppedDown { .. }
            | Notice::DiskSlow { .. }
            | Notice::LinksSlow { .. }
            | Notice::Stalled { .. }
            | Notice::Forked { .. }
            | Notice::Configured(_)
            | Notice::Decided { .. }
            | Notice::Installed { .. } => self.effects.push(Effect::Transition(id)),
            Notice::Diverged { .. } => self.effects.push(Effect::Halted(id)),
            _ => {}
        }
        let rule = match notice {
            Notice::Campaigning(_) => Rule::Campaigned,
            Notice::Leading { .. } => Rule::LeaderStarted,
            Notice::SteppedDown { why, .. } => match *why {
                "no responses from a quorum" => Rule::SteppedDownSilent,
                "a peer has promised a higher ballot" => Rule::SteppedDownNacked,
                "promised a higher ballot" => Rule::SteppedDownPromised,
                "another member leads under a higher ballot" => Rule::SteppedDownHeard,
                "another batch was chosen in a slot of ours" => Rule::SteppedDownOtherBatch,
                _ => Rule::SteppedDownOtherwise,
            },
            Notice::DiskSlow { .. } | Notice::LinksSlow { .. } => Rule::SlowLeaderLeaves,
            Notice::Stalled { .. } => Rule::ReplicationStalled,
            Notice::Space(SpaceEvent::QuorumFull | SpaceEvent::QuorumHasSpace) => Rule::QuorumFull,
            Notice::Space(SpaceEvent::Transfer(_)) => Rule::FullLeaderLeaves,
            Notice::Configured(configuration) => {
                let removed = configuration.removed.as_ref().map(|(member, _)| *member);
                let leads = self.node(id).is_some_and(|n| n.role() == synod_paxos::status::Role::Leader);
                if removed == Some(id) && leads {
                    self.coverage.count_rule(Rule::LeaderRemoved);
                }
                return;
            }
            Notice::Removed => Rule::Retired,
            Notice::Quarantined(_) => Rule::Quarantined,
            Notice::Undecided => Rule::Undecided,
            Notice::Decided { .. } => Rule::Decided,
            Notice::Damaged { from: None, .. } => {
                if self.members.get(&id).is_some_and(|m| m.wake_at.is_none()) {
                    self.coverage.count_rule(Rule::DamageBars);
                }
                Rule::DamageMet
            }
            Notice::Diverged { .. } | Notice::Forked { .. } => Rule::DivergenceFound,
            Notice::Damaged { .. }
            | Notice::Healed { .. }
            | Notice::DamagedSnapshot { .. }
            | Notice::Undecodable { .. }
            | Notice::Unreadable { .. }
            | Notice::NotProposed { .. }
            | Notice::Withheld { .. }
            | Notice::Installed { .. } => return,
        };
        self.coverage.count_rule(rule);
    }

    /// Counts a fault that only the driver of the world can detect.
    pub fn count_fault(&mut self, fault: Fault) {
        self.coverage.count_fault(fault);
    }
}
