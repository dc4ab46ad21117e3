//! Replays a list of steps, from a file or from memory.
//!
//! An event file consists of JSON lines: the setup first, then one step per line.

use crate::action::{Action, Step};
use crate::coverage::MessageKind;
use crate::disk_faults::DiskFault;
use crate::member::Clock;
use crate::setup::Setup;
use crate::violation::Violation;
use crate::violation::from_failed_assertion;
use crate::world::{Effect, World};
use std::collections::{BTreeMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use synod_paxos::{Incoming, MemberId, RequestId, Slot};

/// Messages in transit, by link and kind, oldest first.
type Pool = BTreeMap<(u64, u64, MessageKind), VecDeque<Incoming>>;

/// The result of a replay.
#[derive(Debug)]
pub struct ReplayResult {
    /// The violation, if there was one.
    pub violation: Option<Violation>,
    /// Positions of the steps that had an effect before the violation.
    pub effective: Vec<usize>,
    /// The world at the end.
    pub world: World,
}

/// Performs `steps` in a world with the given `setup`.
pub fn replay(setup: &Setup, steps: &[Step], keep_trace: bool) -> ReplayResult {
    let mut world = World::new(setup, keep_trace);
    let mut pool = Pool::new();
    let mut effective = Vec::new();
    let mut violation = None;
    for (position, step) in steps.iter().enumerate() {
        world.now = world.now.max(step.at);
        let done = catch_unwind(AssertUnwindSafe(|| perform_step(&mut world, &mut pool, &step.action)));
        match done {
            Ok(Ok(false)) => {}
            Ok(Ok(true)) => effective.push(position),
            Ok(Err(broken)) => violation = Some(broken),
            Err(panic) => violation = Some(from_failed_assertion(&*panic)),
        }
        if violation.is_some() {
            effective.push(position);
            break;
        }
        for effect in std::mem::take(&mut world.effects) {
            if let Effect::Sent(incoming) = effect {
                let key = (incoming.from.0, incoming.to.0, MessageKind::of(&incoming.message));
                pool.entry(key).or_default().push_back(*incoming);
            }
        }
    }
    ReplayResult { violation, effective, world }
}

/// Performs one step. Returns false if it was impossible.
fn perform_step(world: &mut World, pool: &mut Pool, action: &Action) -> Result<bool, Violation> {
    let id = |number: &u64| MemberId(*number);
    match action {
        Action::Add { member } => world.add(id(member)),
        Action::Start { member, seed, offset, drift } => {
            world.start(id(member), *seed, Clock { offset: *offset, drift: *drift })
        }
        Action::Crash { member, kept, torn } => world.crash(id(member), *kept, *torn),
        Action::Connect { member, peer } => world.connection(id(member), id(peer), true),
        Action::Disconnect { member, peer } => world.connection(id(member), id(peer), false),
        Action::ConnectionRefused { member, peer, incarnation } => {
            world.connection_refused(id(member), id(peer), *incarnation)
        }
        Action::Deliver { from, to, kind, nth, again } => {
            let waiting = pool.entry((*from, *to, *kind)).or_default();
            let message = if *again { waiting.get(*nth).cloned() } else { waiting.remove(*nth) };
            match message {
                Some(message) => world.deliver(message).map(|()| true),
                None => Ok(false),
            }
        }
        Action::Drop { from, to, kind, nth } => {
            Ok(pool.entry((*from, *to, *kind)).or_default().remove(*nth).is_some())
        }
        Action::Wake { member } => world.wake(id(member)),
        Action::Search { member } => world.finish_searches(id(member)),
        Action::Turn { member, actor, chance } => world.take_turn(id(member), *actor, *chance),
        Action::Synced { member } => world.complete_sync(id(member)),
        Action::Read { member, records } => world.read_records(id(member), *records),
        Action::Call { client, member, request, operation } => {
            world.call(*client, id(member), RequestId(*request), operation)
        }
        Action::Cancel { client, request } => world.cancel(*client, RequestId(*request)),
        Action::Admin { member, request, command } => world.admin(id(member), RequestId(*request), command),
        Action::Destroy { member } => world.destroy(id(member)),
        Action::Flip { member, slot } => {
            Ok(world.apply_disk_fault(id(member), DiskFault::FlippedRecord, |m| {
                m.disk.damage_record(Slot(*slot))
            }))
        }
        Action::FlipFlag { member, slot } => {
            Ok(world.apply_disk_fault(id(member), DiskFault::FlippedFlag, |m| {
                m.disk.flip_chosen_flag(Slot(*slot))
            }))
        }
        Action::Lose { member, slot } => {
            Ok(world.apply_disk_fault(id(member), DiskFault::LostRecord, |m| m.disk.lose_record(Slot(*slot))))
        }
        Action::FlipByte { member, chance } => {
            Ok(world.apply_disk_fault(id(member), DiskFault::FlippedByte, |m| m.disk.flip_byte(*chance)))
        }
        Action::Scrub { member, slot } => world.scrub(id(member), Slot(*slot)),
        Action::Misdirect { member, slot, over } => {
            Ok(world.apply_disk_fault(id(member), DiskFault::MisdirectedWrite, |m| {
                m.disk.misdirect_write(Slot(*slot), Slot(*over))
            }))
        }
        Action::LoseSyncs { member } => Ok(with_disk(world, id(member), |m| m.disk.lose_syncs())),
        Action::KeepSyncs { member } => Ok(with_disk(world, id(member), |m| m.disk.restore_syncs())),
        Action::Copy { member } => Ok(with_disk(world, id(member), |m| m.disk.save_copy())),
        Action::Restore { member } => Ok(world.restore(id(member))),
        Action::DamageWal { member, damage, chance } => Ok(world.damage_wal(id(member), *damage, *chance)),
        Action::StartCopy { member, seed } => Ok(world.start_copy(id(member), *seed)),
        Action::Diverge { member } => Ok(world.diverge(id(member))),
        Action::Space { member, action } => world.apply_space_action(id(member), action),
        Action::Jump { member, by } => world.jump_clock(id(member), *by),
        Action::Note { text, .. } => {
            world.trace.line(world.now, || format!("-- {text}"));
            Ok(true)
        }
    }
}

fn with_disk(world: &mut World, id: MemberId, change: impl FnOnce(&mut crate::member::Member)) -> bool {
    world.members.get_mut(&id).map(change).is_some()
}

/// Returns the lines of an event file.
///
/// # Errors
/// Returns an error if a value cannot be written as JSON.
pub fn write_events(setup: &Setup, steps: &[Step]) -> Result<String, serde_json::Error> {
    let mut text = serde_json::to_string(setup)? + "\n";
    for step in steps {
        text += &serde_json::to_string(step)?;
        text.push('\n');
    }
    Ok(text)
}

/// Parses the output of [`write_events`].
///
/// # Errors
/// Returns the number of the first invalid line, with the error.
pub fn read_events(text: &str) -> Result<(Setup, Vec<Step>), (usize, serde_json::Error)> {
    let mut lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
    let (_, first) = lines.next().unwrap_or((0, ""));
    let setup = serde_json::from_str(first).map_err(|error| (1, error))?;
    let steps = lines.map(|(i, line)| serde_json::from_str(line).map_err(|error| (i + 1, error)));
    Ok((setup, steps.collect::<Result<_, _>>()?))
}
