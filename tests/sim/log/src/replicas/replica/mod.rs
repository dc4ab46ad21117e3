//! A process of the application: its state, its proposals, and the upload of its checkpoints. Both SDKs have these.

mod follower;
mod subscriber;

use super::application::{Ledger, Release, hash};
use super::environment::{Call, Environment};
use super::log::NAME;
use super::member::{Member, on_machine};
use super::plan::Sdk;
use super::situation::Situation;
use follower::Follower;
use std::time::Duration;
use subscriber::Subscriber;
use synod_log::machines::{Cause, MachineAction, Ticket};
use synod_log::value::{Append, Checkpoint, CheckpointOperation, Entry, Operation};
use synod_log::{Digest, Index, Instant, MemberId, Reply};

pub(super) const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(10);
const PROPOSAL_DEADLINE: Duration = Duration::from_secs(3);
const LONGEST_UPLOAD: Duration = Duration::from_millis(600);

/// A place where replicas run, one after another.
#[derive(Clone, Debug)]
pub(super) struct Place {
    pub(super) name: String,
    /// The member beside it; `None` if it is remote.
    pub(super) sidecar: Option<usize>,
    pub(super) may_save: bool,
}

/// The stages of a command.
#[derive(Debug)]
enum Proposal {
    Admitting { command: Entry, deadline: Instant },
    Appending(Call),
    Applying(Index),
}

/// The stages of a checkpoint.
#[derive(Debug)]
pub(super) enum Upload {
    Sending { operation: Operation, until: Instant },
    Listing(Call),
}

#[derive(Debug)]
pub(super) struct Replica {
    pub(super) id: u64,
    pub(super) place: Place,
    pub(super) release: Release,
    /// The member that it talks to.
    pub(super) member: usize,
    /// `None` while the state is undefined.
    pub(super) ledger: Option<Ledger>,
    pub(super) applied: Index,
    /// It has got the entries after this index on its present stream.
    pub(super) watched_after: Index,
    /// The member through which it has last restored a checkpoint, and when.
    pub(super) restored_at: Option<(MemberId, Instant)>,
    /// Whether the state is still the one from the pod's volume.
    pub(super) is_stored: bool,
    pub(super) is_started: bool,
    /// When it first told the application that it had caught up.
    pub(super) ready_at: Option<Instant>,
    pub(super) needs_admission: bool,
    pub(super) stalls_until: Instant,
    pub(super) stop: Option<(Cause, Index)>,
    follower: Follower,
    subscriber: Subscriber,
    pub(super) upload: Option<Upload>,
    proposal: Option<Proposal>,
}

impl Replica {
    pub(super) fn new(
        place: Place,
        release: Release,
        volume: Option<(Ledger, Index)>,
        env: &mut Environment,
    ) -> Replica {
        let is_stored = volume.is_some();
        let (ledger, applied) = volume.unwrap_or_default();
        Replica {
            id: env.random.below(1_000) * 1_000_000 + env.next_id(),
            member: place.sidecar.unwrap_or_else(|| env.random.below(3) as usize),
            place,
            release,
            ledger: Some(ledger),
            applied,
            watched_after: applied,
            restored_at: None,
            is_stored,
            is_started: false,
            ready_at: None,
            needs_admission: false,
            stalls_until: Instant(0),
            stop: None,
            follower: Follower::default(),
            subscriber: Subscriber::default(),
            upload: None,
            proposal: None,
        }
    }

    /// Its pod, release and position, for messages.
    pub(super) fn describe(&self) -> String {
        format!("{} #{} (release {}, at {})", self.place.name, self.id, self.release.number, self.applied)
    }

    /// The state that the application can see.
    pub(super) fn visible(&self) -> Option<&Ledger> {
        self.ledger.as_ref().filter(|_| self.is_started && self.stop.is_none())
    }

    pub(super) fn state(&mut self) -> &mut Ledger {
        self.ledger.as_mut().expect("the member sends no instruction for an undefined state")
    }

    pub(super) fn step(&mut self, members: &mut [Member], env: &mut Environment) {
        if let Some(end) = env.fault(Situation::PodStalls, 1, Duration::from_secs(20)) {
            env.note(|| format!("{} stalls", self.describe()));
            self.stalls_until = end;
        }
        if env.now < self.stalls_until {
            return;
        }
        match self.release.sdk {
            Sdk::Instructed => self.follow_instructions(members, env),
            Sdk::Subscribing => self.follow_subscription(&members[self.member], env),
        }
        if self.stop.is_none() {
            let proposal = self.proposal.take();
            self.proposal =
                proposal.and_then(|stage| self.advance_proposal(stage, &members[self.member], env));
        }
    }

