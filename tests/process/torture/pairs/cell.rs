//! One cell of the matrix: one damaged file and one more fault, on a cluster of its own.

use super::damage::{Damage, Versions, files};
use super::template::{ELECTION_TIMEOUT, Template};
use crate::common::{Cluster, Member, TIMEOUT, until};
use futures::TryStreamExt;
use rustix::process::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use synod_client::{
    AppendError, AppendOptions, Deduplication, IdempotencyKey, MemberState, ReadOptions, Reason,
    RequestError, Role,
};

/// How long a member is away, unless the others commit before. They may vote without it after two election
/// timeouts, and need up to two more for an election; the rest is for a busy machine.
const DOWNTIME: Duration = ELECTION_TIMEOUT.saturating_mul(10);
/// Time limit of one request that is retried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// A message says what to do if it has one of these.
const ADVICE_PHRASES: [&str; 5] =
    ["remove this member", "replace this member", "replace it", "admin renew", "admin join"];

/// The fault that accompanies the damage. The damaged member is always killed first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Second {
    Nothing,
    LeaderAway,
    FollowerAway,
    AllKilled,
}

impl Second {
    pub(super) const ALL: [Second; 4] =
        [Second::Nothing, Second::LeaderAway, Second::FollowerAway, Second::AllKilled];

