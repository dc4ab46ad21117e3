//! What an SDK does with the member's instructions (proto/proto/synod/v1/machines.proto).

use super::{CHECKPOINT_INTERVAL, Replica};
use crate::replicas::application::Ledger;
use crate::replicas::environment::Environment;
use crate::replicas::log::NAME;
use crate::replicas::member::{Member, Message};
use crate::replicas::situation::Situation;
use std::collections::VecDeque;
use std::time::Duration;
use synod_log::machines::hosting::{Answer, Failure, Instruction, Method, Report, Spec, State, Status};
use synod_log::machines::{Cause, ReplicaName};
use synod_log::value::{Checkpoint, LogEntry};
use synod_log::{Digest, Index, Instant};

/// How long a member holds the report of a skipped entry.
const SKIP_PATIENCE: Duration = Duration::from_secs(7);
const LONGEST_BACKOFF: Duration = Duration::from_millis(500);
const LONGEST_TEST: Duration = Duration::from_secs(1);

/// The rest of an instruction to apply entries.
#[derive(Debug)]
struct Batch {
    entries: VecDeque<(Index, LogEntry)>,
    invalid: Vec<Index>,
    through: Index,
    /// Invalid entries up to this index count before they are reported.
    skip_through: Index,
}

/// The report of skipped entries, which awaits its response.
#[derive(Clone, Copy, Debug)]
struct Skip {
    key: u32,
    index: Index,
    since: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Follower {
    /// The key of the open stream.
    stream: Option<u32>,
    reopen_at: Instant,
    batch: Option<Batch>,
    skip: Option<Skip>,
    /// The skipped entries of the last batch whose report has not succeeded.
    unreported: Vec<Index>,
    /// The id of the instruction for which a checkpoint is being uploaded.
    save: u64,
    /// The report of a test in a scratch instance, and when that ends.
    test: Option<(Report, Instant)>,
}

fn failed(id: u64, failure: Failure, index: Index) -> Report {
    Report { id, failure: Some((failure, index)), ..Report::default() }
}

impl Replica {
    pub(super) fn follow_instructions(&mut self, members: &mut [Member], env: &mut Environment) {
        if self.follower.stream.is_none() && env.now >= self.follower.reopen_at {
            self.member = self.place.sidecar.unwrap_or_else(|| env.random.below(3) as usize);
            env.note(|| format!("{} opens a stream at member {}", self.describe(), self.member + 1));
            self.watched_after = self.applied;
            if self.follower.unreported.first().is_some_and(|index| *index <= self.applied) {
                env.count(Situation::SkipOnNewStream);
            }
            self.follower.stream = Some(members[self.member].open(self.spec(env), env));
        }
        let member = &mut members[self.member];
        self.finish_background_work(member, env);
        if self.follower.stream.is_some() && env.fails(Situation::StreamBreaks, 3) {
            self.disconnect(member, env);
        }
        for _ in 0..=env.random.below(24) {
            let Some(key) = self.follower.stream.filter(|_| self.stop.is_none()) else { break };
            if let Some(skip) = self.follower.skip {
                self.await_verdict(skip, member, env);
            } else if self.follower.batch.is_some() {
                self.apply_next(member, env);
            } else {
                match member.receive(key) {
                    Some(Message::Instruction(id, instruction)) => self.execute(id, instruction, member, env),
                    Some(Message::Stop(stop)) => self.stop = Some((stop.cause, stop.index)),
                    Some(Message::End) => self.disconnect(member, env),
                    None => break,
                }
            }
        }
    }

    fn spec(&self, env: &Environment) -> Spec {
        let state = match &self.ledger {
            None => State::Undefined,
            Some(_) if self.is_started => State::Valid,
            Some(_) if self.is_stored => State::Stored,
            Some(_) => State::Initial,
        };
        Spec {
            name: ReplicaName { id: self.id, pod: self.place.name.clone(), release: self.release.id() },
            query: self.release.query(env.plan.commands),
            tombstones: Vec::new(),
            state,
            applied: if state == State::Undefined { Index(0) } else { self.applied },
            skipped: self.follower.unreported.clone(),
            is_started: self.is_started,
            checkpoint_every: Some(env.plan.checkpoint_every),
            checkpoint_interval: Some(CHECKPOINT_INTERVAL),
            has_digest: env.plan.has_digest,
            has_scratch: env.plan.stores_position,
            may_save: self.place.may_save,
            is_remote: self.place.sidecar.is_none(),
        }
    }

