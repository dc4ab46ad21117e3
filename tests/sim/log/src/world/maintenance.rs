//! One turn of a member's background work: history files, the leader's duties, and uploads.

use super::World;
use crate::coverage::Case;
use crate::faults::Fault;
use crate::files::{Files, LogView};
use crate::maintenance::{self, TaskFault};
use crate::models::Intent;
use crate::random::Random;
use crate::resolver::Sender;
use crate::violation::{Violation, ensure};
use crate::workloads::Request;
use synod_log::history::Local;
use synod_log::queues::QueueAction;
use synod_log::value::Operation;
use synod_log::{Digest, MemberId};
use synod_paxos::status::{MemberState, Role};

/// The numbers of entries that a step of follow-up work examines.
const STEP_SIZES: [usize; 4] = [1, 5, 200, 200];

impl World {
    pub(super) fn run_maintenance(&mut self, id: MemberId, random: &mut Random) -> Result<(), Violation> {
        if !self.is_active(id) {
            return Ok(());
        }
        self.check_retirements(id)?;
        self.lose_file(id, random);
        self.fetch_file(id, random);
        if let Some(operation) = self.run_history_worker(id, random) {
            self.send(id, Sender::HistoryWorker, operation.into(), random)?;
        }
        for duty in
            [Sender::Expiry, Sender::Deletions, Sender::Ticker, Sender::QueueMonitor, Sender::Uploader]
        {
            for operation in self.run_duty(id, duty, random).unwrap_or_default() {
                let intent = self.cancellation_intent(id, &operation).unwrap_or_default();
                self.send(id, duty, Request { operation, intent }, random)?;
            }
        }
        Ok(())
    }

    /// Which jobs one of the leader's loops cancels by this operation, if any.
    fn cancellation_intent(&self, id: MemberId, operation: &Operation) -> Option<Intent> {
        let (name, indexes) = match operation {
            Operation::Queue(operation) => match &operation.action {
                QueueAction::Jobs { indexes, .. } => (&operation.name, indexes),
                _ => return None,
            },
            _ => operation.as_append()?.withdrawal().map(|jobs| (&jobs.queue, &jobs.indexes))?,
        };
        let queue = self.node(id)?.system()?.queues().all().get(name)?;
        Some(Intent { queue: Some(queue.generation()), deleted_jobs: indexes.clone(), ..Intent::default() })
    }

    fn is_active(&self, id: MemberId) -> bool {
        self.node(id).is_some_and(|node| *node.member_state() == MemberState::Active)
    }

    /// The operator deletes the volume of a member once the leader reports it as retired, and that may have the last copy of a file.
    fn check_retirements(&mut self, id: MemberId) -> Result<(), Violation> {
        let member = &self.members[&id];
        let Some(node) = member.node.as_ref().filter(|node| node.role() == Role::Leader) else {
            return Ok(());
        };
        let Some(state) = node.system() else { return Ok(()) };
        let mut files = state.history().manifest.files.iter();
        let Some(file) = files.find(|file| !self.reference.is_on_quorum(state, file)) else { return Ok(()) };
        for removed in node.status(member.clock.local_time(self.now)).removed {
            let holders = self.reference.holders.get(&file.digest);
            ensure!(
                !removed.retired,
                "a member retires only when a quorum has the history",
                "{removed:?}, but only {holders:?} have {}",
                file.range()
            );
            self.coverage.count_case(Case::RetirementAwaitsHistory);
        }
        Ok(())
    }

    fn store_files(&mut self, id: MemberId, files: Files) {
        for (digest, file) in files {
            self.reference.holders.entry(digest).or_default().insert(id);
            let file = self.reference.files.entry(digest).or_insert(file).clone();
            self.members.entry(id).and_modify(|member| _ = member.files.insert(digest, file));
        }
    }

    /// Rarely lets the scrubber find that a file is damaged.
    fn lose_file(&mut self, id: MemberId, random: &mut Random) -> Option<()> {
        self.workloads.as_ref().filter(|workloads| !workloads.is_healed && workloads.mix.task_faults > 0)?;
        let member = self.members.get_mut(&id).filter(|_| random.chance(2))?;
        let file = random.pick(&member.node.as_ref()?.system()?.history().manifest.files)?;
        member.files.remove(&file.digest)?;
        self.coverage.count_fault(Fault::LostHistoryFile);
        Some(())
    }