    pub(super) fn name(self) -> &'static str {
        match self {
            Second::Nothing => "nothing",
            Second::LeaderAway => "leader-away",
            Second::FollowerAway => "follower-away",
            Second::AllKilled => "all-killed",
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct FaultCase {
    /// Relative to the data directory.
    pub(super) file: PathBuf,
    pub(super) damage: Damage,
    pub(super) on_leader: bool,
    pub(super) second: Second,
}

/// What became of the damaged member. In each case the log has every acknowledged entry and takes new ones.
#[derive(Clone, Debug)]
pub(super) enum Outcome {
    /// It serves the whole log and the checkpoint, and forms a quorum with one other member.
    Healed,
    /// The process ended with this message.
    Exited(String),
    /// It runs and does not vote, for this reason.
    Quarantined(String),
    /// It votes, but rejects reads of the damaged part with this message.
    Degraded(String),
}

/// A cluster, and what its clients were told.
struct Run<'a> {
    template: &'a Template,
    cluster: Cluster,
    /// The payload at each index that was acknowledged or read.
    known: BTreeMap<u64, String>,
    rejected: BTreeSet<String>,
    appends: u64,
    /// The member whose file is damaged.
    victim: usize,
    /// The other member that has the last acknowledged appends.
    holder: usize,
    /// The member that misses them, unless the second fault is `Nothing`.
    laggard: usize,
}

impl FaultCase {
    pub(super) async fn run(&self, template: &Template) -> Outcome {
        let mut run = Run::start(template).await;
        let mut recent =
            run.last_appends(self.on_leader, self.second, std::slice::from_ref(&self.file)).await;
        let (victim, holder, laggard) = (run.victim, run.holder, run.laggard);
        let killed = match (self.second, self.on_leader) {
            (Second::Nothing, _) => vec![victim],
            (Second::LeaderAway, true) | (Second::FollowerAway, false) => vec![victim, laggard],
            _ => vec![victim, holder, laggard],
        };
        run.kill(&killed);
        let path = run.cluster.members[victim].data_dir.join(&self.file);
        match self.damage.apply(&run.versions(&self.file, recent.remove(0))) {
            Some(bytes) => fs::write(path, bytes).unwrap(),
            None => fs::remove_file(path).unwrap(),
        }
        let away = match (self.second, self.on_leader) {
            (Second::Nothing | Second::AllKilled, _) => None,
            (Second::FollowerAway, false) => Some(laggard),
            (Second::LeaderAway, false) | (Second::FollowerAway, true) => Some(holder),
            (Second::LeaderAway, true) => Some(run.kill_next_leader().await),
        };
        run.start_all_but(away);
        if let Some(away) = away {
            run.serve_without(away).await;
            run.cluster.members[away].start();
        }
        run.finish().await
    }
}

/// Returns the files of a member that was killed as in a cell, each with the kinds of damage that change it.
pub(super) async fn list_possible_damage(template: &Template) -> Vec<(PathBuf, Damage)> {
    let mut run = Run::start(template).await;
    let names = files(&run.cluster.members[0].data_dir);
    let recent = run.last_appends(false, Second::AllKilled, &names).await;
    run.kill(&[0, 1, 2]);
    assert_eq!(files(&run.cluster.members[run.victim].data_dir), names, "a cell could miss a file");
    let mut found = Vec::new();
    for (name, recent) in names.into_iter().zip(recent) {
        let versions = run.versions(&name, recent);
        let changes = |damage: &Damage| damage.apply(&versions).as_ref() != Some(&versions.current);
        // Whether the newest segment has changed since the recent copy depends on a timer.
        let is_written =
            versions.old.as_ref() != Some(&versions.current) && name.extension() == Some("redb".as_ref());
        let kinds = Damage::ALL.into_iter().filter(|kind| changes(kind) || is_written);
        found.extend(kinds.map(|kind| (name.clone(), kind)));
    }
    found
}

impl<'a> Run<'a> {
    /// Starts the cluster, and appends until every member writes to its WAL.
    async fn start(template: &'a Template) -> Run<'a> {
        let (cluster, known) = (template.start(), (1..).zip(template.entries.iter().cloned()).collect());
        let rejected = BTreeSet::new();
        let mut run =
            Run { template, cluster, known, rejected, appends: 0, victim: 0, holder: 1, laggard: 2 };
        let began = Instant::now();
        for member in 0..3 {
            run.cluster.members[member].ready().await;
            run.victim = member;
            let wal = ["log/wal-0", "log/wal-1"].map(Path::new);
            while wal.iter().all(|file| run.versions(file, None).records().is_empty()) {
                assert!(began.elapsed() < TIMEOUT, "member {member} writes no WAL record");
                run.must_append(member).await;
            }
        }
        run
    }

    fn versions(&self, file: &Path, recent: Option<Vec<u8>>) -> Versions {
        let current = fs::read(self.cluster.members[self.victim].data_dir.join(file)).unwrap();
        Versions { old: fs::read(self.template.data_dir(self.victim).join(file)).ok(), recent, current }
    }

    /// Assigns the roles, and has some appends acknowledged. Returns the victim's `files` as they were before these.
    async fn last_appends(
        &mut self,
        on_leader: bool,
        second: Second,
        files: &[PathBuf],
    ) -> Vec<Option<Vec<u8>>> {
        // On a busy machine an election can change the roles. That would be another cell.
        for _ in 0..20 {
            let leader = self.cluster.leader().await;
            let follower = (leader + 1) % 3;
            (self.victim, self.holder) = if on_leader { (leader, follower) } else { (follower, leader) };
            self.laggard = (leader + 2) % 3;
            let victim = &self.cluster.members[self.victim];
            victim.signal(Signal::STOP);
            let recent = files.iter().map(|file| fs::read(victim.data_dir.join(file)).ok()).collect();
            victim.signal(Signal::CONT);
            if second != Second::Nothing {
                self.cluster.members[self.laggard].signal(Signal::STOP);
            }
            for _ in 0..4 {
                self.must_append(leader).await;
            }
            let status = self.cluster.members[leader].client().status().await;
            if status.is_ok_and(|status| status.role == Role::Leader) {
                // Nothing may delay the kill after this: a timer soon copies the WAL's records into the segment.
                self.must_append(leader).await;
                return recent;
            }
            self.cluster.members[self.laggard].signal(Signal::CONT);
        }
        panic!("no leader lasts for four appends");
    }

    /// Kills members at the same moment.
    fn kill(&mut self, members: &[usize]) {
        members.iter().for_each(|member| self.cluster.members[*member].signal(Signal::KILL));
        members.iter().for_each(|member| self.cluster.members[*member].kill());
    }

    fn start_all_but(&mut self, away: Option<usize>) {
        for (number, member) in self.cluster.members.iter_mut().enumerate() {
            if Some(number) != away && member.has_ended() {
                member.start();
            }
        }
    }

    /// Lets the other two elect a leader and commit without the victim, and then kills that leader.
    async fn kill_next_leader(&mut self) -> usize {
        self.start_all_but(Some(self.victim));
        self.must_append(self.laggard).await;
        let status = self.cluster.members[self.laggard].client().status().await.unwrap();
        let leader = if status.role == Role::Leader { self.laggard } else { self.holder };
        self.kill(&[leader]);
        leader
    }

    /// Gives the victim and one other member the time to form a quorum. They may also wait for the third.
    async fn serve_without(&mut self, away: usize) {
        let (other, began) = (3 - away - self.victim, Instant::now());
        while began.elapsed() < DOWNTIME && !self.cluster.members[self.victim].has_ended() {
            if self.append(other, REQUEST_TIMEOUT).await.is_ok() {
                // A read may fail, but one that succeeds must be right.
                drop(self.read(other).await);
                return;
            }
        }
    }

    /// Waits until all members are back, and checks their logs.
    async fn finish(&mut self) -> Outcome {
        self.must_append(self.laggard).await;
        let began = Instant::now();
        let outcome = loop {
            match self.victims_outcome().await {
                Ok(outcome) => break outcome,
                Err(state) => {
                    assert!(began.elapsed() < TIMEOUT, "the member hangs: {state}; {:?}", self.logs())
                }
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        };
        self.must_read(self.holder).await;
        self.must_read(self.laggard).await;
        match &outcome {
            Outcome::Healed => {
                self.kill(&[self.holder]);
                self.must_append(self.victim).await;
                self.must_read(self.victim).await;
            }
            Outcome::Exited(message) | Outcome::Quarantined(message) | Outcome::Degraded(message) => {
                assert!(
                    ADVICE_PHRASES.iter().any(|advice| message.contains(advice)),
                    "no advice: {outcome:?}"
                );
            }
        }
        outcome
    }

    async fn victims_outcome(&mut self) -> Result<Outcome, String> {
        let member = &mut self.cluster.members[self.victim];
        if member.has_ended() {
            let output = fs::read_to_string(member.log_file.as_ref().unwrap()).unwrap();
            return Ok(Outcome::Exited(output.lines().last().unwrap_or_default().to_owned()));
        }
        let client = member.client().timeout(REQUEST_TIMEOUT);
        let status = client.status().await.map_err(|error| error.to_string())?;
        if matches!(status.state, MemberState::Quarantined | MemberState::Halted | MemberState::Uninitialized)
        {
            return Ok(Outcome::Quarantined(status.reason));
        }
        if !status.ready {
            return Err(status.reason);
        }
        match self.read(self.victim).await {
            Err(error) if error.reason == Reason::Damaged => return Ok(Outcome::Degraded(error.message)),
            read => read.map_err(|error| error.to_string())?,
        }
        let fetched = client
            .checkpoints()
            .timeout(REQUEST_TIMEOUT)
            .fetch_newest()
            .await
            .map_err(|error| error.to_string())?;
        let mut state = Vec::new();
        fetched
            .expect("the checkpoint is lost")
            .copy_to(&mut state)
            .await
            .map_err(|error| error.to_string())?;
        assert!(state == self.template.checkpoint, "the checkpoint differs");
        Ok(Outcome::Healed)
    }

    fn logs(&self) -> Vec<crate::common::LogTail> {
        self.cluster.members.iter().map(Member::log_tail).collect()
    }

    fn record_acknowledged(&mut self, index: u64, payload: String) {
        assert!(!self.rejected.contains(&payload), "{payload} was rejected, and is at index {index}");
        let known = self.known.entry(index).or_insert_with(|| payload.clone());
        assert_eq!(*known, payload, "lost or diverged: two entries at index {index}");
    }

    #[expect(clippy::result_large_err, reason = "it passes on the SDK's error")]
    async fn append(&mut self, member: usize, timeout: Duration) -> Result<(), AppendError> {
        self.appends += 1;
        // Long enough that a flipped bit in its WAL record hits the record's content.
        let payload = format!("append {:-<100}", self.appends);
        // With a session, the last WAL record could be that of its end.
        let deduplication = Deduplication::Key(IdempotencyKey::new(self.appends.to_string()));
        let options = AppendOptions { timeout: Some(timeout), deduplication, ..AppendOptions::default() };
        let result =
            self.cluster.members[member].client().append_with(vec![payload.clone().into()], options).await;
        match &result {
            Ok(appended) => self.record_acknowledged(appended.first_index, payload),
            Err(AppendError::OutcomeUnknown(_)) => {}
            Err(_) => drop(self.rejected.insert(payload)),
        }
        result.map(drop)
    }

    async fn must_append(&mut self, member: usize) {
        if let Err(error) = self.append(member, TIMEOUT).await {
            panic!("the log hangs at member {member}: {error}; {:?}", self.logs());
        }
    }

    /// Reads the whole log linearizably, and checks it against everything that clients were told.
    async fn read(&mut self, member: usize) -> Result<(), RequestError> {
        let client = self.cluster.members[member].client().timeout(REQUEST_TIMEOUT);
        let entries: Vec<_> = client.read(1, ReadOptions::default()).try_collect().await?;
        self.check(member, &entries);
        Ok(())
    }

    async fn must_read(&mut self, member: usize) {
        let client = self.cluster.members[member].client();
        let entries: Vec<_> =
            until("the log is read", || client.read(1, ReadOptions::default()).try_collect()).await;
        self.check(member, &entries);
    }

    fn check(&mut self, member: usize, entries: &[synod_client::Entry]) {
        let last = *self.known.keys().next_back().unwrap();
        assert!(
            entries.len() as u64 >= last,
            "lost: member {member} has {} of {last} entries",
            entries.len()
        );
        let unique: BTreeSet<_> = entries.iter().map(|entry| &entry.payload).collect();
        assert_eq!(unique.len(), entries.len(), "member {member} has an entry twice");
        for (index, entry) in (1..).zip(entries) {
            self.record_acknowledged(index, String::from_utf8_lossy(&entry.payload).into_owned());
        }
    }
}