    /// Calls the machine's `apply`, and returns false if that rejects the entry.
    pub(super) fn apply(&mut self, index: Index, entry: &Entry, env: &mut Environment) -> bool {
        let release = self.release;
        let is_valid = self.state().apply(&release, index, entry);
        env.check_apply(self, index, entry, is_valid);
        if is_valid {
            self.applied = index;
        }
        is_valid
    }

    pub(super) fn skip(&mut self, index: Index) {
        self.state().skip(index);
        self.applied = index;
    }

    /// Calls the machine's `restore`, and returns false if that fails.
    pub(super) fn restore(&mut self, checkpoint: &Checkpoint, env: &mut Environment) -> bool {
        if std::mem::take(&mut self.is_stored) {
            env.count(Situation::PositionIgnored);
        }
        (self.ledger, self.applied) = (env.log.snapshots[&checkpoint.digest].clone(), checkpoint.index);
        self.watched_after = checkpoint.index;
        self.restored_at = Some((MemberId(self.member as u64 + 1), env.now));
        env.evidence.note_restore(&self.release, self.ledger.as_ref());
        self.ledger.is_some()
    }

    pub(super) fn start(&mut self, env: &mut Environment) {
        if std::mem::take(&mut self.is_stored) {
            env.count(Situation::Resumed);
        }
        self.is_started = true;
    }

    /// The hash of the bytes of a snapshot.
    pub(super) fn snapshot_hash(&mut self, env: &Environment) -> Digest {
        let noise = if env.plan.has_stable_snapshots { 0 } else { self.id };
        hash(&[self.state().value(), noise, u64::from(self.release.breaks_snapshots())])
    }

    pub(super) fn begin_upload(&mut self, ticket: Option<Ticket>, env: &mut Environment) {
        let release = self.release;
        let mut content = self.state().snapshot(&release);
        let mut digest = self.snapshot_hash(env);
        // A bug that depends on the data passes the test of its release. Without an older checkpoint, nothing could help.
        if ticket.as_ref().is_some_and(|ticket| !ticket.is_first) && env.fails(Situation::SnapshotDamaged, 60)
        {
            (content, digest) = (None, hash(&[env.next_id()]));
        }
        // Equal bytes at another index stand for another list of skipped entries.
        if env.log.snapshots.contains_key(&digest) {
            digest = hash(&[env.next_id()]);
        }
        env.log.snapshots.insert(digest, content);
        env.evidence.note_upload(&release, digest);
        let checkpoint = Checkpoint { index: self.applied, length: 100, digest };
        let fingerprint = env.plan.has_digest.then(|| self.state().digest(&release));
        let operation = match ticket {
            Some(ticket) => on_machine(MachineAction::Save { checkpoint, ticket, fingerprint }),
            None => Operation::Checkpoint(CheckpointOperation::Save { name: NAME.into(), checkpoint }),
        };
        self.upload = Some(Upload::Sending { operation, until: env.within(LONGEST_UPLOAD) });
    }

    /// Continues the upload. Once it has ended, returns whether the checkpoint is known to be listed.
    pub(super) fn advance_upload(&mut self, member: &Member, env: &mut Environment) -> Option<bool> {
        self.upload = Some(match self.upload.take()? {
            Upload::Sending { until, .. } if env.now >= until && env.fails(Situation::TransferFails, 50) => {
                return Some(false);
            }
            Upload::Sending { operation, until } if env.now >= until => {
                Upload::Listing(env.propose(operation, member.has_link(env.now)))
            }
            Upload::Listing(call) => match env.poll(call, member.slots()) {
                Some(response) => return Some(matches!(response, Some(Ok(_)))),
                None => Upload::Listing(call),
            },
            sending => sending,
        });
        None
    }

    /// Begins a proposal, unless one is in progress or the pod is not ready.
    pub(super) fn propose(&mut self, env: &mut Environment) {
        if self.proposal.is_none() && self.ready_at.is_some() {
            let command = self.release.command(env.plan.commands, &mut env.random);
            self.proposal = Some(Proposal::Admitting { command, deadline: env.now.after(PROPOSAL_DEADLINE) });
        }
    }

    fn advance_proposal(&self, stage: Proposal, member: &Member, env: &mut Environment) -> Option<Proposal> {
        match stage {
            Proposal::Admitting { deadline, .. } if env.now >= deadline => {
                env.count(Situation::AdmissionWaited);
                None
            }
            Proposal::Admitting { command, .. } if !self.needs_admission || member.admits(&command) => {
                let append = Operation::Append(Append::of([command]));
                Some(Proposal::Appending(env.propose(append, member.has_link(env.now))))
            }
            Proposal::Appending(call) => match env.poll(call, member.slots()) {
                None => Some(stage),
                Some(Some(Ok(Reply::Appended { first, .. }))) => Some(Proposal::Applying(first)),
                Some(_) => None,
            },
            Proposal::Applying(index) if self.applied >= index && self.visible().is_some() => {
                env.check_result(self, index);
                None
            }
            waiting => Some(waiting),
        }
    }
}