    /// Ends the stream. The instructions that were not executed are lost.
    pub(crate) fn disconnect(&mut self, member: &mut Member, env: &mut Environment) {
        if let Some(key) = self.follower.stream.take() {
            if self.follower.skip.is_none() {
                self.note_entries_in_flight(key, member, env);
            }
            member.close(key, env.now);
        }
        (self.follower.batch, self.follower.skip) = (None, None);
        self.follower.reopen_at = env.within(LONGEST_BACKOFF);
    }

    /// Records the entries that the replica would have executed next, without a word to its member.
    fn note_entries_in_flight(&self, key: u32, member: &mut Member, env: &mut Environment) {
        let rest = self.follower.batch.iter().flat_map(|batch| &batch.entries);
        env.evidence.in_flight.extend(rest.map(|(index, _)| *index));
        while let Some(Message::Instruction(id, instruction)) = member.receive(key) {
            match instruction {
                Instruction::Apply { entries, .. } => {
                    env.evidence.in_flight.extend(entries.iter().map(|(index, _)| *index));
                }
                Instruction::Probe | Instruction::Compare(_) if id != 0 => break,
                _ => {}
            }
        }
    }

    /// Sends a report, and opens the stream again if that fails.
    fn report(&mut self, report: &Report, member: &mut Member, env: &mut Environment) -> Option<Answer> {
        let is_lost = env.fails(Situation::ReportLost, 10);
        let answer = if is_lost { None } else { member.report(self.id, report, env.now) };
        if answer.is_none() {
            self.disconnect(member, env);
        }
        answer
    }

    fn execute(&mut self, id: u64, instruction: Instruction, member: &mut Member, env: &mut Environment) {
        if instruction != Instruction::Probe {
            env.note(|| format!("{} executes {}", self.describe(), summarize(&instruction)));
        }
        let mut report = Report { id, ..Report::default() };
        let is_busy = self.upload.is_some() || self.follower.test.is_some();
        match instruction {
            Instruction::Probe => {}
            Instruction::Apply { entries, invalid, through } => {
                self.follower.unreported.clear();
                self.follower.batch =
                    Some(Batch { entries: entries.into(), invalid, through, skip_through: Index(0) });
            }
            Instruction::Status(status) => self.note_status(&status, env),
            Instruction::Compare(method) => report.fingerprint = self.fingerprint(Some(method), env),
            Instruction::Restore(checkpoint, method) => {
                return self.restore_checkpoint(id, &checkpoint, method, member, env);
            }
            Instruction::Save(_) | Instruction::Test(_) if is_busy => {
                report = failed(id, Failure::Transfer, self.applied);
            }
            Instruction::Save(ticket) => {
                self.follower.save = id;
                return self.begin_upload(ticket, env);
            }
            Instruction::Test(checkpoint) => return self.test(id, checkpoint, member, env),
        }
        if id != 0 {
            self.report(&report, member, env);
        }
    }

    fn note_status(&mut self, status: &Status, env: &mut Environment) {
        self.start(env);
        self.needs_admission = status.needs_admission;
        if status.is_caught_up {
            self.ready_at.get_or_insert(env.now);
        }
        env.check_input(self);
    }

    fn apply_next(&mut self, member: &mut Member, env: &mut Environment) {
        let Some(batch) = &mut self.follower.batch else { return };
        let Some((index, LogEntry { entry, .. })) = batch.entries.pop_front() else {
            if !self.follower.unreported.is_empty() {
                return self.report_skips(member, env);
            }
            assert!(batch.through >= self.applied, "a position moves back only by a restore");
            self.applied = batch.through;
            self.follower.batch = None;
            return env.check_input(self);
        };
        assert!(index > self.applied, "no entry is delivered twice");
        let may_skip = index <= batch.skip_through;
        if batch.invalid.contains(&index) {
            env.count(Situation::SkipWithheld);
            self.skip(index);
        } else if !self.apply(index, &entry, env) {
            env.note(|| format!("{} rejects {index}", self.describe()));
            self.follower.unreported.push(index);
            if may_skip {
                env.count(Situation::SkipDeferred);
                self.skip(index);
            } else {
                self.report_skips(member, env);
            }
        }
    }

    fn report_skips(&mut self, member: &mut Member, env: &mut Environment) {
        let indexes = &self.follower.unreported;
        match member.report_skips(self.id, indexes, env.now).zip(indexes.last()) {
            Some((key, &index)) => self.follower.skip = Some(Skip { key, index, since: env.now }),
            None => self.disconnect(member, env),
        }
    }

