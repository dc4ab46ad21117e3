//! What the members do, each by its own view of the log.

use super::super::logs::{self, history_file};
use super::*;
use std::ops::RangeInclusive;
use synod_archive::{Source, check_remote_copy};
use synod_log::Instant;
use synod_log::backup::ArchiveHold;
use synod_log::history::{Local, Outcome, Step, Task, Worker};
use synod_log::membership::{Change, ConfigurationEntry};

pub(super) struct Member {
    pub(super) id: MemberId,
    pub(super) applied: Slot,
    pub(super) copies: BTreeMap<Digest, LocalCopy>,
    worker: Worker,
    clock: Instant,
    /// The file that has passed all checks, and is dropped at the worker's next step.
    evicting: Option<Digest>,
}

impl Member {
    pub(super) fn new(id: MemberId, applied: Slot) -> Member {
        Member {
            id,
            applied,
            copies: BTreeMap::new(),
            worker: Worker::default(),
            clock: Instant(0),
            evicting: None,
        }
    }

    pub(super) fn copy_of(&self, file: &HistoryFile) -> LocalCopy {
        self.copies.get(&file.digest).copied().unwrap_or(LocalCopy::Missing)
    }
}

/// A member's slots, and the files that it has whole.
struct Disk<'a>(logs::Member<'a>, &'a Member);

impl Source for Disk<'_> {
    async fn slots(&self, slots: RangeInclusive<Slot>) -> Result<Vec<Bytes>> {
        self.0.slots(slots).await
    }

    async fn snapshot(&self, slot: Slot) -> Result<Bytes> {
        self.0.snapshot(slot).await
    }

    async fn checkpoint(&self, file: Checkpoint, offset: u64) -> Result<Bytes> {
        match self.1.copies.get(&file.digest) {
            Some(LocalCopy::Whole) => self.0.checkpoint(file, offset).await,
            _ => Err(Error::local("evicted")),
        }
    }
}

impl World {
    /// The state after a restart may be older than what the member has reported.
    pub(super) fn restart(&mut self, at: usize) {
        let member = &mut self.members[at];
        member.applied = Slot(member.applied.0.saturating_sub(self.random.below(40))).max(self.first_slot);
        (member.worker, member.evicting) = Default::default();
    }

    /// Loses a volume, if the state says that a quorum has every file.
    pub(super) fn replace(&mut self, at: usize) {
        if !self.history().is_intact(self.log.last().configurations().latest()) {
            return;
        }
        let (old, member) = (self.members[at].id, MemberId(1 << 32 | self.log.end().0));
        let add = Change::AddLearner { member, name: member.to_string() };
        for change in [add, Change::Promote { member }, Change::Remove { member: old }] {
            let expected_version = self.log.last().configurations().latest().version;
            let operation = u128::from(expected_version).to_le_bytes();
            self.log.push(&Value::Configuration(ConfigurationEntry { expected_version, operation, change }));
        }
        assert!(!self.log.last().configurations().latest().members.contains_key(&old));
        self.members[at] = Member::new(member, self.log.end());
        self.check();
    }

    fn can_download(&self, file: &HistoryFile) -> bool {
        self.held_site().is_some_and(|site| {
            block_on(self.archive(&self.link, site).find_history(file, 0..file.length)).is_ok()
        })
    }

    pub(super) fn fetch(&mut self, at: usize) {
        let history = self.log.state(self.members[at].applied).history();
        let lacking = history.manifest.files.iter().find(|file| {
            let has = |member: &Member| member.copy_of(file) >= history.required(file);
            !has(&self.members[at]) && (self.members.iter().any(has) || self.can_download(file))
        });
        self.members[at].copies.extend(lacking.map(|file| (file.digest, history.required(file))));
    }

    /// Every other rewrite of one file finds nothing to change.
    fn run_task(&mut self, at: usize, task: &Task) -> Option<Outcome> {
        let inputs = self.log.state(self.members[at].applied).history().manifest.files_in(task.range);
        if !inputs.iter().all(|file| {
            self.members[at].copy_of(file) == LocalCopy::Whole || file.is_remote() && self.can_download(file)
        }) {
            return None;
        }
        self.coverage.extend(inputs.iter().any(HistoryFile::is_remote).then_some("rewrite of a remote file"));
        let mut outcome = Outcome::default();
        if let ([input], true) = (inputs, task.id.is_multiple_of(2)) {
            outcome.file = Some(history_file(task.range, input.length));
        } else {
            let file = outcome.file.insert(history_file(task.range, 100 + task.id));
            self.members[at].copies.insert(file.digest, LocalCopy::Whole);
        }
        Some(outcome)
    }

