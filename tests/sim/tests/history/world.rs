//! The members, the proposals in flight, and the sequence of chosen values.

use super::clients::{Request, on_queue};
use super::member::Member;
use super::model::Model;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use synod_log::configuration::{Change, ConfigurationEntry};
use synod_log::history::{HistoryFile, LocalCopy, idle_streams};
use synod_log::query::{TermHasher, TermKey};
use synod_log::resolver::{self, Completion};
use synod_log::state_machine::Effect;
use synod_log::state_machine::history::{History, Local, Step};
use synod_log::state_machine::queues::{QueueAction, QueueReply, Receipt};
use synod_log::value::{
    Append, ArchiveOperation, ConsumerOperation, Fields, HistoryOperation, Operation, SystemEntryKind, Value,
};
use synod_log::{
    ApplyError, Ballot, ClusterId, Digest, Genesis, Index, Instant, MemberId, Reply, RequestId, SystemState,
    Time,
};
use synod_sim::random::Random;

const STEPS: usize = 5_000;
pub(super) const GRACE: Duration = Duration::from_secs(15);
/// The deduplication window.
pub(super) const WINDOW: Duration = Duration::from_secs(30);
/// Every rule and purge takes effect within this many rounds, each a second longer than the last: five hours.
const QUIET_ROUNDS: u64 = 190;

struct Proposal {
    operation: Operation,
    /// The member whose resolver or worker waits for it.
    member: Option<MemberId>,
    attempt: Option<RequestId>,
}

pub(super) struct World {
    pub(super) random: Random,
    /// Applies each slot at once, and has every file that was ever written.
    pub(super) head: Member,
    pub(super) model: Model,
    values: Vec<Bytes>,
    members: BTreeMap<MemberId, Member>,
    proposals: Vec<Proposal>,
    requests: BTreeMap<RequestId, Request>,
    archive: BTreeSet<Digest>,
    clock: Instant,
    pub(super) keyed: Vec<Request>,
    pub(super) receipts: Vec<Receipt>,
    pub(super) coverage: BTreeSet<&'static str>,
    /// The streams of each category, and the deletions in 1,000 appends.
    pub(super) streams: u64,
    pub(super) deletion_rate: u64,
}

fn apply(member: &mut Member, value: &Bytes) -> Effect {
    let effect = member.state.apply(member.state.applied().next(), value).unwrap();
    match &effect {
        Effect::Batch { first, entries, .. } => {
            member.slots.extend((first.0..).map(Index).zip(entries.clone()))
        }
        Effect::Trim(point) => member.slots = member.slots.split_off(&point.index.next()),
        _ => {}
    }
    effect
}

impl World {
    pub(super) fn new(seed: u64) -> World {
        let mut random = Random::new(seed);
        let mut genesis =
            Genesis::new(ClusterId([1; 16]), (1..=3).map(|n| (MemberId(n), format!("m{n}"))).collect());
        genesis.alpha = 1;
        genesis.settings.retention.age =
            random.chance(600).then(|| Duration::from_secs(5 + random.below(60)));
        genesis.settings.conflict_window = [8, 64, 4_096][random.below(3) as usize];
        (genesis.settings.seal_bytes, genesis.settings.deduplication_window) =
            (1_024 << random.below(5), WINDOW);
        let hasher = TermHasher::Keyed(TermKey(u128::from(seed).to_le_bytes()));
        let mut first = SystemState::new(&genesis);
        *first.tamper().hasher = hasher;
        let member = || Member::new(first.clone(), BTreeMap::new());
        let (values, proposals, requests, archive, clock, keyed, receipts, coverage) = Default::default();
        World {
            head: member(),
            model: Model { default_age: genesis.settings.retention.age, ..Model::default() },
            members: genesis.members.keys().map(|id| (*id, member())).collect(),
            streams: 1 + random.below(6),
            deletion_rate: [0, 30, 150][random.below(3) as usize],
            random,
            values,
            proposals,
            requests,
            archive,
            clock,
            keyed,
            receipts,
            coverage,
        }
    }

