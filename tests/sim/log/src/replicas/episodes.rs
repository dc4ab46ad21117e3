//! What administrators and Kubernetes do to an application in each [`Episode`].

use super::application::{Flaw, Release, is_command};
use super::checks::{DETECTION_TIME, IDLE, PROGRESS, VERIFIED};
use super::log::NAME;
use super::member::on_machine;
use super::plan::{Commands, Episode, Sdk};
use super::replica::CHECKPOINT_INTERVAL;
use super::situation::Situation;
use super::world::{Pod, World};
use std::collections::BTreeSet;
use std::time::Duration;
use synod_log::machines::{MachineAction, Standing};
use synod_log::query::{digest_tag, name_digest};
use synod_log::value::{CheckpointOperation, HistoryOperation, Operation, SystemEntryKind};
use synod_log::{Index, Instant, Settings};

/// How long a rollout waits for a pod.
const READINESS_TIMEOUT: Duration = Duration::from_secs(15);
/// Without faults, every pod is ready after this time.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(45);
const PURGE_TIMEOUT: Duration = Duration::from_secs(25);

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Plays the episodes of a plan.
#[derive(Debug)]
pub(super) struct Director<'a> {
    world: &'a mut World,
    /// The release that all pods run between episodes.
    current: Release,
    releases: u32,
}

fn is_ready(pod: &Pod, index: Index) -> bool {
    let running = pod.replica.as_ref().filter(|replica| replica.visible().is_some());
    running.is_some_and(|replica| replica.ready_at.is_some() && replica.applied >= index)
}

/// The pods whose replicas the log does not list as agreed; `None` unless there are several with equal fingerprints.
fn unverified_pods(world: &World) -> Option<Vec<&str>> {
    let (plan, machine) = (&world.env.plan, world.env.log.machine());
    let writers = world.pods.iter().filter(|pod| pod.place.may_save);
    let replicas: Vec<_> = writers.map(|pod| pod.replica.as_ref()).collect::<Option<_>>()?;
    let states: BTreeSet<_> =
        replicas.iter().map(|replica| Some(replica.visible()?.value())).collect::<Option<_>>()?;
    if replicas.len() < 2 || states.len() > 1 || !(plan.has_digest || plan.has_stable_snapshots) {
        return None;
    }
    let has_agreed = |id| machine.is_some_and(|machine| matches!(machine.standing(id), Standing::Agreed(_)));
    let unverified = replicas.into_iter().filter(|replica| !has_agreed(replica.id));
    Some(unverified.map(|replica| replica.place.name.as_str()).collect())
}