    pub(super) fn work(&mut self, at: usize) {
        let (peers, excess_bytes) =
            (self.members.iter().map(|member| member.id).collect(), self.random.below(2));
        let Member { id, applied, copies, worker, clock, evicting } = &mut self.members[at];
        copies.extend(evicting.take().map(|digest| (digest, LocalCopy::Tables)));
        *clock = clock.after(Duration::from_millis(600));
        let local = Local {
            now: *clock,
            member: *id,
            is_leader: false,
            peers,
            volume: 0,
            cleared_through: Index(0),
            excess_bytes,
        };
        match worker.next(self.log.state(*applied), &local, |file| {
            copies.get(&file.digest).copied().unwrap_or(LocalCopy::Missing)
        }) {
            Some(Step::Propose(operation)) => self.proposals.push(operation.into()),
            Some(Step::Run(task)) => {
                let outcome = self.run_task(at, &task);
                self.members[at].worker.finish(task.id, outcome, local.now);
            }
            Some(Step::Evict(file)) => self.evict(at, &file),
            None => {}
        }
    }

    fn evict(&mut self, at: usize, file: &HistoryFile) {
        let Some(site) = self.held_site() else { return };
        // The linearizable read.
        self.members[at].applied = self.log.end();
        if block_on(self.archive(&self.link, site).confirm_history(file)).is_ok()
            && self.log.last().may_evict(file)
        {
            let is_unnoticed =
                self.history().manifest.files_in(file.range())[0].remote == RemoteCopy::Verified;
            assert!(is_unnoticed || self.is_stored_at(site, file), "a copy is evicted that a repair needs");
            self.members[at].evicting = Some(file.digest);
            self.coverage.insert("eviction");
        }
    }

    pub(super) fn upload(&mut self, at: usize) -> Result<()> {
        let Some(site) = self.held_site() else { return Ok(()) };
        let is_only_at_parent = |file: &HistoryFile| {
            file.remote == RemoteCopy::Inherited && self.holders(file) == 0 && !self.is_stored_at(site, file)
        };
        let copies = self.files().iter().any(is_only_at_parent);
        let (disk, destination) =
            (Disk(self.log.member_at(self.log.end()), &self.members[at]), self.destination(site));
        let mut uploader = block_on(Uploader::open(self.archive(&self.link, site), OBJECT_BYTES))?;
        uploader.is_tier = true;
        while block_on(uploader.step(&disk.0.view, &disk))? {}
        self.coverage.extend(copies.then_some("copy from the parent"));
        let (version, archived) =
            (uploader.archived_history(&disk.0.view), uploader.archived_point(&disk.0.view));
        self.proposals.push(HistoryOperation::Archived { destination, version }.into());
        let advance =
            archived.map(|archived| ArchiveOperation::Advance(ArchiveHold { destination, archived }));
        self.proposals.extend(advance.map(Operation::Archive));
        Ok(())
    }

    pub(super) fn verify(&mut self, at: usize, file: &HistoryFile) {
        let is_due =
            file.remote == RemoteCopy::Verified || self.log.last().unverified_files().any(|due| due == file);
        let Some(site) = self.held_site().filter(|_| is_due) else { return };
        let (member, destination) = (&self.members[at], self.destination(site));
        let disk = (member.copy_of(file) == LocalCopy::Whole)
            .then(|| Disk(self.log.member_at(self.log.end()), member));
        let Ok(is_intact) = block_on(check_remote_copy(&self.archive(&self.link, site), file, disk.as_ref()))
        else {
            return;
        };
        if is_intact {
            self.read_back.insert((destination, file.digest));
            self.coverage.extend(self.sabotaged.remove(&(destination, file.digest)).then_some("repair"));
        }
        if file.remote != if is_intact { RemoteCopy::Verified } else { RemoteCopy::Damaged } {
            self.proposals.push(
                HistoryOperation::Checked(RemoteCheck { destination, version: file.version, is_intact })
                    .into(),
            );
        }
    }
}