    /// Returns the cases that the run has reached. Panics at a violation.
    pub(super) fn run(mut self) -> BTreeSet<&'static str> {
        let policy = self.policy();
        self.choose(Proposal { operation: policy, member: None, attempt: None });
        if self.random.chance(300) {
            self.propose(Operation::Archive(ArchiveOperation::Hold { destination: 1 }));
        }
        (0..STEPS).for_each(|_| self.step());
        self.quiesce();
        self.model.check_space_is_freed();
        let status = self.head.state.purge_status();
        assert_eq!((status.through, status.age), (status.last_deletion, None), "{status:?}");
        self.coverage.extend((status.through > Index(0)).then_some("purge"));
        for id in self.ids() {
            self.catch_up(id, usize::MAX);
            assert_eq!(self.members[&id].state, self.head.state, "members disagree");
        }
        self.coverage
    }

    fn ids(&self) -> Vec<MemberId> {
        self.members.keys().copied().collect()
    }

    fn step(&mut self) {
        let id = self.ids()[self.random.below(3) as usize];
        match self.random.below(1_000) {
            0..200 if self.proposals.is_empty() => {}
            0..200 => {
                let proposal =
                    self.proposals.swap_remove(self.random.below(self.proposals.len() as u64) as usize);
                self.choose(proposal);
            }
            200..230 => {
                let advance = self.random.between(Duration::ZERO, Duration::from_secs(4));
                self.tick(advance);
            }
            230..250 => self.other_operation().into_iter().for_each(|operation| self.propose(operation)),
            250..280 => self.housekeeping(false),
            280 => self.replace(id),
            281..284 => self.restart(id),
            284..320 => self.members.get_mut(&id).unwrap().is_up = true,
            _ if !self.members[&id].is_up => {}
            320..380 => {
                let request = self.request();
                self.submit(id, request);
            }
            380..390 => self.end_idle_streams(id),
            390..420 => self.fetch(id),
            420..540 => self.search(id),
            540..740 => self.work(id, 30),
            _ => self.catch_up(id, 12),
        }
    }

    /// Ends all faults and holds, and lets log time pass only while a leader would.
    fn quiesce(&mut self) {
        self.propose(on_queue(QueueAction::Delete));
        self.propose(Operation::Consumer(ConsumerOperation::Remove { name: "reader".into() }));
        for round in (1..=QUIET_ROUNDS).map(Duration::from_secs) {
            for id in self.ids().repeat(3) {
                std::mem::take(&mut self.proposals).into_iter().for_each(|proposal| self.choose(proposal));
                self.members.get_mut(&id).unwrap().is_up = true;
                self.catch_up(id, usize::MAX);
                self.fetch(id);
                self.search(id);
                self.work(id, 0);
            }
            self.end_idle_streams(self.ids()[0]);
            self.housekeeping(true);
            match self.head.state.history_wait().or(self.model.default_age) {
                Some(_) => self.tick(round),
                None => self.model.now += round,
            }
            self.clock = self.clock.after(round);
        }
    }

    fn propose(&mut self, operation: Operation) {
        self.proposals.push(Proposal { operation, member: None, attempt: None });
    }

    /// Advances log time. The wall clock is far ahead.
    fn tick(&mut self, advance: Duration) {
        (self.model.now, self.clock) = (self.model.now + advance, self.clock.after(advance));
        let fields = Fields::with_time(Some(Time(self.clock.0)));
        self.push(&Value::Batch { ballot: Ballot::ZERO, advance, fields, commands: Vec::new() });
    }

    /// Snapshot points, uploads, and trims, of which apply must reject those that are not safe.
    fn housekeeping(&mut self, is_quiet: bool) {
        let state = &self.head.state;
        let last = state.trimming().points.last().unwrap_or(&state.trimming().base);
        let is_by_default =
            state.last_index() > last.index && (self.model.default_age.is_some() || !is_quiet);
        if state.does_history_need_point(last) || is_by_default && state.trimming().points.len() < 32 {
            self.push(&Value::SnapshotPoint);
        }
        let state = &self.head.state;
        let sealed = state.trimming().point_at(state.history().sealed_point.slot);
        let expired =
            state.trimming().points.iter().copied().rfind(|point| state.exceeds_retention(point, 1));
        if let Some(mut hold) = state.archive().filter(|_| is_quiet || self.random.chance(300)) {
            self.archive.extend(state.history().manifest.files.iter().map(|file| file.digest));
            hold.archived = state.applied();
            self.propose(
                HistoryOperation::Archived { destination: 1, version: state.history().manifest.version }
                    .into(),
            );
            self.propose(Operation::Archive(ArchiveOperation::Advance(hold)));
        }
        sealed
            .into_iter()
            .chain(expired)
            .for_each(|point| drop(self.push(&Value::Trim { through: point.slot })));
    }

    /// Replaces a member by one without files. It votes at once, as if it had fetched only the older ones.
    fn replace(&mut self, old: MemberId) {
        let member = MemberId(self.values.len() as u64 + 4);
        let name = member.to_string();
        for change in
            [Change::AddLearner { member, name }, Change::Promote { member }, Change::Remove { member: old }]
        {
            let expected_version = self.head.state.configurations().latest().version;
            let entry = ConfigurationEntry {
                expected_version,
                operation: u128::from(expected_version).to_le_bytes(),
                change,
            };
            assert!(matches!(
                self.push(&Value::Configuration(entry)),
                Effect::Configuration { result: Ok(_), .. }
            ));
        }
        self.members.remove(&old);
        self.proposals.retain(|proposal| proposal.member != Some(old) || proposal.attempt.is_none());
        let snapshot = SystemState::decode(self.head.state.encode()).unwrap();
        self.members.insert(member, Member::new(snapshot, self.head.slots.clone()));
        self.coverage.insert("replaced member");
    }

    fn restart(&mut self, id: MemberId) {
        let member = self.members.get_mut(&id).unwrap();
        member.state = SystemState::decode(member.state.encode()).unwrap();
        (member.worker, member.running, member.is_up) = Default::default();
    }

    fn catch_up(&mut self, id: MemberId, slots: usize) {
        let member = self.members.get_mut(&id).unwrap();
        self.values[member.state.applied().0 as usize..]
            .iter()
            .take(slots)
            .for_each(|value| drop(apply(member, value)));
    }

    fn fetch(&mut self, id: MemberId) {
        let mut files = self.members[&id].files.borrow_mut();
        let mut listed = self.members[&id].state.history().manifest.files.iter();
        if let Some(file) = listed.find(|file| !files.contains_key(&file.digest)) {
            files.insert(file.digest, self.head.files.borrow()[&file.digest].clone());
        }
    }

    /// One step of a member's worker. `fault_rate` of 1,000 files that it writes are wrong.
    fn work(&mut self, id: MemberId, fault_rate: u64) {
        let peers: Vec<MemberId> =
            self.members.iter().filter(|(_, peer)| peer.is_up).map(|(id, _)| *id).collect();
        let member = self.members.get_mut(&id).unwrap();
        if let Some((task, manifest)) = member.running.take() {
            member.fault = self.random.chance(fault_rate).then(|| self.random.bits().to_string());
            let tombstones = match task.purge {
                Index(0) => Ok(Default::default()),
                _ => member.view(&manifest).map(|view| view.tombstones),
            };
            let outcome = tombstones
                .and_then(|tombstones| task.run(&manifest, &tombstones, member.state.hasher(), member))
                .ok();
            if let Some(HistoryFile { digest, .. }) =
                outcome.as_ref().and_then(|outcome| outcome.file.as_ref())
            {
                self.head
                    .files
                    .borrow_mut()
                    .extend(member.files.borrow().get(digest).map(|file| (*digest, file.clone())));
            }
            member.worker.finish(task.id, outcome, self.clock);
        }
        if self.proposals.iter().any(|proposal| proposal.member == Some(id) && proposal.attempt.is_none()) {
            return;
        }
        let purged = member.state.history().deletions.trimmed;
        let local = Local {
            now: self.clock,
            member: id,
            is_leader: peers[0] == id,
            peers,
            volume: 0,
            cleared_through: purged,
            excess_bytes: 0,
        };
        match member.worker.next(&member.state, &local, |file| {
            if member.files.borrow().contains_key(&file.digest) {
                LocalCopy::Whole
            } else {
                LocalCopy::Missing
            }
        }) {
            Some(Step::Evict(_)) => unreachable!("`archive::tiering` simulates evictions"),
            Some(Step::Run(task)) => member.running = Some((task, member.state.history().manifest.clone())),
            Some(Step::Propose(operation)) => {
                self.proposals.push(Proposal {
                    operation: operation.into(),
                    member: Some(id),
                    attempt: None,
                });
            }
            None => {}
        }
    }

    fn end_idle_streams(&mut self, id: MemberId) {
        let member = &self.members[&id];
        let find = |(category, cutoff): (&String, Index)| {
            idle_streams(member, &member.state.history().manifest, category, cutoff, "", 10)
                .unwrap_or_default()
        };
        for (tag, version) in Vec::from_iter(member.state.idle_cutoffs().flat_map(find)) {
            self.submit(
                id,
                Request {
                    append: Append::idle_marker(&tag, version, self.head.state.hasher()).unwrap(),
                    item: None,
                    may_fail: true,
                    rules: 0,
                },
            );
        }
    }

    fn submit(&mut self, id: MemberId, mut request: Request) {
        request.may_fail = !self.condition_holds(&request);
        let (member, number) = (self.members.get_mut(&id).unwrap(), RequestId(self.random.bits()));
        let step =
            member.resolver.submit(number, Operation::Append(request.append.clone()), Some(&member.state));
        self.requests.insert(number, request);
        self.take_steps(id, step);
    }

    fn search(&mut self, id: MemberId) {
        let member = self.members.get_mut(&id).unwrap();
        if let Some(results) = member.results.take() {
            let steps = member.resolver.finish_searches(results, Some(&member.state));
            self.take_steps(id, steps);
        } else if let Some(searches) = member.resolver.next_searches()
            && let Ok(view) = member.view(&member.state.history().manifest)
        {
            member.results =
                Some(searches.iter().map(|search| (search.request, search.run(&view).unwrap())).collect());
        }
    }

    fn take_steps(&mut self, id: MemberId, steps: impl IntoIterator<Item = resolver::Step>) {
        for step in steps {
            match step {
                resolver::Step::Propose { request, operation } => {
                    self.proposals.push(Proposal { operation, member: Some(id), attempt: Some(request) });
                }
                resolver::Step::Reply { request, outcome } => drop(self.respond(request, &outcome)),
            }
        }
    }

    fn respond(&mut self, id: RequestId, outcome: &Result<Reply, ApplyError>) -> Request {
        let request = self.requests.remove(&id).unwrap();
        self.check_response(&request, outcome);
        request
    }

    fn choose(&mut self, Proposal { operation, member, attempt }: Proposal) {
        if let Some(check) =
            operation.as_append().filter(|append| append.condition().is_some()).map(Append::check)
        {
            let History { manifest, deletions, .. } = self.head.state.history();
            self.coverage.extend(
                (check.change_count < manifest.change_count).then_some("removal between search and apply"),
            );
            self.coverage
                .extend((check.through < deletions.last).then_some("tombstone between search and apply"));
        }
        let effect = self.push(&Value::internal_batch(Ballot::ZERO, [operation.clone()]));
        let Effect::Batch { entries, commands, .. } = effect else { unreachable!() };
        let outcome = &commands[0].result;
        if let Some((id, attempt)) = member.zip(attempt) {
            let (resolver, next) =
                (&mut self.members.get_mut(&id).unwrap().resolver, RequestId(self.random.bits()));
            if let Completion::Respond(request) =
                resolver.complete(attempt, *outcome == Err(ApplyError::Recheck), || next)
            {
                let request = self.respond(request, outcome);
                let has_new_rules =
                    request.item.is_some() && request.rules < self.head.state.history().rules.version;
                self.coverage.extend(has_new_rules.then_some("rules between search and apply"));
            }
        }
        for entry in entries {
            self.model.append(entry.clone());
            // No member has applied the deletion yet.
            if entry.system_kind() == Some(SystemEntryKind::Delete) && self.random.chance(300) {
                self.submit(self.ids()[0], Request::create(entry.tags().collect(), self.head.state.hasher()));
            }
        }
        match (operation, outcome) {
            (_, Ok(Reply::Queue(QueueReply::Created(true)))) => self.model.finished = Some(BTreeSet::new()),
            (_, Ok(Reply::Queue(QueueReply::Count(_)))) => self.model.finished = None,
            (_, Ok(Reply::Queue(QueueReply::Claimed(leases, _)))) => {
                self.receipts.extend(leases.iter().map(|lease| lease.receipt))
            }
            (Operation::History(operation), _) => {
                if let HistoryOperation::SetPolicy(policy) = *operation {
                    let former =
                        (std::mem::replace(&mut self.model.rules, policy.rules), self.model.now + GRACE);
                    self.model.former.extend((!self.model.rows.is_empty()).then_some(former));
                }
            }
            _ => {}
        }
    }

    /// Chooses the next slot, and checks what it does to history.
    fn push(&mut self, value: &Value) -> Effect {
        let mut requests = std::mem::take(&mut self.requests);
        requests
            .values_mut()
            .for_each(|request| request.may_fail = request.may_fail || !self.condition_holds(request));
        self.requests = requests;
        let (before, bytes) = (self.head.state.history().clone(), value.encode_checked().unwrap());
        let effect = apply(&mut self.head, &bytes);
        self.values.push(bytes);

        let (history, trimming, archive) =
            (self.head.state.history(), self.head.state.trimming(), self.head.state.archive());
        let is_on_quorum = |file: &HistoryFile| {
            self.members.values().filter(|member| member.files.borrow().contains_key(&file.digest)).count()
                >= 2
        };
        let mut relied_on = history.manifest.files.iter();
        let is_trim = matches!(effect, Effect::Trim(_));
        assert!(
            relied_on.all(|file| !is_trim && file.version <= before.manifest.version || is_on_quorum(file)),
            "no quorum"
        );
        assert!(history.deletions.trimmed <= trimming.base.index, "purged entries are still in slots");
        if history.progress != before.progress {
            let status = self.head.state.purge_status();
            let mut unpurged = self.model.rows[status.through.0 as usize..].iter();
            let oldest =
                unpurged.find(|row| row.original.system_kind().is_some_and(SystemEntryKind::is_deletion));
            if let Some(oldest) = oldest.filter(|_| status.through == history.manifest.purged_through) {
                assert!(
                    status.age <= Some(self.model.now - oldest.time),
                    "a completed purge counts as overdue"
                );
            }
        }
        self.coverage.extend(history.failed.map(|_| "abandoned task"));
        if history.manifest != before.manifest {
            let is_listed =
                |old: &&HistoryFile| history.manifest.files.iter().any(|file| file.digest == old.digest);
            let replaced = Vec::from_iter(before.manifest.files.iter().filter(|old| !is_listed(old)));
            assert!(
                archive.is_none() || replaced.iter().all(|old| self.archive.contains(&old.digest)),
                "not archived"
            );
            self.coverage.extend(before.task.map(|_| ["seal", "rewrite", "merge"][replaced.len().min(2)]));
            let view = self.head.view(&history.manifest).unwrap();
            self.model.compare(&view, &self.head.state);
            self.coverage.extend(view.after(Index(0)).filter_map(|(_, entry)| match entry.system_kind()? {
                SystemEntryKind::Idle => Some("idle marker"),
                SystemEntryKind::Redacted => Some("redacted entry"),
                SystemEntryKind::KeyOnly => Some("key without its entry"),
                SystemEntryKind::Delete | SystemEntryKind::Erase | SystemEntryKind::Withdrawal => None,
            }));
        }
        effect
    }
}