    /// Fetches a missing file from a connected peer.
    fn fetch_file(&mut self, id: MemberId, random: &mut Random) -> Option<()> {
        let workloads = self.workloads.as_ref()?;
        // Only voters are slow. A slow learner would never be promoted, and the membership would stop changing.
        let is_voter = self.node(id)?.system()?.configurations().latest().voters().any(|voter| voter == id);
        if is_voter && !workloads.is_healed && !random.chance(workloads.mix.fetches) {
            return None;
        }
        let member = &self.members[&id];
        let is_available = |digest: &Digest| {
            let mut peers = self.trims.peers_of(id).filter(|peer| self.is_running(*peer));
            // Faults may have taken every copy. An administrator then supplies one from a backup.
            workloads.is_healed || peers.any(|peer| self.members[&peer].files.contains_key(digest))
        };
        let mut listed =
            member.node.as_ref()?.system()?.history().manifest.files.iter().map(|file| file.digest);
        let digest = listed.find(|digest| !member.files.contains_key(digest) && is_available(digest))?;
        self.trace.line(self.now, || format!("{id:?} fetches the history file {digest:?}"));
        self.coverage.count_case_if(!self.genesis.members.contains_key(&id), Case::NewMemberFetches);
        self.store_files(id, [(digest, self.reference.files.get(&digest)?.clone())].into());
        Some(())
    }

    fn run_history_worker(&mut self, id: MemberId, random: &mut Random) -> Option<Operation> {
        let workloads = self.workloads.as_ref()?;
        let faults = [TaskFault::Error, TaskFault::WrongFile(random.bits())];
        // A log that begins with fewer than three voters may have a single one, whose file nobody can contradict.
        let faults = if self.genesis.members.len() >= 3 { &faults[..] } else { &faults[..1] };
        let fault =
            (!workloads.is_healed && random.chance(workloads.mix.task_faults)).then(|| random.one_of(faults));
        let peers = self.trims.peers_of(id).filter(|peer| self.is_active(*peer)).collect();
        let member =
            self.members.get_mut(&id).filter(|member| !member.resolver.is_waiting(Sender::HistoryWorker))?;
        let node = member.node.as_ref()?;
        let state = node.system()?;
        let local = Local {
            now: member.clock.local_time(self.now),
            member: id,
            is_leader: node.role() == Role::Leader,
            peers,
            volume: 0,
            cleared_through: state.history().deletions.trimmed,
            excess_bytes: 0,
        };
        let written = member.history.finish_task(&self.reference.slots, &member.files, state, &local, fault);
        member.files.extend(written.clone());
        let operation = member.history.step(&member.files, state, &local);
        self.store_files(id, written);
        operation
    }

    /// What one of the leader's loops proposes now. A deposed leader continues until it notices.
    fn run_duty(&mut self, id: MemberId, duty: Sender, random: &mut Random) -> Option<Vec<Operation>> {
        let member = self.members.get(&id).filter(|member| !member.resolver.is_waiting(duty))?;
        let state = member.node.as_ref().filter(|node| node.role() == Role::Leader)?.system()?;
        let slots = &self.reference.slots;
        match duty {
            Sender::Uploader if random.chance(150) => {
                let hold = state.archive()?;
                LogView::of(slots, &member.files, state)?;
                self.reference.models.as_mut()?.archive.upload(hold.destination, state);
                Some(maintenance::upload_reports(state, hold, random))
            }
            _ if state.is_demoted() => None,
            Sender::Expiry => {
                let log = LogView::of(slots, &member.files, state)?;
                Some(vec![maintenance::expiry_step(
                    &log,
                    state,
                    random.bits() as usize,
                    random.one_of(&STEP_SIZES),
                )?])
            }
            Sender::Deletions => {
                let log = LogView::of(slots, &member.files, state)?;
                Some(maintenance::deletion_step(&log, state, random.one_of(&STEP_SIZES)))
            }
            Sender::Ticker => Some(maintenance::ticks(&LogView::of(slots, &member.files, state)?, state)),
            Sender::QueueMonitor if random.chance(200) => {
                let log = LogView::of(slots, &member.files, state)?;
                let mut operations = Vec::from_iter(maintenance::next_timer_report(&log, state));
                operations.extend(maintenance::death_reports(&log, state));
                if random.chance(150) {
                    operations.extend(maintenance::empty_claims(&log, state));
                }
                Some(operations)
            }
            _ => None,
        }
    }
}
