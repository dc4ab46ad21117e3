//! Which requests may use the disk's reserve, and how much of it (docs: design/storage.md, "A full disk").

use std::collections::BTreeMap;
use synod_log::grants::Owner;
use synod_log::locks::LockAction;
use synod_log::queues::{QueueAction, Settlement};
use synod_log::schedules::ScheduleAction;
use synod_log::value::{CheckpointOperation, ConsumerOperation, Operation};
use synod_log::{Index, SystemState};

/// A kind of request that is accepted on a full disk, because it frees space. Each has a budget of its own, so that a
/// flood of one kind does not block the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Exemption {
    /// An append that finishes jobs.
    JobResult,
    Claim,
    /// A worker reports on its jobs, or dead letters are discarded.
    Settlement,
    /// A heartbeat, or any other change of a queue that finishes nothing.
    Upkeep,
    /// A consumer moves forward, or stays.
    Position,
    /// A worker needs a session for its results.
    Session,
    /// An append of tombstones, or of the marker of cancelled jobs.
    Tombstones,
    /// A deletion, or a consumer passes a snapshot point. Nothing can be created meanwhile, so these are few.
    Release,
}

impl Exemption {
    /// The exemption of an operation that is no append and changes the state.
    pub(crate) fn of(operation: &Operation, state: &SystemState) -> Option<Exemption> {
        use ConsumerOperation::{Advance, Lease, Remove, Seek, Set};
        Some(match operation.split().1 {
            Operation::Session(_) => Exemption::Session,
            // The worker that would free space may run under a lock.
            Operation::Lock(operation) => match operation.action {
                LockAction::Acquire { .. } | LockAction::Renew { .. } => Exemption::Upkeep,
                LockAction::Release(_) | LockAction::Leave(_) => Exemption::Settlement,
            },
            // A running replica gets no input until its machine is registered, and its next checkpoint may free space.
            Operation::Machine(_) => Exemption::Upkeep,
            Operation::Schedule(operation) if operation.action == ScheduleAction::Delete => {
                Exemption::Release
            }
            Operation::Checkpoint(CheckpointOperation::Delete { .. })
            | Operation::Consumer(Remove { .. }) => Exemption::Release,
            Operation::Consumer(
                change @ (Set { index, .. }
                | Advance { index, .. }
                | Seek { index, .. }
                | Lease { index, .. }),
            ) => {
                let position = *state.consumers().positions().get(change.name())?;
                if matches!(change, Seek { .. }) && *index < position {
                    return None;
                }
                let is_passed = |point: Index| position < point && point <= *index;
                match state.trimming().points.iter().any(|point| is_passed(point.index)) {
                    true => Exemption::Release,
                    false => Exemption::Position,
                }
            }
            Operation::Queue(operation) if state.queues().all().contains_key(&operation.name) => {
                match operation.action {
                    QueueAction::Delete | QueueAction::DeleteEmpty { .. } => Exemption::Release,
                    QueueAction::Claim { .. } => Exemption::Claim,
                    QueueAction::Settle(_, Settlement::Extend(_))
                    | QueueAction::Create { .. }
                    | QueueAction::Update(_)
                    | QueueAction::Backfill(_)
                    | QueueAction::Requeue(_) => Exemption::Upkeep,
                    QueueAction::Settle(..)
                    | QueueAction::CancelClaim(_)
                    | QueueAction::Jobs { .. }
                    | QueueAction::Discard(_) => Exemption::Settlement,
                }
            }
            Operation::Append(append) if append.is_withdrawal_record() => Exemption::Tombstones,
            _ => return None,
        })
    }

    /// Its budget is the reserve divided by this. Together they are less than the half at which followers stop applying.
    fn divisor(self) -> u64 {
        match self {
            Exemption::JobResult => 8,
            Exemption::Claim | Exemption::Settlement | Exemption::Upkeep | Exemption::Release => 16,
            Exemption::Position | Exemption::Session | Exemption::Tombstones => 32,
        }
    }
}

/// The bytes that the clients of one member have written since the disk became full, or since the last trim.
#[derive(Debug, Default)]
pub(crate) struct Budgets {
    period: Period,
    spent: BTreeMap<Exemption, BTreeMap<Owner, u64>>,
}

/// Changes whenever space may have been freed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Period {
    pub(crate) first_index: Index,
    /// See [`Space::times_with_room`](synod_member::space::Space::times_with_room).
    pub(crate) times_with_room: u64,
}

/// An owner's part of one budget, in bytes.
struct Usage {
    own: u64,
    allowed: u64,
}

impl Budgets {
    /// The budgets in `period`: whole again if it is a new one.
    pub(crate) fn during(&mut self, period: Period) -> &mut Budgets {
        if std::mem::replace(&mut self.period, period) != period {
            self.spent.clear();
        }
        self
    }

    /// Takes `bytes` from a budget, if the owner has so many left. Like a table, a budget gives each owner half of what the
    /// others leave.
    pub(crate) fn try_spend(&mut self, exemption: Exemption, owner: Owner, bytes: u64, reserve: u64) -> bool {
        let Usage { own, allowed } = self.usage(exemption, &owner, reserve);
        // A job that is claimed and cannot be settled would use an attempt.
        let settlements = self.usage(Exemption::Settlement, &owner, reserve);
        let fits = own + bytes <= allowed
            && (exemption != Exemption::Claim || settlements.own <= settlements.allowed / 2);
        if fits {
            self.spent.entry(exemption).or_default().insert(owner, own + bytes);
        }
        fits
    }

    fn usage(&self, exemption: Exemption, owner: &Owner, reserve: u64) -> Usage {
        let spent = self.spent.get(&exemption).into_iter().flatten();
        let sum = |is_own| {
            spent.clone().filter(|(other, _)| (*other == owner) == is_own).map(|(_, bytes)| bytes).sum()
        };
        Usage { own: sum(true), allowed: (reserve / exemption.divisor()).saturating_sub(sum(false)) / 2 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_leaves_room_for_other_owners_and_kinds() {
        let mut budgets = Budgets::default();
        let mut flood = |exemption, owner: &str, first| {
            let budgets = budgets.during(Period { first_index: Index(first), times_with_room: 0 });
            (0..9_999)
                .take_while(|_| budgets.try_spend(exemption, Some(owner.to_owned().into()), 1, 1_600))
                .count()
        };
        assert_eq!(flood(Exemption::Settlement, "a", 1), 50);
        assert_eq!(flood(Exemption::Settlement, "b", 1), 25);
        assert_eq!(flood(Exemption::Settlement, "a", 1), 0);
        assert_eq!(flood(Exemption::Claim, "a", 1), 0);
        assert_eq!(flood(Exemption::JobResult, "a", 1), 100);
        assert_eq!(flood(Exemption::Settlement, "a", 2), 50);
    }
}