impl Director<'_> {
    pub(super) fn play(world: &mut World) {
        let mut director = Director { current: Release::first(world.env.plan.sdk), world, releases: 0 };
        director.begin();
        for episode in director.world.env.plan.episodes.clone() {
            if !director.settle() {
                return;
            }
            director.world.has_neighbours = true;
            director.world.env.note(|| format!("EPISODE {episode:?}"));
            director.world.env.has_faults = director.chance(750);
            match episode {
                Episode::Traffic => director.pause(seconds(30)),
                Episode::AddedType | Episode::AddedOperation | Episode::NewDigest => {
                    director.improve(episode)
                }
                Episode::ChangedApply | Episode::BrokenSnapshot => director.release_a_bug(episode),
                Episode::Absence => director.let_pods_return(),
                Episode::Idleness => director.idle(),
                Episode::Restore => director.restore(),
                Episode::Upgrade => director.upgrade(),
                Episode::Silence => director.fall_silent(),
                Episode::Unregistration => director.unregister(),
            }
        }
        director.settle();
    }

    fn chance(&mut self, permille: u64) -> bool {
        self.world.env.random.chance(permille)
    }

    fn pause(&mut self, longest: Duration) {
        let span = self.world.env.random.between(longest / 4, longest);
        self.world.run_for(span);
    }

    /// Some machines begin on a log that has lost entries. That works if it has streams, since it then records which types it lost.
    fn begin(&mut self) {
        let plan = &self.world.env.plan;
        let can_start_late = plan.has_foreign_streams
            && !plan.truncates_streams
            && plan.commands != Commands::WholeLog
            && plan.format_level >= Settings::MACHINES_LEVEL;
        if can_start_late && self.chance(500) {
            self.world.append_foreign_entry(true);
            (self.world.has_commands, self.world.has_neighbours) = (false, true);
            (0..self.world.pods.len()).for_each(|pod| self.remove(pod));
            self.pause(seconds(15));
            self.purge(seconds(3));
            self.world.has_commands = true;
            (0..self.world.pods.len()).for_each(|pod| self.world.end_process(pod));
        }
        // A pod that may not save the first checkpoint only warns that its commands are not protected.
        if self.world.env.plan.has_reader {
            let reader = self.world.pods.len() - 1;
            self.remove(reader);
            self.world.run_until(PROGRESS_TIMEOUT, |world| !world.env.log.listed().is_empty());
            self.world.end_process(reader);
        }
    }

    fn end_faults(&mut self) {
        self.world.env.has_faults = false;
        self.world.run_for(self.world.env.disturbed_until.since(self.world.env.now));
    }

    /// Waits until the replicas that differ have been stopped, or should have been.
    fn await_agreement(&mut self) {
        self.world.run_for(seconds(1));
        self.world.run_until(DETECTION_TIME + seconds(3), |world| !world.env.evidence.has_differences());
    }

    /// Ends the faults, and requires that every pod becomes ready. Returns false if the run cannot continue.
    fn settle(&mut self) -> bool {
        self.end_faults();
        self.await_agreement();
        let end = self.world.env.log.last_index();
        // The log does not learn that a pod which may not save has failed on a checkpoint, so only a command replaces that.
        let are_ready = |world: &World| {
            world.pods.iter().all(|pod| is_ready(pod, end) || !pod.place.may_save && !world.has_commands)
        };
        if self.world.run_until(PROGRESS_TIMEOUT, are_ready) {
            return true;
        }
        let World { env, pods, .. } = &mut *self.world;
        let has_saver = pods.iter().any(|pod| pod.place.may_save && is_ready(pod, end));
        if has_saver || !env.lacks_readable_checkpoint() {
            let waiting = pods.iter().filter(|pod| !is_ready(pod, end)).map(|pod| &pod.place.name);
            env.violate(PROGRESS, format!("{:?} are not ready at {end}", Vec::from_iter(waiting)));
        }
        false
    }

    fn next_release(&mut self) -> Release {
        self.releases += 1;
        Release { number: self.releases, ..self.current }
    }

    /// Gives a release to the last `count` pods that lack it, one after another. It halts at a pod that does not become ready.
    fn roll_out(&mut self, release: Release, count: usize) -> bool {
        let outdated =
            (0..self.world.pods.len()).rev().filter(|pod| self.world.pods[*pod].release != release);
        for pod in Vec::from_iter(outdated.take(count)) {
            self.replace(pod, release);
            if !self.world.run_until(READINESS_TIMEOUT, |world| is_ready(&world.pods[pod], Index(0))) {
                return false;
            }
            self.pause(seconds(5));
        }
        true
    }

    /// Gives a release to all pods, even if some do not become ready.
    fn roll_out_fully(&mut self, release: Release) {
        while !self.roll_out(release, usize::MAX) {}
    }

    fn replace(&mut self, pod: usize, release: Release) {
        self.world.end_process(pod);
        let pod = &mut self.world.pods[pod];
        // The log learns nothing of a pod that may not save, so it cannot tell which SDK has built the state on its volume.
        if !pod.place.may_save && pod.release.sdk != release.sdk {
            pod.volume = None;
        }
        pod.release = release;
    }

    fn remove(&mut self, pod: usize) {
        self.world.end_process(pod);
        self.world.pods[pod].starts_at = Instant(u64::MAX);
    }

    fn some_pods(&mut self, most: usize) -> usize {
        1 + self.world.env.random.below(most as u64) as usize
    }

    /// Rolls out a correct release, perhaps after a rollback.
    fn improve(&mut self, episode: Episode) {
        let (mut release, before) = (self.next_release(), self.world.env.log.last_index());
        match episode {
            Episode::AddedType => release.types += 1,
            Episode::AddedOperation => release.operations += 1,
            _ => release.digest_scheme += 1,
        }
        let count = self.some_pods(self.world.pods.len());
        self.roll_out(release, count);
        if self.chance(500) {
            self.end_faults();
            self.await_agreement();
        }
        if self.chance(400) {
            self.world.env.count(Situation::RolledBack);
            self.roll_out_fully(self.current);
            self.end_faults();
            // The old release cannot pass a command that it does not know, so then the rollback is undone.
            let is_known = |(_, entry)| !is_command(entry) || self.current.knows(entry);
            let can_stay = self.world.env.log.entries_after(before).all(is_known);
            if can_stay && self.chance(500) {
                return;
            }
        }
        self.roll_out_fully(release);
        self.world.env.count(Situation::RolloutCompleted);
        self.current = release;
    }

    /// Gives a release with a bug to some pods, and rolls it back. Without a digest, only some bugs can be detected.
    fn release_a_bug(&mut self, episode: Episode) {
        let plan = &self.world.env.plan;
        let (has_digest, writers) = (plan.has_digest, plan.local_pods + plan.remote_pods);
        let flaw = match (episode, has_digest && self.chance(700)) {
            (Episode::ChangedApply, true) => Flaw::ChangedApply,
            (Episode::ChangedApply, false) => Flaw::DroppedCommand,
            (_, true) if self.chance(500) => Flaw::LossySnapshot,
            _ => Flaw::UnreadableSnapshot,
        };
        // A snapshot of the empty state has nothing to lose, and a lone replica has nobody to differ from.
        self.world.run_until(PROGRESS_TIMEOUT, |world| world.env.evidence.required.len() > 1);
        if writers == 1 && episode == Episode::ChangedApply {
            return;
        }
        let release = Release { flaw: Some(flaw), ..self.next_release() };
        let count = self.some_pods(writers - 1) + usize::from(self.world.env.plan.has_reader);
        if self.world.env.plan.has_reader && episode == Episode::ChangedApply {
            // It is not compared, so it would keep a wrong state on its volume.
            self.world.pods.last_mut().into_iter().for_each(|reader| reader.release = release);
            self.roll_out(release, count - 1);
            self.world.pods.last_mut().into_iter().for_each(|reader| reader.release = self.current);
        } else {
            self.roll_out(release, count);
        }
        self.pause(seconds(10));
        if self.chance(700) {
            self.end_faults();
            self.await_agreement();
        }
        self.world.env.count(Situation::RolledBack);
        self.roll_out_fully(self.current);
    }

    /// Purges the deletions so far, and returns whether that has ended within `timeout`.
    fn purge(&mut self, timeout: Duration) -> bool {
        let last = self.world.env.log.state.history().deletions.last;
        self.world.env.log.administer(HistoryOperation::Purge.into());
        self.world.run_until(timeout, |world| world.env.log.state.history().deletions.trimmed >= last)
    }

    fn let_pods_return(&mut self) {
        let (all, left_at) = (self.world.pods.len(), self.world.env.log.last_index());
        let absent = all - self.some_pods(all)..all;
        absent.clone().for_each(|pod| self.remove(pod));
        // In some runs nothing but the tombstones of others lies between a stored position and the end of the log.
        self.world.has_commands = self.chance(700);
        self.pause(seconds(20));
        self.purge(PURGE_TIMEOUT);
        self.pause(seconds(15));
        let manifest = self.world.env.log.state.history().manifest.clone();
        if manifest.purged_through > left_at {
            self.world.env.count(Situation::ReturnedAfterPurge);
        }
        if manifest.last_expired_by_default > left_at {
            self.world.env.count(Situation::ReturnedAfterTrim);
        }
        self.world.has_commands = true;
        absent.for_each(|pod| self.world.end_process(pod));
    }

    fn idle(&mut self) {
        self.world.has_commands = false;
        self.end_faults();
        // The last commands are saved, at the latest after a backoff.
        self.world.run_for(2 * CHECKPOINT_INTERVAL + seconds(5));
        let log = &self.world.env.log;
        let (newest, start) = (log.listed().last().copied(), log.last_index());
        let has_input = self.world.env.plan.commands == Commands::WholeLog
            || log.machine().is_none_or(|machine| machine.input().has_all_tombstones());
        // Neither a restart nor the absence of all pods changes that.
        let absent = 0..self.world.env.random.below(self.world.pods.len() as u64 + 1) as usize;
        absent.clone().for_each(|pod| self.remove(pod));
        self.world.run_for(2 * CHECKPOINT_INTERVAL);
        let is_purged = self.purge(PURGE_TIMEOUT);
        absent.for_each(|pod| self.world.end_process(pod));
        self.world.run_for(CHECKPOINT_INTERVAL + seconds(5));
        self.world.has_commands = true;
        let env = &mut self.world.env;
        if has_input || newest.is_some_and(|newest| !env.log.is_readable(&newest)) {
            return;
        }
        env.count(Situation::IdleMachinePassed);
        let (now_newest, limit) = (env.log.listed().last().copied(), env.log.state.trim_limit());
        let holds_entries = env.plan.retention.is_some() && limit < start;
        if now_newest != newest || holds_entries || !is_purged {
            let evidence = format!(
                "{newest:?}, then {now_newest:?}; idle from {start}, held at {limit}; purged: {is_purged}"
            );
            env.violate(IDLE, evidence);
        }
    }

    fn fall_silent(&mut self) {
        (self.world.has_commands, self.world.has_neighbours) = (false, false);
        self.pause(seconds(20));
        if self.settle() {
            self.require_verification();
        }
        self.world.has_commands = true;
    }

    fn require_verification(&mut self) {
        self.world
            .run_until(DETECTION_TIME, |world| unverified_pods(world).is_none_or(|pods| pods.is_empty()));
        match unverified_pods(self.world) {
            None => {}
            Some(pods) if pods.is_empty() => self.world.env.count(Situation::IdleReplicasAgreed),
            Some(pods) => {
                let evidence = format!("{pods:?} have not agreed");
                self.world.env.violate(VERIFIED, evidence);
            }
        }
    }

    /// The last command may or may not have been compared by then.
    fn unregister(&mut self) {
        self.pause(seconds(4));
        self.world.has_commands = false;
        self.pause(seconds(4));
        self.world.env.note(|| "the machine is unregistered".into());
        self.world.env.log.administer(on_machine(MachineAction::Unregister));
        self.fall_silent();
    }

    /// The restore repeats the later erasures. All pods then begin with an empty volume, as they must after `OTHER_LOG`.
    fn restore(&mut self) {
        self.pause(seconds(10));
        let backup = self.world.env.log.state.clone();
        self.pause(seconds(10));
        let later = self.world.env.log.entries_after(backup.last_index());
        let erasures = later.filter(|(_, entry)| entry.system_kind() == Some(SystemEntryKind::Erase));
        let erased = BTreeSet::from_iter(erasures.flat_map(|(_, entry)| entry.tags()).map(String::from));
        for pod in 0..self.world.pods.len() {
            self.world.end_process(pod);
            self.world.pods[pod].volume = None;
        }
        let manifest = &backup.history().manifest;
        let usable =
            backup.checkpoints().usable(NAME, manifest.last_changed.max(manifest.min_reader_position()));
        let mut corrections = Vec::new();
        if usable.len() > 1 && self.chance(500) {
            self.world.env.count(Situation::CheckpointLost);
            let checkpoints = usable[..usable.len() - 1].to_vec();
            corrections
                .push(Operation::Checkpoint(CheckpointOperation::Replace { name: NAME.into(), checkpoints }));
        }
        let env = &mut self.world.env;
        env.note(|| format!("the log is restored to {}", backup.last_index()));
        env.count(Situation::LogRestored);
        env.drop_proposals();
        env.evidence.truncate(backup.last_index());
        env.log.restore(&backup, corrections);
        for stream in erased {
            self.world.delete(&stream, &digest_tag(name_digest(stream.as_bytes())), SystemEntryKind::Erase);
        }
        self.world.start_members();
        self.pause(seconds(10));
    }

    fn upgrade(&mut self) {
        self.pause(seconds(20));
        let mut release = Release { sdk: Sdk::Instructed, ..self.next_release() };
        let count = self.some_pods(self.world.pods.len() + 1) - 1;
        self.roll_out(release, count);
        self.raise_level();
        self.roll_out(release, 1 + usize::from(self.world.env.plan.has_reader));
        let is_registered = self.world.run_until(PROGRESS_TIMEOUT, |world| world.env.log.machine().is_some());
        self.pause(seconds(10));
        if self.chance(300) {
            self.purge(PURGE_TIMEOUT);
        }
        // Replicas of the old SDK cannot object to a new type, and never see its commands.
        if is_registered && self.chance(300) {
            release = Release { sdk: Sdk::Instructed, types: release.types + 1, ..self.next_release() };
        }
        self.roll_out_fully(release);
        self.current = release;
    }

    fn raise_level(&mut self) {
        let World { env, pods, .. } = &mut *self.world;
        let before = *env.log.state.settings();
        let settings = Settings { format_level: Settings::MACHINES_LEVEL, ..before };
        env.log.administer(Operation::ChangeSettings { expected_version: before.version, settings });
        env.note(|| "the level is raised".into());
        if pods.iter().any(|pod| pod.release.sdk == Sdk::Instructed && is_ready(pod, Index(0))) {
            env.count(Situation::RaisedUnderReplicas);
        }
    }
}
