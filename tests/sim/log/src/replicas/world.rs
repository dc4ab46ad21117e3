//! The members and pods of a run, and what happens to them in each tick of its clock.

use super::application::{Ledger, MALFORMED, OWN_CATEGORY, Release, stream};
use super::environment::Environment;
use super::member::{Member, on_machine};
use super::plan::{Commands, Plan, Sdk};
use super::replica::{Place, Replica};
use super::situation::Situation;
use std::collections::BTreeSet;
use std::time::Duration;
use synod_log::machines::hosting::SilentMembers;
use synod_log::machines::{Cause, Change, MachineAction};
use synod_log::value::{Append, Entry, Operation, SystemEntryKind};
use synod_log::{Index, Instant, MemberId};

const TICK: Duration = Duration::from_millis(50);
const TICKS_PER_SECOND: u64 = 20;
const TICKS_PER_HOUSEKEEPING: u64 = 5;
const LONGEST_RESTART: Duration = Duration::from_secs(3);
const FOREIGN_CATEGORY: &str = "order";

/// A place with the release that it should run. Kubernetes restarts its process whenever that ends.
#[derive(Debug)]
pub(super) struct Pod {
    pub(super) place: Place,
    pub(super) release: Release,
    pub(super) replica: Option<Replica>,
    pub(super) volume: Option<(Ledger, Index)>,
    pub(super) starts_at: Instant,
}

#[derive(Debug)]
pub(super) struct World {
    pub(super) env: Environment,
    pub(super) members: Vec<Member>,
    pub(super) pods: Vec<Pod>,
    /// Whether the application proposes commands and deletes its streams.
    pub(super) has_commands: bool,
    /// Whether other applications use the log.
    pub(super) has_neighbours: bool,
    silent: SilentMembers,
    ticks: u64,
}

impl World {
    pub(super) fn new(plan: &Plan, keeps_trace: bool) -> World {
        let env = Environment::new(plan, keeps_trace);
        let writers = plan.local_pods + plan.remote_pods;
        let pod = |number: usize| Pod {
            place: Place {
                name: format!("pod{number}"),
                sidecar: (number < plan.local_pods).then_some(number),
                may_save: number < writers,
            },
            release: Release::first(plan.sdk),
            replica: None,
            volume: None,
            starts_at: Instant(0),
        };
        let pods = (0..writers + usize::from(plan.has_reader)).map(pod).collect();
        let (members, silent) = (Vec::new(), SilentMembers::default());
        let mut world =
            World { env, members, pods, has_commands: true, has_neighbours: false, silent, ticks: 0 };
        world.start_members();
        world
    }

    pub(super) fn start_members(&mut self) {
        self.members = (1..=3).map(|id| Member::new(MemberId(id), &self.env)).collect();
    }

    /// Runs until a condition holds, and returns false if it does not within `timeout`.
    pub(super) fn run_until(&mut self, timeout: Duration, condition: impl Fn(&World) -> bool) -> bool {
        let end = self.env.now.after(timeout);
        while !condition(self) {
            if self.env.now >= end {
                return false;
            }
            self.tick();
        }
        true
    }

    pub(super) fn run_for(&mut self, span: Duration) {
        self.run_until(span, |_| false);
    }

    fn tick(&mut self) {
        self.ticks += 1;
        self.env.now = self.env.now.after(TICK);
        self.append_other_entries();
        self.env.choose_proposals();
        if self.ticks.is_multiple_of(TICKS_PER_HOUSEKEEPING) {
            self.env.log.keep_house(self.env.now);
        }
        let leader = self.members.iter().position(|member| member.has_link(self.env.now));
        for (position, member) in self.members.iter_mut().enumerate() {
            member.suffer_faults(&mut self.env);
            member.step(leader == Some(position), &mut self.env);
        }
        (0..self.pods.len()).for_each(|pod| self.step_pod(pod));
        if self.ticks.is_multiple_of(TICKS_PER_SECOND) {
            self.remove_silent_members();
            self.env.check_all(&Vec::from_iter(self.pods.iter().filter_map(|pod| pod.replica.as_ref())));
        }
    }