    fn await_verdict(
        &mut self,
        Skip { key, index, since }: Skip,
        member: &mut Member,
        env: &mut Environment,
    ) {
        if !member.has_stream(key) {
            return self.disconnect(member, env);
        }
        match member.skip_verdict(key, index, env.now.since(since) >= SKIP_PATIENCE, env.now) {
            None => return,
            Some(Ok(skip_through)) => {
                self.follower.unreported.clear();
                if let Some(batch) = &mut self.follower.batch {
                    batch.skip_through = skip_through;
                }
                if index > self.applied {
                    self.skip(index);
                }
            }
            Some(Err(stop)) => self.stop = Some((stop.cause, stop.index)),
        }
        self.follower.skip = None;
    }

    fn fingerprint(&mut self, method: Option<Method>, env: &Environment) -> Option<Digest> {
        let release = self.release;
        Some(match method? {
            Method::Digest => self.state().digest(&release),
            Method::Snapshot => self.snapshot_hash(env),
        })
    }

    fn restore_checkpoint(
        &mut self,
        id: u64,
        checkpoint: &Checkpoint,
        method: Option<Method>,
        member: &mut Member,
        env: &mut Environment,
    ) {
        let listed = member.applied().checkpoints.get(NAME).to_vec();
        let is_replaced = !listed.contains(checkpoint) && !env.log.listed().contains(checkpoint);
        if is_replaced || env.fails(Situation::TransferFails, 50) {
            (self.ledger, self.is_stored) = (None, false);
            let answer = self.report(&failed(id, Failure::Transfer, checkpoint.index), member, env);
            if answer.is_some_and(|answer| !answer.continues) {
                self.disconnect(member, env);
            }
        } else if self.restore(checkpoint, env) {
            if listed.last().is_some_and(|newest| !env.log.is_readable(newest)) {
                env.count(Situation::OlderCheckpointUsed);
            }
            if self.is_started {
                env.count(Situation::RestoredWhileRunning);
            }
            let report = Report { id, fingerprint: self.fingerprint(method, env), ..Report::default() };
            self.report(&report, member, env);
        } else {
            let answer = self.report(&failed(id, Failure::Machine("restore"), checkpoint.index), member, env);
            if answer.is_some_and(|answer| !answer.continues) {
                self.stop = Some((Cause::Failed("restore".into()), checkpoint.index));
            }
        }
    }

    fn test(&mut self, id: u64, checkpoint: Option<Checkpoint>, member: &mut Member, env: &mut Environment) {
        let (release, has_digest) = (self.release, env.plan.has_digest);
        let digest = |ledger: &Ledger| has_digest.then(|| ledger.digest(&release));
        let restored = self.state().snapshot(&release);
        let report = match &restored {
            None => failed(id, Failure::Machine("restore"), self.applied),
            Some(restored) => Report {
                id,
                fingerprint: digest(self.state()),
                restored: digest(restored),
                of_checkpoint: checkpoint
                    .and_then(|listed| digest(env.log.snapshots[&listed.digest].as_ref()?)),
                ..Report::default()
            },
        };
        if env.plan.stores_position {
            env.count(Situation::TestedInScratch);
            self.follower.test = Some((report, env.within(LONGEST_TEST)));
        } else {
            env.count(Situation::TestedInPlace);
            self.ledger = None;
            self.report(&report, member, env);
            self.stop_after_failed_test(&report);
        }
    }

    fn stop_after_failed_test(&mut self, report: &Report) {
        if let Some((_, index)) = report.failure {
            self.stop = Some((Cause::SnapshotTest, index));
        }
    }

    /// The report of work in the background is sent once, and its failure does not end the stream.
    fn finish_background_work(&mut self, member: &mut Member, env: &mut Environment) {
        if let Some(is_saved) = self.advance_upload(member, env) {
            let mut report = failed(self.follower.save, Failure::Transfer, self.applied);
            report.failure.take_if(|_| is_saved);
            member.report(self.id, &report, env.now);
        }
        if let Some((report, _)) = self.follower.test.take_if(|(_, end)| env.now >= *end) {
            member.report(self.id, &report, env.now);
            self.stop_after_failed_test(&report);
        }
    }
}

fn summarize(instruction: &Instruction) -> String {
    let Instruction::Apply { entries, invalid, through } = instruction else {
        return format!("{instruction:?}");
    };
    let indexes = Vec::from_iter(entries.iter().map(|(index, _)| index.0));
    format!("Apply {indexes:?} without {invalid:?} through {through}")
}