    fn append_other_entries(&mut self) {
        let Environment { plan, random, .. } = &mut self.env;
        let kind = random.one_of(&[SystemEntryKind::Delete, SystemEntryKind::Erase]);
        if self.has_neighbours && random.chance(150) {
            let is_tagged = plan.has_foreign_streams && random.chance(500);
            self.append_foreign_entry(is_tagged);
        } else if self.has_neighbours && plan.has_foreign_streams && random.chance(15) {
            let stream = stream(FOREIGN_CATEGORY, random);
            self.env.count(Situation::ForeignTombstone);
            self.delete(&stream, &stream, kind);
        } else if self.has_commands && plan.commands != Commands::Types && random.chance(10) {
            let stream = stream(OWN_CATEGORY, random);
            self.delete(&stream, &stream, kind);
        }
    }

    pub(super) fn append_foreign_entry(&mut self, is_tagged: bool) {
        let tags = Vec::from_iter(is_tagged.then(|| stream(FOREIGN_CATEGORY, &mut self.env.random)));
        let payload = if self.env.plan.skips_foreign_entries { vec![MALFORMED, 0] } else { Vec::new() };
        let entry =
            Entry::from(bytes::Bytes::from(payload)).with_tags("other", &tags).expect("the names are valid");
        self.env.log.administer(Operation::Append(Append::of([entry])));
    }

    /// Deletes a stream by a tombstone with this tag.
    pub(super) fn delete(&mut self, stream: &str, tag: &str, kind: SystemEntryKind) {
        let tombstone = Entry::tombstone(tag, kind).expect("the tag is valid");
        self.env.log.administer(Operation::Append(Append::of([tombstone])));
        let index = self.env.log.last_index();
        self.env.note(|| format!("log: {kind:?} {tag} at {index}"));
        self.env.evidence.note_deletion(stream, kind, index);
    }

    fn step_pod(&mut self, number: usize) {
        let (pod, env) = (&mut self.pods[number], &mut self.env);
        if pod.replica.is_none() && env.now >= pod.starts_at {
            let replica = Replica::new(pod.place.clone(), pod.release, pod.volume.take(), env);
            env.note(|| format!("{} starts: {:?}", replica.describe(), replica.release));
            pod.replica = Some(replica);
        }
        let Some(replica) = &mut pod.replica else { return };
        if self.has_commands && env.random.chance(40) {
            replica.propose(env);
        }
        replica.step(&mut self.members, env);
        if replica.release.sdk == Sdk::Subscribing && replica.is_started && env.log.machine().is_some() {
            env.count(Situation::OldSdkOverlapped);
        }
        if let Some((cause, index)) = replica.stop.clone() {
            env.note(|| format!("{} stops: {cause:?} at {index}", replica.describe()));
            env.check_stop(replica, &cause, index);
            // The administrator follows the advice in the message.
            if matches!(cause, Cause::EarlierEntry(_)) {
                let query = Some(replica.release.query(env.plan.commands));
                env.propose(on_machine(MachineAction::Update(Change { query, ..Change::default() })), true);
            }
            if cause == Cause::SkippedUnconfirmed && env.evidence.is_undecidable(index) {
                let accept_release = Some(replica.release.id());
                let change = Change { accept_release, ..Change::default() };
                env.propose(on_machine(MachineAction::Update(change)), true);
            }
            self.end_process(number);
        } else if env.fails(Situation::PodCrashes, 1) {
            self.end_process(number);
        }
    }

    /// Ends the process of a pod, which starts again soon.
    pub(super) fn end_process(&mut self, number: usize) {
        let (pod, env) = (&mut self.pods[number], &mut self.env);
        pod.starts_at = env.within(LONGEST_RESTART);
        let Some(mut replica) = pod.replica.take() else { return };
        env.note(|| format!("{} ends", replica.describe()));
        replica.disconnect(&mut self.members[replica.member], env);
        pod.volume = replica.ledger.filter(|_| env.plan.stores_position).and_then(Ledger::into_stored);
    }

    /// The leader's duty for the members that cannot report that their replicas are gone.
    fn remove_silent_members(&mut self) {
        let now = self.env.now;
        let listed =
            Vec::from_iter(self.env.log.machine().into_iter().flat_map(|machine| machine.roster().members()));
        let unlinked = self.members.iter().filter(|member| !member.has_link(now)).map(Member::id);
        for member in self.silent.update(&BTreeSet::from_iter(unlinked.filter(|id| listed.contains(id))), now)
        {
            self.env.count(Situation::SilentMemberRemoved);
            let report = MachineAction::Report { member, groups: Vec::new(), events: Vec::new() };
            self.env.propose(on_machine(report), true);
        }
    }
}
